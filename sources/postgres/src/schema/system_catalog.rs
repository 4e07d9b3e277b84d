//! Reads a database's relations, with their layouts and handling, from its system catalogs.
//!
//! Ordinary queries are used, so the results reflect the transaction's snapshot. Functions that
//! bypass the snapshot are used only for values that must be current.

mod columns;
pub(crate) mod databases;
mod partitions;
mod relations;
mod row_handling;
mod sizes;
mod types;
mod value_types;

pub(crate) use databases::Closure;
pub use databases::{Database, databases, half_dropped};
pub use partitions::partitions;
pub(crate) use relations::read_measuring;
pub use relations::{Access, RelationFacts, read, read_one};
pub(crate) use sizes::{keep_smaller, sizes};
pub(crate) use value_types::read_value_types;
