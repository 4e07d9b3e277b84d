//! Backs up a server. [`PostgresMember`] is its client, and these modules are the steps:
//!
//! 1. `preflight` checks the server, and `begin` places the hold and plans.
//! 2. `read` copies the page ranges of large tables, each part under its own snapshot. Meanwhile
//!    `log_drain` stores the log of a full.
//! 3. `settle` ends each database at an exact position, and writes its catalog.
//! 4. `follow` collects the log between backups, and `point` adds what the log lacks.
//!
//! # Invariants
//! * Later steps can run on any worker. They rely only on the definitions that
//!   [`begin`](holdfast_source::LoggedSource::begin) returns, and on the catalog files.
//! * A relation whose changes or page ranges may be incomplete is copied in full under the final
//!   snapshot. This is detected from its file, its columns, the ids of the transactions that wrote
//!   their catalog rows, and its row in the publication.
//!
//! # Crash consistency
//! An existing slot with the hold's name is reused. Only
//! [`release`](holdfast_source::LoggedSource::release) drops a usable slot. Files go into the
//! working directory, which is emptied when the process starts.

mod begin;
mod catalog_memory;
mod check;
mod compaction;
mod early_reads;
mod failover;
mod follow;
mod hold_status;
mod holds;
mod idle_sessions;
mod lacks;
mod late_ddl;
mod log_drain;
mod log_remainder;
mod logged_source;
mod lost_commits;
mod missing_names;
mod moved_databases;
mod named_tables;
mod notes;
pub mod omissions;
mod plan;
mod point;
pub mod preflight;
mod range_sessions;
mod read;
mod replica;
mod restore_watch;
mod rollback;
mod schedule_needs;
pub mod settle;
mod spans;
mod stamps;
mod taken_names;
mod unreadable_objects;
mod wal_budget;
mod yielding;
mod yielding_dump;

use holdfast_env::Env;
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_restore::Restorer;
use holdfast_postgres_schema::{self as schema, DumpExclusions, DumpTool};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::other_database::connect_instead;
use holdfast_postgres_server::session::{Purpose, Session, sql_state};
use holdfast_postgres_server::throttle::MemberThrottle;
use holdfast_types::{ErrorCode, Fault, HoldId, Opaque};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::error::SqlState;

use catalog_memory::CatalogMemory;
use follow::idle::ServerActivity;
use follow::lock_signs::LockSigns;
use follow::seats::Seats;
use follow::shared_look::SharedLook;
pub use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holds::UnplacedHolds;
use idle_sessions::IdleSessions;
use log_drain::DrainTimes;
use read::WholeReads;
use replica::ReadReplica;
pub use replica::check_replica;
use rollback::LastMark;
pub use wal_budget::DEFAULT_BUDGET;
use wal_budget::SlotChecks;
use yielding::Lookouts;

/// The maximum length of a tag. A slot name must also fit the hold's id and the database's OID.
const LONGEST_TAG: usize = 16;

/// The default number of streams. It is enough to saturate the disks of most servers.
const STREAMS: usize = 8;

/// The maximum size of a small relation, in bytes. Its own lease, transaction and object would cost
/// more than reading it.
const SMALL_RELATION: u64 = 1 << 20;

/// The resource limits of a member's client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum time that a hold, or the end of a backup, waits for writing transactions.
    pub hold_deadline: Duration,
    /// The bytes of changes that a fold holds in memory before it spills to files.
    pub fold_memory: usize,
    /// A directory to search for `pg_dump` and `pg_restore` before `PATH`.
    pub tools: Option<String>,
    /// The number of parts that are transferred at once. Each uses a session, and one more session
    /// is either ready or finishing a part. Settling databases uses up to twelve more.
    pub streams: usize,
    /// The rate limit for rows across all streams, in bytes per second, or `None` for no limit. It
    /// includes reads under the final snapshot.
    pub bytes_per_second: Option<u64>,
    /// The maximum size of a small relation in bytes, including TOAST data. Small relations are
    /// copied in full at the end of a backup, and share objects. Zero disables this.
    pub small_relation: u64,
    /// The bytes of larger tables that are copied, scanned or compared under the final snapshot. If there
    /// are more, those tables are read before it, in page ranges.
    pub snapshot_bytes: u64,
    /// The bytes of WAL that a hold may retain on the server before it is dropped. `None` means
    /// nine tenths of `max_slot_wal_keep_size`, or [`DEFAULT_BUDGET`] if the server sets no limit.
    pub wal_budget: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            hold_deadline: Duration::from_secs(3600),
            fold_memory: holdfast_postgres_log::fold::DEFAULT_MEMORY,
            tools: None,
            streams: STREAMS,
            bytes_per_second: None,
            small_relation: SMALL_RELATION,
            snapshot_bytes: settle::turns::BYTES_PER_LAYER,
            wal_budget: None,
        }
    }
}

