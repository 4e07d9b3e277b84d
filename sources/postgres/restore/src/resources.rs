//! What all restores onto one server share within a worker: the server's address, limits and caches.

use holdfast_env::Env;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_schema::DumpTool;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::{Session, is_out_of_connections};
use holdfast_postgres_server::throttle::{OpenSession, OpenSessions};
use holdfast_types::{Fault, JobId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::DatabaseDestination;
use crate::selector::Selector;
use crate::table_cache::TableCache;
use crate::{IndexLimits, RestoreServer};

/// The least number of sessions that compare rows and build indexes.
const MIN_SESSIONS: usize = 4;

/// The server memory that those sessions share by default, in MiB.
const INDEX_MEMORY_MIB: u64 = 1024;

/// The usual time of a login.
const LOGIN_TIME: Duration = Duration::from_millis(250);

/// The parts that the steps of a restore borrow. A step that needs only one part takes only that part.
#[derive(Debug)]
pub struct Resources {
    pub server: RestoreServer,
    /// The directory to search first for PostgreSQL's client programs.
    pub(crate) tool_directory: Option<String>,
    pub limits: SessionLimits,
    pub selector: Selector,
    pub(crate) tables: TableCache,
    pub scratch_dirs: Arc<ScratchDirs>,
}

impl Resources {
    pub(crate) fn new(env: Env, dsn: Dsn, scratch_dirs: Arc<ScratchDirs>) -> Self {
        let server = RestoreServer::new(env, dsn);
        Self {
            tool_directory: None,
            limits: SessionLimits::default(),
            selector: Selector::new(server.clone(), Arc::clone(&scratch_dirs)),
            tables: TableCache::new(Arc::clone(&scratch_dirs)),
            server,
            scratch_dirs,
        }
    }

    /// Finds a `pg_dump` for a server of version `major`.
    pub async fn find_dump_tool(&self, major: u32) -> Result<DumpTool, Fault> {
        DumpTool::find(self.server.env(), major, self.tool_directory.as_deref()).await
    }

    /// Drops a job's cached data.
    pub fn forget(&self, job: JobId) {
        self.selector.forget(job);
        self.tables.forget(job);
    }
}

/// Limits the work that restores ask of the server at once.
#[derive(Debug)]
pub struct SessionLimits {
    /// Limits the number of loads that send rows at once.
    streams: Semaphore,
    /// The number of sessions for work that is not split into spans.
    pub(crate) sessions: usize,
    /// The server memory that they share, in MiB.
    pub(crate) index_memory: u64,
    load_sessions: OpenSessions,
    /// Held by the load that gets the next free connection.
    next_load: tokio::sync::Mutex<()>,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            streams: Semaphore::new(Semaphore::MAX_PERMITS),
            sessions: MIN_SESSIONS,
            index_memory: INDEX_MEMORY_MIB,
            load_sessions: OpenSessions::default(),
            next_load: tokio::sync::Mutex::default(),
        }
    }
}

impl SessionLimits {
    /// Returns the limits for a server to which `streams` connections may send rows at once.
    pub(crate) fn new(streams: usize) -> Self {
        Self {
            streams: Semaphore::new(streams.clamp(1, Semaphore::MAX_PERMITS)),
            // An index build has parallel workers of its own.
            sessions: (streams / 2).max(MIN_SESSIONS),
            ..Self::default()
        }
    }

    pub fn for_indexes(&self) -> IndexLimits {
        IndexLimits {
            sessions: self.sessions,
            memory: self.index_memory,
        }
    }

    /// Opens the session of a load. If connections are few, the loads take turns.
    pub(crate) async fn open_load_session(
        &self,
        destination: &DatabaseDestination,
    ) -> Result<(Session, OpenSession<'_>), Fault> {
        let outcome = Box::pin(destination.session()).await;
        if !outcome.as_ref().is_err_and(is_out_of_connections) {
            return Ok((outcome?, self.load_sessions.add()));
        }
        let _turn = self.next_load.lock().await;
        // Other loads may have the connections, and still be logging in.
        tokio::time::sleep(LOGIN_TIME).await;
        let mut outcome = Box::pin(destination.session()).await;
        while outcome.as_ref().is_err_and(is_out_of_connections) && !self.load_sessions.is_empty() {
            self.load_sessions.wait_for_end().await;
            outcome = Box::pin(destination.session()).await;
        }
        Ok((outcome?, self.load_sessions.add()))
    }

    /// Waits for a free stream to the server.
    pub(crate) async fn take_stream(&self) -> Result<SemaphorePermit<'_>, Fault> {
        let permit = self.streams.acquire().await;
        permit.map_err(|_| Fault::internal("the restorer was closed"))
    }
}
