//! Decides which rows belong to one customer, for `--for`.
//!
//! With `--for organizations=42`, a task belongs to the customer because its `project_id` names a project whose
//! `organization_id` is 42.
//!
//! 1. `tables` and `links` find the links of a database: foreign keys, guesses from `names`, and those of the user.
//! 2. `survey` checks each guess against the values.
//! 3. `ranks` chooses the links that decide, and `people` finds the users and their memberships, both with the words
//!    of `vocabulary`. The result is a [`LinkMap`], which `descriptions` explains.
//! 4. `binding` reads a row's keys and references, in the forms of `key_form`. `private_values` reads its marks.
//! 5. `owners` has the rule that says whose a row is.
//! 6. `fates` says what a copy does with each row, and `copied_rows` does it.
//! 7. `losses` finds what the customer has deleted, and `missing_parents` what must come back with it.
//!    `departures` finds the memberships that must not.
//!
//! The rules are pure. Rows come from a backup only through `parent_search`. With it, `selection` walks down from the
//! customer, for a copy.
//!
//! | term | meaning |
//! |---|---|
//! | root | the table whose rows stand for customers |
//! | link | columns whose values name a row of another table, its parent |
//! | target | the columns of a parent to which links refer |
//! | reference | a row's value of a link |
//! | path | the deciding links that lead from a table to the root |
//! | stranger | a row that a copy must not have, although it may refer to it |

mod binding;
mod copied_rows;
mod departures;
mod descriptions;
mod fates;
mod key_form;
mod link_map;
mod links;
mod losses;
mod missing_parents;
pub mod names;
mod owners;
mod parent_search;
mod people;
mod private_values;
mod ranks;
mod selection;
mod survey;
mod tables;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use binding::{RowValues, TableBinding};
pub use copied_rows::{CopyOptions, CustomerRows, LeftOut, TableCounts};
pub use departures::{DepartedRows, Departures};
pub use descriptions::{LinkDoubts, LinkProblem};
pub use link_map::{LinkMap, TableId};
pub use losses::{LossSearch, Losses};
pub use missing_parents::{MissingParent, MissingParents};
pub use owners::{Owner, OwnerGraph};
pub use parent_search::StoredState;
pub use survey::LinkSurvey;
