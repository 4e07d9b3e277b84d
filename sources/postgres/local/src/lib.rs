//! The PostgreSQL work that a command does on the user's machine. This crate completes an address
//! as libpq does, tries a login, and opens a backup in a scratch database, on a private server if
//! necessary. The crate also moves an application's traffic during a cutover, and runs a worker's
//! restore tests on private servers.
//!
//! The simulator does not use this crate, so the code may call the operating system without an `Env`.

pub mod clients;
mod open_server;
mod private_server;
mod private_test;
pub mod server_address;
pub mod traffic;

pub use holdfast_postgres::backup::check_replica;
pub use holdfast_postgres::export::{
    Contents, QueryColumn, QueryResult, ScratchDatabase, ScratchProgress,
};
pub use holdfast_postgres::log::hold::PREFIX as HOLD_PREFIX;
pub use holdfast_postgres::mask::{MaskRules, MissingRules};
pub use holdfast_postgres::server::dsn::Dsn;
pub use holdfast_postgres::server::session::is_past_login;
pub use holdfast_postgres::standby::cutover;
pub use open_server::{OpenServer, PasswordPrompt};
pub use private_server::{PrivateServer, ServerNeeds};
pub use private_test::PostgresTester;
