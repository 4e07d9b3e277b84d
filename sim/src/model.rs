//! A model source with PostgreSQL's semantics. It exercises the log-based path of coordinators and
//! workers, with the production fold.
//!
//! It models what makes PostgreSQL hard to back up: pages read at different times, rows that move
//! between pages, updates that do not log an unchanged value, key changes, truncations that ignore
//! snapshots, rewrites that are not logged, commits that are logged before they are visible, and
//! slots that discard confirmed log. It does not model SQL or the wire protocol. Workers call a
//! server directly, through a gate that adds latency and drops connections on demand.

mod catalog;
mod client;
mod comparison;
mod drain;
mod earlier_state;
mod follow;
mod heap;
mod log;
mod merge;
mod point;
mod rows;
mod server;
mod settle;
mod standby;
pub(crate) mod workload;

pub(crate) use client::ModelFactory;
pub(crate) use earlier_state::EarlierState;
pub(crate) use merge::{UNKNOWN_IN_LAYER, UNKNOWN_IN_LOG};
pub(crate) use rows::{ModelRow, ModelRows};
pub(crate) use server::{ModelDatabase, ModelServer};
pub(crate) use standby::STANDBY;
pub(crate) use workload::ServerWorkload;
