//! The replicated state of a Holdfast cluster as a pure state machine.
//!
//! # Purpose
//! `apply(position, command) -> (outcome, effects)`: synchronous, no I/O, no clock, no randomness. Every node applies the same
//! commands in the same order; only the leader performs the effects.
//!
//! # Invariants
//! The same commands in the same order give the same state, the same outcomes and the same [`Ledger::digest`] on every node.
//! What else always holds has an id in [`InvariantId`] and one definition in [`invariants`].
//!
//! # Concurrency
//! None inside. A clone is cheap, however large the jobs are (their task lists are shared until changed), so a snapshot is
//! written from a clone while commands go on being applied.
//!
//! # Crash consistency
//! The state is a function of the log. Effects may be lost at any time: those still pending are computed again by
//! [`Ledger::pending_effects`], and performing one twice changes nothing.

#![warn(missing_debug_implementations)]

mod apply;
mod catalogue;
mod chain_digest;
mod chain_use;
mod codec;
mod command;
mod effect;
mod file_list;
mod hold;
pub mod invariants;
mod job;
mod job_body;
mod job_note;
mod keep;
mod ledger;
mod member_state;
mod outage;
mod outcome;
mod pending;
mod progress;
mod queries;
mod schedule;
mod secrets;
mod settings;
mod snapshot;
mod tasks;
mod version_1;
mod worker;

pub use catalogue::{Catalogue, LayerRecord};
pub use chain_use::ChainUse;
pub use codec::{decode_command, decode_outcome, encode_command, encode_outcome};
pub use command::{Action, COMMAND_LEVEL, Checkpoint, Command, Grant, PartRef, Report, ReportBody};
pub use effect::Effect;
pub use file_list::ManifestEntry;
pub use hold::{ChainHold, FormerHold, HoldRecord};
pub use invariants::{InvariantId, Violation};
pub use job::{Counters, FailureReason, Job, JobError, Transition};
pub use job_body::{ExpiredChain, FinishResult, SweepTotals};
pub use job_note::{JobNote, Problems};
pub use keep::{KeepRecord, LastExpiry};
pub use ledger::{Ledger, LogPosition};
pub use outage::Outage;
pub use outcome::{Outcome, ReportOutcome};
pub use progress::{JobProgress, MemberProgress, RunningTask, StarvedMember};
pub use schedule::{LastRun, RunDecision, ScheduleRecord};
pub use settings::{MAX_BACKOFF, Setting, Settings};
pub use snapshot::SNAPSHOT_VERSION;
pub use tasks::{Lease, ReadyTask, TaskKind, TaskView};
pub use worker::WorkerRecord;
