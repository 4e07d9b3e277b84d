//! [`ControlApi`], the only interface to a cluster for front ends (CLI, SQL, console, tests,
//! simulator), and its gRPC client. This crate also evaluates a cluster's [`Health`], and parses
//! times and schedule names for all front ends.
//!
//! The wire messages of `holdfast.v1` are the interface's data model. Every front end shows them
//! and `proto/` documents each field, so a second set of structs would only repeat them.
//! Fields that are text on the wire have methods that return their type, such as [`v1::Job::state`].

#![warn(missing_docs)]

mod access;
mod api;
mod calls;
pub mod changes;
mod cron;
mod delayed_change;
mod grpc;
mod health;
mod log_window;
mod login;
mod quoting;
mod retention;
mod retry;
mod schedule_names;
pub mod schedule_settings;
pub mod setup;
pub mod standbys;
mod times;
mod verification;
mod watch;
mod zone;

pub use access::{describe_role, read_audit_log};
pub use api::{ControlApi, JobStream};
pub use cron::Cron;
pub use delayed_change::{describe_delay, describe_delay_with_command};
pub use grpc::GrpcClient;
pub use health::{
    Alert, Event, Health, HealthBySource, Level, Problem, RestoreTestState, SourceState,
    SourceStatus, TableAdvice, describe_standby_problem, has_recovery_point, part_protected_until,
    protected_until, restorable_whole, restorable_without_gap,
};
pub use holdfast_proto::{ProtectionState, RestorableTimes, parse_instant, v1, wire_to_fault};
pub use log_window::{WindowRow, point_row, window_rows};
pub use login::{Credential, Credentials, Interface, Logins, Origin, Proof, TOKEN_PREFIX};
pub use quoting::{is_reserved, quote_name, quote_text};
pub use retention::{describe_copy, describe_retention};
pub use retry::ClientOptions;
pub use schedule_names::{find_schedules, schedule_to_run};
pub use times::ago;
pub use verification::Verification;
pub use watch::is_terminal;
pub use zone::Zone;
