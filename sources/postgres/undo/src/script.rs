//! Writes an undo as a script, with its rows as text.

mod staleness;

use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_restore::set_path;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::{Session, data_settings};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::undo::{OnConflict, UndoPlan};
use holdfast_types::{ByteCount, Fault, printable};

use super::checks::{INDEX_COSTS, LOCK_OUT_UNDOS, compare_rows};
use super::shortfalls::ShortfallKind;
use super::staging::StagedRows;
use super::writes::{fail_if, write_rows};
use super::{CONTEXT, UndoTable, UndoWork};
use crate::difference::{LEADING_COLUMNS, Side};

/// The size of the longest script. It must fit into one message.
const MAX_BYTES: ByteCount = ByteCount(6 << 20);

/// The number of rows in one `INSERT`.
const ROWS_PER_STATEMENT: usize = 500;

fn too_long() -> Fault {
    Fault::precondition(format!("the script would be longer than {MAX_BYTES}"))
        .hint("write one for each table, or apply the undo without a script")
}

/// Quotes a value so that a terminal, too, shows it as text.
fn quote_value(value: Option<&str>) -> String {
    let Some(value) = value else {
        return "NULL".to_owned();
    };
    if printable(value) == value {
        return literal(value);
    }
    let mut quoted = String::from("E'");
    for letter in value.chars() {
        match letter {
            '\'' | '\\' => quoted.extend([letter; 2]),
            _ if printable(letter.encode_utf8(&mut [0; 4])).chars().count() == 1 => {
                quoted.push(letter)
            }
            _ => quoted.push_str(&format!("\\u{:04x}", u32::from(letter))),
        }
    }
    quoted + "'"
}

/// Returns the statements that create and fill a temporary table.
async fn write_staged(session: &Session, staged: &StagedRows) -> Result<String, Fault> {
    let text = |name: &String| {
        format!(
            "CASE WHEN num_nulls({0}) = 0 THEN format('%s', {0}) END",
            quote(name)
        )
    };
    let name = &staged.name;
    let values = staged
        .columns
        .iter()
        .map(text)
        .collect::<Vec<_>>()
        .join(", ");
    let numbers = staged.numbers.join(", ");
    let sql = format!(
        "SELECT concat_ws(', ', {numbers}), to_json(ARRAY[{values}]) FROM {name} ORDER BY {numbers}"
    );
    let mut rows = Vec::new();
    for row in query_rows(session, CONTEXT, &sql).await? {
        let values: Vec<Option<String>> = from_json(row.text(1).as_bytes())?;
        let values = values
            .iter()
            .map(|value| quote_value(value.as_deref()))
            .collect::<Vec<_>>()
            .join(", ");
        rows.push(format!("  ({}, {values})", row.text(0)));
    }
    let mut script = vec![staged.creation.clone()];
    script.extend(
        rows.chunks(ROWS_PER_STATEMENT)
            .map(|rows| format!("INSERT INTO {name} VALUES\n{};\n", rows.join(",\n"))),
    );
    script.push(format!("ANALYZE {name};\n"));
    Ok(script.concat())
}

async fn write_side(session: &Session, table: &UndoTable, side: Side) -> Result<String, Fault> {
    let staged = StagedRows {
        name: table.staged(side),
        creation: table.create_staged(side),
        numbers: &LEADING_COLUMNS,
        columns: table.names().cloned().collect(),
        bytes: table.difference.bytes(),
    };
    let when = if side == Side::Before {
        "before"
    } else {
        "after"
    };
    let name = printable(&table.live.name.to_string());
    Ok(format!(
        "\n-- {name} {when} the changes\n{}",
        write_staged(session, &staged).await?
    ))
}

/// Returns the query for the conflicts.
fn select_conflicts(work: &UndoWork) -> String {
    let select = |table: &UndoTable| {
        format!(
            "SELECT {} AS \"table\", {} AS \"row\", holdfast_conflict AS conflict, holdfast_applies AS overwritten\n  FROM ({}) t",
            literal(&table.live.name.to_string()),
            table.row_name(),
            table.select_conflicts(work)
        )
    };
    work.tables
        .iter()
        .map(select)
        .collect::<Vec<_>>()
        .join("\nUNION ALL ")
}

