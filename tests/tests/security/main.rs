//! Identities, encryption and rights, with real processes.

mod cluster_key;
mod endpoints;
mod paths;
