//! The end-to-end tests that `cargo test` runs. They need only PostgreSQL, of any supported version.

mod chains;
mod documents;
mod kills;
