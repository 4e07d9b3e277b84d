//! A Holdfast coordinator: takes requests, keeps the ledger with the other coordinators, and, while it leads, has workers do what the
//! ledger has pending.
//!
//! # Purpose
//! [`Coordinator`] is the [`holdfast_client::ControlApi`] of one node, in process and over gRPC; [`Coordinator::start`] runs a
//! whole node on one port.
//!
//! # Invariants
//! Everything that matters is in the ledger or in a collection. What is kept here besides (sessions, rates, what fails at present) belongs to
//! one leader term and is computed again by the next leader. A worker is answered only while a quorum confirms the leader.
//!
//! # Concurrency
//! Actors on one thread ([`Coordinator::start`] must run in a tokio `LocalSet`); services and sessions on whatever runtime that is.
//! Locks are held for look-ups and never across an await.
//!
//! # Crash consistency
//! Effects are recomputed from the state and idempotent: a leader may die anywhere.

#![warn(missing_debug_implementations)]

mod access;
mod actors;
mod api;
mod asking;
mod change_log;
mod config;
mod core;
mod effect_queue;
mod encryption;
mod grant;
mod hold_statuses;
mod job_ids;
mod job_log;
mod leader_term;
mod link;
mod location;
mod manifest;
mod member_checks;
mod missing_worker;
mod notes;
mod plaintext;
pub mod plan;
mod questions;
mod replica;
mod retention;
mod schedule;
mod server;
mod sessions;
mod spec_cache;
mod submit;
mod worker_backoffs;

pub use access::AuditSink;
pub use api::{ControlLimits, ControlService, Coordinator, MAX_CONTROL_MESSAGE, PASSED_ON};
pub use config::{ApplyHook, Bootstrap, CoordinatorConfig, ViolationHook};
pub use holdfast_raft::RaftConfig;
pub use server::CoordinatorHandle;
