//! Lists the changes that a chain has kept, and reads their rows.
//!
//! * `windows` finds where a database's changes are stored: in the collected log, or in layers with history.
//!   `chains` joins the windows of several chains.
//! * `walk` visits the summaries of transactions, from which `listing` selects. `row_versions` follows one key.
//!   `lost_commits` finds those that the server no longer has.
//! * `states` selects the rows at a moment as a restore does.
//! * `stretches` finds the ranges of commits in which all rows of a table are known. `lines` reads the changes
//!   there, `trails` adds the old row to each change, and `row_filter` tests the result.
//!   `customers` says whose those rows are.
//!
//! | term | meaning |
//! |---|---|
//! | whole state | a state of which the chain has every table: the end of a layer, or a complete point |
//! | base | the stored rows of a table, to which its later changes are applied |
//! | line | one logged change of one row |
//! | stamp | the catalog facts that show whether a table's definition or file has changed |
//! | stand-in | a summary of changes whose transaction is unknown; it has a period instead of a commit |
//! | fold | a sorter of rows that spills to a scratch directory |
//! | "Blocking." | the function uses the disk, and must run off the event loop |

pub mod availability;
pub mod chains;
pub mod courses;
pub mod customers;
pub mod label_map;
pub mod labels;
pub mod lines;
pub mod listing;
pub mod live_database;
mod lost_commits;
pub mod patterns;
pub mod row_filter;
pub mod row_versions;
pub mod same_values;
pub mod states;
pub mod stretches;
pub mod trails;
pub mod transaction_test;
pub mod values;
pub mod walk;
pub mod windows;

pub use self::lost_commits::{HistoryFork, find_lost_commits};
