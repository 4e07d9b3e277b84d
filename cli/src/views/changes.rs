//! Transactions, the versions of a row, and the plan of an undo.

use holdfast_client::changes::{
    count_unlisted_conflicts, describe_action, describe_chosen, describe_column, describe_conflict,
    describe_deleted_row, describe_lock_time, describe_object_change, describe_outcome,
    describe_shortfall, is_empty_plan, is_of_columns,
};
use holdfast_client::{Zone, v1};
use holdfast_types::printable;

use super::values::nonzero;
use crate::output::Table;

/// The lines that one of several transactions gets.
const MAX_LINES: usize = 8;

/// The columns of a sample that the text shows.
const MAX_SAMPLE_COLUMNS: usize = 6;

/// A cell that continues the one above.
const SAME: &str = " ";

/// Shows a time exactly, so that it can be typed again.
fn show_time(time: &str) -> String {
    time.parse()
        .map(|time| Zone::of_machine().show(time))
        .unwrap_or_default()
}

fn head_of(transaction: &v1::Transaction, has_members: bool) -> [String; 3] {
    let member = if has_members {
        format!("{}/", transaction.member)
    } else {
        String::new()
    };
    [
        show_time(&transaction.time),
        transaction.id.clone(),
        member + &transaction.database,
    ]
}

fn has_members<'a>(mut transactions: impl Iterator<Item = &'a v1::Transaction>) -> bool {
    let first = transactions.next().map(|transaction| &transaction.member);
    transactions.any(|transaction| Some(&transaction.member) != first)
}

pub(crate) fn transactions_text(list: &v1::ListChangesResponse) -> String {
    if list.transactions.is_empty() {
        return match list.kept_until.as_str() {
            "" => "the collection has kept no changes of that time: they need a recovery point, or revision history".to_owned(),
            _ if !list.notes.is_empty() => "nothing matches in what was read: see the notes".to_owned(),
            until => format!("nothing matches; the collection has the changes until {}", show_time(until)),
        };
    }
    list_transactions(&list.transactions)
}

/// Shows what a customer has deleted.
pub(crate) fn deletions_text(deletions: &[v1::Deletion]) -> String {
    let mut table = Table::new(&["time", "table", "deleted", "rows with it", "transactions"]);
    for deletion in deletions {
        table.row([
            show_time(&deletion.time),
            deletion.table.clone(),
            describe_deleted_row(deletion),
            nonzero(deletion.dependents),
            deletion.transactions.to_string(),
        ]);
    }
    table.to_string()
}

/// Says where the collected changes end. The text of an empty list has that already.
pub(crate) fn describe_reach(list: &v1::ListChangesResponse) -> Option<String> {
    let is_wanted = !list.transactions.is_empty() && !list.kept_until.is_empty();
    let until = show_time(&list.kept_until);
    is_wanted.then(|| format!("the collection has the changes until {until}"))
}

