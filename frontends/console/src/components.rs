//! The parts that several pages show, such as a job's state or a source's problems.
//!
//! A component knows the cluster's objects, and builds on the plain elements of `ui`.

pub(crate) mod access;
pub(crate) mod acknowledgements;
pub(crate) mod change_links;
pub(crate) mod check_findings;
pub(crate) mod collections;
pub(crate) mod customer_fields;
pub(crate) mod empty_states;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod lag_chart;
pub(crate) mod option_fields;
pub(crate) mod promotion;
pub(crate) mod restore_tests;
pub(crate) mod schedules;
pub(crate) mod setup_steps;
pub(crate) mod shortfalls;
pub(crate) mod source_frame;
pub(crate) mod standby_lag;
pub(crate) mod standby_options;
pub(crate) mod standbys;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod storage_chart;
