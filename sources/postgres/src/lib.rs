//! The PostgreSQL source. It takes exact backups over ordinary connections, without access to the
//! server's files.
//!
//! No snapshot is held for long. Page ranges are read under different snapshots, and the changes
//! since the hold was placed make them exact (fuzzy base, exact finish).
//!
//! Each part is a crate, and uses only those before it: [`server`]; [`schema`], [`log`] and
//! [`layer`]; `state`; [`restore`]; [`standby`]; `history`; [`undo`] and [`export`]; [`backup`]. This crate joins them.

#![warn(missing_debug_implementations)]

pub mod factory;

pub use {
    holdfast_postgres_backup as backup, holdfast_postgres_export as export,
    holdfast_postgres_layer as layer, holdfast_postgres_log as log, holdfast_postgres_mask as mask,
    holdfast_postgres_restore as restore, holdfast_postgres_schema as schema,
    holdfast_postgres_server as server, holdfast_postgres_standby as standby,
    holdfast_postgres_undo as undo,
};
