//! Checks byte for byte, against real servers, that backups are exact while writers run. Covers the
//! base copy, the finish and the fold.
//!
//! `random` runs seeded workloads. `rules` has one deterministic test for each correctness rule.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod backup;
mod database;
mod keys;
mod random;
mod rules;
mod slot;
mod workload;
