//! Identities, encryption and rights, with real processes.

mod certs;
mod cluster_key;
mod endpoints;
mod fronts;
mod paths;
