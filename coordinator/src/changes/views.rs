//! Converts the answers of workers to those of the control API.

use holdfast_proto::v1;
use holdfast_types::changes::{
    ChangeBucket, ChangeScope, ListedTransaction, RowDifference, TransactionId,
};
use holdfast_types::customer::Deletion;
use holdfast_types::undo::UndoPlan;
use holdfast_types::{MemberName, Timestamp};

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

pub(crate) fn transaction(member: &MemberName, listed: &ListedTransaction) -> v1::Transaction {
    let summary = &listed.summary;
    let tables = summary
        .tables
        .iter()
        .map(|(table, counts)| v1::TableChanges {
            table: table.clone(),
            inserted: counts.inserted,
            updated: counts.updated,
            deleted: counts.deleted,
            truncated: counts.truncations > 0,
        });
    let objects = summary
        .schema
        .iter()
        .map(|(object, change)| v1::ObjectChange {
            object: object.clone(),
            change: change.as_str().to_owned(),
            alterations: summary
                .alterations
                .get(object)
                .into_iter()
                .flatten()
                .map(ToString::to_string)
                .collect(),
        });
    v1::Transaction {
        id: text(summary.id()),
        commit: text(summary.commit.map(TransactionId::Commit)),
        time: summary.time.to_string(),
        since: text(summary.since),
        member: member.to_string(),
        database: listed.database.clone(),
        tables: tables.collect(),
        schema_changes: objects.collect(),
    }
}

pub(super) fn deletion(member: &MemberName, database: String, deletion: Deletion) -> v1::Deletion {
    let [first, last] = deletion.times;
    v1::Deletion {
        member: member.to_string(),
        database,
        table: deletion.table,
        key: deletion.key,
        name: deletion.name,
        top_rows: deletion.top_rows,
        dependents: deletion.dependents,
        transactions: deletion.transactions,
        time: first.to_string(),
        since: Timestamp::from_micros(first.as_micros().saturating_sub(1)).to_string(),
        until: last.to_string(),
    }
}

pub(super) fn buckets(scope: &ChangeScope, buckets: &[ChangeBucket]) -> Vec<v1::ChangeBucket> {
    let since = scope.since.as_micros();
    let count = buckets.len() as u128;
    let bound = |number: u128| {
        let offset = u128::from(scope.until.as_micros() - since) * number / count;
        Timestamp::from_micros(since + u64::try_from(offset).unwrap_or_default()).to_string()
    };
    let view = |(bucket, number): (&ChangeBucket, u128)| v1::ChangeBucket {
        since: bound(number),
        until: bound(number + 1),
        inserted: bucket.rows.inserted,
        updated: bucket.rows.updated,
        deleted: bucket.rows.deleted,
        truncations: bucket.rows.truncations,
        schema_changes: bucket.schema_changes,
    };
    buckets.iter().zip(0..).map(view).collect()
}

pub(super) fn row_change(row: RowDifference) -> v1::RowChange {
    let columns = row.columns.into_iter().map(|column| v1::ColumnChange {
        name: column.name,
        before: column.before,
        after: column.after,
    });
    v1::RowChange {
        kind: row.kind.as_str().to_owned(),
        key: row.key,
        columns: columns.collect(),
    }
}

/// Converts the part of a plan that the worker knows.
pub(crate) fn plan(member: &MemberName, plan: UndoPlan) -> v1::UndoPlan {
    let chosen = plan.chosen.into_iter().map(|summary| ListedTransaction {
        database: plan.database.clone(),
        summary,
        weight: 0,
    });
    let chosen = chosen.map(|listed| transaction(member, &listed)).collect();
    let tables = plan.tables.into_iter().map(|table| v1::TableUndo {
        table: table.table,
        put_back: table.rows.inserted,
        set_back: table.rows.updated,
        removed: table.rows.deleted,
        conflicts: table.conflicts,
        samples: table.samples.into_iter().map(row_change).collect(),
    });
    let conflicts = plan.conflicts.into_iter().map(|conflict| v1::UndoConflict {
        table: conflict.table,
        key: conflict.key,
        reason: conflict.reason,
        overwritten: conflict.is_overwritten,
        merged: conflict.is_merged,
        dependents: conflict.dependents,
    });
    let paths = plan.paths.into_iter().map(|path| v1::TablePath {
        table: path.table,
        path: path.path,
        guessed: path.is_guessed,
    });
    v1::UndoPlan {
        paths: paths.collect(),
        database: plan.database,
        tables: tables.collect(),
        conflicts: conflicts.collect(),
        blockers: plan.blockers,
        shortfalls: plan.shortfalls.into_iter().map(Into::into).collect(),
        notes: plan.notes,
        script: plan.script,
        chosen_count: plan.chosen_count,
        chosen,
        lock_millis: plan.lock_time.0,
        statements: plan.statements,
        next_conflicts: plan.next_conflicts,
        ..v1::UndoPlan::default()
    }
}
