//! Restores a whole database under a hidden name, and renames it at the end.

use super::RestoreServer;
use super::fallbacks::StepFallback;
use super::marks::Marks;
use super::name::RestoreName;
use super::prepared::PreparedDatabase;
use super::progress::RestoreProgress;
use super::provider_tables::ProviderTables;
use super::timescale::split_after_extension;
use super::work_database::WorkDatabase;
use crate::finish::indexes::IndexLimits;
use crate::plan::usable_tablespaces;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{MaterializedView, Plan, application_path};
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{query_rows, run, run_alone};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A database that is being restored. Every method can be called again after a failure or a crash,
/// and resumes where it stopped.
///
/// The order is: [`create`](Self::create), [`before`](Self::before), rows through
/// [`session`](Self::session), large objects and sequences, [`indexes`](Self::indexes),
/// [`after`](Self::after), [`fill`](Self::fill), [`finish`](Self::finish),
/// [`publish`](Self::publish).
#[derive(Debug, Clone)]
pub struct DatabaseRestore {
    pub work_db: WorkDatabase,
    pub facts: DatabaseFacts,
    pub name: String,
    /// The fallback name, used if a non-empty database already has `name`.
    pub(crate) spare: Option<String>,
    /// Whether a standby may have `name`.
    pub replaces_standby: bool,
    /// Whether any database may have `name`, as the user has allowed.
    pub(crate) replaces_any: bool,
    /// Whether the database is marked as a copy that a later replacement may drop.
    pub(crate) is_masked_copy: bool,
    /// What the database had before, if it is restored in place.
    pub(crate) prepared: Option<Arc<PreparedDatabase>>,
    pub(crate) provider_tables: ProviderTables,
}

impl DatabaseRestore {
    /// Creates a restore of the database that `facts` describes, with the final name `name`.
    #[must_use]
    pub fn new(
        target: RestoreServer,
        hidden: &RestoreName,
        facts: DatabaseFacts,
        name: impl Into<String>,
    ) -> Self {
        let name = name.into();
        Self {
            work_db: WorkDatabase {
                target,
                database: hidden.database().to_owned(),
                marks: Marks::of(hidden),
                name: Some(name.clone()),
                stages: BTreeMap::new(),
                search_path: Some(application_path(&facts)),
                settings: facts.result_settings(),
                test_mark: hidden.test_mark(),
                joins_live_tables: false,
                completes_open_database: false,
                validates: true,
                spare_sessions: Arc::default(),
                transaction: None,
            },
            facts,
            name,
            spare: None,
            replaces_standby: false,
            replaces_any: false,
            is_masked_copy: false,
            prepared: None,
            provider_tables: ProviderTables::default(),
        }
    }

    /// Sets the fallback name, used if a non-empty database already has the final name. No other
    /// database may ever get it.
    #[must_use]
    pub(crate) fn or_named(mut self, spare: impl Into<String>) -> Self {
        self.spare = Some(spare.into());
        self
    }

    /// Continues in the published database, which an application may be using.
    pub fn published(mut self) -> Self {
        self.work_db.database.clone_from(&self.name);
        self.work_db.name = None;
        self.work_db.joins_live_tables = true;
        self
    }

    /// The marks of this restore.
    #[must_use]
    pub fn marks(&self) -> &Marks {
        &self.work_db.marks
    }

    /// Returns the hidden name, or the final name if the database is restored in place.
    #[must_use]
    pub fn hidden(&self) -> &str {
        &self.work_db.database
    }

    /// Returns whether this is a scratch database of a restore test, which is never published.
    pub fn is_test(&self) -> bool {
        self.work_db.test_mark.is_some()
    }

    /// Creates the empty hidden database, in the source's tablespace if the target has one of that
    /// name. With `owners`, its objects are assigned to their owners. It opens a
    /// [maintenance](Target::maintenance) session, unless it is given one.
    ///
    /// # Errors
    /// `AlreadyExists` if a non-empty database has the final name, or a server error.
    pub async fn create(&self, maintenance: Option<Session>, owners: bool) -> Result<(), Fault> {
        let session = &self.work_db.target.or_maintenance(maintenance).await?;
        if self.is_in_place() {
            self.occupy(session).await?;
            return self.work_db.marks.create(&self.work_db.open().await?).await;
        }
        if self.is_test() {
            let target = &self.work_db.target;
            target.check_test_mark(session, self.hidden()).await?;
        } else {
            self.free_name(session).await?;
        }
        if !self
            .work_db
            .target
            .has_database(session, self.hidden())
            .await?
        {
            let tablespaces = usable_tablespaces(session).await?;
            let tablespace = Some(self.facts.tablespace.as_str())
                .filter(|name| *name != "pg_default" && tablespaces.contains(*name));
            let major = session.info().major();
            let mut sql = self.facts.create(self.hidden(), major, tablespace);
            if let Some(mark) = self.work_db.test_mark {
                sql += &format!(" CONNECTION LIMIT = {mark}");
            }
            let context = format!("cannot create database {}", self.name.escape_debug());
            run(session, &context, &sql).await?;
        }
        let closed = format!(
            "REVOKE ALL ON DATABASE {} FROM PUBLIC",
            quote(self.hidden())
        );
        run(session, "cannot close the hidden database", &closed).await?;
        if owners && !session.info().superuser {
            self.give_to_owner(session).await?;
        }
        let inside = self.work_db.open().await?;
        self.work_db.marks.create(&inside).await?;
        self.work_db.keep_session(inside);
        Ok(())
    }

