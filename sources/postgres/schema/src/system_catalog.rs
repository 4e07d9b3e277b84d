//! Reads a database's relations, with their layouts and handling, from its system catalogs.
//!
//! Ordinary queries are used, so the results reflect the transaction's snapshot. Functions that
//! bypass the snapshot are used only for values that must be current.

mod columns;
pub mod databases;
mod key_operators;
mod partitions;
mod relations;
mod row_handling;
mod sizes;
mod types;
mod value_types;

pub use databases::{Closure, Database, databases, half_dropped};
pub use key_operators::read_key_operators;
pub use partitions::partitions;
pub use relations::{
    BetterIdentity, RelationFacts, RelationPrivileges, read, read_measuring, read_one,
};
pub use sizes::{keep_smaller, measure_or_estimate, sizes};
pub use value_types::read_value_types;
