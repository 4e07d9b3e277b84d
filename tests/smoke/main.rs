//! The end-to-end tests that `cargo test` runs. They need only PostgreSQL, of any supported version.

mod chains;
mod copies;
mod documents;
mod kills;
mod removal;
mod shop;