/// Returns the checks that the writing statement makes itself, because a client other than psql may go on after an error.
fn write_guards(work: &UndoWork, database: &str, accept: &[String]) -> String {
    let mut guards = vec![fail_if(
        &format!("current_database() <> {}", literal(database)),
        &format!("this undo is for database {database}"),
    )];
    let mut has_failed = Vec::new();
    for table in &work.tables {
        has_failed.extend(Side::BOTH.map(|side| {
            let (_, rows) = table.difference.rows_of(side);
            format!("(SELECT count(*) FROM {}) <> {rows}", table.staged(side))
        }));
    }
    if work.silences_triggers() {
        has_failed.push("current_setting('session_replication_role') <> 'replica'".to_owned());
    }
    guards.push(fail_if(
        &has_failed.join("\n  OR "),
        "an earlier statement of the undo has failed",
    ));
    let stops_at = |table: &&UndoTable| match work.on_conflict {
        OnConflict::Stop => true,
        OnConflict::Skip => false,
        OnConflict::Merge | OnConflict::Overwrite => {
            !accept.contains(&ShortfallKind::Conflicts.name(&table.live.name))
        }
    };
    let stopping = work.tables.iter().filter(stops_at).map(|table| {
        format!(
            "EXISTS (SELECT FROM ({}) c WHERE NOT holdfast_applies)",
            table.select_conflicts(work)
        )
    });
    let stopping: Vec<String> = stopping.collect();
    if !stopping.is_empty() {
        // A script leaves no record, so its second run finds old values. It only fails if anything is left to do.
        let is_due = work
            .tables
            .iter()
            .map(|table| table.has_rows_to_change(work));
        let has_conflicts = format!(
            "({})\n  AND ({})",
            stopping.join("\n  OR "),
            is_due.collect::<Vec<_>>().join("\n  OR ")
        );
        guards.push(fail_if(&has_conflicts, "conflicts have stopped the undo"));
    }
    guards.concat()
}

/// Writes statements under a comment, if there are any.
fn write_statements<'a>(
    comment: &str,
    statements: impl Iterator<Item = &'a String>,
) -> Option<String> {
    let lines: String = statements.map(|sql| format!("{sql}\n")).collect();
    (!lines.is_empty()).then(|| format!("\n-- {comment}\n{lines}"))
}

/// Builds the script. The session must have the staged rows.
pub(crate) async fn write(
    session: &Session,
    work: &UndoWork,
    plan: &UndoPlan,
    accept: &[String],
) -> Result<String, Fault> {
    if work
        .tables
        .iter()
        .map(|table| table.difference.bytes())
        .chain(work.staged.iter().map(|staged| staged.bytes))
        .sum::<u64>()
        > 3 * MAX_BYTES.0
    {
        return Err(too_long());
    }
    let mut script = vec![format!(
        "-- Run this with psql in database {}.\n\
         -- It is one transaction, and running it again changes nothing.\n\
         \\set ON_ERROR_STOP on\n",
        printable(&plan.database)
    )];
    script.extend(
        plan.notes
            .iter()
            .map(|note| format!("-- Note: {}\n", printable(note))),
    );
    let accepted = plan.shortfalls.iter();
    script
        .extend(accepted.map(|shortfall| format!("-- Accepted: {}\n", printable(&shortfall.what))));
    let blockers = plan.blockers.iter();
    script.extend(blockers.map(|blocker| format!("-- Problem: {}\n", printable(blocker))));
    let settings = data_settings(session.info()).replace("SET ", "\nSET LOCAL ");
    script.push(format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED;{settings}\nSET LOCAL client_encoding = 'UTF8';\n{}\n{}",
        session.wait_briefly(),
        set_path(&work.search_path)
    ));
    script.extend(INDEX_COSTS.map(|cost| format!("SET LOCAL {cost};\n")));
    script.push(format!("-- Wait for any other undo.\n{LOCK_OUT_UNDOS}"));
    if let Some(sql) = work.stop_triggers() {
        script.push(format!("-- No trigger fires.\n{}\n", sql.trim_end()));
    }
    for table in &work.tables {
        for side in Side::BOTH {
            let staging = write_side(session, table, side).await?;
            script.push(work.hide_from_event_triggers(&staging));
        }
    }
    for staged in &work.staged {
        script.push(work.hide_from_event_triggers(&write_staged(session, staged).await?));
    }
    script.extend(write_statements(
        "Give the values their tables and columns.",
        work.list_opening(),
    ));
    if !work.tables.is_empty() {
        script.push(format!(
            "\n-- Lock the live rows, and compare them.\n{}",
            compare_rows(work, true)
        ));
        script.push(format!(
            "\n-- List the conflicts.\n{};\n",
            select_conflicts(work)
        ));
        let mut guards = write_guards(work, &plan.database, accept);
        for table in &work.tables {
            guards += &table.write_staleness_guards(session).await?;
        }
        let writing = write_rows(work, &guards);
        script.push(format!("\n-- Set the rows back.\n{writing}"));
    }
    script.push(work.write_large_objects());
    script.push(work.restart_triggers());
    script.extend(write_statements(
        "Finish the tables and columns.",
        work.list_finishing(),
    ));
    script.extend(work.tables.iter().map(UndoTable::drop_staged));
    script.extend(
        work.staged
            .iter()
            .map(|staged| format!("DROP TABLE {};\n", staged.name)),
    );
    script.push("COMMIT;\n".to_owned());
    let script = script.concat();
    if script.len() as u64 > MAX_BYTES.0 {
        return Err(too_long());
    }
    Ok(script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_can_neither_end_its_literal_nor_control_a_terminal() {
        assert_eq!(quote_value(None), "NULL");
        assert_eq!(quote_value(Some("it's é")), "'it''s é'");
        assert_eq!(
            quote_value(Some("\u{1b}[2J\n\\'")),
            concat!(r"E'\u001b[2J\u000a\\''", "'")
        );
    }
}
