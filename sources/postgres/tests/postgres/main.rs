//! Tests against real PostgreSQL servers of every supported version. `cargo xtask servers` installs
//! what they need.

mod backup;
mod exactness;
mod member;
mod member_restore;
mod numbered;
mod restore;
mod servers;
mod waiting;
