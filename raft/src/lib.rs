//! Consensus for the coordinators: openraft behind one handle, [`Node`].
//!
//! # Purpose
//! Replicates the commands of a [`StateMachine`] among the coordinators and stores them on disk.
//! Any node can propose, read and change the membership. openraft's types are not exposed.
//!
//! # Invariants
//! A node acknowledges a vote or an entry only when it is durable. It applies only committed
//! entries, once and in order. It never serves data with a wrong checksum. It talks only to nodes
//! of its own cluster. A node id is used once.
//!
//! # Concurrency
//! openraft's tasks, the log writer, a watcher and a disk check run on the tokio runtime in which
//! the node was started. Files are accessed only inside `Env::blocking`.
//!
//! # Crash consistency
//! The state is in memory. At start-up a node loads the last snapshot, and applies the later
//! entries that it knows to be committed. See `log_store` and `snapshot` for the guarantees of each
//! write.

#![warn(missing_debug_implementations)]

mod config;
#[cfg(test)]
mod conformance;
mod core;
mod disk_watch;
mod identity;
mod key_check;
mod leadership;
mod ledger_machine;
mod log_engine;
mod log_store;
mod log_tail;
mod log_writer;
mod machine;
mod machine_store;
mod members;
mod membership_watch;
mod network;
mod newcomer;
mod node;
mod peers;
mod record;
mod service;
mod snapshot;
mod start;
mod status;
mod type_config;
mod wire;

pub use config::{LogSyncs, MAX_COMMAND_SIZE, RaftConfig};
pub use holdfast_ledger::LogPosition;
pub use key_check::KeyCheck;
pub use leadership::{Leadership, Participation};
pub use machine::{Observer, StateMachine};
pub use members::ClusterNode;
pub use node::Node;
pub use service::{RaftServer, RaftService};
pub use status::{NodeStatus, RaftStatus};
pub use wire::NodeReport;

/// A coordinator's node, whose state machine is the ledger.
pub type RaftNode = Node<holdfast_ledger::Ledger>;