    /// Assigns the hidden database to its owner, if the restoring role keeps its privileges in it.
    /// Only the database's owner may create objects in `public`.
    pub async fn give_to_owner(&self, session: &Session) -> Result<(), Fault> {
        let context = "cannot set the owner of the hidden database";
        let owner = &self.facts.owner;
        let sql = format!(
            "SELECT FROM pg_catalog.pg_roles WHERE rolname = {} AND pg_catalog.pg_has_role(oid, 'USAGE')",
            literal(owner)
        );
        if query_rows(session, context, &sql).await?.is_empty() {
            return Ok(());
        }
        let database = quote(self.hidden());
        let owner = quote(owner);
        let sql = format!("ALTER DATABASE {database} OWNER TO {owner}");
        match run_alone(session, context, &sql).await {
            // This is retried at the end, where a failure is reported as a problem.
            Err(fault) if !fault.is_retryable() => Ok(()),
            other => other,
        }
    }

    /// Creates all objects that precede the rows.
    ///
    /// # Errors
    /// A server error, naming the object.
    pub async fn before(&self, plan: &Plan, progress: &dyn RestoreProgress) -> Result<(), Fault> {
        self.define(plan, StepFallback::Missing, progress).await
    }

    /// Continues after [`before`](Self::before) has failed. It tries other orders, and leaves out
    /// the tables that the server still rejects.
    pub async fn before_leniently(
        &self,
        plan: &Plan,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.work_db.open().await?;
        self.work_db.in_any_order(&session, &plan.before).await?;
        self.work_db.keep_session(session);
        self.define(plan, StepFallback::MissingWithRows, progress)
            .await
    }

    /// Whether any object was left out because the server rejected it.
    pub async fn has_left_out(&self, session: &Session) -> Result<bool, Fault> {
        Ok(!self.work_db.left_out(session).await?.is_empty())
    }

    async fn define(
        &self,
        plan: &Plan,
        fallback: StepFallback,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let mut session = self.work_db.open().await?;
        if !self.facts.has_public {
            let step = holdfast_postgres_schema::Step {
                mark: "entry/no public".to_owned(),
                name: "the schemas".to_owned(),
                sql: "DROP SCHEMA IF EXISTS public;".to_owned(),
                ..holdfast_postgres_schema::Step::default()
            };
            self.work_db.marks.run_once(&session, &step).await?;
        } else if !self.facts.has_public_comment {
            let step = holdfast_postgres_schema::Step {
                mark: "entry/public without comment".to_owned(),
                name: "the comment on schema public".to_owned(),
                sql: "COMMENT ON SCHEMA public IS NULL;".to_owned(),
                ..holdfast_postgres_schema::Step::default()
            };
            match self.work_db.marks.run_once(&session, &step).await {
                Err(fault) if !fault.is_retryable() => progress.warning(&fault.to_string()),
                other => other?,
            }
        }
        self.set_raw_comment(&session).await?;
        let (first, rest) = split_after_extension(&plan.before);
        if !first.is_empty() {
            self.work_db
                .in_order(&session, "definitions", first, fallback, progress)
                .await?;
            self.work_db.enter_timescale_mode(&session).await?;
            session = self.work_db.open().await?;
        }
        self.work_db
            .in_order(&session, "definitions", rest, fallback, progress)
            .await?;
        self.work_db
            .remove_risky_checks(&session, &plan.running_paths)
            .await?;
        self.work_db.keep_session(session);
        Ok(())
    }

