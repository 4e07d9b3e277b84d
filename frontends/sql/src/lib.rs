//! SQL over the PostgreSQL wire protocol, with the syntax of CockroachDB's BACKUP and RESTORE.
//!
//! Each of the four layers depends only on the earlier ones:
//!
//! * `syntax` parses and prints statements. It is pure.
//! * `query` evaluates SELECT over rows. It is pure.
//! * `exec` turns statements into calls of [`ControlApi`](holdfast_client::ControlApi), and
//!   responses into rows.
//! * `server` runs sessions on sockets.

mod console;
mod error;
mod exec;
mod hints;
mod query;
mod rows;
mod server;
mod syntax;
mod times;

pub use console::{SqlConsole, SqlEvent};
pub use server::{Access, CertificateFiles, SqlOptions, SqlServer};
