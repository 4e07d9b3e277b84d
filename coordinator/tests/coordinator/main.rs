//! Coordinators in one process, with workers that only speak the protocol.

mod access;
mod chains;
mod clocks;
mod compaction;
mod expiry;
mod jobs;
mod logged;
mod members;
mod nodes;
mod passwords;
mod scene;
mod schedules;
mod troubles;
mod users;
mod workers;
