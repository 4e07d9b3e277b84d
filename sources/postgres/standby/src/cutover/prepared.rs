//! A promotion that has done its slow work, and whose transaction is still open.
//!
//! Nobody else sees that work, and it vanishes with the session. So a cutover can give up at any time before the
//! commit, and the standby is then what it was.

use futures::FutureExt;
use holdfast_postgres_layer::catalog::to_json;
use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::finish::matviews::mark_filled;
use holdfast_postgres_restore::plan::definitions::{DatabaseSchema, read_definitions};
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::{Marks, RestoreReporter, TargetFacts};
use holdfast_postgres_schema::MaterializedView;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run_alone;
use holdfast_source::{LayerReader, LoggedRestore, Note, Notes, ShortfallKind};
use holdfast_types::{ACCESS, Fault, NoteKind, Shortfall, Timestamp};
use std::time::Duration;

use super::Findings;
use super::borrowed_rights::BorrowedRights;
use super::findings::describe_role_problem;
use super::logins::describe_missing_password;
use super::signal::Signal;
use crate::definitions::hash_early;
use crate::position::{StandbyPosition, hash};
use crate::promotion::last_step::{LastStep, end_standby};
use crate::promotion::late_definitions::{ANALYZED, DEFINED, LateDefinitions, OPENED};
use crate::readers::{self, OldSnapshots};
use crate::step::Step;
use crate::{NextState, access, address_standby, change, silence};

/// How much of the pause may go into filling materialised views again, with the very last rows.
const VIEW_BUDGET: Duration = Duration::from_millis(200);

pub(super) struct PreparedPromotion {
    /// The session with the promotion's open transaction.
    pub(super) session: Session,
    pub(super) position: StandbyPosition,
    late: LateDefinitions,
    borrowed: BorrowedRights,
    /// The hash of all that was prepared from the backup.
    blueprint: String,
    /// The name of the schema in the backup that was last found to have that hash.
    schema: String,
    facts: DatabaseFacts,
    quick_views: Vec<MaterializedView>,
    sequences: Vec<SequenceValue>,
    /// The notes so far. They only apply if the transaction commits.
    notes: Notes,
    /// The texts of the notes that [`Self::collect_notes`] has already handled.
    noted: Vec<Note>,
    pub(super) findings: Findings,
    /// How long [`Self::finish`] has taken in a trial.
    pub(super) finishing: Duration,
}

/// Splits the filled views into those that fit into the pause together, and the others.
fn split_by_budget<T>(mut filled: Vec<(T, Duration)>, budget: Duration) -> (Vec<T>, Vec<T>) {
    filled.sort_by_key(|(_, took)| *took);
    let mut spent = Duration::ZERO;
    let mut quick = Vec::new();
    let mut slow = Vec::new();
    for (view, took) in filled {
        spent += took;
        if spent <= budget {
            quick.push(view);
        } else {
            slow.push(view);
        }
    }
    (quick, slow)
}

/// Hashes the definitions to create. The entries' numbers count too, because the marks of steps contain those
/// numbers.
fn hash_definitions(definitions: &DatabaseSchema) -> Result<String, Fault> {
    let entries = definitions.subset.entries.iter();
    let parts: Vec<_> = entries
        .map(|entry| (entry.id.to_string(), &entry.definition, &entry.owner))
        .collect();
    Ok(hash(&to_json(&parts)?))
}

impl PreparedPromotion {
    /// Does all that can precede the last commits.
    pub(super) async fn prepare(
        resources: &Resources,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let restore = &silence(restore);
        let claimed = LastStep::new(resources, restore, layer_reader)
            .claim_standby()
            .boxed()
            .await?;
        let mut claimed = claimed
            .filter(|claimed| !claimed.position.is_promoted)
            .ok_or_else(|| Fault::precondition("another job has promoted the standby"))?;
        // Later steps move on from this state, to whatever rows the server has.
        for database in &mut claimed.next.selection.databases {
            database.findings.retain(|finding| {
                !finding.is_of_time() && finding.shortfall != Some(ShortfallKind::Emptied)
            });
        }
        let locked_out = LastStep::new(resources, restore, layer_reader)
            .prepare_server(&claimed.next)
            .boxed()
            .await?;
        analyze(resources, restore, &claimed.next, layer_reader)
            .boxed()
            .await?;

        let (session, position, _) = LastStep::new(resources, restore, layer_reader)
            .begin_promotion(&mut claimed)
            .boxed()
            .await?;
        let watched = session.share();
        let preparing = Self::fill_transaction(
            resources,
            restore,
            session,
            position,
            &claimed.next,
            layer_reader,
        );
        let mut prepared =
            readers::overrule(&resources.server, &watched, true, preparing.boxed()).await?;
        let differences = locked_out
            .iter()
            .map(|role| describe_missing_password(role));
        prepared.findings.differences.extend(differences);
        Ok(prepared)
    }

