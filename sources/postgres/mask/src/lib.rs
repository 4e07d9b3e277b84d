//! Replaces personal data in rows before they leave a worker, for `--mask`.
//!
//! 1. `rules` reads the user's file, and `rule_names` checks its names.
//! 2. `tables` describes the database, `column_type` says what a column holds, and `samples` has some of its values.
//! 3. `guesses` chooses rules for the columns that have none, with the help of `words`. `draft` writes them down.
//! 4. `plan` gives each column its mask, or refuses. `trials` lets a server try the masks against the constraints.
//! 5. `rows` applies the masks. `values` has the scramble of each type, which all use `permutation`, and `constants` has
//!    the values of `set`.
//!
//! `blanks` serves the copy of one customer, which has no rules, and `definitions` serves both kinds of copies. All of
//! it is pure, and no message has a value of a row.

mod blanks;
mod column_type;
mod constants;
mod definitions;
mod draft;
mod guesses;
mod permutation;
mod plan;
mod rows;
mod rule_names;
mod rules;
mod samples;
mod shapes;
mod tables;
mod trials;
mod values;
pub mod words;

pub use blanks::{Blank, Blanks};
pub use definitions::remove_secrets;
pub use draft::MissingRules;
pub use plan::MaskPlan;
pub use rows::TableMask;
pub use rules::MaskRules;
pub use samples::{RelationSample, Samples};
pub use tables::MaskedTables;
pub use trials::Trial;
