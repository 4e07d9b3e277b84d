//! Holdfast's SQL dialect: tokens, statements, the parser and the printer. All of it is pure.

pub(crate) mod ast;
pub(crate) mod expression;
pub(crate) mod options;
mod parser;
mod print;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
mod token;
pub(crate) mod words;

pub(crate) use parser::{parse, placeholders};
pub(crate) use print::{Secrets, StatementDisplay};
