//! SHOW CHANGES, SHOW ROW and UNDO.

use holdfast_client::changes::{
    check_refusal, describe_action, describe_column, describe_conflict, describe_deleted_row,
    describe_lock_time, describe_object_change, describe_shortfall, list_changes, plan_undo,
    show_row,
};
use holdfast_client::v1;
use holdfast_types::count_of;
use std::str::FromStr;

use super::columns::columns_of_job;
use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::query::constant;
use crate::rows::ColumnType::{Int, Text, Time};
use crate::rows::{ColumnType, ResultColumn, Rows, Value, columns};
use crate::syntax::ast::{ChangeScope, Undo};
use crate::syntax::expression::{Expr, Str};
use crate::syntax::options::{OptionValue, Options};

/// The number of conflicts that a refused plan names.
const MAX_NOTICED_CONFLICTS: usize = 20;

/// The columns that say which transaction a row is of.
const TRANSACTION: [(&str, ColumnType); 6] = [
    ("transaction_id", Text),
    ("commit_lsn", Text),
    ("commit_time", Time),
    ("since", Time),
    ("member", Text),
    ("database_name", Text),
];

pub(super) fn columns_of_changes() -> Vec<ResultColumn> {
    let own = [
        ("object_name", Text),
        ("inserted", Int),
        ("updated", Int),
        ("deleted", Int),
        ("other_change", Text),
    ];
    columns(&[&TRANSACTION[..], &own].concat())
}

pub(super) fn columns_of_row() -> Vec<ResultColumn> {
    let own = [
        ("change", Text),
        ("column_name", Text),
        ("old_value", Text),
        ("new_value", Text),
    ];
    columns(&[&TRANSACTION[..], &own].concat())
}

pub(super) fn columns_of_undo(undo: &Undo) -> Vec<ResultColumn> {
    let options = &undo.scope.options;
    match (options.has("script"), undo.is_dry_run) {
        (true, _) => columns(&[("script", Text)]),
        (false, true) => columns(&[
            ("table_name", Text),
            ("action", Text),
            ("rows", Int),
            ("row_key", Text),
            ("detail", Text),
        ]),
        (false, false) => columns_of_job(options.has("detached")),
    }
}

fn push_row(rows: &mut Rows, transaction: &v1::Transaction, rest: impl IntoIterator<Item = Value>) {
    let head = [
        Value::some_text(&transaction.id),
        Value::some_text(&transaction.commit),
        Value::time(&transaction.time),
        Value::time(&transaction.since),
        Value::text(&transaction.member),
        Value::text(&transaction.database),
    ];
    rows.push(head.into_iter().chain(rest).collect());
}

