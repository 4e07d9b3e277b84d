//! What a promotion adds to a standby, in the parts that can run at different times.
//!
//! | part | a step can follow it | time |
//! |---|---|---|
//! | owners, privileges, policies and settings | with borrowed rights | by the number of objects |
//! | triggers, rules, and keys that are not validated | no | by the number of objects |
//! | validations, statistics and event triggers | no | by the number of rows |
//!
//! Each statement has its mark, so a part skips what another has done.

use futures::FutureExt;
use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::finish::matviews::mark_filled;
use holdfast_postgres_restore::finish::{keep_existing, remove_provider_sequences};
use holdfast_postgres_restore::for_standby::pg_cron::find_job_entries;
use holdfast_postgres_restore::plan::definitions::{DatabaseSchema, read_definitions};
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::role_check::{RoleProblem, check_roles_in};
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_restore::select::sequence_values::sequence_values;
use holdfast_postgres_restore::{
    DatabaseRestore, IndexLimits, RestoreProgress, RestoreReporter, TargetFacts, surroundings,
};
use holdfast_postgres_schema::globals::{DatabaseFacts, StoredSetting};
use holdfast_postgres_schema::sequences::{self, SequenceValue};
use holdfast_postgres_schema::{Entry, Kind, MaterializedView, Plan, Section, Step};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_postgres::error::SqlState;

use super::partitioned_keys::PartitionedKey;
use crate::cutover::record::CutoverRecord;
use crate::definitions::plan_late;
use crate::{access, address_standby, large_objects, silence};

/// The phase after which the sequences have their values, and the application's roles their rights.
pub(crate) const DEFINED: &str = "defined";

/// The phase after which the application may use the database.
pub(crate) const OPENED: &str = "opened";

/// The phase that renews the statistics. Those of the standby's first load may be months old.
pub(crate) const ANALYZED: &str = "analyzed for the promotion";

/// How long the opening waits for one materialised view.
const QUICK_VIEW: &str = "1s";

pub(crate) struct LateDefinitions {
    pub(crate) standby: DatabaseRestore,
    pub(crate) definitions: DatabaseSchema,
    pub(crate) reporter: RestoreReporter,
    target: TargetFacts,
    limits: IndexLimits,
    /// The steps to run. In place of each key in `keys`, the plan has the keys of the table's partitions.
    plan: Plan,
    keys: Vec<PartitionedKey>,
    /// The comments on indexes, constraints, triggers and the like, some of which only exist at the very end.
    last_comments: Vec<Step>,
    /// The owners and privileges of pg_cron's objects, which only come after the last step.
    job_rights: Vec<Step>,
    views: Vec<MaterializedView>,
}

/// Returns the marks of the entries that pass a test.
fn list_marks(
    definitions: &DatabaseSchema,
    is_chosen: impl Fn(&Entry) -> bool,
) -> BTreeSet<String> {
    let entries = definitions.subset.entries.iter();
    let chosen = entries.filter(|entry| is_chosen(entry));
    chosen.map(|entry| format!("entry/{}", entry.id)).collect()
}

fn extract_last_comments(definitions: &DatabaseSchema, plan: &mut Plan) -> Vec<Step> {
    let entries = definitions.subset.entries.iter();
    let after_rows = entries.filter(|entry| entry.section == Section::After);
    let after_rows: BTreeSet<_> = after_rows.map(|entry| entry.id).collect();
    let marks = list_marks(definitions, |entry| {
        entry.kind() == Kind::Remark && entry.needs.iter().any(|need| after_rows.contains(need))
    });
    let comments = plan
        .rights
        .extract_if(.., |step| marks.contains(&step.mark));
    comments.collect()
}

fn extract_job_rights(definitions: &DatabaseSchema, plan: &mut Plan) -> Vec<Step> {
    let of_jobs = find_job_entries(&definitions.archive);
    let marks = list_marks(definitions, |entry| of_jobs.contains(&entry.id));
    let is_of_jobs = |step: &mut Step| marks.contains(step.mark.trim_end_matches("/owner"));
    plan.rights.extract_if(.., is_of_jobs).collect()
}

/// Returns the step that sets the database's limit at the very end. The application may take all its connections.
fn postpone_connection_limit(standby: &mut DatabaseRestore) -> Option<Step> {
    let limit = std::mem::replace(&mut standby.facts.connection_limit, -1);
    (limit >= 0).then(|| Step {
        mark: "entry/connection limit".to_owned(),
        name: "the connection limit".to_owned(),
        sql: format!(
            "ALTER DATABASE {} CONNECTION LIMIT {limit};",
            quote(&standby.name)
        ),
        ..Step::default()
    })
}

