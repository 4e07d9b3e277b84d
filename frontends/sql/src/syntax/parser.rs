//! A recursive descent parser with one function per production.
//!
//! The parser records every alternative that it tried at the current token. An error can then list
//! what was expected and suggest the intended word.

mod access;
mod backups;
mod changes;
mod expressions;
mod jobs;
mod lists;
mod notifications;
mod objects;
mod queries;
mod schedules;
mod session;

use super::ast::Statement;
use super::token::{Token, TokenKind, tokens};
use super::words::{is_reserved, nearest};
use crate::error::{SqlError, state};

/// The maximum nesting depth of statements and expressions.
const MAX_DEPTH: usize = 64;
/// The maximum number of statements in one text.
const MAX_STATEMENTS: usize = 1000;
/// The maximum number of expected words listed in an error.
const MAX_LISTED: usize = 12;

/// Parses all statements in `sql`. An empty text has none.
///
/// # Errors
/// If the syntax is invalid. The error points at the offending position.
pub(crate) fn parse(sql: &str) -> Result<Vec<Statement>, SqlError> {
    let mut parser = Parser::new(sql)?;
    let mut statements = Vec::new();
    loop {
        while parser.symbol(";") {}
        if parser.peek() == &TokenKind::End {
            return Ok(statements);
        }
        if statements.len() == MAX_STATEMENTS {
            return Err(SqlError::new(
                state::PROGRAM_LIMIT_EXCEEDED,
                format!("more than {MAX_STATEMENTS} statements in one query"),
            ));
        }
        statements.push(parser.statement()?);
        if parser.peek() != &TokenKind::End && !parser.symbol(";") {
            return Err(parser.syntax_error());
        }
    }
}

/// Returns the highest placeholder number in `sql`.
///
/// # Errors
/// If the text cannot be tokenised.
pub(crate) fn placeholders(sql: &str) -> Result<u16, SqlError> {
    let numbers = tokens(sql)?.into_iter().map(|token| match token.kind {
        TokenKind::Placeholder(number) => number,
        _ => 0,
    });
    Ok(numbers.max().unwrap_or(0))
}

pub(super) struct Parser<'a> {
    sql: &'a str,
    tokens: Vec<Token>,
    at: usize,
    /// The alternatives tried at the current token, with keywords in capitals.
    expected: Vec<String>,
    depth: usize,
    /// The longest chain of operators among the operands of the expression being parsed.
    longest_chain: usize,
}

/// The result of parsing a part of a statement.
type ParseResult<T> = Result<T, SqlError>;

impl<'a> Parser<'a> {
    fn new(sql: &'a str) -> ParseResult<Self> {
        Ok(Self {
            sql,
            tokens: tokens(sql)?,
            at: 0,
            expected: Vec::new(),
            depth: 0,
            longest_chain: 0,
        })
    }

    /// Parses the statement at the current position.
    fn statement(&mut self) -> ParseResult<Statement> {
        self.nested(|parser| {
            let start = parser.at;
            if parser.word("EXPLAIN") {
                return Ok(Statement::Explain(Box::new(parser.statement()?)));
            }
            let statement = match () {
                () if parser.word("BACKUP") => parser.backup(),
                () if parser.word("RESTORE") => parser.restore(),
                () if parser.word("UNDO") => parser.undo(),
                () if parser.word("VERIFY") => parser.verify(),
                () if parser.word("EXPIRE") => parser.expire(),
                () if parser.word("SHOW") => parser.show(),
                () if parser.word("PAUSE") => parser.pause(),
                () if parser.word("RESUME") => parser.resume(),
                () if parser.word("CANCEL") => parser.cancel(),
                () if parser.word("CREATE") => parser.create(),
                () if parser.word("ALTER") => parser.alter(),
                () if parser.word("DROP") => parser.drop_object(),
                () if parser.word("CHECK") => parser.check(),
                () if parser.word("TEST") => parser.test_channel(),
                () if parser.word("COMPACT") => parser.compact(),
                () if parser.word("EXECUTE") => parser.execute_schedules(),
                () if parser.word("GRANT") => parser.grant("TO").map(Statement::Grant),
                () if parser.word("REVOKE") => parser.grant("FROM").map(Statement::Revoke),
                () if parser.word("ALLOW") => parser.allowed_store().map(Statement::AllowStore),
                () if parser.word("DISALLOW") => {
                    parser.allowed_store().map(Statement::DisallowStore)
                }
                () => match parser.session_statement()? {
                    Some(statement) => Ok(statement),
                    None if parser.starts_query() => parser.query().map(Statement::Query),
                    None => Err(parser.syntax_error()),
                },
            }?;
            debug_assert!(parser.at > start, "a statement has a token");
            Ok(statement)
        })
    }

