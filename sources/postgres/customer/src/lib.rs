//! Decides which rows belong to one customer, for `--for`.
//!
//! With `--for organizations=42`, a task belongs to the customer because its `project_id` names a project whose
//! `organization_id` is 42.
//!
//! 1. `tables` and `links` find the links of a database: foreign keys, guesses from `names`, and those of the user.
//! 2. `ranks` chooses the links that decide, and `descriptions` tells the user. The result is a [`LinkMap`].
//! 3. `binding` reads a row's keys and references, in the forms of `key_form`.
//! 4. `owners` has the rule that says whose a row is.
//!
//! All of that is pure. Only `parent_search` and `selection` read rows from a backup: the first walks up from
//! changed rows, for an undo, and the second walks down from the customer, for a copy.
//!
//! | term | meaning |
//! |---|---|
//! | root | the table whose rows stand for customers |
//! | link | columns whose values name a row of another table, its parent |
//! | target | the columns of a parent to which links refer |
//! | reference | a row's value of a link |
//! | path | the deciding links that lead from a table to the root |

mod binding;
mod descriptions;
mod key_form;
mod link_map;
mod links;
mod missing_parents;
pub mod names;
mod owners;
mod parent_search;
mod ranks;
mod selection;
mod tables;
#[cfg(test)]
mod tests;

pub use binding::{RowValues, TableBinding};
pub use descriptions::{LinkDoubts, LinkProblem};
pub use link_map::{LinkMap, TableId};
pub use missing_parents::MissingParents;
pub use owners::{Owner, OwnerGraph};
pub use parent_search::StoredState;
pub use selection::{CustomerRows, TableCounts};
