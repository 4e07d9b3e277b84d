//! Holdfast's core types: ids, localities, times and positions, spans, job specifications and
//! states.
//!
//! Everything here is plain data using only `std` and `serde`, with no clock, I/O or randomness.
//! Every number that crosses a crate boundary is a newtype, so that a job id cannot be passed as an
//! epoch, or bytes as rows.

#![warn(missing_debug_implementations, missing_docs)]

mod access;
pub mod added;
mod alert_rule;
mod aws_partition;
mod aws_role;
mod cause;
mod chain_key;
pub mod changes;
pub mod check;
mod comparison;
mod complete_point;
mod copy;
pub mod customer;
mod database_summary;
mod digest;
mod end_point;
mod error;
mod exclusions;
mod export;
pub mod fail_point;
mod fault_kind;
mod findings;
mod follow_cadence;
mod hint;
mod ids;
mod interval;
mod job;
mod keep;
mod layer_path;
mod locality;
mod log;
mod log_end;
mod login_strength;
mod loss;
mod lost_commits;
mod lsn;
pub mod mask;
mod moved_database;
mod name_ending;
mod name_pattern;
mod note_kind;
mod note_labels;
mod notification;
mod opaque;
mod options;
mod party;
mod position;
mod printable;
mod purpose;
mod released_text;
mod restore_spec;
mod role;
mod row_sum;
mod schedule;
mod schedule_keys;
mod scratch_mark;
mod seal;
mod secret;
mod server_name;
mod settled;
mod shortfall;
mod source;
mod source_kind;
mod span;
mod spec;
pub mod standby;
mod stored_job;
mod target_index;
mod test_sample;
mod time;
mod time_estimate;
pub mod transaction_list;
pub mod undo;
mod units;
mod user;
mod verifier;

pub use access::{CollectionAccess, ConnectionRecord, LocalityStore};
pub use alert_rule::{AlertRule, DeletionBurst, LargeChange};
pub use aws_partition::aws_domain;
pub use aws_role::AwsRole;
pub use cause::Cause;
pub use chain_key::{ChainKey, KeyId};
pub use comparison::{Comparison, LayerEnd, Mismatch, NextFull};
pub use complete_point::{CompletePoint, DEFAULT_POINT_BUDGET, Fallback, PointName, TimeRequest};
pub use copy::{CopyChange, CopySpec, CopyTarget, ScheduleCopy};
pub use database_summary::DatabaseSummary;
pub use digest::{Digest, Hasher};
pub use end_point::EndPointHash;
pub use error::{ErrorCode, Fault};
pub use exclusions::ExclusionPatterns;
pub use export::{ArchiveFormat, ExportPart};
pub use fault_kind::FaultKind;
pub use findings::Findings;
pub use follow_cadence::FollowCadence;
pub use hint::{HintAction, HintCommand, HintPart, split_hint};
pub use ids::{
    ChannelName, ClusterId, ConnectionName, Epoch, HoldId, Incarnation, JobId, MemberName, NodeId,
    RelationId, RequestKey, ScheduleId, SourceName, TaskId, TokenName, WorkerId,
};
pub use interval::parse_interval;
pub use job::{ControlVerb, EventOutcome, IllegalTransition, JobEvent, JobKind, JobState, Phase};
pub use keep::{Age, Calendar, CalendarChange, Keep, KeepChange};
pub use layer_path::{LayerPath, full_subdir, incremental_subdir};
pub use locality::{Locality, LocalityError, Tier};
pub use log::{
    ALL_DATABASES, LogGap, LogPoint, LogReport, MAX_FOLLOWED_MEMBERS, MIN_RECOVERY_POINT,
    OpenTransaction, SegmentId,
};
pub use log_end::{LogEnd, LogRemainder};
pub use login_strength::{LoginMethod, LoginStrength, SeenLogins};
pub use loss::{LossAlarm, has_lost_most_rows};
pub use lost_commits::LostCommits;
pub use lsn::Lsn;
pub use moved_database::MovedDatabase;
pub use name_ending::{MAX_IDENTIFIER_BYTES, with_ending};
pub use name_pattern::NamePattern;
pub use note_kind::NoteKind;
pub use note_labels::{ACCESS, MAX_NOTE_BYTES, NEXT_STEP, OPEN_EARLY, write_time_note};
pub use notification::{ChannelKind, Notification};
pub use opaque::Opaque;
pub use options::{
    BackupOptions, Exclusions, JobOption, Options, Refresh, RestoreOptions, Rights, ValueKind,
};
pub use party::Party;
pub use position::{AsOf, Hlc, Position, PositionKind, Window};
pub use printable::printable;
pub use purpose::{JobPurpose, UndoExtent};
pub use restore_spec::{Resolved, RestoreJob, RestoreMember, RestoreSpec, RestoreTest};
pub use role::{Role, RoleGrant};
pub use row_sum::RowSum;
pub use schedule::{
    BackupTemplate, Cadence, NewSchedule, OnFailure, OnPrevious, Pairing, RunResult,
    ScheduleChange, ScheduleVerb, ScheduledLayer, ScheduledRun,
};
pub use schedule_keys::{FormerKeys, ScheduleKeys};
pub use scratch_mark::ScratchMark;
pub use seal::{SealPurpose, SealedBytes};
pub use secret::Secret;
pub use server_name::{ONLY_MEMBER, name_server, reword_member};
pub use settled::{HeldRows, MemberEnd, MissingObjects, SettledDatabase};
pub use shortfall::{Shortfall, check_shortfalls};
pub use source::{
    DatabaseName, MemberLimits, MemberRecord, Relation, ReplicaRecord, SourceRecord, TableName,
    Target,
};
pub use source_kind::{AddressSyntax, SourceContract, SourceDescriptor, SourceKind};
pub use span::{KeyRange, ObjectKind, ObjectRef, PlannedSpan};
pub use spec::{
    BackupMember, BackupMode, BackupSpec, ExpireSpec, HoldUse, JobSpec, ParentLayer, VerifySpec,
};
pub use target_index::TargetIndex;
pub use test_sample::TestSample;
pub use time::{ParseTimeError, Timestamp};
pub use time_estimate::TimeEstimate;
pub use units::{ByteCount, Millis, RowCount, count_of};
pub use user::{UserName, UserRecord};
pub use verifier::ScramVerifier;
