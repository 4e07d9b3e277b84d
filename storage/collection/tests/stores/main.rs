//! Tests against real object stores. `cargo xtask servers` installs them.

mod answers;
mod credentials;
mod long_logs;
mod outages;
mod servers;
