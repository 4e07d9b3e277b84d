//! Productions that many statements share: strings, URIs, options and AS OF.

use std::collections::BTreeMap;

use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::expression::{Expr, Str};
use crate::syntax::options::{OptionKind, OptionTable, OptionValue, Options, Truth};
use crate::syntax::token::TokenKind;
use crate::syntax::words::{is_reserved, nearest};

impl Parser<'_> {
    /// Parses a string, a placeholder, or a bare word used as a string.
    pub(super) fn text(&mut self, what: &str) -> ParseResult<Str> {
        let text = match self.peek() {
            TokenKind::Text(text) => Str::Literal(text.clone()),
            TokenKind::Placeholder(number) => Str::Placeholder(*number),
            TokenKind::Name(name) => Str::Literal(name.clone()),
            TokenKind::Word(word) if !is_reserved(word) => Str::Literal(word.clone()),
            _ => {
                self.expecting(what);
                return Err(self.syntax_error());
            }
        };
        self.advance();
        Ok(text)
    }

    /// Parses an option value: a string, placeholder, bare word, number or boolean.
    fn value(&mut self) -> ParseResult<Str> {
        match self.peek() {
            TokenKind::Number(number) => {
                let text = Str::Literal(number.clone());
                self.advance();
                Ok(text)
            }
            TokenKind::Word(word) if word == "true" || word == "false" => {
                let text = Str::Literal(word.clone());
                self.advance();
                Ok(text)
            }
            _ => self.text("a string"),
        }
    }

    /// Parses one URI, or several in parentheses.
    pub(super) fn uris(&mut self) -> ParseResult<Vec<Str>> {
        self.texts("a URI")
    }

    /// Parses one string, or several in parentheses.
    fn texts(&mut self, what: &str) -> ParseResult<Vec<Str>> {
        if self.symbol("(") {
            let texts = self.list(|parser| parser.text(what))?;
            self.expect_symbol(")")?;
            return Ok(texts);
        }
        Ok(vec![self.text(what)?])
    }

    /// Parses an optional `AS OF SYSTEM TIME …`.
    pub(super) fn as_of(&mut self) -> ParseResult<Option<Expr>> {
        if !self.phrase("AS", "OF SYSTEM TIME")? {
            return Ok(None);
        }
        self.operand().map(Some)
    }

    /// Parses an optional `OF SOURCE name`.
    pub(super) fn of_source(&mut self) -> ParseResult<Option<String>> {
        if !self.phrase("OF", "SOURCE")? {
            return Ok(None);
        }
        self.name("the name of a source").map(Some)
    }

    /// Parses an optional `WITH a, b` or `WITH OPTIONS (a, b)`.
    pub(super) fn with_options(&mut self, table: &'static OptionTable) -> ParseResult<Options> {
        // `WITH SCHEDULE OPTIONS` is a different clause.
        if self.peek_is(0, "WITH") && self.peek_is(1, "SCHEDULE") || !self.word("WITH") {
            return Ok(Options::none(table));
        }
        self.option_list(table)
    }

    /// Parses the options after WITH.
    pub(super) fn option_list(&mut self, table: &'static OptionTable) -> ParseResult<Options> {
        if self.word("OPTIONS") {
            self.expect_symbol("(")?;
            return self.closed_options(table);
        }
        if self.symbol("(") {
            return self.closed_options(table);
        }
        self.options(table)
    }

    fn closed_options(&mut self, table: &'static OptionTable) -> ParseResult<Options> {
        let options = self.options(table)?;
        self.expect_symbol(")")?;
        Ok(options)
    }

    /// Parses only the form `WITH OPTIONS (a, b)`, for contexts where a bare comma belongs to an
    /// outer list.
    pub(super) fn with_closed_options(
        &mut self,
        table: &'static OptionTable,
    ) -> ParseResult<Options> {
        if !self.word("WITH") {
            return Ok(Options::none(table));
        }
        self.word("OPTIONS");
        self.expect_symbol("(")?;
        self.closed_options(table)
    }

    fn options(&mut self, table: &'static OptionTable) -> ParseResult<Options> {
        let mut given = BTreeMap::new();
        // Also track options that are not stored, such as `detached = FALSE`.
        let mut seen = Vec::new();
        loop {
            let start = self.at;
            let (place, value) = self.option(table)?;
            if seen.contains(&place) {
                let name = table.options.get(place).map_or("", |option| option.name);
                let error = SqlError::syntax(format!("{name} is given more than once: keep one"));
                return Err(self.point_at(error, start));
            }
            seen.push(place);
            if let Some(value) = value {
                given.insert(place, value);
            }
            if !self.symbol(",") {
                return Ok(Options { table, given });
            }
        }
    }

    /// Parses one option. Returns its index in the table and its value.
    pub(super) fn option(
        &mut self,
        table: &'static OptionTable,
    ) -> ParseResult<(usize, Option<OptionValue>)> {
        for refused in table.refused {
            if self.takes_words(refused.name) {
                let words = refused.name.split(' ').count();
                let error = SqlError::meaningless(refused.why);
                return Err(self.point_at(error, self.at - words));
            }
        }
        let alias = |(from, to): &(&'static str, &'static str)| (*from, *to);
        let names = table
            .options
            .iter()
            .map(|option| (option.name, option.name));
        // Longer names first, so that `strict` does not hide `strict storage locality`.
        let mut names: Vec<_> = names.chain(table.aliases.iter().map(alias)).collect();
        names.sort_by_key(|(from, _)| std::cmp::Reverse(from.len()));
        let named = names
            .into_iter()
            .find_map(|(from, to)| self.takes_words(from).then_some(to));
        let place = named.and_then(|name| table.options.iter().position(|o| o.name == name));
        match place {
            Some(place) => {
                let kind = table.options[place].kind;
                Ok((place, self.option_value(kind)?))
            }
            None => Err(self.unknown_option(table)),
        }
    }

    fn unknown_option(&self, table: &'static OptionTable) -> SqlError {
        let names: Vec<&str> = table.options.iter().map(|option| option.name).collect();
        let error = SqlError::syntax(format!("syntax error at or near {}", self.describe_token()));
        let meant = match self.peek() {
            TokenKind::Word(word) => nearest(word, names.iter().copied()),
            _ => None,
        };
        let error = match meant {
            Some(meant) => error.hint(format!("did you mean {meant}?")),
            None => error,
        };
        self.point(error.detail(format!("expected an option: {}", names.join(", "))))
    }

    /// Consumes all words of `name` if they are next, and returns whether they were.
    fn takes_words(&mut self, name: &str) -> bool {
        let words: Vec<&str> = name.split(' ').collect();
        let all = (words.iter().enumerate()).all(|(ahead, word)| self.peek_is(ahead, word));
        if all {
            for _ in &words {
                self.advance();
            }
        }
        all
    }

    fn option_value(&mut self, kind: OptionKind) -> ParseResult<Option<OptionValue>> {
        match kind {
            OptionKind::Flag => Ok(Some(OptionValue::On)),
            OptionKind::Switch if self.symbol("=") => {
                let is_on = self.word("TRUE");
                if !is_on {
                    self.expect("FALSE")?;
                }
                Ok(is_on.then_some(OptionValue::On))
            }
            OptionKind::Switch => Ok(Some(OptionValue::On)),
            OptionKind::Bool if self.symbol("=") => self.truth().map(OptionValue::Bool).map(Some),
            OptionKind::Bool => Ok(Some(OptionValue::Bool(Truth::Value(true)))),
            OptionKind::Text | OptionKind::Secret | OptionKind::Address => {
                self.expect_symbol("=")?;
                self.value().map(OptionValue::Text).map(Some)
            }
            OptionKind::Uris => {
                self.expect_symbol("=")?;
                self.uris().map(OptionValue::Uris).map(Some)
            }
            OptionKind::Texts => {
                self.expect_symbol("=")?;
                self.texts("a string").map(OptionValue::Texts).map(Some)
            }
        }
    }

    fn truth(&mut self) -> ParseResult<Truth> {
        let truth = match self.peek() {
            TokenKind::Placeholder(number) => Some(Truth::Placeholder(*number)),
            TokenKind::Word(word) | TokenKind::Text(word) => {
                match word.to_ascii_lowercase().as_str() {
                    "true" => Some(Truth::Value(true)),
                    "false" => Some(Truth::Value(false)),
                    _ => None,
                }
            }
            _ => None,
        };
        let Some(truth) = truth else {
            self.expecting("TRUE");
            self.expecting("FALSE");
            return Err(self.syntax_error());
        };
        self.advance();
        Ok(truth)
    }
}
