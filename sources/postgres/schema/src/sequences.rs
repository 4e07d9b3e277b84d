//! Sequence values. They appear in no change log and ignore snapshots, so they are read at the end
//! of a backup. The values read are never behind those in the rows.

use crate::pg_dump::text;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run_alone};
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};

/// The number of sequences read or set per statement.
const BATCH: usize = 200;

/// The value of a sequence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceValue {
    /// The sequence's OID in its database.
    pub oid: Oid,
    /// The sequence's schema.
    pub schema: String,
    pub name: String,
    /// The last value issued, or the first one to issue.
    pub last_value: i64,
    /// Whether `last_value` was issued.
    pub is_called: bool,
    /// The increment, which is negative for a descending sequence.
    pub increment: i64,
    /// The owning column: schema, table and column.
    pub owned_by: Option<(String, String, String)>,
    /// Whether the value could not be read. A restore then continues from the values in the owning
    /// column.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unknown: bool,
    /// The reason, if the read failed although the role has the privilege. For display only.
    #[serde(skip)]
    pub why_unknown: Option<String>,
    /// How a restore sets the sequence.
    #[serde(skip)]
    pub mode: SequenceMode,
}

/// A sequence and the prerequisites for reading it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SequenceFacts {
    /// The sequence, with its value not yet read.
    value: SequenceValue,
    /// The tables that own the sequence or use it in a default, as `schema.table`.
    users: Vec<String>,
    /// Whether the role may use the sequence's schema.
    pub schema: bool,
    /// Whether the role may read the sequence.
    pub select: bool,
    /// Whether the sequence is unlogged and the server is a standby. Only the primary has the value
    /// then.
    pub is_elsewhere: bool,
}

impl SequenceFacts {
    /// Returns the sequence's OID in its database.
    #[must_use]
    pub fn oid(&self) -> Oid {
        self.value.oid
    }

    /// Returns whether the sequence counts downwards.
    #[must_use]
    pub fn is_descending(&self) -> bool {
        self.value.increment < 0
    }

    /// Returns the sequence's schema and name.
    #[must_use]
    pub fn name(&self) -> (&str, &str) {
        (&self.value.schema, &self.value.name)
    }

    /// Returns the name in the same format as for tables: `schema.name`.
    #[must_use]
    pub fn display_name(&self) -> String {
        format!("{}.{}", self.value.schema, self.value.name)
    }

    /// Returns whether any table that uses the sequence matches the predicate.
    pub fn serves(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        self.users.iter().any(|table| is_meant(table))
    }
}

/// Lists sequences. A sequence that was dropped after the snapshot has null privileges, which count
/// as granted. Two names are hex-encoded, because they may not be valid UTF-8.
const SEQUENCES: &str = include_str!("sequences/sequences.sql");

/// Lists all sequences of the database. An extension's sequences are included only if user rows
/// take values from them.
///
/// # Errors
/// Any server error.
pub async fn list(session: &Session) -> Result<Vec<SequenceFacts>, Fault> {
    let rows = query_rows(session, "cannot list sequences", SEQUENCES).await?;
    let facts = |row: &holdfast_postgres_server::text_row::TextRow| {
        let value = SequenceValue {
            oid: row.oid("oid")?,
            schema: row.text("schema"),
            name: text::read_hex(&row.text("name_hex")),
            last_value: 0,
            is_called: false,
            increment: row.number("increment")?,
            owned_by: row.maybe("owning_column_hex").map(|column| {
                (
                    row.text("owning_schema"),
                    row.text("owning_table"),
                    text::read_hex(column),
                )
            }),
            is_unknown: false,
            why_unknown: None,
            mode: SequenceMode::Captured,
        };
        Ok(SequenceFacts {
            value,
            users: row.list("using_tables")?,
            schema: row.flag("may_use_schema"),
            select: row.flag("may_select"),
            is_elsewhere: row.flag("is_only_on_primary"),
        })
    };
    let mut sequences: Vec<SequenceFacts> = rows.iter().map(facts).collect::<Result<_, Fault>>()?;
    // A backup omits a table with a column name that is not valid UTF-8. The column's sequence is
    // omitted too, unless another table uses the sequence.
    sequences.retain(|facts| {
        let owner = facts.value.owned_by.as_ref();
        facts.users.len() > 1 || !owner.is_some_and(|(.., column)| text::has_bytes(column))
    });
    match sequences
        .iter()
        .find(|facts| text::has_bytes(&facts.value.name))
    {
        Some(facts) => Err(Fault::precondition(format!(
            "the name of sequence {} is not valid UTF-8",
            text::readable(&facts.display_name()).escape_debug()
        ))
        .hint("rename the sequence")),
        None => Ok(sequences),
    }
}