fn list_transactions(transactions: &[v1::Transaction]) -> String {
    let has_members = has_members(transactions.iter());
    let mut table = Table::new(&[
        "time",
        "transaction",
        "database",
        "table",
        "inserted",
        "updated",
        "deleted",
        "other",
    ]);
    for transaction in transactions {
        let since = Some(&transaction.since)
            .filter(|since| !since.is_empty())
            .map(|since| format!("since {}", show_time(since)));
        let other = |what: &str| {
            [what, since.as_deref().unwrap_or_default()]
                .join(" ")
                .trim()
                .to_owned()
        };
        let mut tables: Vec<_> = transaction.tables.iter().collect();
        tables.sort_by_key(|table| {
            std::cmp::Reverse((
                table.truncated,
                table.inserted + table.updated + table.deleted,
            ))
        });
        let rows = tables.into_iter().map(|table| {
            let what = match (table.truncated, transaction.id.is_empty()) {
                (true, _) => "truncated",
                (false, true) => "net change",
                (false, false) => "",
            };
            [
                table.table.clone(),
                nonzero(table.inserted),
                nonzero(table.updated),
                nonzero(table.deleted),
                other(what),
            ]
        });
        let objects = transaction.schema_changes.iter().map(|change| {
            [
                change.object.clone(),
                String::new(),
                String::new(),
                String::new(),
                other(&describe_object_change(change)),
            ]
        });
        // A migration's few definitions must not be cut off behind its rows.
        let mut lines: Vec<_> = if transaction.id.is_empty() {
            rows.chain(objects).collect()
        } else {
            objects.chain(rows).collect()
        };
        if transactions.len() > 1 && lines.len() > MAX_LINES {
            let more = lines.split_off(MAX_LINES - 1).len();
            lines.push([
                format!("and {more} more"),
                SAME.into(),
                SAME.into(),
                SAME.into(),
                SAME.into(),
            ]);
        }
        let mut head = head_of(transaction, has_members);
        for line in lines {
            table.cells(
                std::mem::replace(&mut head, [SAME; 3].map(String::from))
                    .into_iter()
                    .chain(line),
            );
        }
    }
    table.to_string()
}

pub(crate) fn versions_text(row: &v1::ShowRowResponse) -> String {
    let versions = &row.versions;
    if versions.is_empty() && !row.notes.is_empty() {
        return "that row has no change in what was read, by default the last day: see the notes"
            .to_owned();
    }
    if versions.is_empty() {
        return "no transaction changed that row in the period; the default is the last day"
            .to_owned();
    }
    let has_members = has_members(versions.iter().flat_map(|version| &version.transaction));
    let mut table = Table::new(&["time", "transaction", "database", "change", "column"]);
    for (transaction, change) in versions
        .iter()
        .filter_map(|version| version.transaction.as_ref().zip(version.change.as_ref()))
    {
        let mut head: Vec<_> = head_of(transaction, has_members)
            .into_iter()
            .chain([change.kind.clone()])
            .collect();
        let columns = change
            .columns
            .iter()
            .map(|column| describe_column(&change.kind, column));
        let mut columns: Vec<String> = columns.collect();
        if columns.is_empty() {
            columns.push(String::new());
        }
        for column in columns {
            table.cells(
                std::mem::replace(&mut head, vec![SAME.to_owned(); 4])
                    .into_iter()
                    .chain([column]),
            );
        }
    }
    table.to_string()
}

fn describe_sample(sample: &v1::RowChange) -> String {
    let cut = |text: String| match text.char_indices().nth(80) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    let mut columns: Vec<_> = sample
        .columns
        .iter()
        .take(MAX_SAMPLE_COLUMNS)
        .map(|column| cut(describe_column(&sample.kind, column)))
        .collect();
    if sample.columns.len() > MAX_SAMPLE_COLUMNS {
        columns.push("…".to_owned());
    }
    columns.join(", ")
}

/// Shows how each table belongs to a customer.
pub(crate) fn paths_text(paths: &[v1::TablePath]) -> String {
    let (unlinked, linked): (Vec<_>, Vec<_>) =
        paths.iter().partition(|table| table.path.is_empty());
    let mut table = Table::new(&["table", "belongs to the customer by"]);
    for own in linked {
        table.row([own.table.clone(), own.path.clone()]);
    }
    if unlinked.is_empty() {
        return table.to_string();
    }
    let names: Vec<_> = unlinked.iter().map(|own| printable(&own.table)).collect();
    format!(
        "{table}\n\nwithout a path to the customer: {}",
        names.join(", ")
    )
}

