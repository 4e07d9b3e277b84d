//! The PostgreSQL source. It takes exact backups over ordinary connections, without access to the
//! server's files.
//!
//! No snapshot is held for long. Page ranges are read under different snapshots, and the changes
//! since the hold was placed make them exact (fuzzy base, exact finish).

#![warn(missing_debug_implementations)]

mod backslashes;
pub mod catalog;
pub mod changes;
pub mod copy;
mod coverage;
pub mod dsn;
mod event_triggers;
pub mod exact;
pub mod expressions;
pub mod factory;
pub mod fingerprint;
pub mod fixup;
pub mod fold;
pub mod globals;
pub mod hold;
pub mod identifier;
pub mod key;
pub mod large_objects;
pub mod layout;
mod lock_capacity;
pub mod member;
pub mod pages;
pub mod pgoutput;
mod planning;
pub mod preflight;
pub mod replication;
pub mod restore;
pub mod schema;
pub mod sequences;
pub mod session;
mod text_row;
pub mod tuple;
