//! Tests of in-process Raft nodes, over real sockets.

mod admission;
mod cluster;
mod faults;
mod ledger;
mod members;
mod replication;
