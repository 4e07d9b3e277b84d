//! A scratch database with an export's definitions. Its tables get their rows when they are needed.
//!
//! It has no owners, privileges or policies, and nothing that would act by itself or on other servers:
//! no subscriptions, user mappings, event triggers or pg_cron.

mod differences;
mod key_needs;
mod loading;
mod needs;
mod query;
mod script;
mod tables;

pub use query::{QueryColumn, QueryResult};
pub use tables::ScratchTable;

use holdfast_env::Env;
use holdfast_postgres_restore::select::skipped_objects::{CRON_SCHEMA, PG_CRON, find_cron_entries};
use holdfast_postgres_restore::{
    DatabaseRestore, IndexLimits, RestoreName, RestoreProgress, RestoreServer, TargetFacts,
    is_rejection, limit_rights, mark_in,
};
use holdfast_postgres_schema::{
    Archive, Entry, EntryId, Kind, Lookups, Plan, PlanOptions, Section,
};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::{Exporter, Notes, ShortfallKind};
use holdfast_types::{Fault, ScratchMark};
use std::collections::BTreeSet;

use self::key_needs::KeyNeeds;
use crate::contents::{Contents, ExportedTable};

const INDEX_LIMITS: IndexLimits = IndexLimits {
    sessions: 2,
    memory: 256,
};

const CONTEXT: &str = "cannot prepare the scratch database";

/// Shows what a scratch database is busy with.
pub trait ScratchProgress: std::fmt::Debug + Send + Sync {
    /// Names the present step.
    fn show(&self, step: &str);
}

/// Passes a restore's reports on.
#[derive(Debug)]
struct ScratchReporter<'a> {
    progress: &'a dyn ScratchProgress,
    notes: Notes,
}

impl ScratchReporter<'_> {
    /// Reports that an answer may be wrong. A constraint that the rows break changes none, so it is only a problem.
    fn report_wrong_rows(&self, kind: &ShortfallKind, what: String) -> Result<(), Fault> {
        self.notes.shortfall(kind.describe(what, None))
    }
}

impl RestoreProgress for ScratchReporter<'_> {
    fn phase(&self, phase: &'static str, _steps: usize, _bytes: u64) {
        self.progress.show(phase);
    }

    fn started(&self, _name: &str) {}

    fn reached(&self, _name: &str, _bytes: u64) {}

    fn ended(&self, _name: &str, _bytes: u64) {}

    fn given_up(&self, _name: &str) {}

    fn warning(&self, text: &str) {
        self.notes.add(text);
    }

    fn problem(&self, what: &str, _remedy: Option<&str>) -> Result<(), Fault> {
        self.notes.problem(what, None)
    }

    fn difference(&self, what: &str, _remedy: Option<&str>) -> Result<(), Fault> {
        self.notes.difference(what, None)
    }
}

/// A schema and a name in it.
type Name = (String, String);

/// A database in which an export can be queried. [`Self::remove`] must be called in any case.
pub struct ScratchDatabase<'a> {
    export: &'a dyn Exporter,
    contents: &'a Contents,
    target: RestoreServer,
    database: DatabaseRestore,
    /// The session whose advisory lock tells other processes that the database is in use.
    maintenance: Session,
    reporter: ScratchReporter<'a>,
    /// The definitions that the scratch database gets.
    archive: Archive,
    options: PlanOptions,
    /// The tables that lack their rows.
    empty: BTreeSet<Name>,
    /// The tables that get only the rows with some keys, for the present statement.
    key_needs: KeyNeeds,
    /// The number of times that such tables were emptied. It is a part of each load's name, because a load
    /// with a known name is skipped.
    round: u32,
    /// Whether the database has everything that a restore would give it.
    is_complete: bool,
}

impl std::fmt::Debug for ScratchDatabase<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScratchDatabase")
            .field("name", &self.database.hidden())
            .finish_non_exhaustive()
    }
}