    /// Parses a recursive construct, enforcing the depth limit.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.depth == MAX_DEPTH {
            return Err(self.point(SqlError::new(
                state::STATEMENT_TOO_COMPLEX,
                format!("the statement is nested more than {MAX_DEPTH} deep"),
            )));
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }

    fn token(&self, ahead: usize) -> &Token {
        let last = self.tokens.len().saturating_sub(1);
        &self.tokens[(self.at + ahead).min(last)]
    }

    fn peek(&self) -> &TokenKind {
        &self.token(0).kind
    }

    fn peek_is(&self, ahead: usize, word: &str) -> bool {
        matches!(&self.token(ahead).kind, TokenKind::Word(w) if w.eq_ignore_ascii_case(word))
    }

    fn advance(&mut self) {
        self.at = (self.at + 1).min(self.tokens.len().saturating_sub(1));
        self.expected.clear();
    }

    fn expecting(&mut self, what: &str) {
        if !self.expected.iter().any(|known| known == what) {
            self.expected.push(what.to_owned());
        }
    }

    /// Consumes `word` if it is next, and returns whether it was.
    fn word(&mut self, word: &str) -> bool {
        if self.peek_is(0, word) {
            self.advance();
            return true;
        }
        self.expecting(word);
        false
    }

    /// Requires these words in sequence.
    fn expect(&mut self, words: &str) -> ParseResult<()> {
        for word in words.split(' ') {
            if !self.word(word) {
                return Err(self.syntax_error());
            }
        }
        Ok(())
    }

    /// Parses an optional phrase such as `IF NOT EXISTS`. If the first word is present, the rest
    /// must follow.
    fn phrase(&mut self, first: &str, rest: &str) -> ParseResult<bool> {
        if !self.word(first) {
            return Ok(false);
        }
        self.expect(rest).map(|()| true)
    }

    /// Consumes `symbol` if it is next, and returns whether it was.
    fn symbol(&mut self, symbol: &str) -> bool {
        if matches!(self.peek(), TokenKind::Symbol(s) if *s == symbol) {
            self.advance();
            return true;
        }
        // Do not record optional punctuation as expected, because it would not help the user.
        false
    }

    fn expect_symbol(&mut self, symbol: &str) -> ParseResult<()> {
        if self.symbol(symbol) {
            return Ok(());
        }
        self.expecting(&format!("\"{symbol}\""));
        Err(self.syntax_error())
    }

    /// Parses a name that is not a reserved word.
    fn name(&mut self, what: &str) -> ParseResult<String> {
        match self.peek() {
            TokenKind::Word(word) if !is_reserved(word) => {
                let name = word.clone();
                self.advance();
                Ok(name)
            }
            TokenKind::Name(name) => {
                let name = name.clone();
                self.advance();
                Ok(name)
            }
            _ => {
                self.expecting(what);
                Err(self.syntax_error())
            }
        }
    }

    /// Parses a comma-separated list.
    fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.symbol(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Points an error at the current token.
    fn point(&self, error: SqlError) -> SqlError {
        self.point_at(error, self.at)
    }

    /// Points an error at a token.
    fn point_at(&self, error: SqlError, token: usize) -> SqlError {
        match self.tokens.get(token) {
            Some(token) => error.at(self.sql, token.start),
            None => error,
        }
    }

    /// Describes the current token for an error message.
    fn describe_token(&self) -> String {
        let token = self.token(0);
        match &token.kind {
            TokenKind::End => "end of input".to_owned(),
            // Do not show the string, which may be a misplaced passphrase.
            TokenKind::Text(_) => "a string".to_owned(),
            _ => format!("\"{}\"", &self.sql[token.start..token.end]),
        }
    }

    /// Returns a syntax error for the current token.
    fn syntax_error(&self) -> SqlError {
        let at = match self.peek() {
            TokenKind::End => "at",
            _ => "at or near",
        };
        let error = SqlError::syntax(format!("syntax error {at} {}", self.describe_token()));
        let mut listed: Vec<&str> = self.expected.iter().map(String::as_str).collect();
        let meant = match self.peek() {
            TokenKind::Word(word) => {
                let words = listed.iter().copied();
                nearest(
                    word,
                    words.filter(|word| word.starts_with(char::is_alphabetic)),
                )
            }
            _ => None,
        };
        let error = match meant {
            Some(meant) => error.hint(format!("did you mean {meant}?")),
            None => error,
        };
        if listed.is_empty() {
            return self.point(error);
        }
        let left_out = listed.len() > MAX_LISTED;
        listed.truncate(MAX_LISTED);
        let dots = if left_out { ", …" } else { "" };
        self.point(error.detail(format!("expected {}{dots}", listed.join(", "))))
    }
}
