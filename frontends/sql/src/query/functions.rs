//! The names of functions, and the error for an unknown one.

use crate::error::{SqlError, state};
use crate::syntax::words::nearest;

const AGGREGATES: [&str; 7] = ["avg", "bool_and", "bool_or", "count", "max", "min", "sum"];

pub(super) fn is_aggregate(function: &str) -> bool {
    AGGREGATES.contains(&function)
}

/// The function names, for errors and suggestions.
const FUNCTIONS: [&str; 20] = [
    "abs",
    "avg",
    "bool_and",
    "bool_or",
    "ceil",
    "coalesce",
    "count",
    "current_database",
    "current_schema",
    "current_user",
    "floor",
    "length",
    "lower",
    "max",
    "min",
    "now",
    "round",
    "sum",
    "upper",
    "version",
];

pub(super) fn unknown_function(name: &str, arguments: usize) -> SqlError {
    if is_aggregate(name) {
        return SqlError::new(
            state::GROUPING_ERROR,
            format!(
                "{name}() is not allowed here, or not with {arguments} arguments: aggregates are allowed in the select list and in ORDER BY"
            ),
        );
    }
    let error = SqlError::new(
        state::UNDEFINED_FUNCTION,
        format!("there is no function {name}() with such arguments"),
    );
    match nearest(name, FUNCTIONS) {
        Some(meant) => error.hint(format!("did you mean {meant}?")),
        None => error.hint(format!("the sources are {}", FUNCTIONS.join(", "))),
    }
}
