//! Command output: data goes to stdout, everything else to stderr.

mod hints;
mod printer;
mod progress;
mod table;

pub use printer::Output;
pub(crate) use printer::printable_lines;
pub use progress::ProgressDisplay;
pub(crate) use progress::{
    StepDisplay, describe_amount, large_change_lines, name_kind, step_text, title,
};
pub use table::Table;
