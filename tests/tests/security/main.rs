//! Identities, encryption and rights, with real processes.

mod certs;
mod fronts;
