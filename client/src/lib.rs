//! [`ControlApi`]: the one interface that front ends (CLI, SQL, console, tests, simulator) see of a cluster, and its gRPC client; what of a cluster needs
//! a person ([`Health`]); and times and names of schedules as people type them at any front end.
//!
//! The wire messages of `holdfast.v1` are the data model of the interface: they are what every front end shows, they are
//! documented field by field in `proto/`, and a second set of structs would only repeat them.

mod access;
mod api;
mod grpc;
mod health;
mod login;
mod retry;
mod schedule_names;
mod times;
mod watch;
mod zone;

pub use access::{describe_role, read_audit_log};
pub use api::{ControlApi, JobStream};
pub use grpc::GrpcClient;
pub use health::{Health, Level, Problem, protected_until};
pub use holdfast_proto::v1;
pub use login::{Credential, Credentials, Interface, Logins, Origin, Proof, TOKEN_PREFIX};
pub use retry::{ClientOptions, MAX_ADDRESSES};
pub use schedule_names::{find_schedules, schedule_to_run};
pub use times::ago;
pub use watch::is_terminal;
pub use zone::Zone;