pub(crate) fn undo_plan_text(plan: &v1::UndoPlan) -> String {
    let database = printable(&plan.database);
    let mut parts = vec![match &plan.transaction {
        Some(transaction) => format!(
            "undo of transaction {} of {}, in database {database}",
            transaction.id,
            show_time(&transaction.time)
        ),
        None if plan.chosen_count > 0 => {
            format!("undo of {}, in database {database}", describe_chosen(plan))
        }
        None if is_of_columns(plan) => format!("undo of a dropped column, in database {database}"),
        None if !plan.paths.is_empty() => {
            format!("undo of a period for one customer, in database {database}")
        }
        None => format!("undo of a period, in database {database}"),
    }];
    let shortfalls = plan.shortfalls.iter().map(|shortfall| {
        format!(
            "SHORTFALL {}: {}",
            shortfall.names.join(", "),
            describe_shortfall(shortfall)
        )
    });
    let obstacles = plan
        .blockers
        .iter()
        .map(|blocker| format!("BLOCKS: {blocker}"))
        .chain(shortfalls);
    parts.push(
        obstacles
            .map(|line| printable(&line))
            .collect::<Vec<_>>()
            .join("\n"),
    );
    parts.push(list_conflicts(plan));
    if !plan.chosen.is_empty() {
        parts.push(list_transactions(&plan.chosen));
    }
    if !plan.statements.is_empty() {
        let statements = plan.statements.iter();
        let lines: String = statements
            .map(|statement| format!("\n  {}", printable(statement)))
            .collect();
        parts.push(format!("The undo runs these statements:{lines}"));
    }
    let mut counts = Table::new(&["table", "put back", "set back", "remove", "conflicts"]);
    let mut samples = Table::new(&["sample", "table", "row", "values"]);
    for table in &plan.tables {
        counts.row([
            table.table.clone(),
            nonzero(table.put_back),
            nonzero(table.set_back),
            nonzero(table.removed),
            nonzero(table.conflicts),
        ]);
        for sample in &table.samples {
            samples.row([
                describe_action(&sample.kind).to_owned(),
                table.table.clone(),
                sample.key.chars().take(40).collect(),
                describe_sample(sample),
            ]);
        }
    }
    let tables = [counts, samples]
        .into_iter()
        .filter(|table| !table.is_empty());
    parts.extend(tables.map(|table| table.to_string()));
    let mut lines = Vec::new();
    if is_empty_plan(plan) && plan.shortfalls.is_empty() && plan.blockers.is_empty() {
        lines.push("nothing to undo: every row is as it was before".to_owned());
    }
    for note in plan.notes.iter().chain(&describe_lock_time(plan)) {
        lines.push(format!("note: {}", printable(note)));
    }
    parts.push(lines.join("\n"));
    parts.retain(|part| !part.is_empty());
    parts.join("\n\n")
}

fn list_conflicts(plan: &v1::UndoPlan) -> String {
    let mut table = Table::new(&["conflict in", "row", "reason", "then"]);
    for conflict in &plan.conflicts {
        table.row([
            conflict.table.clone(),
            conflict.key.clone(),
            describe_conflict(conflict),
            describe_outcome(conflict).to_owned(),
        ]);
    }
    let mut parts = Vec::new();
    parts.extend((!table.is_empty()).then(|| table.to_string()));
    if let unlisted @ 1.. = count_unlisted_conflicts(plan) {
        parts.push(format!("{unlisted} more conflicts are not listed: --all-conflicts lists all, also after the undo"));
    }
    parts.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_without_rows_is_shown_with_its_statements() {
        let migration = v1::Transaction {
            id: "798".to_owned(),
            schema_changes: vec![v1::ObjectChange {
                object: "public.orders".to_owned(),
                change: "altered".to_owned(),
                alterations: vec!["dropped column a".to_owned(), "added column b".to_owned()],
            }],
            ..v1::Transaction::default()
        };
        let text = undo_plan_text(&v1::UndoPlan {
            chosen: vec![migration],
            statements: vec!["ALTER TABLE orders DROP \"\u{1b}\";".to_owned()],
            ..v1::UndoPlan::default()
        });
        assert!(text.contains("dropped column a; added column b"), "{text}");
        assert!(
            text.ends_with("statements:\n  ALTER TABLE orders DROP \"\\u{1b}\";"),
            "{text}"
        );
    }
}
