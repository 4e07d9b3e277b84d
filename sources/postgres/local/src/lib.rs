//! PostgreSQL on the machine that runs a command: the variables and files from which libpq completes an
//! address, and a private server from that machine's programs.
//!
//! No process of a cluster uses this, so it reaches the operating system without an `Env`.

mod private_server;
pub mod server_address;

pub use private_server::PrivateServer;
