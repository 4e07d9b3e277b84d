//! The agent, which is the actor that represents the worker. It maintains the stream to the leader,
//! the leases and the worker's fence.
//!
//! # Invariants
//! * A task runs only under a lease that the leader granted or confirmed, and no longer than the
//!   fence allows ([`fence`]).
//! * At most one report per lease is unacknowledged. It is resent over each new stream until it is
//!   acknowledged.
//! * No two attempts run under one lease ([`crate::core::BegunLeases`]).
//!
//! # Concurrency
//! The agent runs on one thread, and no handler waits for I/O. Anything that waits runs as a
//! separate task and replies by message.
//!
//! # Crash consistency
//! Nothing here is durable. A restarted agent holds no leases, reports that in its Hello, and
//! releases any that the leader grants again.

mod agent_actor;
mod checks;
mod exports;
mod fence;
mod finder;
mod holds;
mod inbound;
mod link;
mod long_checks;
mod messages;
mod requests;
mod store_checks;

pub(crate) use agent_actor::Agent;
pub(crate) use exports::RunningExports;
pub(crate) use fence::Gate;
pub(crate) use long_checks::LongChecks;
pub(crate) use messages::{Ack, SubmitReport, TaskGone};
