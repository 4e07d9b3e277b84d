//! The commands that change the cluster's state. Raft replicates only commands, so the proposer
//! includes every external input, such as the time or a new id.

use holdfast_types::{
    BackupOptions, ByteCount, ClusterId, ConnectionName, ConnectionRecord, ControlVerb, Digest,
    Epoch, Fault, Findings, HoldId, Incarnation, JobId, JobSpec, KeepChange, LayerPath, Locality,
    LogReport, LoginStrength, LostCommits, MemberName, Millis, NewSchedule, NoteKind, ObjectRef,
    Party, PlannedSpan, Relation, RequestKey, RowCount, RunResult, ScheduleChange, ScheduleId,
    ScheduleVerb, SealedBytes, SettledDatabase, SourceName, SourceRecord, TaskId, Timestamp,
    UserName, UserRecord, WorkerId, added,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::access::AccessChange;
use crate::audit::AuditEntry;
use crate::job_body::ExpiredChain;
use crate::keep::LastExpiry;
use crate::notify::NotifyChange;
use crate::refresh::RefreshChange;
use crate::restore_test::RestoreTestChange;
use crate::trend::TrendDay;

/// The level of commands that this release can read. Each release that extends [`Action`] or [`ReportBody`], or
/// applies a command differently, has the next one.
///
/// A cluster may still have coordinators of the release before, so no [new](Action::is_new) command is proposed until
/// the leader has raised the level ([`Action::RaiseLevel`]). Stored logs are applied by the level that they had.
pub const COMMAND_LEVEL: u32 = 6;

/// The level from which the ledger dates cadences, counts urgent incrementals, and does not revert a restore that
/// never reached its server.
pub(crate) const WATCH_LEVEL: u32 = 6;

/// The command level from which the ledger recovers from a clock that was ahead.
pub(crate) const WRONG_CLOCK_LEVEL: u32 = 5;

/// The difference from which one of two clocks counts as wrong.
pub const CLOCK_TOLERANCE: Millis = Millis(60_000);

/// A change and the time of its proposal. Times serve display and retention, never safety.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The proposer's wall clock.
    pub at: Timestamp,
    /// The change.
    pub action: Action,
    /// The call that asked for it. If the command takes effect, this enters the audit log, and the
    /// caller owns the job or schedule that the command creates.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub call: Option<Box<AuditEntry>>,
}

