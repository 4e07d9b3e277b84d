//! Tasks. A task is the work done under one lease.
//!
//! Each task is an actor ([`TaskHandle`]) that runs one flow. The flow drives its own pipeline of
//! stage actors:
//!
//! * backup: reader → packer → uploader → reporter
//! * restore: reader → loader → reporter
//! * verification: checker → reporter
//!
//! A compaction reads like a restore and writes like a backup. A log-based source does its own
//! reading and writing ([`logged`]).
//!
//! # Invariants
//! * **At most one uncommitted part per stream.** A part is read, made durable and reported. The
//!   next one starts only after the report is acknowledged, which means committed. A crash costs at
//!   most one part per slot.
//! * Nothing is read from a source and nothing is written while the fence is closed.
//! * `Released` is reported only once the task is completely gone.
//!
//! # Concurrency
//! The stages of one task run in sequence. Tasks run in parallel, one per slot. A panic in a stage
//! or flow fails only its own task. Each slot's memory holds a part as rows, the same part packed,
//! and one batch of read-ahead.
//!
//! # Crash consistency
//! Nothing here is durable. A task starts at the committed frontier in its grant, and every step
//! may be repeated.

mod activity;
mod backup;
mod context;
mod copy;
mod cut;
mod follow;
mod frontier;
mod halt;
mod layers;
mod loader;
mod logged;
mod merge_reader;
mod packer;
mod part;
mod plan_batches;
mod reader;
mod reporter;
mod restore;
mod stage;
mod standby;
mod task_actor;
mod undo;
mod uploader;
mod verify;
mod window;

pub(crate) use context::TaskContext;
pub(crate) use copy::catch_up_logs;
pub(crate) use layers::LayerCache;
pub(crate) use logged::definitions;
pub(crate) use restore::check::{check_restore, open_exporter};
pub(crate) use task_actor::TaskHandle;
pub(crate) use undo::answer_change_order;
