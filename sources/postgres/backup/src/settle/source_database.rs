//! The database that is being settled, and the ways to connect to that database.

use holdfast_env::Env;
use holdfast_postgres_log::snapshot::SnapshotAccess;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_source::LoggedBackup;
use holdfast_types::Fault;

use crate::PostgresMember;
use crate::log_drain::{DrainScope, LogDrain};
use crate::omissions::OmittedObjects;
use crate::plan::{DatabasePlan, LogPlan};

/// One database of a backup, with a connection. Nothing in this type changes during settling.
pub(super) struct SourceDatabase<'a> {
    pub(super) member: &'a PostgresMember,
    pub(super) backup: &'a LoggedBackup,
    pub(super) plan: &'a DatabasePlan,
    pub(super) dsn: Dsn,
    /// A session for occasional queries, outside any transaction.
    pub(super) session: Session,
}

impl<'a> SourceDatabase<'a> {
    pub(super) fn env(&self) -> &'a Env {
        &self.member.env
    }

    /// Shows the user that a step of unknown size has begun.
    pub(super) fn begin_step(&self, name: impl Into<String>) {
        self.backup.steps.begin(name, 0, 0);
    }

    /// Returns a session that reads rows and changes in the database's own encoding.
    pub(super) async fn open_data_session(&self) -> Result<Session, Fault> {
        self.member.data(&self.plan.name).await
    }

    /// Returns the plugin. Without a log, it makes no difference.
    pub(super) fn plugin(&self) -> Plugin {
        self.plan
            .log
            .as_ref()
            .map_or(Plugin::TestDecoding, LogPlan::plugin)
    }

    /// Returns the names of the publication, if there is one, and of the slot, which is empty in
    /// snapshot mode.
    pub(super) fn hold_names(&self) -> (Option<&str>, &str) {
        match &self.plan.log {
            Some(log) => (log.names.publication_for(log.plugin()), &log.names.slot),
            None => (None, ""),
        }
    }

    /// Returns a session inside the final snapshot.
    pub(super) async fn enter(
        &self,
        snapshot: &SnapshotAccess,
        purpose: Purpose,
    ) -> Result<Session, Fault> {
        let connect = self.member.pooled(&self.plan.name, purpose);
        snapshot.enter(purpose, connect).await
    }

    /// Takes a session out of the final snapshot, and keeps the session for reuse.
    pub(super) async fn leave(&self, session: Session) -> Result<(), Fault> {
        session.end_read().await?;
        self.member.idle.give_back(session);
        Ok(())
    }

    /// Determines the currently omitted objects.
    pub(super) async fn find_omitted(&self) -> Result<OmittedObjects, Fault> {
        OmittedObjects::of_backup(&self.session, self.backup, &self.plan.name).await
    }

    /// Returns the drain for long work. It must end before the final snapshot is taken.
    pub(super) fn drain(&self) -> LogDrain<'_> {
        LogDrain {
            member: self.member,
            backup: self.backup,
            database: &self.plan.name,
            scope: DrainScope::OwnDatabase,
        }
    }
}
