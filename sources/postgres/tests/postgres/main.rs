//! Tests against real PostgreSQL servers of every supported version. `cargo xtask servers` installs
//! what they need.

mod backup;
mod collection;
mod destination;
mod exactness;
mod numbered;
mod restore;
mod server;
mod servers;
mod waiting;
