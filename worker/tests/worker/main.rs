//! Tests a worker over real sockets, with a scripted leader and an in-memory source and collection.

mod agent;
mod backup;
mod compaction;
mod faults;
mod layers;
mod logged;
mod members;
mod support;