impl Execution<'_> {
    fn texts(&self, texts: &[Str]) -> Result<Vec<String>, SqlError> {
        texts.iter().map(|text| self.text(text)).collect()
    }

    pub(super) fn option_texts(
        &self,
        options: &Options,
        name: &str,
    ) -> Result<Vec<String>, SqlError> {
        match options.get(name) {
            Some(OptionValue::Texts(texts)) => self.texts(texts),
            _ => Ok(Vec::new()),
        }
    }

    fn option_number<T: FromStr + Default>(
        &self,
        options: &Options,
        name: &str,
    ) -> Result<T, SqlError> {
        let number = self
            .option_text(options, name)?
            .map(|text| text.parse())
            .transpose();
        number.map(Option::unwrap_or_default).map_err(|_| {
            SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("option {name} needs a whole number"),
            )
        })
    }

    fn read_customer(&self, options: &Options) -> Result<Option<v1::Customer>, SqlError> {
        let rows = self.option_texts(options, "for")?;
        Ok(v1::Customer::of(rows, self.option_texts(options, "links")?))
    }

    fn change_scope(&self, scope: &ChangeScope) -> Result<Option<v1::ChangeScope>, SqlError> {
        let (collection, more_collections) = self.stores(&scope.collection)?;
        let time = |what, time: &Option<Expr>| {
            time.as_ref()
                .map(|expr| self.instant(what, expr).map(|time| time.to_string()))
                .transpose()
        };
        let transaction = match scope
            .transaction
            .as_ref()
            .map(|expr| constant(&self.eval_context(), expr))
            .transpose()?
        {
            None => String::new(),
            Some(Value::Int(number)) => number.to_string(),
            Some(Value::Text(id)) if !id.is_empty() => id,
            Some(_) => {
                return Err(SqlError::new(
                    state::INVALID_PARAMETER_VALUE,
                    "a transaction is a number, or an LSN in quotes",
                ));
            }
        };
        Ok(Some(v1::ChangeScope {
            collection,
            more_collections,
            encryption: self.encryption(&scope.options)?,
            member: self
                .option_text(&scope.options, "member")?
                .unwrap_or_default(),
            database: self
                .option_text(&scope.options, "in_db")?
                .unwrap_or_default(),
            tables: self.texts(&scope.tables)?,
            since: time("SINCE", &scope.since)?.unwrap_or_default(),
            until: time("UNTIL", &scope.until)?.unwrap_or_default(),
            transaction,
            continuation: String::new(),
        }))
    }

    async fn notices(&self, notes: impl IntoIterator<Item = String>) {
        for note in notes {
            self.notice(note, None).await;
        }
    }

    pub(super) async fn show_changes(
        &self,
        scope: &ChangeScope,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let options = &scope.options;
        let request = v1::ListChangesRequest {
            scope: self.change_scope(scope)?,
            kinds: self.option_texts(options, "kinds")?,
            min_rows: self.option_number(options, "min_rows")?,
            largest: options.has("largest"),
            limit: self.option_number(options, "most")?,
            buckets: 0,
            customer: self.read_customer(options)?,
            columns: self.option_texts(options, "columns")?,
            condition: self.option_text(options, "where")?.unwrap_or_default(),
            source: String::new(),
        };
        let list = list_changes(self.api(), request).await?;
        let describe = |deletion: &v1::Deletion| {
            let row = describe_deleted_row(deletion);
            let others = count_of(deletion.dependents, "other row");
            format!(
                "deleted from {} at {}: {row}, with {others}",
                deletion.table, deletion.time
            )
        };
        let deletions: Vec<_> = list.deletions.iter().map(describe).collect();
        self.notices(deletions.into_iter().chain(list.notes)).await;
        if list.has_more {
            self.notice(
                "more transactions match",
                Some("raise the option most, or narrow the statement"),
            )
            .await;
        }
        for transaction in &list.transactions {
            for table in &transaction.tables {
                let other = Value::some_text(if table.truncated { "truncated" } else { "" });
                push_row(
                    &mut rows,
                    transaction,
                    [
                        Value::text(&table.table),
                        Value::count(table.inserted),
                        Value::count(table.updated),
                        Value::count(table.deleted),
                        other,
                    ],
                );
            }
            for change in &transaction.schema_changes {
                push_row(
                    &mut rows,
                    transaction,
                    [
                        Value::text(&change.object),
                        Value::Null,
                        Value::Null,
                        Value::Null,
                        Value::Text(describe_object_change(change)),
                    ],
                );
            }
        }
        Ok(rows)
    }

    pub(super) async fn show_row(
        &self,
        key: &[Str],
        scope: &ChangeScope,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let request = v1::ShowRowRequest {
            scope: self.change_scope(scope)?,
            key: self.texts(key)?,
            source: String::new(),
            limit: self.option_number(&scope.options, "most")?,
        };
        let row = show_row(self.api(), request).await?;
        self.notices(row.notes).await;
        for (transaction, change) in row
            .versions
            .into_iter()
            .filter_map(|version| version.transaction.zip(version.change))
        {
            let none = change.columns.is_empty().then(v1::ColumnChange::default);
            for column in change.columns.into_iter().chain(none) {
                let [before, after] =
                    [column.before, column.after].map(|text| text.map_or(Value::Null, Value::Text));
                push_row(
                    &mut rows,
                    &transaction,
                    [
                        Value::text(&change.kind),
                        Value::some_text(column.name),
                        before,
                        after,
                    ],
                );
            }
        }
        Ok(rows)
    }

    pub(super) async fn undo(&self, undo: &Undo) -> Result<StatementResult, SqlError> {
        let options = &undo.scope.options;
        let request = v1::UndoRequest {
            request_key: String::new(),
            scope: self.change_scope(&undo.scope)?,
            exclude_tables: self.option_texts(options, "exclude_tables")?,
            on_conflict: self
                .option_text(options, "on_conflict")?
                .unwrap_or_default(),
            accept: self.option_texts(options, "accept")?,
            fire_triggers: options.has("fire_triggers"),
            into_source: undo.source.clone().unwrap_or_default(),
            into_db: self.option_text(options, "into_db")?.unwrap_or_default(),
            script: options.has("script"),
            other_database: options.has("other_database").then_some(true),
            kinds: self.option_texts(options, "kinds")?,
            min_rows: self.option_number(options, "min_rows")?,
            columns: self.option_texts(options, "columns")?,
            condition: self.option_text(options, "where")?.unwrap_or_default(),
            dropped_columns: self.option_texts(options, "dropped_columns")?,
            customer: self.read_customer(options)?,
            conflicts_after: (options.has("all_conflicts") && !options.has("script")).then_some(0),
        };
        if !undo.is_dry_run && !request.script {
            let is_detached = self.detached("UNDO", options).await?;
            let submitted = self.api().submit_undo(request).await?;
            return self.finish("UNDO", submitted, is_detached).await;
        }
        let plan = tokio::select! {
            biased;
            plan = plan_undo(self.api(), request.clone()) => plan?,
            () = self.cancelled.cancelled() => return Err(super::canceled()),
        };
        self.notices(plan.notes.iter().cloned().chain(describe_lock_time(&plan)))
            .await;
        if let Err(refusal) = check_refusal(&plan) {
            // A statement that fails returns no rows.
            let conflicts = plan.conflicts.iter().take(MAX_NOTICED_CONFLICTS);
            let conflicts: Vec<String> = conflicts
                .map(|row| {
                    format!(
                        "conflict in {}, {}: {}",
                        row.table,
                        row.key,
                        describe_conflict(row)
                    )
                })
                .collect();
            self.notices(conflicts).await;
            return Err(refusal.into());
        }
        let mut rows = Rows::new(columns_of_undo(undo));
        if request.script {
            rows.push(vec![Value::Text(plan.script)]);
        } else {
            add_plan(&mut rows, &plan);
        }
        Ok(StatementResult::Rows { tag: "UNDO", rows })
    }
}