/// A change to the ledger. Add variants only at the end, because their order is part of the
/// encoding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Gives the cluster its identity; refused if it has one.
    InitCluster {
        /// The identity.
        cluster: ClusterId,
    },
    /// Applies several changes in one step, in order. Each has its own outcome, and a refusal does
    /// not stop the rest. A nested batch is refused without being decoded.
    Batch(#[serde(deserialize_with = "crate::codec::flat_batch")] Vec<Action>),

    /// Registers a source, refused if the name is taken.
    RegisterSource {
        /// The source.
        source: SourceRecord,
    },
    /// Replaces the members of a source.
    UpdateSource {
        /// The new definition of the source.
        source: SourceRecord,
        /// Lets members move to other addresses while jobs work on them, and releases the holds on
        /// the servers that they leave. Without it, the change is refused while a job is at work.
        #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
        track_moves: bool,
    },
    /// Removes a source; refused while a job works on it.
    DropSource {
        /// The source to remove.
        source: SourceName,
        /// Releases the holds that remain on its servers, instead of abandoning them.
        #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
        track_moves: bool,
    },
    /// Changes a setting; unknown names and values out of range are refused.
    SetSetting {
        /// Its name.
        name: String,
        /// Its new value.
        value: u64,
    },

    /// Registers a worker process. Refused with `AlreadyExists` while another incarnation of the
    /// same id is registered.
    RegisterWorker {
        /// Its id.
        worker: WorkerId,
        /// The incarnation of its process.
        incarnation: Incarnation,
        locality: Locality,
        /// Its maximum number of concurrent tasks.
        slots: u32,
        /// Its version, for display.
        version: String,
    },
    /// Ends all leases of a worker that shut down, or was silent for longer than a lease. Without a
    /// clean shutdown, its uncommitted work counts as lost.
    ExpireWorker {
        /// Its id.
        worker: WorkerId,
        /// The incarnation to expire. The command is ignored if a newer one is registered.
        incarnation: Incarnation,
        /// Whether it shut down cleanly, with nothing in flight.
        clean: bool,
    },

    /// Accepts a job. A repeated request key returns the existing job.
    SubmitJob {
        /// The new job's id.
        job: JobId,
        /// The new job's hold, if it needs one.
        hold: HoldId,
        /// The job's specification.
        spec: Box<JobSpec>,
        /// The client's idempotency key.
        request: Option<RequestKey>,
    },
    /// Starts a pending job.
    StartJob {
        /// The job to start.
        job: JobId,
    },
    /// Pauses, resumes or cancels a job, for an operator or the leader.
    ControlJob {
        /// The job to control.
        job: JobId,
        /// The requested action.
        verb: ControlVerb,
        /// The reason, which is shown with the job.
        reason: Option<String>,
    },
    /// Fails a job because of a permanent error outside any task.
    FailJob {
        /// The job to fail.
        job: JobId,
        /// The error.
        fault: Fault,
    },

    /// Leases tasks. An individual grant is refused if its task is not ready, or its worker is gone
    /// or full.
    GrantLeases { grants: Vec<Grant> },
    /// Workers' reports, in order of arrival. Each is accepted or refused individually.
    Reports {
        /// The reports.
        reports: Vec<Report>,
    },

    /// A sealed part of a layer's file list is durable in the collection.
    PartWritten {
        /// The backup job.
        job: JobId,
        /// The part's number within the job, from 0.
        part: u32,
        /// The object.
        object: PartRef,
    },
    /// The manifest of a backup is durable in the collection: the layer exists, and the job has
    /// succeeded.
    LayerCommitted {
        /// The backup job.
        job: JobId,
        /// Digest of the manifest.
        manifest: Digest,
        length: ByteCount,
    },
    /// A member has released a hold.
    HoldReleased {
        /// The released hold.
        hold: HoldId,
        /// The member that released it.
        member: MemberName,
    },
    /// After a job ended, the objects that no manifest refers to were removed.
    JobSwept {
        /// The swept job.
        job: JobId,
        /// The number of removed objects.
        objects: u64,
        /// Their total size.
        bytes: ByteCount,
    },
    /// Forgets terminal jobs older than the retention setting, with their request keys.
    ForgetJobs {
        /// The jobs to forget.
        jobs: Vec<JobId>,
    },
    /// A member has advanced a chain's hold to a durable layer, and may discard the history up to
    /// its end.
    HoldAdvanced {
        /// The chain's hold.
        hold: HoldId,
        /// The member that advanced the hold.
        member: MemberName,
        /// The durable layer.
        layer: LayerPath,
    },
    /// Drops a chain's hold at an operator's request. No incremental can then be appended to the
    /// chain.
    DropHold {
        /// The hold to drop.
        hold: HoldId,
    },
    /// Creates a schedule, or a pair of them.
    CreateSchedule {
        /// The new schedule.
        schedule: Box<NewSchedule>,
        /// Whether to do nothing if a schedule with this label exists.
        if_not_exists: bool,
    },
    /// Changes a schedule, and the settings that it shares with its partner.
    AlterSchedule {
        /// The schedule to change; either of a pair.
        schedule: ScheduleId,
        change: Box<ScheduleChange>,
    },
    /// Pauses, resumes, runs or drops a schedule.
    ControlSchedule {
        /// The schedule to control.
        schedule: ScheduleId,
        /// The requested action.
        verb: ScheduleVerb,
    },
    /// Records a schedule's next regular time, which the leader computed.
    PlanSchedule {
        /// The schedule.
        schedule: ScheduleId,
        /// The next regular time.
        next: Timestamp,
    },
    /// Records whether a due run has started. Refused if no run was due at that time.
    FireSchedule {
        /// The schedule.
        schedule: ScheduleId,
        /// The time at which the run was due.
        due: Timestamp,
        /// The next regular time.
        next: Timestamp,
        /// The result of starting the run.
        result: Box<RunResult>,
        /// For incrementals, the [`crate::ScheduleRecord::keys_version`] of the keys that opened
        /// the chain; `None` if unknown.
        opened_by: Option<u32>,
    },
    /// Creates or replaces a connection. Creation is refused if the name is taken. The address can
    /// change only while no job uses the connection.
    PutConnection {
        connection: ConnectionRecord,
        /// Whether to replace an existing connection. If not, the name must be new.
        alter: bool,
    },
    /// Removes a connection; refused while a job uses it.
    DropConnection {
        /// The connection to remove.
        connection: ConnectionName,
    },
    /// Creates a user or changes a password. Creation is refused if the name is taken. An existing
    /// user keeps its creation time.
    PutUser {
        user: UserRecord,
        /// Whether to change an existing user. If not, the name must be new.
        alter: bool,
    },
    /// Forgets a user, with their roles and login tokens.
    DropUser {
        /// The user to remove.
        user: UserName,
    },
    /// The leader is about to remove a chain. The expiry job can neither pause nor end until that
    /// removal ends, with any result.
    BeginExpiry {
        /// The expiry job.
        job: JobId,
        /// The chain, by the directory of its full.
        chain: String,
    },
    /// A chain was removed as far as its stores allow, and no longer counts as a backup.
    ChainExpired {
        /// The expiry job.
        job: JobId,
        /// The chain, by the directory of its full.
        chain: String,
        /// The result of the removal.
        removed: ExpiredChain,
        /// The reason why some objects remain, for display.
        note: Option<String>,
    },
    /// Changes how long the chains of a schedule are kept.
    KeepChains {
        /// The schedule to change; either of a pair.
        schedule: ScheduleId,
        /// The change to the retention.
        change: KeepChange,
    },
    /// The leader has checked for a schedule's expired chains. Refused if no expiry was due.
    ExpiryBegun {
        /// The full schedule.
        schedule: ScheduleId,
        /// The time at which the expiry became due.
        due: Timestamp,
        /// The result of the check.
        result: LastExpiry,
    },
    /// A hold was released on a member's former server, or that server is the member's current one
    /// under another address.
    FormerHoldReleased {
        hold: HoldId,
        /// The member that left the server.
        member: MemberName,
        /// The member's former address.
        address: String,
    },
    /// The leader cannot act for a job because a party is unreachable, slow or full, or it finds no
    /// worker for a part of the job. Proposed periodically while the outage lasts. The job fails if
    /// it waits too long.
    JobWaits {
        /// The waiting job.
        job: JobId,
        /// The member whose part of the job waits; `None` for a part that belongs to no member.
        member: Option<u32>,
        /// The responsible party.
        party: Party,
        /// The error.
        fault: Fault,
    },
    /// Allows commands of this level from now on, even while a coordinator is unreachable. The
    /// leader proposes this after all coordinators have confirmed support.
    RaiseLevel {
        /// See [`COMMAND_LEVEL`].
        level: u32,
    },
    /// Replaces secrets, wherever they still are, by the same content under a new cluster key.
    Reseal {
        /// The old and the new bytes of each.
        pairs: Vec<(SealedBytes, SealedBytes)>,
    },
    /// Changes roles, tokens or allowed stores, or adds to the audit log.
    Access(AccessChange),
    /// Changes or runs the restore test of a schedule.
    RestoreTest {
        /// Either schedule of a pair.
        schedule: ScheduleId,
        /// The change.
        change: RestoreTestChange,
    },
    /// Changes notification channels, or their notifications and queues.
    Notify(NotifyChange),
    /// Adds to the daily figures of sources.
    RecordTrends {
        /// At most one for each source.
        days: Vec<TrendDay>,
    },
    /// Keeps a warning out of the cluster's health for a while.
    Acknowledge {
        /// Its id.
        warning: String,
        /// When it counts again.
        until: Timestamp,
    },
    /// Records that the followers of a silent worker may go on alone. It precedes that worker's expiry.
    NoteLoneFollowers {
        /// The worker.
        worker: WorkerId,
        /// Its process.
        incarnation: Incarnation,
    },
    /// Records that a lone follower has been dismissed through its collection, and has had time to stop.
    LoneFollowerStopped {
        /// Its task.
        task: TaskId,
        /// The epoch of its lease.
        epoch: Epoch,
    },
    /// Brings a schedule back from the future, after a clock that was ahead has been corrected.
    RewindSchedule {
        schedule: ScheduleId,
        /// Its next run, if that must change.
        next: Option<Timestamp>,
        /// Its next restore test, if that must change.
        next_test: Option<Timestamp>,
    },
    /// Records that a login has worked, for every member and replica with this address.
    RememberLogin {
        address: String,
        login: LoginStrength,
    },
    /// Makes the refresh of a schedule or pair due, or records that it was started.
    Refresh {
        schedule: ScheduleId,
        change: RefreshChange,
    },
}