impl<'a> ScratchDatabase<'a> {
    /// Connects to a server, and drops the scratch databases that killed processes have left there.
    /// What the new one will lack goes to `notes`.
    ///
    /// # Errors
    /// The server cannot be reached, is too old, or lets the role create no database.
    pub async fn connect(
        env: &Env,
        server: Dsn,
        (export, contents): (&'a dyn Exporter, &'a Contents),
        progress: &'a dyn ScratchProgress,
        notes: Notes,
    ) -> Result<Self, Fault> {
        let target = RestoreServer::new(env.clone(), server);
        let maintenance = target.maintenance().await?;
        let mut server = TargetFacts::read(&maintenance).await?;
        let mut facts = contents.facts.clone();
        if server.major < facts.server_major {
            let message = format!(
                "the server is PostgreSQL {}, but the backup is from {}",
                server.major, facts.server_major
            );
            return Err(Fault::precondition(message).hint("use the same or a newer major version"));
        }
        if !server.may_create_databases || server.in_recovery {
            return Err(Fault::precondition(
                "the role may not create a scratch database on this server",
            )
            .hint("use a role with CREATEDB, on a primary"));
        }
        let locale = &mut facts.locale;
        let names = [locale.collate.clone(), locale.ctype.clone()];
        server.try_locales(&target, names).await?;
        if !server.knows_locale(&locale.collate) || !server.knows_locale(&locale.ctype) {
            notes.add(format!(
                "the server has no locale {}, so text sorts and changes case as in C",
                locale.collate.escape_debug()
            ));
            locale.collate = "C".to_owned();
            locale.ctype = "C".to_owned();
        }
        remove_abandoned(&target, &maintenance).await?;
        let mut random = [0; 8];
        env.entropy.fill(&mut random);
        let mark = ScratchMark::new(u64::from_be_bytes(random));
        run(
            &maintenance,
            CONTEXT,
            &format!("SELECT pg_catalog.pg_advisory_lock_shared({mark}::pg_catalog.int8)"),
        )
        .await?;
        maintenance.wait_for_slow_reader().await?;
        let archive = choose_definitions(contents, &notes);
        let lookups = Lookups::of(&archive, &facts, contents.expressions.as_deref());
        let options = PlanOptions {
            lookups,
            rights: false,
            owners: false,
            is_test: true,
            ..PlanOptions::default()
        };
        let database = DatabaseRestore::new(
            target.clone(),
            &RestoreName::of_query(mark),
            facts,
            contents.facts.name.as_str(),
        );
        Ok(Self {
            export,
            contents,
            target,
            database,
            maintenance,
            reporter: ScratchReporter { progress, notes },
            archive,
            options,
            empty: list_empty(contents),
            key_needs: KeyNeeds::new(),
            round: 0,
            is_complete: false,
        })
    }

    /// Gives a private server the names of the backup's roles, because values may refer to them.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn create_roles(&self) -> Result<(), Fault> {
        for role in &self.contents.roles {
            match run(
                &self.maintenance,
                CONTEXT,
                &format!("CREATE ROLE {}", quote(role)),
            )
            .await
            {
                // The role exists already, or its name is reserved.
                Err(fault) if !fault.is_retryable() => {}
                other => other?,
            }
        }
        Ok(())
    }

    /// Creates the database, with the definitions that rows need.
    ///
    /// # Errors
    /// Any error of the server or the export.
    pub async fn create(&mut self) -> Result<(), Fault> {
        self.database.create(None, false).await?;
        let plan = Plan::of(&self.archive, &self.options);
        match self.database.before(&plan, &self.reporter).await {
            Err(fault) if is_rejection(&fault) => {
                // A definition may need an extension's rows.
                self.load_extension_tables().await?;
                self.database
                    .before_leniently(&plan, &self.reporter)
                    .await?;
            }
            other => other?,
        }
        self.load_extension_tables().await
    }

    /// Creates the views and functions that pg_dump puts after the rows.
    async fn create_late_relations(&self) -> Result<(), Fault> {
        let is_relation = |entry: &&Entry| {
            matches!(
                entry.kind(),
                Kind::View | Kind::MaterializedView | Kind::Function
            ) || entry.name.ends_with(" _RETURN")
        };
        let entries = self.archive.entries.iter();
        let late = entries.filter(|entry| entry.section == Section::After);
        self.create_late_entries(late.filter(is_relation).map(|entry| entry.id).collect())
            .await
    }

    /// Creates some of the objects that follow the rows, with those that they need.
    async fn create_late_entries(&self, mut needed: BTreeSet<EntryId>) -> Result<(), Fault> {
        if needed.is_empty() {
            return Ok(());
        }
        for entry in self.archive.entries.iter().rev() {
            if needed.contains(&entry.id) {
                needed.extend(&entry.needs);
            }
        }
        let mut archive = self.archive.clone();
        archive
            .entries
            .retain(|entry| entry.section != Section::After || needed.contains(&entry.id));
        let plan = Plan::of(&archive, &self.options);
        let work_db = &self.database.work_db;
        work_db
            .indexes(&plan.indexes, INDEX_LIMITS, &self.reporter)
            .await?;
        // The deferred checks are not added yet, because more rows may be loaded.
        work_db
            .after(&plan.after, INDEX_LIMITS, &self.reporter)
            .await
    }

    /// Gives the database all that it still lacks, in the order of a restore.
    async fn complete(&mut self) -> Result<(), Fault> {
        if self.is_complete {
            return Ok(());
        }
        self.empty_partial_tables().await?;
        self.load_all_tables().await?;
        self.report_absent_tables().await?;
        self.load_large_objects().await?;
        self.set_sequences().await?;
        let plan = Plan::of(&self.archive, &self.options);
        self.database
            .indexes(&plan, INDEX_LIMITS, &self.reporter)
            .await?;
        self.database
            .after(&plan, INDEX_LIMITS, &self.reporter)
            .await?;
        self.database
            .fill(&plan, &self.contents.matviews, INDEX_LIMITS, &self.reporter)
            .await?;
        self.note_refreshed(&self.contents.matviews);
        let session = self.database.session().await?;
        run(&session, CONTEXT, &self.database.marks().drop_statement()).await?;
        self.is_complete = true;
        Ok(())
    }

    /// Loads all rows and builds all indexes. Returns the address for clients, whose sessions are read-only.
    ///
    /// # Errors
    /// Any error of the server or the export.
    pub async fn open_to_clients(&mut self) -> Result<Dsn, Fault> {
        self.note_differences("").await?;
        Box::pin(self.complete()).await?;
        self.reporter.notes.check_shortfalls()?;
        let session = self.database.session().await?;
        let facts = &self.contents.facts;
        let alter = format!("ALTER DATABASE {} SET", quote(self.database.hidden()));
        for setting in facts.result_settings().for_tables() {
            // A failure is ignored, because `note_differences` has reported the values that the server lacks.
            let sql = format!("{alter} {}", setting.assignment());
            let _ = run(&session, CONTEXT, &sql).await;
        }
        let path = format!(
            "SELECT pg_catalog.set_config('search_path', {}, false)",
            literal(&self.query_path())
        );
        run(&session, CONTEXT, &format!("{path}; {alter} search_path FROM CURRENT; {alter} default_transaction_read_only = on")).await?;
        Ok(self.target.dsn().with_database(self.database.hidden()))
    }

    /// Drops the database.
    ///
    /// # Errors
    /// Any error of the server.
    pub async fn remove(self) -> Result<(), Fault> {
        let name = self.database.hidden().to_owned();
        drop(self.database);
        self.target
            .drop_test_database(&self.maintenance, &name)
            .await
    }
}