/// A client of one PostgreSQL server. It connects on demand. Clones share its limits and cached
/// state.
#[derive(Debug, Clone)]
pub struct PostgresMember {
    env: Env,
    dsn: Dsn,
    tag: String,
    limits: Limits,
    scratch_dirs: Arc<ScratchDirs>,
    throttle: Arc<MemberThrottle>,
    looks: Opaque<SlotChecks>,
    drain_times: Opaque<DrainTimes>,
    last_mark: Opaque<LastMark>,
    idle: Arc<IdleSessions>,
    unplaced: Opaque<UnplacedHolds>,
    lookouts: Opaque<Lookouts>,
    seats: Arc<Seats>,
    activity: Opaque<SharedLook<ServerActivity>>,
    lock_signs: Opaque<SharedLook<Arc<LockSigns>>>,
    catalogs: Opaque<CatalogMemory>,
    whole_reads: Opaque<WholeReads>,
    /// When a follower next looks whether the server shuts down.
    next_probe: Arc<Mutex<Duration>>,
    /// Held while a follower connects to its slot.
    connecting: Arc<tokio::sync::Mutex<()>>,
    /// Held while the schema of a complete point is dumped.
    dumping: Arc<tokio::sync::Mutex<()>>,
    /// The cached `pg_dump`, with the server major version that it was found for.
    tool: Arc<Mutex<Option<(u32, DumpTool)>>>,
    restorer: Opaque<Restorer>,
    replica: Option<Opaque<ReadReplica>>,
}

impl PostgresMember {
    /// Creates a client. It lists the server's databases through the database in `dsn`. The names
    /// of slots and publications begin with `holdfast_` and `tag`, which distinguishes Holdfast
    /// clusters. Data that does not fit in memory spills to `directory`, which must belong to this
    /// client and is emptied before first use.
    ///
    /// # Errors
    /// `InvalidArgument` unless the tag has 1 to 16 lower-case letters, digits and underscores.
    pub fn new(
        env: Env,
        dsn: Dsn,
        tag: impl Into<String>,
        directory: impl Into<String>,
        limits: Limits,
    ) -> Result<Self, Fault> {
        let scratch_dirs = ScratchDirs::new(env.clone(), directory);
        Self::with_scratch_dirs(env, dsn, tag, scratch_dirs, limits)
    }

    /// Like [`PostgresMember::new`], with scratch directories that several clients share.
    ///
    /// # Errors
    /// The same as `new`.
    pub fn with_scratch_dirs(
        env: Env,
        dsn: Dsn,
        tag: impl Into<String>,
        scratch_dirs: Arc<ScratchDirs>,
        limits: Limits,
    ) -> Result<Self, Fault> {
        let tag = tag.into();
        if tag.len() > LONGEST_TAG {
            return Err(Fault::invalid(format!(
                "a member's tag can have at most {LONGEST_TAG} characters"
            )));
        }
        HoldNames::new(&tag, Oid(0))?;
        let restorer = Restorer::new(env.clone(), dsn.clone(), Arc::clone(&scratch_dirs))
            .with_tools(limits.tools.clone())
            .with_streams(limits.streams);
        Ok(Self {
            throttle: Arc::new(MemberThrottle::new(
                Arc::clone(&env.clock),
                limits.streams,
                limits.bytes_per_second,
            )),
            looks: Opaque::default(),
            drain_times: Opaque::default(),
            last_mark: Opaque::default(),
            idle: Arc::default(),
            unplaced: Opaque::default(),
            connecting: Arc::default(),
            dumping: Arc::default(),
            lookouts: Opaque::default(),
            seats: Arc::default(),
            activity: Opaque::default(),
            lock_signs: Opaque::default(),
            catalogs: Opaque::default(),
            whole_reads: Opaque::default(),
            next_probe: Arc::default(),
            tool: Arc::default(),
            restorer: Opaque::new(restorer),
            replica: None,
            env,
            dsn,
            tag,
            limits,
            scratch_dirs,
        })
    }

