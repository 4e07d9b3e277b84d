//! SHOW CHANGES, SHOW ROW and UNDO.

use super::{ParseResult, Parser};
use crate::syntax::ast::{ChangeScope, Statement, Undo};
use crate::syntax::expression::Expr;
use crate::syntax::options::{self, OptionTable, Options};
use crate::syntax::token::TokenKind;

impl Parser<'_> {
    /// Parses an expression, or else a list of literals, which becomes one string.
    fn transactions(&mut self) -> ParseResult<Expr> {
        let mut ids = Vec::new();
        let mut is_list = false;
        let mut length = 0;
        loop {
            match &self.token(length).kind {
                TokenKind::Number(id) | TokenKind::Text(id) | TokenKind::Name(id) => {
                    is_list |= !ids.is_empty();
                    ids.push(id.as_str());
                }
                TokenKind::Symbol("," | "[" | "]") => is_list = true,
                TokenKind::Symbol("(" | ")") => {}
                TokenKind::Word(_) if is_list => break,
                _ => return self.operand(),
            }
            length += 1;
        }
        let list = Expr::Text(ids.join(","));
        for _ in 0..length {
            self.advance();
        }
        Ok(list)
    }

    /// Parses a scope, up to its options.
    fn change_scope(
        &mut self,
        transaction: Option<Expr>,
        options: &'static OptionTable,
    ) -> ParseResult<ChangeScope> {
        let tables = if self.phrase("FOR", "TABLE")? {
            self.list(|parser| parser.text("a table"))?
        } else {
            Vec::new()
        };
        self.expect("IN")?;
        let collection = self.uris()?;
        let since = self.word("SINCE").then(|| self.operand()).transpose()?;
        let until = self.word("UNTIL").then(|| self.operand()).transpose()?;
        Ok(ChangeScope {
            transaction,
            tables,
            collection,
            since,
            until,
            options: Options::none(options),
        })
    }

    pub(super) fn show_changes(&mut self) -> ParseResult<Statement> {
        let transaction = self
            .phrase("OF", "TRANSACTION")?
            .then(|| self.transactions())
            .transpose()?;
        let mut scope = self.change_scope(transaction, &options::SHOW_CHANGES)?;
        scope.options = self.with_options(&options::SHOW_CHANGES)?;
        Ok(Statement::ShowChanges(scope))
    }

    pub(super) fn show_row(&mut self) -> ParseResult<Statement> {
        let key = self.list(|parser| parser.text("a column of the key, such as 'id=42'"))?;
        let mut scope = self.change_scope(None, &options::SHOW_ROW)?;
        scope.options = self.with_options(&options::SHOW_ROW)?;
        Ok(Statement::ShowRow(key, scope))
    }

    pub(super) fn undo(&mut self) -> ParseResult<Statement> {
        let transaction = self
            .word("TRANSACTION")
            .then(|| self.transactions())
            .transpose()?;
        if transaction.is_none() {
            self.expect("CHANGES")?;
        }
        let mut scope = self.change_scope(transaction, &options::UNDO)?;
        let source = self
            .phrase("INTO", "SOURCE")?
            .then(|| self.name("the name of a source"))
            .transpose()?;
        let is_dry_run = self.phrase("DRY", "RUN")?;
        scope.options = self.with_options(&options::UNDO)?;
        Ok(Statement::Undo(Undo {
            scope,
            source,
            is_dry_run,
        }))
    }
}