fn choose_definitions(contents: &Contents, notes: &Notes) -> Archive {
    let mut archive = contents.archive.clone();
    let is_unwanted = |entry: &&Entry| {
        matches!(
            entry.kind(),
            Kind::Publication | Kind::Subscription | Kind::EventTrigger
        ) || ["USER MAPPING", "POLICY", "ROW SECURITY", "SECURITY LABEL"]
            .contains(&entry.label.as_str())
    };
    let mut unwanted: BTreeSet<_> = archive
        .entries
        .iter()
        .filter(is_unwanted)
        .map(|entry| entry.id)
        .collect();
    if contents.has_extension(PG_CRON) {
        notes.add(format!(
            "extension {PG_CRON} is left out, with its jobs and whatever depends on it"
        ));
        unwanted.extend(find_cron_entries(&archive));
    }
    archive.remove(&unwanted);
    limit_rights(&mut archive, false, |_| false);
    archive
}

fn is_of_cron(contents: &Contents, table: &ExportedTable) -> bool {
    table.layout.schema == CRON_SCHEMA && contents.has_extension(PG_CRON)
}

fn list_empty(contents: &Contents) -> BTreeSet<Name> {
    let tables = contents
        .tables
        .iter()
        .filter(|table| !is_of_cron(contents, table));
    tables.map(name_of).collect()
}

fn name_of(table: &ExportedTable) -> Name {
    (table.layout.schema.clone(), table.layout.name.clone())
}

/// Drops the role's scratch databases whose lock nobody holds.
async fn remove_abandoned(target: &RestoreServer, session: &Session) -> Result<(), Fault> {
    let sql = format!(
        "SELECT datname FROM pg_catalog.pg_database WHERE pg_catalog.starts_with(datname, {}) AND pg_catalog.pg_has_role(datdba, 'USAGE') \
         AND NOT EXISTS (SELECT FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND classid = 0 AND datname = {0} || objid::pg_catalog.text)",
        literal(&RestoreName::query_prefix())
    );
    for name in query_rows(session, CONTEXT, &sql)
        .await?
        .iter()
        .map(|row| row.text(0))
    {
        // A database without a mark in its name is not Holdfast's.
        if mark_in(&name).is_none() {
            continue;
        }
        let outcome = target.drop_test_database(session, &name).await;
        if let Err(fault) = outcome
            && fault.is_retryable()
        {
            return Err(fault);
        }
    }
    Ok(())
}
