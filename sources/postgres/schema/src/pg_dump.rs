//! Finds and runs pg_dump, and reads its archives.

pub(crate) mod archive;
mod column_options;
pub(crate) mod entry;
pub(crate) mod exclusions;
pub mod money;
mod process;
pub(crate) mod schema_dump;
pub mod text;
pub(crate) mod tools;