/// Returns whether a setting of a database only keeps the application from writing, as people do for a move.
pub(crate) fn stops_writes(role: Option<&str>, setting: &StoredSetting) -> bool {
    role.is_none() && setting.name == "default_transaction_read_only"
}

fn remove_move_settings(facts: &mut DatabaseFacts) {
    let settings = &mut facts.settings;
    settings.retain(|(role, setting)| !stops_writes(role.as_deref(), setting));
    if facts.connection_limit == 0 {
        facts.connection_limit = -1;
    }
}

impl LateDefinitions {
    /// Plans for a standby that has the early definitions of `database`, as `session` sees it.
    pub(crate) async fn plan(
        resources: &Resources,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        session: &Session,
        is_move: bool,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let server = &resources.server;
        let target = TargetFacts::read(&server.maintenance().await?).await?;
        let definitions =
            read_definitions(server, restore, database, &target, layer_reader).await?;
        let mut plan = plan_late(&definitions);
        let mut standby = address_standby(server, restore, database)?;
        standby.work_db.validates = false;
        // No backup reads a closed database, so its last state may only have caught the moment of closing.
        standby.facts.allow_connections = true;
        if is_move {
            remove_move_settings(&mut standby.facts);
        }
        plan.event_triggers
            .splice(..0, postpone_connection_limit(&mut standby));
        let keys = PartitionedKey::extract(session, &mut plan.after).await?;
        // A partition's key may exist already, as a part of its table's.
        let done = standby.marks().with_prefix(session, "entry/").await?;
        for key in keys.iter().filter(|key| !done.contains(key.mark())) {
            plan.after.extend(key.parts.iter().cloned());
        }
        Ok(Self {
            job_rights: extract_job_rights(&definitions, &mut plan),
            last_comments: extract_last_comments(&definitions, &mut plan),
            reporter: RestoreReporter::of(restore, &database.name),
            limits: resources.limits.for_indexes(),
            views: database.newest()?.catalog.matviews.clone(),
            standby,
            definitions,
            target,
            plan,
            keys,
        })
    }

    /// Makes all later work a part of a session's open transaction.
    pub(crate) fn enclose_in(&mut self, session: &Session) {
        self.standby.work_db.transaction = Some(Arc::new(session.share()));
        self.limits.sessions = 1;
    }

    pub(crate) async fn has_done(&self, phase: &str) -> Result<bool, Fault> {
        let session = self.standby.work_db.open().await?;
        let prefix = format!("phase/{phase}");
        let marks = self.standby.marks().with_prefix(&session, &prefix).await?;
        Ok(!marks.is_empty())
    }

    pub(crate) async fn record(&self, phase: &str) -> Result<(), Fault> {
        let session = self.standby.work_db.open().await?;
        self.standby.marks().flush(&session, phase).await
    }

    /// Adds the owners and privileges of the objects.
    pub(crate) async fn add_rights(&self, restore: &LoggedRestore) -> Result<(), Fault> {
        let session = self.standby.session().await?;
        self.standby.set_raw_comment(&session).await?;
        if restore.options.rights.owners && !self.target.is_superuser {
            self.standby.give_to_owner(&session).await?;
        }
        let giving = self.standby.give_rights(&self.plan.rights, &self.reporter);
        giving.boxed().await.map(drop)
    }

    pub(crate) async fn add_job_rights(&self) -> Result<(), Fault> {
        if !self.job_rights.is_empty() {
            self.standby
                .give_rights(&self.job_rights, &self.reporter)
                .boxed()
                .await?;
        }
        Ok(())
    }

    /// Adds the policies, and turns row security on.
    pub(crate) async fn add_policies(&self) -> Result<(), Fault> {
        let of_jobs = find_job_entries(&self.definitions.archive);
        let marks = list_marks(&self.definitions, |entry| {
            ["POLICY", "ROW SECURITY"].contains(&entry.label.as_str())
                && !of_jobs.contains(&entry.id)
        });
        let mut steps = self.plan.after.clone();
        steps.retain(|step| marks.contains(&step.step.mark));
        let work_db = &self.standby.work_db;
        work_db
            .after(&steps, self.limits, &self.reporter)
            .boxed()
            .await
    }

