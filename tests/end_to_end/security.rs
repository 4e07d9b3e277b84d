//! Identities, encryption and rights, with real processes.

mod certs;
mod cluster_key;
mod copies;
mod endpoints;
mod front_ends;
mod paths;