/// Reads the chosen sequences, except those whose values are not on this server. Unreadable ones
/// are marked [unknown](SequenceValue::is_unknown).
///
/// # Errors
/// Any server error.
pub async fn capture(
    session: &Session,
    is_chosen: &(dyn Fn(&SequenceFacts) -> bool + Sync),
) -> Result<Vec<SequenceValue>, Fault> {
    let all = list(session).await?.into_iter();
    let chosen = all.filter(|facts| !facts.is_elsewhere && is_chosen(facts));
    read_values(session, chosen.collect()).await
}

/// Reads sequences just after the session's snapshot. `unlock` releases their locks.
///
/// # Errors
/// `HistoryGone` if one was restarted since the snapshot, or any server error.
pub async fn read_briefly(
    session: &Session,
    sequences: &[SequenceFacts],
    unlock: &str,
) -> Result<Vec<SequenceValue>, Fault> {
    const RESTARTED: &str = "SELECT FROM pg_catalog.pg_class
        WHERE oid = ANY ($1) AND relfilenode <> pg_catalog.pg_relation_filenode(oid)";
    let mut values = Vec::new();
    for batch in sequences.chunks(BATCH) {
        values.extend(read_values(session, batch.to_vec()).await?);
        let oids: Vec<_> = batch.iter().map(|facts| facts.oid().0).collect();
        if !session.query(RESTARTED, &[&oids]).await?.is_empty() {
            return Err(changed_after_snapshot());
        }
        session.execute(unlock).await?;
    }
    Ok(values)
}

fn changed_after_snapshot() -> Fault {
    let message = "a sequence was restarted or renamed after the snapshot was taken";
    Fault::new(ErrorCode::HistoryGone, message)
}

async fn read_values(
    session: &Session,
    sequences: Vec<SequenceFacts>,
) -> Result<Vec<SequenceValue>, Fault> {
    let is_readable = |facts: &SequenceFacts| facts.schema && facts.select;
    let (known, unknown): (Vec<_>, Vec<_>) = sequences.into_iter().partition(is_readable);

    let mut list: Vec<SequenceValue> = known.into_iter().map(|facts| facts.value).collect();
    for batch in list.chunks_mut(BATCH) {
        if session.attempt(read(session, batch)).await?.is_ok() {
            continue;
        }
        // A sequence in the batch is damaged. Reading each sequence separately finds out which.
        for sequence in batch.chunks_mut(1) {
            let why = session.attempt(read(session, sequence)).await?.err();
            if let (Some(fault), [sequence]) = (why, sequence) {
                sequence.is_unknown = true;
                sequence.why_unknown = Some(fault.message);
            }
        }
    }
    list.extend(unknown.into_iter().map(|facts| SequenceValue {
        is_unknown: true,
        ..facts.value
    }));
    Ok(list)
}

/// Reads the values of some sequences.
async fn read(session: &Session, sequences: &mut [SequenceValue]) -> Result<(), Fault> {
    let sql: Vec<String> = sequences
        .iter()
        .enumerate()
        .map(|(number, sequence)| {
            format!(
                "SELECT {number} AS number, last_value, is_called, tableoid FROM {}",
                qualified(&sequence.schema, &sequence.name)
            )
        })
        .collect();
    for row in query_rows(session, "cannot read sequences", &sql.join(" UNION ALL ")).await? {
        if let Some(sequence) = sequences.get_mut(row.number::<usize>("number")?) {
            if row.oid("tableoid")? != sequence.oid {
                return Err(changed_after_snapshot());
            }
            sequence.last_value = row.number("last_value")?;
            sequence.is_called = row.flag("is_called");
        }
    }
    Ok(())
}

/// How a sequence is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SequenceMode {
    /// To the value that was read. For a restore to the end of a backup.
    #[default]
    Captured,
    /// Like `AtLeastColumn` if the owning column already has the next value, and otherwise like
    /// `Captured`. For a value that was read after the restore point.
    PastCollision,
    /// To the furthest of its own values in the owning column, if that is further than the value
    /// that was read. For a sequence that may have been restarted in between.
    AtLeastColumn,
}

/// Sets sequences, and describes those that the server refused to set. Idempotent. The session
/// must be outside a transaction.
///
/// # Errors
/// A transient server error.
pub async fn restore(session: &Session, values: &[SequenceValue]) -> Result<Vec<String>, Fault> {
    let known: Vec<&SequenceValue> = values.iter().filter(|value| !value.is_unknown).collect();
    let mut refused = Vec::new();
    for batch in known.chunks(BATCH) {
        let sql: Vec<String> = batch.iter().map(|value| set_statement(value)).collect();
        if try_to_run(session, &sql.join(";\n")).await?.is_none() {
            continue;
        }
        for (value, sql) in batch.iter().zip(&sql) {
            if let Some(fault) = try_to_run(session, sql).await? {
                let name = value.name.escape_debug();
                let last = value.last_value;
                refused.push(format!(
                    "sequence {name} does not have its value {last}: {}",
                    fault.message
                ));
            }
        }
    }
    for sql in values.iter().filter_map(raise_statement) {
        // Nothing can collide if the table is not restored, or its column holds no numbers.
        try_to_run(session, &sql).await?;
    }
    Ok(refused)
}

