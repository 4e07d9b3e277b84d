//! The database in which a restore creates its objects, and how steps run there.

use super::RestoreServer;
use super::fallbacks::{StepFallback, is_final};
use super::marks::{Marks, commit_asynchronously};
use super::progress::RestoreProgress;
use super::step_batches::{in_groups, shared_lookup};
use crate::finish::indexes::{IndexLimits, run_in_parallel};
use holdfast_postgres_schema::globals::{ResultSettings, StoredSetting};
use holdfast_postgres_schema::{OrderedStep, Step};
use holdfast_postgres_server::backslashes::STANDARD_STRINGS;
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{query_rows, run_alone};
use holdfast_types::{Fault, ScratchMark};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of tables per query.
const TABLES_PER_QUERY: usize = 500;

/// A database that is being restored into. An application may be using it.
#[derive(Debug, Clone)]
pub struct WorkDatabase {
    pub target: RestoreServer,
    pub database: String,
    /// The final name, if the database is hidden. Only the restore connects to a hidden database.
    pub name: Option<String>,
    pub marks: Marks,
    /// Maps each staging schema to its target schema. Empty if the whole database belongs to the
    /// restore.
    pub(crate) stages: BTreeMap<String, String>,
    /// The application's search path, for functions that depend on it.
    pub search_path: Option<String>,
    /// The source's settings that affect results.
    pub settings: ResultSettings,
    /// The mark, if this is a scratch database of a restore test.
    pub(crate) test_mark: Option<ScratchMark>,
    /// Whether an application will use the restored tables together with live ones. A copy beside
    /// a live table is only for reading.
    pub joins_live_tables: bool,
    /// Whether those live tables are the first tables of the same restore.
    pub(crate) completes_open_database: bool,
    /// Whether foreign keys and deferred checks are validated. Otherwise a repetition of their phase does that.
    pub validates: bool,
    /// The sessions that earlier phases left for later ones.
    pub(crate) spare_sessions: Arc<Mutex<Vec<Session>>>,
    /// The session whose open transaction encloses all work. Opening a session then returns a handle of this
    /// one, with the settings that are asked for. So only one may be in use at a time.
    pub transaction: Option<Arc<Session>>,
}

/// Properties of a table before its indexes are built.
#[derive(Debug, Clone, Copy)]
pub struct TableFacts {
    pub(crate) bytes: u64,
    pub is_partitioned: bool,
    /// Whether it inherits columns, other than as a partition.
    pub(crate) is_heir: bool,
}

impl WorkDatabase {
    /// Opens a session for definitions, whose names are all qualified.
    pub async fn open(&self) -> Result<Session, Fault> {
        self.open_under(None).await
    }

    /// Opens a session for statements that run application functions. It has the source's time
    /// zone and similar settings, on which generated columns and indexes may depend.
    pub(crate) async fn open_as_application(&self) -> Result<Session, Fault> {
        let is_applied = |name: &str| !ResultSettings::affects_input(name);
        self.open_with_settings(&self.settings.for_tables(), is_applied)
            .await
    }

    async fn open_under(&self, search_path: Option<&str>) -> Result<Session, Fault> {
        if self.name.is_none() {
            let session = self.target.local_session(&self.database).await?;
            if !self.stages.is_empty() {
                event_triggers::turn_off(&session).await?;
            }
            RestoreServer::apply_search_path(&session, search_path).await?;
            return Ok(session);
        }
        let session = self.open_pinned(Purpose::Control).await?;
        RestoreServer::set_up_hidden(&session, search_path).await?;
        Ok(session)
    }

    /// Returns a session that has only the pinned settings: a spare one that still works, or else a
    /// new one.
    pub(crate) async fn open_pinned(&self, purpose: Purpose) -> Result<Session, Fault> {
        if let Some(transaction) = &self.transaction {
            return transaction.enclose().await;
        }
        let next_spare = || self.spare_sessions().pop();
        while let Some(mut session) = next_spare() {
            if session.reset(purpose).await.is_ok() {
                return Ok(session);
            }
        }
        self.target.connect(&self.database, purpose).await
    }

    /// Keeps a session for a later phase. A new session costs more than a whole phase of a small
    /// database. No session is kept in an application's database.
    ///
    /// A session that wrote rows must be closed instead. The server may delay its counts of rows
    /// until then, and would add them to those that `ANALYZE` finds.
    pub(crate) fn keep_session(&self, session: Session) {
        if self.name.is_some() && !session.may_be_in_transaction() {
            self.spare_sessions().push(session);
        }
    }

