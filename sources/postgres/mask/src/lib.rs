//! Replaces personal data in rows before they leave a worker, for `--mask`.
//!
//! 1. `rules` reads the user's file.
//! 2. `tables` describes the database, and `column_type` says what a column holds.
//! 3. `plan` gives each column its mask, or refuses. `draft` suggests rules for the columns that have none.
//! 4. `rows` applies the masks. `values` has the scramble of each type, which all use `permutation`, and `constants` has
//!    the values of `set`.
//!
//! `blanks` serves the copy of one customer, which has no rules. All of it is pure, and no message has a value of a row.

mod blanks;
mod column_type;
mod constants;
mod draft;
mod permutation;
mod plan;
mod rows;
mod rules;
mod tables;
mod values;

pub use blanks::{Blank, Blanks};
pub use draft::MissingRules;
pub use plan::MaskPlan;
pub use rows::TableMask;
pub use rules::MaskRules;
pub use tables::MaskedTables;
