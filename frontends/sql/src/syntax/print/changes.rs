//! Prints SHOW CHANGES, SHOW ROW and UNDO.

use std::fmt;

use super::Printer;
use crate::syntax::ast::{ChangeScope, Undo};
use crate::syntax::expression::{Expr, Str};

impl Printer<'_, '_> {
    fn clause(&mut self, words: &str, value: Option<&Expr>) -> fmt::Result {
        value.map_or(Ok(()), |value| {
            self.put(words).and_then(|()| self.operand(value))
        })
    }

    fn with_texts(&mut self, words: &str, texts: &[Str]) -> fmt::Result {
        let prefixes = std::iter::once(words).chain(std::iter::repeat(","));
        prefixes
            .zip(texts)
            .try_for_each(|(prefix, text)| self.with_text(prefix, text))
    }

    fn change_scope(&mut self, scope: &ChangeScope) -> fmt::Result {
        self.with_texts(" FOR TABLE", &scope.tables)?;
        self.put(" IN ")?;
        self.uris(&scope.collection)?;
        self.clause(" SINCE ", scope.since.as_ref())?;
        self.clause(" UNTIL ", scope.until.as_ref())
    }

    pub(super) fn show_changes(&mut self, scope: &ChangeScope) -> fmt::Result {
        self.put("SHOW CHANGES")?;
        self.clause(" OF TRANSACTION ", scope.transaction.as_ref())?;
        self.change_scope(scope)?;
        self.options(&scope.options)
    }

    pub(super) fn show_row(&mut self, key: &[Str], scope: &ChangeScope) -> fmt::Result {
        self.with_texts("SHOW ROW", key)?;
        self.change_scope(scope)?;
        self.options(&scope.options)
    }

    pub(super) fn undo(&mut self, undo: &Undo) -> fmt::Result {
        let scope = &undo.scope;
        self.put(if scope.transaction.is_some() {
            "UNDO"
        } else {
            "UNDO CHANGES"
        })?;
        self.clause(" TRANSACTION ", scope.transaction.as_ref())?;
        self.change_scope(scope)?;
        self.source("INTO SOURCE", undo.source.as_ref())?;
        self.put(if undo.is_dry_run { " DRY RUN" } else { "" })?;
        self.options(&scope.options)
    }
}
