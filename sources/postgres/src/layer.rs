//! What a layer stores about a database. Backups write it, and restores read it.

pub mod catalog;
pub(crate) mod definitions;
pub(crate) mod description;
pub(crate) mod entry_writer;
pub mod fingerprint;
pub(crate) mod gaps;
pub(crate) mod large_object_chunks;
pub(crate) mod lineage;
pub(crate) mod name_list;
pub mod omissions;
pub(crate) mod point;
pub(crate) mod read_groups;
pub(crate) mod row_balance;
pub mod rows;
pub(crate) mod scanned_rows;
pub(crate) mod schema_changes;
pub(crate) mod shared_rows;
pub mod transactions;
