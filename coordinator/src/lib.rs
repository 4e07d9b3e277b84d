//! A Holdfast coordinator accepts requests and replicates the ledger with the other coordinators.
//! While it leads, it has workers perform the ledger's pending work.
//!
//! # Purpose
//! [`Coordinator`] is one node's [`holdfast_client::ControlApi`], in process and over gRPC.
//! [`Coordinator::start`] runs a whole node on one port.
//!
//! # Invariants
//! All essential state is in the ledger or in a collection. Other state (sessions, rates, current
//! failures) belongs to one leader term, and the next leader rebuilds it. A worker gets responses
//! only while a quorum confirms the leader.
//!
//! # Concurrency
//! Actors run on one thread, so [`Coordinator::start`] must run in a tokio `LocalSet`. Services and
//! sessions run on the surrounding runtime. Locks are held only for look-ups, and never across an
//! await.
//!
//! # Crash consistency
//! Effects are idempotent and recomputed from the state, so a leader may die at any point.

#![warn(missing_debug_implementations)]

mod access;
mod actors;
mod api;
mod audit_sink;
mod change_log;
mod changes;
mod collected_log;
mod comparison;
mod config;
mod control_limits;
mod copy_statuses;
mod core;
mod damage;
mod effect_queue;
mod encryption;
mod exports;
mod followed_chain;
mod grant;
mod hold_statuses;
mod job_ids;
mod job_log;
mod jobs;
mod kept_links;
mod lag_history;
mod last_commits;
mod leader_term;
mod link;
mod location;
mod losses;
mod missing_worker;
mod moved_databases;
mod notes;
mod notify;
mod open_exports;
mod pauses;
mod peer_states;
pub mod plan;
mod protection_records;
mod read_keys;
mod replica;
mod report_queue;
mod run_attempts;
mod schedule;
mod server;
mod server_clocks;
mod sessions;
mod spec_cache;
mod stored_location;
mod submit;
mod worker_backoffs;
mod worker_requests;

pub use api::{ControlService, Coordinator, MAX_CONTROL_MESSAGE, PASSED_ON};
pub use audit_sink::AuditSink;
pub use config::{ApplyHook, Bootstrap, CoordinatorConfig, ViolationHook};
pub use control_limits::ControlLimits;
pub use holdfast_raft::{LogSyncs, RaftConfig};
pub use server::CoordinatorHandle;