impl Action {
    /// Returns whether coordinators of the release before cannot decode it.
    #[must_use]
    pub fn is_new(&self) -> bool {
        match self {
            Self::Batch(actions) => actions.iter().any(Self::is_new),
            Self::SubmitJob { spec, .. } => spec.is_new(),
            Self::CreateSchedule { schedule, .. } => schedule.template.options.is_new(),
            Self::AlterSchedule { change, .. } => {
                change.options.as_ref().is_some_and(BackupOptions::is_new)
            }
            Self::RememberLogin { .. } | Self::Refresh { .. } => true,
            _ => false,
        }
    }
}

/// A lease to grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub task: TaskId,
    /// The worker that gets the lease.
    pub worker: WorkerId,
    /// The worker's incarnation.
    pub incarnation: Incarnation,
}

/// A worker's report about a task that it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub task: TaskId,
    /// The epoch of the lease. The report is refused unless it is current.
    pub epoch: Epoch,
    /// The report's content.
    pub body: ReportBody,
}

/// The content of a worker's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportBody {
    /// A batch of a plan. Batches are numbered from 0 within each lease.
    Plan {
        /// The batch's number.
        sequence: u32,
        /// The member's relations that the plan covers.
        relations: Vec<Relation>,
        /// The spans in order. Those of each relation run from the open start to the open end.
        spans: Vec<PlannedSpan>,
        /// Whether this is the last batch, which finishes the task.
        last: bool,
    },
    /// Durable progress.
    Checkpoint(Checkpoint),
    /// A finish or revert task is done.
    Done {
        /// Rows counted by a finish task.
        rows: RowCount,
        /// Digest found by a finish task.
        fingerprint: Option<Digest>,
    },
    /// The worker returns the lease, on request or because it is shutting down. Nothing is in
    /// flight.
    Released,
    /// A task failure, as the logs of release 0.1.0 have it. Nothing proposes it.
    Failed {
        /// The error.
        fault: Fault,
    },
    /// Information for the user who submitted the job. The task continues under its lease.
    Notes {
        /// The notes, for display.
        notes: Vec<String>,
        /// What will be missing at the end of the job, and why.
        #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
        problems: Vec<String>,
        /// The kinds, by index. The problems count after the notes.
        #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
        kinds: BTreeMap<u32, NoteKind>,
    },
    /// Progress of a verification that has found damage.
    Findings {
        /// The progress.
        checkpoint: Checkpoint,
        /// The damaged objects in the checkpoint's range.
        findings: Findings,
    },
    /// A batch of a settling span's relations, when they do not fit in one report. They count only
    /// once the last checkpoint delivers the rest.
    Held { relations: Vec<Relation> },
    /// The task failed. Its job waits for the responsible party, unless waiting cannot help.
    FailedBy {
        /// The responsible party, if the worker knows it.
        party: Option<Party>,
        /// The error.
        fault: Fault,
    },
    /// A follower has made more of a database's log durable, or cannot. The task continues.
    Collected(Box<LogReport>),
    /// An incremental has found commits in its chain's log that the member no longer has. The task continues.
    CommitsLost(LostCommits),
}