    async fn fill_transaction(
        resources: &Resources,
        restore: &LoggedRestore,
        session: Session,
        position: StandbyPosition,
        next: &NextState,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let database = next.database();
        access::lock_out_writers(&session).await?;
        let inside = session.enclose().await?;
        let mut late =
            LateDefinitions::plan(resources, restore, database, &inside, true, layer_reader)
                .await?;
        late.enclose_in(&session);
        late.add_policies().await?;
        late.add_rights(restore).await?;
        let role_problems = late.add_access(restore, database).await?;
        let mut findings = Findings {
            differences: role_problems
                .into_iter()
                .map(describe_role_problem)
                .collect(),
            remarks: Vec::new(),
        };
        let catalog = &database.newest()?.catalog;
        let filled = fill_views(&late, &catalog.matviews).await?;
        analyze_views(&session.enclose().await?, &filled).await;
        late.record(ANALYZED).await?;
        let (quick_views, slow_views) = split_by_budget(filled, VIEW_BUDGET);
        findings
            .remarks
            .extend(describe_slow_views(&slow_views, next.time));

        let mut prepared = Self {
            borrowed: BorrowedRights::borrow(&session.enclose().await?).await?,
            blueprint: hash_definitions(&late.definitions)?,
            schema: catalog.schema.clone(),
            facts: catalog.facts.clone(),
            session,
            position,
            late,
            quick_views,
            sequences: Vec::new(),
            notes: restore.notes.clone(),
            noted: Vec::new(),
            findings,
            finishing: Duration::ZERO,
        };
        prepared
            .try_finishing(resources, restore, next, layer_reader)
            .await?;
        Signal::Prepared.raise(&prepared.session).await?;
        Ok(prepared)
    }

    /// Finishes once for a trial, which shows what will fail and how long it will take.
    async fn try_finishing(
        &mut self,
        resources: &Resources,
        restore: &LoggedRestore,
        next: &NextState,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let clock = &resources.server.env().clock;
        let position = self.position.clone();
        change(&self.session, "SAVEPOINT trial").await?;
        let began = clock.monotonic();
        self.finish(resources, restore, next, layer_reader).await?;
        self.seal().await?;
        self.finishing = clock.monotonic().saturating_sub(began);
        change(
            &self.session,
            "ROLLBACK TO SAVEPOINT trial; RELEASE SAVEPOINT trial",
        )
        .await?;
        self.position = position;
        Ok(())
    }

    /// Turns the new problems into differences. Problems of access are skipped, because the check of the roles
    /// has already described them more precisely.
    fn collect_notes(&mut self) {
        for note in self.notes.take_all() {
            if self.noted.iter().any(|known| known.text == note.text) {
                continue;
            }
            if note.is_problem && note.kind != Some(NoteKind::Access) {
                self.findings
                    .differences
                    .push(Shortfall::of_object(&note.text));
            }
            self.noted.push(note);
        }
    }

    /// Returns whether a later state has the definitions and settings that were prepared.
    pub(super) async fn fits(
        &mut self,
        resources: &Resources,
        restore: &LoggedRestore,
        next: &NextState,
        layer_reader: &dyn LayerReader,
    ) -> Result<bool, Fault> {
        let catalog = &next.database().newest()?.catalog;
        if catalog.schema == self.schema {
            return Ok(catalog.facts == self.facts);
        }
        let target = TargetFacts::read(&resources.server.maintenance().await?).await?;
        let quiet = silence(restore);
        let definitions = read_definitions(
            &resources.server,
            &quiet,
            next.database(),
            &target,
            layer_reader,
        )
        .await?;
        let fits = catalog.facts == self.facts
            && hash_definitions(&definitions)? == self.blueprint
            && hash_early(&definitions, catalog)? == self.position.early_definitions;
        if fits {
            self.schema.clone_from(&catalog.schema);
        }
        Ok(fits)
    }

    /// Moves the rows to a state that [fits](Self::fits).
    pub(super) async fn take_step(
        &mut self,
        resources: &Resources,
        restore: &LoggedRestore,
        next: &NextState,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let restore = &self.with_own_notes(restore);
        let session = self.late.standby.session().await?;
        // A step may exchange the keys of two rows.
        change(&session, "SET CONSTRAINTS ALL DEFERRED").await?;
        let step = Step::new(resources, restore, &session, next, layer_reader);
        step.take(&mut self.position).boxed().await?;
        change(&session, "SET CONSTRAINTS ALL IMMEDIATE").await?;
        self.collect_notes();
        Ok(())
    }