    /// Sets the database's comment if it is not UTF-8. Any other is set with the database's properties.
    pub async fn set_raw_comment(&self, session: &Session) -> Result<(), Fault> {
        if let Some(comment) = self
            .facts
            .comment
            .as_ref()
            .filter(|comment| text::has_bytes(comment))
        {
            let name = quote(self.hidden());
            let comment = literal(comment);
            let step = holdfast_postgres_schema::Step {
                mark: "entry/comment on the database".to_owned(),
                name: "the comment on the database".to_owned(),
                sql: text::as_sent(format!("COMMENT ON DATABASE {name} IS {comment};")),
                ..holdfast_postgres_schema::Step::default()
            };
            self.work_db.marks.run_once(session, &step).await?;
        }
        Ok(())
    }

    /// Opens a session for loading rows, large objects and sequences.
    ///
    /// # Errors
    /// The session cannot be opened.
    pub async fn session(&self) -> Result<Session, Fault> {
        self.work_db.open_as_application().await
    }

    /// Opens a session for reading rows back.
    pub(crate) async fn data_session(&self) -> Result<Session, Fault> {
        self.work_db.open_pinned(Purpose::Data).await
    }

    /// Keeps a session that wrote no rows for a later phase.
    pub fn keep_session(&self, session: Session) {
        self.work_db.keep_session(session);
    }

    /// Defers the checks until the rows are loaded, because one rejected a row of `load`.
    /// Returns whether that load should be tried again.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn defer_checks(&self, load: &str, violation: &Fault) -> Result<bool, Fault> {
        self.work_db.remove_checks(load, violation).await
    }

    /// Builds the indexes, and the constraints that use them.
    ///
    /// # Errors
    /// A server error, naming the index.
    pub async fn indexes(
        &self,
        plan: &Plan,
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        self.work_db.indexes(&plan.indexes, limits, progress).await
    }

    /// Adds the deferred checks back, and creates the objects that follow rows and indexes: foreign
    /// keys, triggers, rules, policies and publications.
    ///
    /// # Errors
    /// A server error, naming the object.
    pub async fn after(
        &self,
        plan: &Plan,
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        self.work_db.put_checks_back(progress).await?;
        self.work_db.after(&plan.after, limits, progress).await
    }

    /// Applies comments and privileges, and returns the session that has done that.
    pub async fn give_rights(
        &self,
        steps: &[holdfast_postgres_schema::Step],
        progress: &dyn RestoreProgress,
    ) -> Result<Session, Fault> {
        let session = self.work_db.open().await?;
        // The event triggers of extensions exist already, and may guard privileges.
        event_triggers::turn_off(&session).await?;
        self.work_db
            .in_order(&session, "rights", steps, StepFallback::Partial, progress)
            .await?;
        Ok(session)
    }

    /// Applies comments and privileges, then refreshes materialised views, whose queries need the
    /// privileges. Finally collects planner statistics.
    ///
    /// # Errors
    /// A server error, naming the object.
    pub async fn fill(
        &self,
        plan: &Plan,
        views: &[MaterializedView],
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.give_rights(&plan.rights, progress).await?;
        let has_timescale = !split_after_extension(&plan.before).0.is_empty();
        if has_timescale {
            self.work_db.leave_timescale_mode(&session).await?;
        }
        self.work_db.fill(plan, views, progress).await?;
        let analyzed = self
            .work_db
            .marks
            .with_prefix(&session, "phase/analyze")
            .await?;
        if analyzed.is_empty() {
            let paths = &plan.running_paths;
            self.work_db
                .analyze(&session, limits, paths, progress)
                .await?;
            self.work_db.marks.flush(&session, "analyze").await?;
        }
        if !has_timescale {
            self.work_db.keep_session(session);
        }
        Ok(())
    }

    /// Creates the event triggers and drops the marks in one transaction. Afterwards the database
    /// contains only the source's objects. A restore test rolls that transaction back, so that no
    /// event trigger fires.
    ///
    /// # Errors
    /// A transient server error. An event trigger that the server permanently rejects is reported
    /// as a problem.
    pub async fn finish(&self, plan: &Plan, progress: &dyn RestoreProgress) -> Result<(), Fault> {
        let session = self.work_db.open().await?;
        self.work_db.spare_sessions().clear();
        if !self.work_db.marks.exist(&session).await? {
            return Ok(());
        }
        self.work_db
            .report_recorded_problems(&session, progress)
            .await?;
        let context = "cannot finish the database";
        let begin = format!("BEGIN; {}", self.work_db.marks.drop_statement());
        run(&session, context, &begin).await?;
        self.work_db
            .make_event_triggers(&session, &plan.event_triggers, progress)
            .await?;
        let end = if self.is_test() { "ROLLBACK" } else { "COMMIT" };
        run(&session, context, end).await
    }
}