/// Runs statements, and returns the error if the server refuses them for good.
async fn try_to_run(session: &Session, sql: &str) -> Result<Option<Fault>, Fault> {
    match run_alone(session, "cannot set sequences", sql).await {
        Err(fault) if fault.is_retryable() => Err(fault),
        other => Ok(other.err()),
    }
}

/// Returns an expression for the sequence. It is null, and nothing is set, in two cases: the
/// sequence does not exist, as in another version of an extension, or it belongs to a provider's
/// extension and the role may not change it.
fn reference(value: &SequenceValue) -> String {
    format!(
        "(SELECT c.oid::pg_catalog.regclass FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass({}) \
         AND (pg_catalog.has_sequence_privilege(c.oid, 'UPDATE') OR NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e \
           WHERE e.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND e.objid = c.oid AND e.deptype = 'e')))",
        literal(&qualified(&value.schema, &value.name))
    )
}

fn set_statement(value: &SequenceValue) -> String {
    format!(
        "SELECT pg_catalog.setval({}, {}, {})",
        reference(value),
        value.last_value,
        value.is_called
    )
}

/// Returns the statement that advances a sequence past its column's values, if the mode requires
/// that. A value in the column counts only if the sequence could have issued the value, and can
/// issue another value afterwards.
fn raise_statement(value: &SequenceValue) -> Option<String> {
    let (schema, table, column) = value.owned_by.as_ref()?;
    let table = qualified(schema, table);
    let column = format!("t.{}", quote(column));
    let (furthest, reaches, bounds) = if value.increment < 0 {
        ("min", "<=", "s.seqmin - s.seqincrement AND s.seqmax")
    } else {
        ("max", ">=", "s.seqmin AND s.seqmax - s.seqincrement")
    };
    let step = if value.is_called { value.increment } else { 0 };
    let next = if value.is_unknown {
        "s.seqstart".to_owned()
    } else {
        format!("({})", value.last_value.checked_add(step)?)
    };
    let condition = match value.mode {
        _ if value.is_unknown => String::new(),
        SequenceMode::Captured => return None,
        SequenceMode::PastCollision => {
            format!(
                " AND NOT s.seqcycle AND EXISTS (SELECT FROM {table} AS t WHERE {column} = {next})"
            )
        }
        SequenceMode::AtLeastColumn => " AND NOT s.seqcycle".to_owned(),
    };
    Some(format!(
        "SELECT pg_catalog.setval(s.seqrelid, m.v::pg_catalog.int8, true) FROM pg_catalog.pg_sequence AS s, \
         LATERAL (SELECT pg_catalog.{furthest}({column}) AS v FROM {table} AS t WHERE {column} BETWEEN {bounds} \
                  AND ({column}::pg_catalog.numeric - {next}) % s.seqincrement = 0) AS m \
         WHERE s.seqrelid = {} AND m.v {reaches} {next}{condition}",
        reference(value)
    ))
}

impl SequenceValue {
    /// Returns the statements that set the sequence once its table has its rows. They also succeed
    /// if that table is absent, or its column holds no numbers.
    pub fn statements(&self) -> String {
        let set = (!self.is_unknown).then(|| set_statement(self));
        let raise = raise_statement(self).map(|sql| {
            let block = format!(
                "BEGIN EXECUTE {}; EXCEPTION WHEN invalid_schema_name OR undefined_table OR undefined_column \
                 OR undefined_function OR cannot_coerce THEN NULL; END",
                literal(&sql)
            );
            format!("DO {}", literal(&block))
        });
        set.into_iter()
            .chain(raise)
            .map(|sql| sql + ";\n")
            .collect()
    }

    /// Takes an earlier reading into account. If this one is behind it, the sequence was restarted
    /// in between.
    pub fn allow_for_restart(&mut self, earlier: &Self) {
        let place = |value: &Self| {
            (
                i128::from(value.last_value) * i128::from(self.increment),
                value.is_called,
            )
        };
        if !self.is_unknown && !earlier.is_unknown && place(self) < place(earlier) {
            self.last_value = earlier.last_value;
            self.is_called = earlier.is_called;
            self.mode = SequenceMode::AtLeastColumn;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_falling_sequence_follows_the_least_value() {
        let value = SequenceValue {
            oid: Oid(1),
            schema: "s'".to_owned(),
            name: "q\"".to_owned(),
            last_value: -5,
            is_called: true,
            increment: -1,
            owned_by: Some(("s".to_owned(), "t".to_owned(), "c".to_owned())),
            is_unknown: false,
            why_unknown: None,
            mode: SequenceMode::AtLeastColumn,
        };
        let set = set_statement(&value);
        assert!(
            set.contains("to_regclass('\"s''\".\"q\"\"\"')") && set.ends_with(", -5, true)"),
            "{set}"
        );
        let raise = raise_statement(&value).expect("owned");
        assert!(
            raise.contains("min(t.\"c\")") && raise.contains("m.v <= (-6)"),
            "{raise}"
        );
    }
}
