//! Real PostgreSQL servers for tests.
//!
//! A test binary starts one [`Server`] (in a `static`, see [`Server::shared`]) and creates a
//! database for each test. The server runs as an ordinary user in its own directory, with `fsync`
//! off and `wal_level = logical`. When the test process exits for any reason, the server stops and
//! its directory is removed. Versions other than Debian's are fetched on demand
//! ([`Version::binaries`]).
//!
//! If a server is unavailable, the test fails with the command to install it. It is never skipped.

#![warn(missing_debug_implementations)]

mod binaries;
mod guard;
mod options;
mod proxy;
mod server;
mod session_pooler;
mod stand_in;

pub use binaries::{Version, client_tools_18};
pub use options::Options;
pub use proxy::Proxy;
pub use server::{ColdCopy, Server, connect};
pub use session_pooler::SessionPooler;
pub use stand_in::{gated_pg_dump, pg_dump_19};
