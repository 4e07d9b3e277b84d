//! A coordinator's API: [`ControlApi`] in process and over gRPC, and the views that both return.
//!
//! [`ControlApi`]: holdfast_client::ControlApi

mod changes;
mod check;
mod cluster;
mod collections;
pub(crate) mod connections;
mod control_service;
mod coordinator;
mod database_protection;
mod exports;
mod follow_view;
mod forwarding;
mod gate;
mod holds;
mod job_filter;
mod job_view;
mod job_waits;
mod jobs;
mod keys;
pub(crate) mod log_windows;
mod lost_commits;
mod members;
mod misspelt;
mod peers;
mod points;
mod promises;
mod protection;
mod protection_summary;
mod residency;
mod restores;
mod schedules;
mod slot_holders;
mod slot_limit;
mod sources;
mod standbys;
mod task_waits;
mod test_records;
mod trends;
pub(crate) mod users;
mod view_context;
mod watch;

pub(crate) use cluster::{ensure_identity, init_cluster};
pub use control_service::{ControlService, MAX_CONTROL_MESSAGE};
pub use coordinator::Coordinator;
pub use forwarding::PASSED_ON;
pub(crate) use job_view::standstill;
pub(crate) use job_waits::starved_text;
pub(crate) use peers::{all_read, coordinator_keys, watch_peers};
pub(crate) use slot_holders::is_foreign;
pub(crate) use trends::sample_trends;
pub(crate) use view_context::ViewContext;
