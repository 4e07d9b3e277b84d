//! The steps that a member's client calls.
//!
//! An `async fn` is compiled in each crate that awaits it. The large futures are boxed, so that a restore is
//! compiled once, in this crate.

use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_source::{LayerReader, LoadProgress, LoggedRelation, LoggedRestore, MemberCheck};
use holdfast_types::{Fault, JobId, KeyRange, Relation, RowSum};
use std::sync::Arc;

use crate::begin::begin_restore;
use crate::discard::discard_restore;
use crate::finish::finish_restore;
use crate::load::select_and_load;
use crate::plan::private_server;
use crate::plan::report::check_restore;
use crate::resources::{Resources, SessionLimits};

/// Restores layers onto one server.
#[derive(Debug)]
pub struct Restorer {
    resources: Resources,
}

impl Restorer {
    /// Creates a restorer for the server in `dsn`, whose database is used for maintenance. Files go
    /// into `scratch_dirs`.
    #[must_use]
    pub fn new(env: Env, dsn: Dsn, scratch_dirs: Arc<ScratchDirs>) -> Self {
        Self {
            resources: Resources::new(env, dsn, scratch_dirs),
        }
    }

    /// Sets a directory to search first for PostgreSQL's client programs.
    #[must_use]
    pub fn with_tools(mut self, directory: Option<String>) -> Self {
        self.resources.tool_directory = directory;
        self
    }

    /// Sets the number of connections that send rows at once.
    #[must_use]
    pub fn with_streams(mut self, streams: usize) -> Self {
        self.resources.limits = SessionLimits::new(streams);
        self
    }

    /// Sets the server memory that index builds share, in MiB.
    #[must_use]
    pub fn with_index_memory(mut self, mib: u64) -> Self {
        self.resources.limits.index_memory = mib;
        self
    }

    /// Prepares a restore test whose server is new, and its own. Returns why that server cannot hold the backup,
    /// if so.
    ///
    /// # Errors
    /// Any error from the server or the layer reader.
    pub fn prepare_private_server<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<Option<Fault>, Fault>> {
        Box::pin(private_server::prepare(
            &self.resources,
            restore,
            layer_reader,
        ))
    }

    /// Lends the resources to a standby's steps.
    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// See [`holdfast_source::LoggedSource::begin_restore`].
    ///
    /// # Errors
    /// An error that names every object that cannot be restored, or any error from the server or
    /// the layer reader.
    pub fn begin<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<Vec<LoggedRelation>, Fault>> {
        Box::pin(begin_restore(&self.resources, restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::load`].
    ///
    /// # Errors
    /// Any error from the server or the layer reader, `Corrupted` if the layers contradict each
    /// other, or a full or failing disk.
    pub fn load<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        relation: &'a Relation,
        range: KeyRange,
        layer_reader: &'a dyn LayerReader,
        progress: &'a mut dyn LoadProgress,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(select_and_load(
            &self.resources,
            restore,
            relation,
            range,
            layer_reader,
            progress,
        ))
    }

    /// See [`holdfast_source::LoggedSource::finish_restore`]. Finishes the databases one after the
    /// other, and then publishes them all, unless the job is a restore test.
    ///
    /// # Errors
    /// `Corrupted` if the rows of a restore test differ from what the backup knows of them, or any
    /// error from the server or the layer reader.
    pub fn finish<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<RowSum, Fault>> {
        Box::pin(finish_restore(&self.resources, restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::check_restore`].
    ///
    /// # Errors
    /// Any error from the server or the layer reader, except those that mean that the restore is
    /// impossible.
    pub fn check<'a>(
        &'a self,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxFuture<'a, Result<MemberCheck, Fault>> {
        Box::pin(check_restore(&self.resources, restore, layer_reader))
    }

    /// See [`holdfast_source::LoggedSource::discard_restore`].
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn discard(&self, job: JobId) -> Result<(), Fault> {
        self.resources.forget(job);
        discard_restore(&self.resources.server, job).await
    }
}
