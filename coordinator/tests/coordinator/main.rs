//! Tests of in-process coordinators, with fake workers.

mod access;
mod chains;
mod clocks;
mod compaction;
mod expiry;
mod jobs;
mod kinds;
mod logged;
mod members;
mod nodes;
mod passwords;
mod protection;
mod scene;
mod schedules;
mod troubles;
mod users;
mod workers;
