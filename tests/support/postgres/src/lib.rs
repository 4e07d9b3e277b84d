//! Real PostgreSQL servers for tests.
//!
//! A server runs as an ordinary user in its own directory, with `fsync` off and
//! `wal_level = logical`. When it is dropped, or the test process exits for any reason, it stops and
//! its directory is removed. Most tests use the [local version](Version::local). Others are fetched
//! on demand ([`Version::binaries`]).
//!
//! If a server is unavailable, the test fails with the command to install it. It is never skipped.

#![warn(missing_debug_implementations)]

mod binaries;
mod guard;
mod options;
mod pooler;
mod provider;
mod proxy;
mod psql;
mod release;
mod server;
mod stand_in;

pub use binaries::{Version, client_tools_18, local_binaries};
pub use options::Options;
pub use pooler::Pooler;
pub use provider::{PASSWORD, Provider};
pub use proxy::Proxy;
pub use psql::run_psql;
pub use release::Release;
pub use server::{ColdCopy, Server, connect};
pub use stand_in::{gated_pg_dump, pg_dump_19};
