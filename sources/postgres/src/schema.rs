//! Schemas. PostgreSQL's pg_dump dumps them under the final snapshot. This module parses the dump
//! into steps, which run over our own sessions.

mod archive;
mod dependents;
mod dump;
mod dump_exclusions;
mod entry;
mod lookup;
pub(crate) mod money;
mod needs;
mod plan;
mod process;
mod statement;
mod subset;
pub(crate) mod text;
mod tools;

pub use archive::Archive;
pub use dump::{DumpOptions, dump, try_connection};
pub use dump_exclusions::DumpExclusions;
pub(crate) use entry::PG_CLASS;
pub use entry::{Entry, EntryId, Kind, Section};
pub use lookup::{Lookup, Lookups};
pub(crate) use lookup::{Uses, application_path};
pub use plan::{
    IndexStep, OrderedStep, Ownership, Plan, PlanOptions, SplitConstraint, Step, ValidatedStep,
};
pub(crate) use plan::{OWN_PUBLICATIONS, is_kept, mend};
pub(crate) use statement::{UniqueIndex, unique_index};
pub use tools::DumpTool;