    pub(crate) fn spare_sessions(&self) -> MutexGuard<'_, Vec<Session>> {
        self.spare_sessions.lock()
    }

    /// Opens a session for computing derived data, such as materialised views. It must not parse a
    /// backup's text, because it has all of `settings`.
    pub async fn open_to_compute(&self, settings: &[&StoredSetting]) -> Result<Session, Fault> {
        self.open_with_settings(settings, |_| true).await
    }

    /// Opens a session with the settings whose names pass the filter. Where the backup has no value
    /// or the server rejects it, the target's default applies, as with pg_restore.
    async fn open_with_settings(
        &self,
        settings: &[&StoredSetting],
        is_applied: fn(&str) -> bool,
    ) -> Result<Session, Fault> {
        let context = "cannot set up a session";
        let mut session = self.open_under(self.search_path.as_deref()).await?;
        let strings = settings
            .iter()
            .rfind(|setting| setting.name == STANDARD_STRINGS);
        session.escapes_literals = strings.is_none_or(|setting| setting.value != "on");
        let names = ResultSettings::built_in().filter(|name| is_applied(name));
        let mut statements: Vec<String> = names.map(|name| format!("RESET {name};")).collect();
        for setting in settings.iter().filter(|setting| is_applied(&setting.name)) {
            let name = literal(&setting.name);
            let value = literal(&setting.value);
            statements.push(format!(
                "SELECT pg_catalog.set_config({name}, {value}, false);"
            ));
        }
        if run_alone(&session, context, &statements.concat())
            .await
            .is_ok()
        {
            return Ok(session);
        }
        for statement in &statements {
            // The plan reports the values that the server lacks.
            match run_alone(&session, context, statement).await {
                Err(fault) if fault.is_retryable() => return Err(fault),
                _ => {}
            }
        }
        Ok(session)
    }

    /// Runs steps in order, skipping those that already ran.
    pub(crate) async fn in_order(
        &self,
        session: &Session,
        phase: &'static str,
        steps: &[Step],
        refusal: StepFallback,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        progress.phase(phase, steps.len(), 0);
        if steps.is_empty() {
            return Ok(());
        }
        let done = self.marks.with_prefix(session, "entry/").await?;
        let (before, left): (Vec<&Step>, Vec<&Step>) =
            steps.iter().partition(|step| done.contains(&step.mark));
        for step in &before {
            progress.ended(&step.name, 0);
        }
        commit_asynchronously(session).await?;
        for group in in_groups(left, |_| 0, |step| shared_lookup(step, 0)) {
            let are_done = self.run_together(session, &group).await?;
            for step in group {
                if !are_done {
                    progress.started(&step.name);
                    self.make(session, step, refusal, progress).await?;
                }
                progress.ended(&step.name, 0);
            }
        }
        self.marks.flush(session, phase).await
    }

    /// Runs all the steps that the server accepts in some order, and leaves the others. pg_dump does
    /// not know what the body of a function needs, so its order can fail.
    pub(crate) async fn in_any_order(
        &self,
        session: &Session,
        steps: &[Step],
    ) -> Result<(), Fault> {
        commit_asynchronously(session).await?;
        let mut left: Vec<&Step> = steps.iter().collect();
        loop {
            let before = left.len();
            for step in std::mem::take(&mut left) {
                match self.marks.run_once(session, step).await {
                    Ok(()) => {}
                    Err(fault) => {
                        if !is_final(session, &fault).await {
                            return Err(fault);
                        }
                        left.push(step);
                    }
                }
            }
            if left.len() == before {
                return self.marks.flush(session, "definitions").await;
            }
        }
    }

    /// Runs the steps that follow rows and indexes. Foreign keys are added first and validated in
    /// parallel at the end. If the rows violate a foreign key, it stays unvalidated. That is a
    /// shortfall if they join live tables.
    pub async fn after(
        &self,
        steps: &[OrderedStep],
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        if steps.is_empty() {
            return Ok(());
        }
        let session = self.open().await?;
        let tables: BTreeSet<String> = steps
            .iter()
            .filter_map(|step| step.validated.as_ref())
            .map(|validated| validated.table.clone())
            .collect();
        let facts = table_facts(&session, &tables).await?;
        let mut ordered = Vec::new();
        let mut checks = Vec::new();
        let mut row_security = Vec::new();
        for step in steps {
            match &step.validated {
                // Forced row security would hide rows from the validation.
                None if step.hides_rows && self.validates => row_security.push(step.step.clone()),
                // Before version 18, a partitioned table cannot have a `NOT VALID` foreign key.
                Some(split) if !facts.get(&split.table).is_some_and(|f| f.is_partitioned) => {
                    ordered.push(split.add.clone());
                    let bytes = facts.get(&split.table).map_or(0, |facts| facts.bytes);
                    checks.push((&split.table, bytes, split.validate.clone()));
                }
                _ => ordered.push(step.step.clone()),
            }
        }
        self.in_order(
            &session,
            "foreign keys, triggers and rules",
            &ordered,
            StepFallback::Missing,
            progress,
        )
        .await?;
        if !self.validates {
            return Ok(());
        }
        let phase = "validating foreign keys";
        // A foreign key that could not be added has nothing to validate.
        let left_out = self.left_out(&session).await?;
        checks.retain(|(.., step)| {
            let added = step.mark.strip_suffix("/validate");
            !added.is_some_and(|entry| left_out.contains(&format!("{entry}/add")))
        });
        // A transaction with several steps locks several tables. All sessions use the same table
        // order, so they cannot deadlock.
        checks.sort_by_key(|(table, bytes, _)| (Reverse(*bytes), *table));
        let checks: Vec<_> = checks
            .into_iter()
            .map(|(_, bytes, step)| (bytes, step))
            .collect();
        let fallback = if self.joins_live_tables {
            StepFallback::Orphans
        } else {
            StepFallback::NotValid
        };
        run_in_parallel(self, &session, limits, &checks, phase, progress, fallback).await?;
        let phase = "row security";
        self.in_order(
            &session,
            phase,
            &row_security,
            StepFallback::Missing,
            progress,
        )
        .await?;
        self.keep_session(session);
        Ok(())
    }
}

/// Returns the sizes and kinds of tables, keyed by quoted, qualified name.
pub async fn table_facts(
    session: &Session,
    tables: &BTreeSet<String>,
) -> Result<BTreeMap<String, TableFacts>, Fault> {
    let mut facts = BTreeMap::new();
    let names: Vec<String> = tables.iter().map(|name| literal(name)).collect();
    for batch in names.chunks(TABLES_PER_QUERY) {
        let sql = format!(include_str!("table_facts.sql"), names = batch.join(", "));
        for row in query_rows(session, "cannot read sizes of tables", &sql).await? {
            let known = TableFacts {
                bytes: row.number("bytes")?,
                is_partitioned: row.flag("is_partitioned"),
                is_heir: row.flag("is_heir"),
            };
            facts.insert(row.text("name"), known);
        }
    }
    Ok(facts)
}