    /// Adds the definitions after which no further step is possible. The rows must already be those of `next`.
    pub(super) async fn finish(
        &mut self,
        resources: &Resources,
        restore: &LoggedRestore,
        next: &NextState,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let restore = &self.with_own_notes(restore);
        let database = next.database();
        let session = self.late.standby.session().await?;
        end_standby(
            resources,
            &session,
            restore,
            next,
            &mut self.position,
            layer_reader,
        )
        .await?;
        self.late
            .add_behaviour(restore, database, layer_reader)
            .await?;
        self.late.add_job_rights().await?;
        self.sequences = self.late.read_sequences(database, layer_reader).await?;
        self.collect_notes();
        Ok(())
    }

    /// Gives the borrowed rights back, and fills the quick views with the last rows.
    pub(super) async fn seal(&mut self) -> Result<(), Fault> {
        let session = self.session.enclose().await?;
        self.borrowed.give_back(&session).await?;
        let marks: Vec<String> = self
            .quick_views
            .iter()
            .map(|view| literal(&mark_filled(view)))
            .collect();
        let sql = format!(
            "DELETE FROM {} WHERE mark = ANY (ARRAY[{}]::pg_catalog.text[])",
            Marks::of_standby().table(),
            marks.join(", ")
        );
        change(&session, &sql).await?;
        fill_views(&self.late, &self.quick_views).await?;
        self.late.record(DEFINED).await?;
        self.late.record(OPENED).await?;
        self.collect_notes();
        Ok(())
    }

    /// Commits. The user has accepted every problem by now, so they become plain notes.
    pub(super) async fn open(
        mut self,
        resources: &Resources,
        restore: &LoggedRestore,
    ) -> Result<(), Fault> {
        let sequences = std::mem::take(&mut self.sequences);
        self.late
            .set_sequences(sequences, self.position.time)
            .await?;
        readers::commit(
            &resources.server,
            &self.session,
            &self.position,
            OldSnapshots::Wrong,
        )
        .await?;
        for note in self.noted {
            if note.kind == Some(NoteKind::Access) {
                // The user has accepted the difference, so it is a plain note.
                restore.notes.add(note.text.trim_start_matches(ACCESS));
            } else {
                restore.notes.with_kind(note.kind).add(note.text);
            }
        }
        for note in self.notes.take_all() {
            restore
                .notes
                .with_kind(note.kind)
                .problem(note.text, None)?;
        }
        Ok(())
    }

    fn with_own_notes(&self, restore: &LoggedRestore) -> LoggedRestore {
        LoggedRestore {
            notes: self.notes.clone(),
            ..restore.clone()
        }
    }
}

/// Renews the statistics of the tables. They do a standby no harm, so they are committed at once.
async fn analyze(
    resources: &Resources,
    restore: &LoggedRestore,
    next: &NextState,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let database = next.database();
    let work_db = address_standby(&resources.server, restore, database)?.work_db;
    let session = work_db.open().await?;
    let target = TargetFacts::read(&session).await?;
    let definitions =
        read_definitions(&resources.server, restore, database, &target, layer_reader).await?;
    let paths = definitions.steps().running_paths;
    let reporter = RestoreReporter::of(restore, &database.name);
    work_db
        .analyze(&session, resources.limits.for_indexes(), &paths, &reporter)
        .await
}

async fn fill_views(
    late: &LateDefinitions,
    views: &[MaterializedView],
) -> Result<Vec<(MaterializedView, Duration)>, Fault> {
    if views.is_empty() {
        return Ok(Vec::new());
    }
    let steps = late.definitions.steps();
    late.standby
        .work_db
        .fill(&steps, views, &late.reporter)
        .boxed()
        .await
}

async fn analyze_views(session: &Session, filled: &[(MaterializedView, Duration)]) {
    for (view, _) in filled {
        let sql = format!("ANALYZE {}", qualified(&view.schema, &view.name));
        // Autovacuum makes up for a failure. A lost session shows in the next statement.
        if let Err(fault) = run_alone(session, "cannot gather statistics", &sql).await {
            tracing::debug!(%fault, "a materialised view is not analysed");
        }
    }
}

fn describe_slow_views(views: &[MaterializedView], time: Timestamp) -> Option<String> {
    let names: Vec<String> = views
        .iter()
        .map(|view| format!("{}.{}", view.schema, view.name))
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "these materialised views take too long for the pause, and show the rows of {time} until their next refresh: {}",
            list(&names)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quickest_views_share_the_budget() {
        let filled = [("report", 8000), ("a", 90), ("b", 10), ("c", 120)];
        let filled = filled.map(|(name, millis)| (name, Duration::from_millis(millis)));
        let (quick, slow) = split_by_budget(filled.to_vec(), VIEW_BUDGET);
        assert_eq!((quick, slow), (vec!["b", "a"], vec!["c", "report"]));
    }
}
