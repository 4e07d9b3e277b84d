//! Tests against real key management services. `cargo xtask servers` installs what they need.

mod servers;
mod token;
