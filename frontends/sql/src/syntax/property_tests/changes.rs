//! Statements about changes.

use proptest::collection::vec;
use proptest::option::of;
use proptest::prelude::*;

use super::{expr, name, options_of, text, uris};
use crate::syntax::ast::{ChangeScope, Statement, Undo};
use crate::syntax::options::{self, OptionTable};

fn scope(options: &'static OptionTable) -> impl Strategy<Value = ChangeScope> {
    let parts = (
        of(expr()),
        vec(text(), 0..3),
        uris(),
        of(expr()),
        of(expr()),
        options_of(options),
    );
    parts.prop_map(
        |(transaction, tables, collection, since, until, options)| ChangeScope {
            transaction,
            tables,
            collection,
            since,
            until,
            options,
        },
    )
}

pub(super) fn statements() -> BoxedStrategy<Statement> {
    let row = |(key, scope)| {
        Statement::ShowRow(
            key,
            ChangeScope {
                transaction: None,
                ..scope
            },
        )
    };
    let undo = |(scope, source, is_dry_run)| {
        Statement::Undo(Undo {
            scope,
            source,
            is_dry_run,
        })
    };
    prop_oneof![
        scope(&options::SHOW_CHANGES).prop_map(Statement::ShowChanges),
        (vec(text(), 1..3), scope(&options::SHOW_ROW)).prop_map(row),
        (scope(&options::UNDO), of(name()), any::<bool>()).prop_map(undo),
    ]
    .boxed()
}
