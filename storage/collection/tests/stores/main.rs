//! Tests against real object stores. `cargo xtask servers` installs them.

mod answers;
mod long_logs;
mod outages;
mod servers;
