//! What every process of Holdfast needs around its roles: the cluster key, supervised actors, logging, and orderly shutdown.

mod cluster_key;
mod key_file;
mod logging;
mod password;
mod supervisor;
mod tls;

pub use cluster_key::ClusterKey;
pub use key_file::{KeyFile, KeyState};
pub use logging::{LogFormat, init_logging};
pub use password::verifier_of;
pub use supervisor::{Backoff, Busy, Supervised, supervise};
pub use tls::{NODE_USER, Tls, TlsOptions};
