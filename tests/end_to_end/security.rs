//! Identities, encryption and rights, with real processes.

mod certs;
mod cluster_key;
mod copies;
mod default_start;
mod endpoints;
mod front_ends;
mod paths;
