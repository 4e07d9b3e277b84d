//! All limits of a worker, each with its reason.

use std::time::Duration;

/// The deadline of an operation that a task waits for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    /// The time limit. It starts again whenever bytes move to or from a store.
    pub(crate) limit: Duration,
    /// Whether a timeout is attributed to the collection's store.
    pub(crate) is_of_store: bool,
}

impl Deadline {
    const fn of_store(limit: Duration) -> Self {
        Self {
            limit,
            is_of_store: true,
        }
    }
}

impl From<Duration> for Deadline {
    fn from(limit: Duration) -> Self {
        Self {
            limit,
            is_of_store: false,
        }
    }
}

/// How often the agent checks for due heartbeats, the fence and a silent leader. This is a tenth of
/// the shortest sensible heartbeat.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// How long before its leases can end a worker stops. The agent may check its clock a tick late,
/// and clocks run at different rates.
pub(crate) const FENCE_MARGIN: Duration = Duration::from_millis(100);

/// The first backoff after every known coordinator has failed. It is short, because usually an
/// election is in progress.
pub(crate) const FIRST_RECONNECT_BACKOFF: Duration = Duration::from_millis(200);

/// The maximum backoff between two rounds over the coordinators. An idle job costs more than a few
/// SYNs.
pub(crate) const MAX_RECONNECT_BACKOFF: Duration = Duration::from_millis(500);

/// The number of redirects followed without a pause. Two coordinators that name each other must not
/// make a worker spin.
pub(crate) const REDIRECTS: u32 = 4;

/// The deadline for opening a stream, until the coordinator's headers arrive.
pub(crate) const SESSION_DEADLINE: Duration = Duration::from_secs(3);

/// The deadline from Hello to the leader's response, which requires a Raft commit.
pub(crate) const WELCOME_DEADLINE: Duration = Duration::from_secs(5);

/// The number of unacknowledged heartbeats after which the worker looks for another leader. A brief
/// stall of the leader may lose one, but not three.
pub(crate) const SILENT_HEARTBEATS: u32 = 3;

/// The minimum heartbeat interval and lease duration. A garbled Welcome must not make a worker spin
/// or stop.
pub(crate) const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// The number of unacknowledged heartbeats that are tracked. Older ones no longer extend the fence,
/// which is safe.
pub(crate) const HEARTBEATS_IN_FLIGHT: usize = 64;

/// The outbox capacity beyond one report per task, for heartbeats, hold results and Goodbye.
pub(crate) const OUTBOX_SPARE: usize = 64;

/// The number of tasks per slot: one running, plus grants that arrive while a finished one is
/// cleaned up.
pub(crate) const TASKS_PER_SLOT: usize = 4;

/// The number of follow tasks that may exist beside them.
pub(crate) const FOLLOWERS: usize = holdfast_types::MAX_FOLLOWED_MEMBERS as usize;

/// The maximum number of concurrent hold orders. The leader repeats those that are refused.
pub(crate) const HOLD_ORDERS: usize = 8;

/// The maximum number of concurrent checks of members and holds. Further ones are refused. A leader
/// checks eight members per user request, and four holds on its own.
pub(crate) const CHECKS: usize = 16;

/// The deadline for checking a member. It is shorter than the leader's.
pub(crate) const CHECK_DEADLINE: Duration = Duration::from_secs(40);

/// The maximum size of one member's report, in bytes.
pub(crate) const CHECK_BYTES: usize = 2 << 20;

/// The maximum size of an answer about a chain's changes, in bytes.
pub(crate) const ANSWER_BYTES: usize = 14 << 20;

/// The maximum number of activities per heartbeat.
pub(crate) const ACTIVITIES: usize = 256;

/// The deadline for a quick source call: position, hold, describe or publish.
pub(crate) const SOURCE_CALL_DEADLINE: Duration = Duration::from_secs(60);

/// The deadline for one batch of rows from a source. A batch is about a megabyte.
pub(crate) const SOURCE_BATCH_DEADLINE: Duration = Duration::from_secs(60);

/// The deadline for a source call that reads a whole relation, such as planning or fingerprints.
pub(crate) const SOURCE_SCAN_DEADLINE: Duration = Duration::from_secs(900);

/// The deadline for writing or reading one object. Within it, the collection applies its
/// own per-call deadlines and retries.
pub(crate) const STORE_DEADLINE: Deadline = Deadline::of_store(Duration::from_secs(600));

/// The deadline for reading all manifests of a job, or one relation's part of their file lists.
pub(crate) const MANIFEST_DEADLINE: Deadline = Deadline::of_store(Duration::from_secs(900));

/// How long a stopping task waits for a write in flight before abandoning it. An abandoned write is
/// harmless, because its object is never referenced and its rows are written again. Waiting only
/// makes "paused" exact.
pub(crate) const STOP_DRAIN: Duration = Duration::from_secs(10);

/// How long a task's stages may take to end after being stopped. They only need to be polled once.
pub(crate) const QUIET_DEADLINE: Duration = Duration::from_secs(5);

/// How long a shutdown waits for leases to be released.
pub(crate) const SHUTDOWN_GRACE: Duration = Duration::from_secs(15);

