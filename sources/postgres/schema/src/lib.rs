//! What a database has besides its rows: definitions, globals, sequences and large objects. pg_dump
//! dumps the definitions, and this module turns its archive into steps for our own sessions.

pub mod call_graph;
pub mod coverage;
pub mod definition;
pub mod definition_marks;
mod dependents;
pub mod expressions;
pub mod globals;
pub mod large_objects;
pub mod late_entries;
mod lookup;
mod matviews;
mod needs;
mod partitions;
pub mod pg_dump;
mod plan;
pub mod sequences;
mod subset;
pub mod system_catalog;

pub use definition::Clause;
pub use definition::statement::{UniqueIndex, owner as owner_statement, unique_index, write_owner};
pub use lookup::{Lookup, Lookups, Uses, application_path};
pub use matviews::MaterializedView;
pub use partitions::LonePartition;
pub use pg_dump::archive::Archive;
pub use pg_dump::entry::{Entry, EntryId, Kind, PG_CLASS, Section};
pub use pg_dump::exclusions::DumpExclusions;
pub use pg_dump::schema_dump::{DumpOptions, dump, libpq_environment, try_connection};
pub use pg_dump::tools::{DumpTool, find_postgres_program};
pub use plan::{
    IndexStep, OWN_PUBLICATIONS, OrderedStep, Ownership, Plan, PlanOptions, SplitConstraint, Step,
    ValidatedStep, is_kept, manual_sql,
};

/// The prefix of the hidden databases and schemas of restores. Backups skip them.
pub const HIDDEN: &str = "holdfast_restore_";
