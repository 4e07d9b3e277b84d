//! A PostgreSQL server as a member of a source: backups of its databases, and restores.
//!
//! # Invariants
//! * A definition that [`begin`](holdfast_source::LoggedSource::begin) gives, and the catalogs, are all that later steps know: they run on
//!   any worker.
//! * A relation whose changes or page ranges may not be all there are is read whole under F. What shows it: its file, its columns, the numbers of
//!   the transactions that wrote their catalog rows, and its row in the publication.
//!
//! # Crash consistency
//! A slot that is found under the hold's name is gone on with; nothing but [`release`](holdfast_source::LoggedSource::release) drops one that
//! can be used. Files are in the working directory, which whoever runs the process empties at its start.

mod begin;
mod budget;
pub mod catalog;
mod check;
mod compact;
mod cut;
pub mod definition_marks;
mod definitions;
mod entry_writer;
mod hold_status;
mod holds;
mod idle;
pub mod left_out;
mod lineage;
mod missing;
mod noted;
mod partial;
mod plan;
mod read;
pub mod restore;
pub mod rows;
mod scratch_dirs;
mod settle;
mod shared_rows;
mod source;
mod stamps;
mod taken;
mod throttle;
mod together;
mod unreadable;

use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault, HoldId};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::dsn::Dsn;
use crate::hold::HoldNames;
use crate::layout::Oid;
use crate::schema::{self, DumpExclusions, DumpTool};
use crate::session::{Purpose, Session};
pub use budget::DEFAULT_BUDGET;
use budget::SlotChecks;
use holds::UnplacedHolds;
use idle::IdleSessions;
use restore::Restorer;
pub use scratch_dirs::ScratchDirs;
use throttle::MemberThrottle;

/// The longest tag: names of slots have room for it and the numbers of hold and database.
const LONGEST_TAG: usize = 16;

/// Streams of parts when nothing else is said: more than a server's disk has use for on most machines.
const STREAMS: usize = 8;

/// The most bytes of a small relation. A lease, a transaction and an object of its own would cost more than reading it.
const SMALL_RELATION: u64 = 1 << 20;

/// Bounds of what a member's client takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// How long a hold, or the end of a backup, waits for transactions that write.
    pub hold_deadline: Duration,
    /// Bytes of changes that a fold holds in memory, beyond which it writes files.
    pub fold_memory: usize,
    /// A directory with `pg_dump` and `pg_restore`, before those of `PATH`.
    pub tools: Option<String>,
    /// Parts of relations that are sent at once: a session each, and one more that is ready or at the end of a part. The settling of databases takes up to twelve more.
    pub streams: usize,
    /// Bytes of rows a second, all streams together; `None` for as many as there are. What is read under a snapshot, at the end, counts too.
    pub bytes_per_second: Option<u64>,
    /// The most bytes of a relation, values stored out of line included, that is copied whole at the end of a backup together with others, and
    /// shares an object with them. Zero: none is.
    pub small_relation: u64,
    /// Bytes of log that a hold may keep on the server's disk before it is given up. `None`: nine tenths of `max_slot_wal_keep_size`, or
    /// [`DEFAULT_BUDGET`] where the server sets no limit.
    pub wal_budget: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            hold_deadline: Duration::from_secs(3600),
            fold_memory: crate::fold::DEFAULT_MEMORY,
            tools: None,
            streams: STREAMS,
            bytes_per_second: None,
            small_relation: SMALL_RELATION,
            wal_budget: None,
        }
    }
}

/// A client of one PostgreSQL server. Connections are made as they are needed. Copies share its bounds and what it keeps.
#[derive(Debug, Clone)]
pub struct PostgresMember {
    env: Env,
    dsn: Dsn,
    tag: String,
    limits: Limits,
    scratch_dirs: Arc<ScratchDirs>,
    throttle: Arc<MemberThrottle>,
    looks: Arc<SlotChecks>,
    idle: Arc<IdleSessions>,
    unplaced: Arc<UnplacedHolds>,
    /// The `pg_dump` that was found, and the server's major version that it was looked for.
    tool: Arc<Mutex<Option<(u32, DumpTool)>>>,
    restorer: Arc<Restorer>,
}