impl ReportBody {
    /// Returns the checkpoint, if the report has one.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        match self {
            Self::Checkpoint(checkpoint) | Self::Findings { checkpoint, .. } => Some(checkpoint),
            _ => None,
        }
    }
}

/// Progress of a span task as a delta: everything in `[from, to)` is durable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The start of the delta, which must be the task's current frontier.
    pub from: SealedBytes,
    /// The new frontier; equal to the span's end when the span is finished.
    pub to: SealedBytes,
    /// Whether the span is finished.
    pub last: bool,
    /// The objects that hold the data. A restore has none.
    pub objects: Vec<ObjectRef>,
    /// Bytes read from the source (backup) or the collection (restore, verify).
    pub read: ByteCount,
    /// Bytes written to the collection (backup) or the source (restore).
    pub written: ByteCount,
    /// The number of rows.
    pub rows: RowCount,
    /// In a settling span's last checkpoint: the database's end position, and its relations in the
    /// layer.
    pub settled: Option<SettledDatabase>,
}

/// A durable part of a layer's file list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartRef {
    /// Its name below the layer's directory.
    pub name: String,
    /// Stored length.
    pub length: ByteCount,
    /// Digest of the stored bytes.
    pub digest: Digest,
    /// The number of objects that it lists.
    pub entries: u64,
    /// The number of the store that it is in.
    pub store: u16,
}