/// How long a shutdown waits for the leader to end the stream after Goodbye.
pub(crate) const GOODBYE_LINGER: Duration = Duration::from_millis(500);

/// The maximum number of spans in a plan batch.
pub(crate) const PLAN_BATCH_SPANS: usize = 512;

/// The maximum size of a plan batch in bytes, far below the message size limit.
pub(crate) const PLAN_BATCH_BYTES: usize = 512 << 10;

/// The deadline for one step of a log-based source: a span, the plan, or the end of a restore. The
/// duration depends on the amount of data, and the source has its own per-call deadlines. This one
/// only keeps a task from hanging for ever.
pub(crate) const LOGGED_DEADLINE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The maximum stored size of an object that a source writes itself: the largest part plus one row
/// of maximum size. The object stays in memory until it is uploaded.
pub(crate) const MAX_LOGGED_OBJECT_BYTES: u64 = MAX_WORKER_PART_BYTES + (1 << 30) + (64 << 20);

/// The maximum bytes of settled relations in one report. This is well below the leader's limit,
/// even with a checkpoint's objects.
pub(crate) const HELD_BYTES: usize = 512 << 10;

/// The maximum number of overlapping row-version objects merged at once. Each needs about 3 MiB of
/// blocks.
pub(crate) const MERGED_RUNS: usize = 64;

/// The number of row-version objects whose first and last keys are looked up concurrently.
pub(crate) const KEYS_AHEAD: usize = 8;

/// The logical size of one batch of merged rows, in bytes.
pub(crate) const MERGE_BATCH: u64 = 1 << 20;

/// The minimum part size that a worker accepts from a specification, in logical bytes.
pub(crate) const MIN_WORKER_PART_BYTES: u64 = 1 << 10;
/// The maximum part size, in logical bytes. Parts are held in memory. The minimum is
/// [`MIN_WORKER_PART_BYTES`].
pub(crate) const MAX_WORKER_PART_BYTES: u64 = 256 << 20;

/// The logical bytes of rows per `load` call of a restore, well below the message size limit.
pub(crate) const LOAD_BATCH: u64 = 2 << 20;

/// The number of concurrent `load` calls per stream. Each holds a wire-format copy of its rows, and
/// the original rows are freed once that copy is made.
pub(crate) const LOADS_IN_FLIGHT: usize = 3;

/// The logical bytes of a restore part that are in memory at once.
pub(crate) const LOAD_PIECE: u64 = LOAD_BATCH * LOADS_IN_FLIGHT as u64;

/// The maximum number of objects in one span of a verification.
pub(crate) const VERIFY_SPAN: u64 = 512;

/// The number of objects that a verification reads between checkpoints. A checkpoint per object
/// costs too much, and one per span loses too much.
pub(crate) const VERIFY_GROUP: u64 = 16;

/// The stored bytes after which a verification checkpoints, regardless of the number of objects.
pub(crate) const VERIFY_GROUP_BYTES: u64 = 64 << 20;

/// The maximum number of objects in one span of a listing-only verification. Each span lists the
/// whole layer, and keeps its part of the file list in memory.
pub(crate) const LISTED_SPAN: u64 = 1 << 16;

/// The number of objects that a verification compares with a listing between checkpoints. The
/// comparison is nearly instant.
pub(crate) const LISTED_GROUP: u64 = 4096;

/// The maximum length of a key used as a span bound, because the ledger stores the bounds.
pub(crate) const BOUND_LENGTH: usize = 32 << 10;

/// The number of jobs whose manifests are cached.
pub(crate) const CACHED_JOBS: usize = 4;

/// The number of file list entries cached across all jobs, which is about 50 MiB at 200 bytes each.
/// A relation with more entries in one chain is reread for each span, keeping only that span's
/// entries.
pub(crate) const CACHED_ENTRIES: usize = 1 << 18;

/// The memory for one member's collected row versions that a restore caches, in bytes. A larger log
/// is reread for each span, keeping only that span's rows. A follower therefore asks for a layer
/// when it has collected this much.
pub(crate) const CACHED_VERSION_BYTES: usize = 64 << 20;

/// The capacity of a worker's spool, in bytes. It holds compressed changes, which are much smaller
/// than the member's own log.
pub(crate) const SPOOL_BYTES: u64 = 1 << 30;

/// The bytes that a spooled object counts for at least. This bounds the number of objects, each of
/// which needs about 400 bytes of memory.
pub(crate) const MIN_SPOOL_ENTRY_BYTES: u64 = 16 << 10;

/// The bytes that the spool leaves free on its disk. A coordinator on the same disk stops taking
/// work at half of this.
pub(crate) const SPOOL_FREE_BYTES: u64 = 512 << 20;

const _: () = assert!(holdfast_source::PLANNED_BYTES < holdfast_proto::MAX_MESSAGE_SIZE);
const _: () = assert!(PLAN_BATCH_BYTES * 4 <= holdfast_proto::MAX_MESSAGE_SIZE);
const _: () = assert!(LOAD_BATCH as usize * 4 <= holdfast_proto::MAX_MESSAGE_SIZE);
const _: () = assert!(TICK.as_millis() < FENCE_MARGIN.as_millis());
const _: () = assert!(FIRST_RECONNECT_BACKOFF.as_millis() <= 500);
