//! The subset of SELECT that is useful on job lists: columns and expressions, WHERE, GROUP BY with
//! the usual aggregates, DISTINCT, ORDER BY and LIMIT. It is a pure function from rows to rows.

mod aggregate;
mod compare;
mod context;
mod functions;
mod infer;
mod like;
mod scalar;
mod select;

#[cfg(test)]
mod tests;

pub(crate) use context::EvalContext;
pub(crate) use infer::columns_of_select;
pub(crate) use scalar::{constant, to_int};
pub(crate) use select::{columns_of_values, evaluate, values};
