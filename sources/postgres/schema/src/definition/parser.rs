//! Reads the beginning of a statement, and finds words outside of its names and literals.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};

/// Splits SQL at the first place where some words begin a token.
pub(super) fn split_at_words<'a>(sql: &'a str, words: &str) -> Option<(&'a str, &'a str)> {
    if !sql.contains(words) {
        return None;
    }
    let mut start = 0;
    for token in split_tokens(sql) {
        let (before, rest) = sql.split_at(start);
        if let Some(after) = rest.strip_prefix(words) {
            return Some((before, after));
        }
        start += token.len();
    }
    None
}

/// Parses statement prefixes as pg_dump writes them, with every identifier quoted.
pub(super) struct PrefixParser<'a> {
    pub(super) rest: &'a str,
}

impl<'a> PrefixParser<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text }
    }

    /// Parses `ALTER TABLE [ONLY] table ADD CONSTRAINT name`.
    pub(super) fn add_constraint(&mut self) -> Option<(String, String)> {
        if !self.words("ALTER TABLE") {
            return None;
        }
        self.words("ONLY");
        let schema = self.identifier()?;
        self.rest = self.rest.strip_prefix('.')?;
        let table = self.identifier()?;
        if !self.words("ADD CONSTRAINT") {
            return None;
        }
        Some((format!("{schema}.{table}"), self.identifier()?.to_owned()))
    }

    pub(super) fn words(&mut self, words: &str) -> bool {
        let mut rest = self.rest;
        for word in words.split(' ') {
            let Some(after) = rest.trim_start().strip_prefix(word) else {
                return false;
            };
            if after.starts_with(|next: char| next.is_alphanumeric() || next == '_') {
                return false;
            }
            rest = after;
        }
        self.rest = rest;
        true
    }

    /// Parses a quoted identifier, keeping its quotes.
    pub(super) fn identifier(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let name = split_tokens(text)
            .next()
            .filter(|token| token.starts_with('"'))?;
        self.rest = text.get(name.len()..)?;
        Some(name)
    }

    /// Parses a balanced parenthesised list, keeping its parentheses.
    pub(super) fn parentheses(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        if !text.starts_with('(') {
            return None;
        }
        let mut depth = 0usize;
        let mut at = 0usize;
        for token in split_tokens(text) {
            match token {
                "(" => depth += 1,
                ")" => depth = depth.checked_sub(1)?,
                _ => {}
            }
            at += token.len();
            if depth == 0 {
                let (list, rest) = text.split_at_checked(at)?;
                self.rest = rest;
                return Some(list);
            }
        }
        None
    }

    /// Parses `"schema"."name"`.
    pub(super) fn qualified_name(&mut self) -> Option<QualifiedName> {
        let schema = unquote(self.identifier()?)?;
        self.rest = self.rest.strip_prefix('.')?;
        let name = unquote(self.identifier()?)?;
        Some(QualifiedName { schema, name })
    }

    /// Parses a list of columns. It leaves out a period, which is no part of an equality.
    pub(super) fn columns(&mut self) -> Option<Vec<String>> {
        let list = self.parentheses()?;
        let tokens = split_tokens(list).take_while(|token| *token != "PERIOD");
        Some(tokens.filter_map(unquote).collect())
    }

    /// Parses the end of the statement and returns the statements after it.
    pub(super) fn end(&mut self) -> Option<&'a str> {
        self.rest.trim_start().strip_prefix(';').map(str::trim)
    }
}