impl PostgresMember {
    /// A client. The database of `dsn` is where the server is asked for its databases. Names of slots and publications begin with `holdfast_` and
    /// the `tag`, which tells clusters of Holdfast apart. What does not fit into memory goes to files in `directory`, which is this client's
    /// own, and is emptied before its first use.
    ///
    /// # Errors
    /// `InvalidArgument` for a tag that is not of 1 to 16 lower-case letters, digits and underscores.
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

    /// As [`PostgresMember::new`], with files in scratch directories that several clients share.
    ///
    /// # Errors
    /// As there.
    pub fn with_scratch_dirs(
        env: Env,
        dsn: Dsn,
        tag: impl Into<String>,
        scratch_dirs: Arc<ScratchDirs>,
        limits: Limits,
    ) -> Result<Self, Fault> {
        let tag = tag.into();
        if tag.len() > LONGEST_TAG {
            return Err(Fault::new(
                ErrorCode::InvalidArgument,
                format!("a member's tag has at most {LONGEST_TAG} letters"),
            ));
        }
        HoldNames::new(&tag, Oid(0))?;
        let restorer = Restorer::new(env.clone(), dsn.clone(), Arc::clone(&scratch_dirs))
            .with_tools(limits.tools.clone())
            .with_streams(limits.streams);
        Ok(Self {
            throttle: Arc::new(MemberThrottle::new(Arc::clone(&env.clock), &limits)),
            looks: Arc::default(),
            idle: Arc::default(),
            unplaced: Arc::default(),
            tool: Arc::default(),
            restorer: Arc::new(restorer),
            env,
            dsn,
            tag,
            limits,
            scratch_dirs,
        })
    }

    /// Whether another client is a copy of this one.
    #[cfg(test)]
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.restorer, &other.restorer)
    }

    /// The names of a hold in a database.
    fn hold_names(&self, hold: HoldId, database: Oid) -> Result<HoldNames, Fault> {
        HoldNames::new(&format!("{}_{hold}", self.tag), database)
    }

    /// A session for catalogs and commands in a database.
    async fn control(&self, database: &str) -> Result<Session, Fault> {
        let dsn = self.dsn.with_database(database);
        Session::connect(&self.env, &dsn, Purpose::Control).await
    }

    /// The pg_dump on this worker that reads the schemas of a server of this major version.
    async fn dump_tool(&self, major: u32) -> Result<DumpTool, Fault> {
        let known = || self.tool.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((of, tool)) = &*known()
            && *of == major
        {
            return Ok(tool.clone());
        }
        let tool = DumpTool::find(&self.env, major, self.limits.tools.as_deref()).await?;
        *known() = Some((major, tool.clone()));
        Ok(tool)
    }

    /// The pg_dump that reads such a schema without this: many names take a newer one than the server does.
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
                "{count} tables and schemas are left out, more than pg_dump {} can be told of",
                tool.major
            ))
        })
    }

    /// The pg_dump for a server, after it was seen to reach it: schemas are read last, when all rows have been.
    async fn tried_dump_tool(&self, major: u32) -> Result<DumpTool, Fault> {
        let tool = self.dump_tool(major).await?;
        schema::try_connection(&tool, &self.dsn).await?;
        Ok(tool)
    }

    /// A session for rows and changes in a database.
    async fn data(&self, database: &str) -> Result<Session, Fault> {
        self.pooled(database, Purpose::Data).await
    }

    /// A session in a database: one that was given back, or a new one.
    async fn pooled(&self, database: &str, purpose: Purpose) -> Result<Session, Fault> {
        match self.idle.take(database, purpose) {
            Some(session) => Ok(session),
            None => {
                let dsn = self.dsn.with_database(database);
                Session::connect(&self.env, &dsn, purpose).await
            }
        }
    }
}

/// Databases in which to look for the others.
const FALLBACK_DATABASES: [&str; 2] = ["postgres", "template1"];

/// A session in the database of the address or, if that was dropped since or never was there, in one that almost every server has: all
/// databases are seen from each.
async fn any_database(member: &PostgresMember) -> Result<Session, Fault> {
    let mut outcome = Session::connect(&member.env, &member.dsn, Purpose::Control).await;
    for other in FALLBACK_DATABASES
        .into_iter()
        .filter(|it| *it != member.dsn.database)
    {
        match &outcome {
            Err(fault) if fault.code == ErrorCode::NotFound => {}
            _ => break,
        }
        // The first error says what is wrong with the address.
        if let Ok(session) = member.control(other).await {
            outcome = Ok(session);
        }
    }
    outcome
}
