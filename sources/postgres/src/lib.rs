//! The PostgreSQL source. It takes exact backups over ordinary connections, without access to the
//! server's files.
//!
//! No snapshot is held for long. Page ranges are read under different snapshots, and the changes
//! since the hold was placed make them exact (fuzzy base, exact finish).
//!
//! Each part of the crate uses only those before it: [`server`]; [`schema`], [`log`] and
//! [`layer`]; `state`; [`restore`]; [`history`] and [`export`]; [`backup`].

#![warn(missing_debug_implementations)]

pub mod backup;
pub mod export;
pub mod factory;
pub mod history;
pub mod layer;
pub mod log;
pub mod restore;
pub mod schema;
pub mod server;
mod state;
