//! The decisions of an undo that need neither a server nor a collection.
//!
//! For each row, the planner gives its state before and after the chosen transactions (`net_row`). It marks what
//! others have done to the row since (`departure`, `row_course`). The server then only compares the two states with
//! the live row, because that must happen under the row's lock (`checks`).
//!
//! For each table, the planner decides whether the log can be trusted (`count_rules`), and which statements and
//! values the undo needs (`actions`, `newer_columns`). From the `timeline` of later migrations and the other `evidence`, one
//! `verdict` says whether the stored rows still fit. All its guesses are in `thresholds`.

pub(crate) mod actions;
pub(crate) mod cells;
pub(crate) mod conversions;
pub(crate) mod count_rules;
pub(crate) mod departure;
pub(crate) mod deploys;
pub(crate) mod evidence;
mod json_merge;
pub(crate) mod merge_rules;
#[cfg(test)]
mod model;
pub(crate) mod net_row;
pub(crate) mod newer_columns;
pub(crate) mod row_course;
pub(crate) mod row_marks;
pub(crate) mod thresholds;
pub(crate) mod timeline;
pub(crate) mod verdict;
