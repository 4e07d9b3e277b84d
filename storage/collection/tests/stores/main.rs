//! Tests against real object stores. `cargo xtask servers` installs them.

mod answers;
mod outages;
mod servers;
