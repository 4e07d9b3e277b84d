//! Infrastructure for every Holdfast process: the cluster key, supervised actors, logging, and
//! orderly shutdown.

mod cluster_key;
mod key_file;
mod logging;
mod password;
mod supervisor;
mod tls;

pub use cluster_key::ClusterKey;
pub use key_file::{KeyFile, KeyState};
pub use logging::{LogFormat, init_logging};
pub use password::{password_matches, verifier_of};
pub use supervisor::{Backoff, Busy, Supervised, supervise};
pub use tls::{
    CertificateInfo, NODE_USER, NewCertificate, OwnAuthority, Tls, TlsOptions, authority_of,
    client_identity, presented_authority,
};
