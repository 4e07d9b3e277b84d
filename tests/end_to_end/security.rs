//! Identities, encryption and rights, with real processes.

mod certs;
mod cluster_key;
mod copies;
mod default_start;
mod downgrades;
mod endpoints;
mod front_ends;
mod inert_copies;
mod paths;
