//! Holdfast's SQL dialect: tokens, statements, the parser and the printer. All of it is pure.

pub(crate) mod ast;
pub(crate) mod expression;
pub(crate) mod options;
mod parser;
mod print;
mod token;
pub(crate) mod words;

#[cfg(test)]
mod generated;
#[cfg(test)]
mod tests;

pub(crate) use parser::{parse, placeholders};
pub(crate) use print::{Secrets, StatementDisplay};
