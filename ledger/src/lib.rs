//! The replicated state of a Holdfast cluster as a pure state machine.
//!
//! # Purpose
//! `apply(position, command) -> (outcome, effects)` is synchronous, and uses no I/O, clock or
//! randomness. Every node applies the same commands in the same order. Only the leader performs the
//! effects.
//!
//! # Invariants
//! The same commands in the same order give the same state, outcomes and [`Ledger::digest`] on
//! every node. Each other invariant has an id in [`InvariantId`] and one definition in
//! [`invariants`].
//!
//! # Concurrency
//! The crate has none. A clone is cheap even with large jobs, because task lists are copied on
//! write. A snapshot can therefore be written from a clone while commands are applied.
//!
//! # Crash consistency
//! The state is a function of the log. Effects may be lost at any time: [`Ledger::pending_effects`]
//! recomputes the pending ones, and all are idempotent.

#![warn(missing_debug_implementations)]

mod access;
mod apply;
mod audit;
mod catalogue;
mod chain_digest;
mod chain_use;
mod codec;
mod command;
mod effect;
mod file_list;
mod follow;
mod hold;
pub mod invariants;
mod job;
mod job_body;
mod job_note;
mod keep;
mod kinds;
mod ledger;
mod lost_commits;
mod member_state;
mod notify;
mod outage;
mod outcome;
mod pending;
mod progress;
mod queries;
mod refresh;
mod restore_test;
mod schedule;
mod secrets;
mod settings;
mod snapshot;
mod tasks;
mod trend;
mod version_1;
mod worker;

pub use access::{AccessChange, AllowedStore, Principal, TokenRecord};
pub use audit::{AuditEntry, AuditResult};
pub use catalogue::{Catalogue, ComparedDatabase, LayerRecord};
pub use chain_use::ChainUse;
pub use codec::{decode_command, decode_outcome, encode_command, encode_outcome};
pub use command::{
    Action, CLOCK_TOLERANCE, COMMAND_LEVEL, Checkpoint, Command, Grant, PartRef, Report, ReportBody,
};
pub use effect::Effect;
pub use file_list::ManifestEntry;
pub use follow::{FollowedDatabase, layer_for_follower};
pub use hold::{ChainClosing, ChainHold, FormerHold, HoldRecord};
pub use invariants::{InvariantId, Violation};
pub use job::{Counters, FailureReason, Job, JobError, Transition};
pub use job_body::{ExpiredChain, FinishResult, SweepTotals};
pub use job_note::{JobNote, Problems};
pub use keep::{KeepRecord, LastExpiry};
pub use ledger::{Ledger, LogPosition};
pub use notify::{
    ChannelDefinition, ChannelRecord, DeliveryFailure, MAX_CHANNELS, MAX_NOTIFICATION_TEXT,
    MAX_OPEN_NOTIFICATIONS, MAX_RESOLVED_NOTIFICATIONS, NotifyChange, QueuedMessage,
    unknown_channel,
};
pub use outage::Outage;
pub use outcome::{Outcome, ReportOutcome};
pub use progress::{JobProgress, MemberProgress, RunningTask, StarvedMember};
pub use refresh::{RefreshChange, RefreshRecord};
pub use restore_test::{
    RestoreTestChange, RestoreTestRecord, RestoreTestResult, TestedRestore, TestedSample,
    UnstartedTest,
};
pub use schedule::{LastRun, RunDecision, ScheduleRecord};
pub use settings::{MAX_BACKOFF, Setting, Settings};
pub use tasks::{Lease, ReadyTask, TaskKind, TaskView};
pub use trend::{TREND_DAYS, TrendDay};
pub use worker::WorkerRecord;