fn add_plan(rows: &mut Rows, plan: &v1::UndoPlan) {
    let mut push = |table: &str, action: &str, count: Option<u64>, key: &str, detail: &str| {
        rows.push(vec![
            Value::some_text(table),
            Value::text(action),
            count.map_or(Value::Null, Value::count),
            Value::some_text(key),
            Value::some_text(detail),
        ]);
    };
    if plan.chosen_count > 0 {
        push("", "transactions", Some(plan.chosen_count), "", "");
    }
    for transaction in &plan.chosen {
        push("", "transaction", None, &transaction.id, &transaction.time);
    }
    for statement in &plan.statements {
        push("", "statement", None, "", statement);
    }
    for table in &plan.tables {
        let counts = [
            ("put back", table.put_back),
            ("set back", table.set_back),
            ("remove", table.removed),
            ("conflicts", table.conflicts),
        ];
        counts
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .for_each(|(action, count)| push(&table.table, action, Some(count), "", ""));
        for sample in &table.samples {
            let columns: Vec<_> = sample
                .columns
                .iter()
                .map(|column| describe_column(&sample.kind, column))
                .collect();
            push(
                &table.table,
                "sample",
                None,
                &sample.key,
                &format!("{}: {}", describe_action(&sample.kind), columns.join(", ")),
            );
        }
    }
    for conflict in &plan.conflicts {
        push(
            &conflict.table,
            if conflict.merged {
                "keep"
            } else if conflict.overwritten {
                "overwrite"
            } else {
                "conflict"
            },
            None,
            &conflict.key,
            &describe_conflict(conflict),
        );
    }
    for shortfall in &plan.shortfalls {
        let names = shortfall.names.join(", ");
        push("", "accepted", None, &names, &describe_shortfall(shortfall));
    }
    for table in &plan.paths {
        let action = if table.path.is_empty() {
            "no path"
        } else {
            "path"
        };
        push(&table.table, action, None, "", &table.path);
    }
}
