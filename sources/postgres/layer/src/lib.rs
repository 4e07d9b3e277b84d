//! What a layer stores about a database. Backups write it, and restores read it.

pub mod catalog;
pub mod course;
pub mod definitions;
pub mod description;
pub mod entry_writer;
pub mod fingerprint;
pub mod gaps;
pub mod large_object_chunks;
pub mod lineage;
pub mod name_list;
pub mod omissions;
pub mod point;
pub mod read_groups;
pub mod revisions;
pub mod row_balance;
pub mod rows;
pub mod scanned_rows;
pub mod schema_changes;
pub mod shared_rows;
pub mod transactions;
