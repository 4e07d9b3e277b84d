//! Finds and runs pg_dump, and reads its archives.

pub(super) mod archive;
pub(super) mod entry;
pub(super) mod exclusions;
pub(crate) mod money;
mod process;
pub(crate) mod schema_dump;
pub(crate) mod text;
pub(super) mod tools;