    /// Gives the database its owner, settings and privileges. Then checks what each role can do.
    pub(crate) async fn add_access(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
    ) -> Result<Vec<RoleProblem>, Fault> {
        let session = self.standby.work_db.open().await?;
        let name = &database.name;
        let options = &restore.options;
        access::allow_writes(&session, name).await?;
        self.standby
            .set_properties(
                &session,
                name,
                options.rights.grants,
                options.rights.owners,
                &self.reporter,
            )
            .boxed()
            .await?;
        check_roles_in(&session, restore, database, &self.definitions)
            .boxed()
            .await
    }

    /// Adds what acts when rows are written. Constraints are enforced, but not yet validated.
    pub(crate) async fn add_behaviour(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let session = self.standby.session().await?;
        let roles = &self.target.roles;
        large_objects::complete(restore, database, roles, &session, layer_reader).await?;
        let reporter = &self.reporter;
        if !self.plan.indexes.is_empty() {
            self.standby
                .indexes(&self.plan, self.limits, reporter)
                .boxed()
                .await?;
        }
        self.standby
            .after(&self.plan, self.limits, reporter)
            .boxed()
            .await
    }

    /// Returns the values that the backup has of the standby's sequences.
    pub(crate) async fn read_sequences(
        &self,
        database: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<SequenceValue>, Fault> {
        let mut values = sequence_values(database, layer_reader).await?;
        remove_provider_sequences(&mut values, database)?;
        let session = self.standby.work_db.open().await?;
        if self.standby.has_left_out(&session).await? {
            return keep_existing(&session, values).await;
        }
        Ok(values)
    }

    /// Sets the sequences of the state at `time`. A cutover at that time has later values.
    pub(crate) async fn set_sequences(
        &self,
        mut values: Vec<SequenceValue>,
        time: Timestamp,
    ) -> Result<(), Fault> {
        let session = self.standby.session().await?;
        CutoverRecord::update_sequences(&session, time, &mut values).await?;
        for refused in sequences::restore(&session, &values).await? {
            self.reporter
                .shortfall(ShortfallKind::Sequences.describe(refused, None))?;
        }
        Ok(())
    }

    /// Fills the materialised views up to the first one that takes long. [`Self::finish`] fills the others.
    pub(crate) async fn fill_quick_views(&self, restore: &LoggedRestore) -> Result<(), Fault> {
        let mut work_db = self.standby.work_db.clone();
        work_db.settings.common.push(StoredSetting {
            name: "statement_timeout".to_owned(),
            value: QUICK_VIEW.to_owned(),
        });
        let quiet = RestoreReporter::of(&silence(restore), &self.standby.name);
        let steps = self.definitions.steps();
        match work_db.fill(&steps, &self.views, &quiet).boxed().await {
            Err(fault) if sql_state(&fault) != Some(SqlState::QUERY_CANCELED.code()) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Names the materialised views that had rows at the source, and have none yet.
    pub(crate) async fn name_empty_views(&self) -> Result<Option<String>, Fault> {
        let session = self.standby.work_db.open().await?;
        let filled = self
            .standby
            .marks()
            .with_prefix(&session, "filled/")
            .await?;
        let views = self.views.iter();
        let empty = views.filter(|view| view.is_filled && !filled.contains(&mark_filled(view)));
        let names: Vec<String> = empty
            .map(|view| format!("{}.{}", view.schema, view.name))
            .collect();
        Ok((!names.is_empty()).then(|| list(&names)))
    }

    /// Does what reads whole tables, beside the application. Then creates the event triggers, and drops the marks.
    pub(crate) async fn finish(&self) -> Result<(), Fault> {
        let mut open = self.standby.clone().published();
        open.work_db.validates = true;
        // Orphans are the source's own, as in a restore.
        open.work_db.joins_live_tables = false;
        let reporter = &self.reporter;
        let steps = self.definitions.steps();
        open.work_db
            .fill(&steps, &self.views, reporter)
            .boxed()
            .await?;
        if !self.has_done(ANALYZED).await? {
            let session = open.work_db.open().await?;
            let analyzing =
                open.work_db
                    .analyze(&session, self.limits, &steps.running_paths, reporter);
            analyzing.boxed().await?;
            self.record(ANALYZED).await?;
        }
        open.after(&self.plan, self.limits, reporter)
            .boxed()
            .await?;
        for key in &self.keys {
            key.adopt_parts(&open.work_db, reporter).boxed().await?;
        }
        open.give_rights(&self.last_comments, reporter)
            .boxed()
            .await?;
        let session = open.work_db.open().await?;
        let has_owners = self.definitions.options.owners;
        for note in surroundings::list_notes(&session, &open.facts, has_owners).await? {
            reporter.warning(&note);
        }
        drop(session);
        open.finish(&self.plan, reporter).await
    }
}