    /// Lets backups read large tables from a streaming replica. The database in `dsn` does not matter.
    #[must_use]
    pub fn with_replica(mut self, dsn: Dsn) -> Self {
        let client = Self {
            dsn: dsn.with_database(&self.dsn.database),
            idle: Arc::default(),
            lookouts: Opaque::default(),
            replica: None,
            ..self.clone()
        };
        self.replica = Some(Opaque::new(ReadReplica::new(client)));
        self
    }

    /// Takes over what an earlier client of the same address knows of the databases' definitions.
    #[must_use]
    pub fn with_knowledge_of(mut self, earlier: &Self) -> Self {
        self.catalogs = earlier.catalogs.clone();
        self
    }

    /// Whether the member has a second address for reading. That replica may be unusable at present.
    #[must_use]
    pub fn has_replica(&self) -> bool {
        self.replica.is_some()
    }

    /// Whether `other` is a clone of this client.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.throttle, &other.throttle)
    }

    /// The names of a hold in a database.
    fn hold_names(&self, hold: HoldId, database: Oid) -> Result<HoldNames, Fault> {
        HoldNames::new(&self.hold_tag(hold), database)
    }

    /// The part that all names of a hold share.
    fn hold_tag(&self, hold: HoldId) -> String {
        format!("{}_{hold}", self.tag)
    }

    /// Opens a control session in a database, for catalog queries and commands.
    async fn control(&self, database: &str) -> Result<Session, Fault> {
        let dsn = self.dsn.with_database(database);
        Session::connect(&self.env, &dsn, Purpose::Control).await
    }

    /// Finds a pg_dump on this worker that supports a server of this major version.
    async fn dump_tool(&self, major: u32) -> Result<DumpTool, Fault> {
        let known = || self.tool.lock();
        if let Some((of, tool)) = &*known()
            && *of == major
        {
            return Ok(tool.clone());
        }
        let tool = DumpTool::find(&self.env, major, self.limits.tools.as_deref()).await?;
        *known() = Some((major, tool.clone()));
        Ok(tool)
    }

    /// Finds a pg_dump that supports the exclusions in `without`. A long list needs a newer version
    /// than the server itself does.
    async fn dump_tool_for(&self, major: u32, without: &DumpExclusions) -> Result<DumpTool, Fault> {
        let tool = self.dump_tool(major).await?;
        let oldest = without.oldest_tool();
        if tool.major >= oldest {
            return Ok(tool);
        }
        let count = without.schemas.len() + without.tables.len();
        let newer = DumpTool::find(&self.env, oldest, self.limits.tools.as_deref()).await;
        newer.map_err(|fault| {
            fault.context(format!(
                "{count} tables and schemas are excluded, which is more than pg_dump {} accepts",
                tool.major
            ))
        })
    }

    /// Finds a pg_dump and checks that it can connect. The schema is only dumped after all rows,
    /// which would be late to find out.
    async fn tried_dump_tool(&self, major: u32) -> Result<DumpTool, Fault> {
        let tool = self.dump_tool(major).await?;
        schema::try_connection(&tool, &tool.prepare_login(&self.env, &self.dsn).await?).await?;
        Ok(tool)
    }

    /// Returns a data session in a database, for rows and changes.
    async fn data(&self, database: &str) -> Result<Session, Fault> {
        self.pooled(database, Purpose::Data).await
    }

    /// Returns an idle session in a database, or opens a new one.
    async fn pooled(&self, database: &str, purpose: Purpose) -> Result<Session, Fault> {
        match self.idle.take(database, purpose).await {
            Some(session) => Ok(session),
            None => {
                let dsn = self.dsn.with_database(database);
                Session::connect(&self.env, &dsn, purpose).await
            }
        }
    }
}

/// Opens a session in the address's database. If that is gone or closed, falls back to one that almost
/// every server has. Any database can list all the others.
async fn any_database(member: &PostgresMember) -> Result<Session, Fault> {
    let is_closed =
        |fault: &Fault| sql_state(fault) == Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE.code());
    match Session::connect(&member.env, &member.dsn, Purpose::Control).await {
        Err(fault) if fault.code == ErrorCode::NotFound || is_closed(&fault) => {
            connect_instead(&member.env, &member.dsn, fault).await
        }
        connected => connected,
    }
}
