//! Moves sequences past the rows that an undo writes, so that the application's next insertion finds a free key.
//!
//! A sequence is behind those rows after `TRUNCATE … RESTART IDENTITY`, or after a seed script has set it back.

use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::report::ask;
use super::shortfalls::{Remarks, ShortfallKind};
use super::{UndoTable, UndoWork};

/// Up to this distance, a sequence is advanced by taking its values, which can never set it back.
const MAX_STEPS: u32 = 100_000;

/// A sequence from which a column takes its values.
#[derive(Debug)]
pub(crate) struct ColumnSequence {
    oid: Oid,
    column: String,
    /// Quoted and qualified.
    pub(crate) name: String,
    increment: i64,
    first_value: i64,
    /// The last value that both the sequence and the column allow.
    end_value: i64,
    /// The furthest value that it is known to have issued before the changes.
    issued: Option<i64>,
    /// Whether the newest value in the collection is behind that one.
    was_set_back: bool,
    /// Whether the session's role may call `pg_sequence_last_value`, `nextval` and `setval`.
    may_read: bool,
    may_take: bool,
    may_set: bool,
}

impl ColumnSequence {
    /// Reads the sequences of a table, given the table and those that it is a partition of.
    pub(crate) async fn read_all(session: &Session, tables: &[u32]) -> Result<Vec<Self>, Fault> {
        let sql = include_str!("sequences/of_columns.sql");
        let rows = session.query(sql, &[&tables]).await?.into_iter();
        let sequences = rows.map(|row| Self {
            oid: Oid(row.get("oid")),
            column: row.get("column_name"),
            name: row.get("name"),
            increment: row.get("increment"),
            first_value: row.get("first_value"),
            end_value: row.get("end_value"),
            issued: None,
            was_set_back: false,
            may_read: row.get("may_read"),
            may_take: row.get("may_take"),
            may_set: row.get("may_set"),
        });
        Ok(sequences.collect())
    }

    fn regclass(&self) -> String {
        format!("{}::regclass", literal(&self.name))
    }

    /// Takes its own from the values that sequences had issued before the changes, and from their `newest` values.
    pub(crate) fn take_issued(
        &mut self,
        issued: &BTreeSet<(Oid, i64)>,
        newest: &BTreeSet<(Oid, i64)>,
    ) {
        let direction = i128::from(self.increment.signum());
        let measure = |value: &i64| i128::from(*value) * direction;
        let [earlier, later] = [issued, newest].map(|values| {
            let own = values.iter().filter(|(sequence, _)| *sequence == self.oid);
            own.map(|(_, value)| *value).max_by_key(measure)
        });
        self.issued = earlier;
        self.was_set_back = later.as_ref().map(measure) < earlier.as_ref().map(measure);
    }

    /// Returns the aggregate for the furthest value that its column has, or that it had issued. Rows that were deleted
    /// before the changes keep their keys too, because other systems may remember them.
    fn write_furthest(&self) -> String {
        let (of_rows, of_values) = if self.increment > 0 {
            ("max", "greatest")
        } else {
            ("min", "least")
        };
        let in_rows = format!("{of_rows}({})", quote(&self.column));
        match self.issued {
            Some(issued) => format!("{of_values}({in_rows}, {issued})"),
            None => in_rows,
        }
    }

    /// Returns the query for the furthest value that is written to `target`, if the sequence is behind that value.
    fn select_lag(&self, target: &str) -> String {
        let increment = self.increment;
        // A row with a key like 2147483647 did not get it from the sequence, and must not use the sequence up.
        let leaves_half = format!(
            "abs(furthest - reached) <= abs({} - reached) / 2",
            self.end_value
        );
        let may_advance = if self.may_set {
            leaves_half
        } else if self.may_take {
            format!("{leaves_half} AND (furthest - reached) / {increment} <= {MAX_STEPS}")
        } else {
            "false".to_owned()
        };
        format!(
            include_str!("sequences/lag.sql"),
            may_advance = may_advance,
            furthest = self.write_furthest(),
            sequence = self.regclass(),
            target = target,
            first_value = format_args!("({})", self.first_value),
            increment = format_args!("({increment})")
        )
    }
}

impl UndoTable {
    /// Lists the sequences of the columns whose values the undo may write.
    fn list_sequences(&self, work: &UndoWork) -> impl Iterator<Item = &ColumnSequence> {
        let writes_values = self.writes_values(work);
        let sequences = self.live.sequences.iter();
        sequences.filter(move |sequence| {
            writes_values && self.columns.place_of(&sequence.column).is_some()
        })
    }

    /// Returns the statements of PL/pgSQL that advance the table's sequences.
    pub(crate) fn advance_sequences(&self, work: &UndoWork) -> String {
        let advance = |sequence: &ColumnSequence| {
            format!(
                include_str!("sequences/advance.sql"),
                lag = sequence.select_lag(&self.target()),
                sequence = sequence.regclass(),
                increment = sequence.increment,
                MAX_STEPS = MAX_STEPS
            )
        };
        let sequences = self.list_sequences(work);
        let readable = sequences.filter(|sequence| sequence.may_read);
        readable.map(advance).collect()
    }

    /// Describes the sequences that are behind the target rows, or may be. `inserted` counts those that come back.
    pub(crate) async fn check_sequences(
        &self,
        session: &Session,
        work: &UndoWork,
        inserted: u64,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        let table = &self.live.name;
        for sequence in self.list_sequences(work) {
            let name = &sequence.name;
            if !sequence.may_read {
                if inserted > 0 && (sequence.was_set_back || !self.live.is_original) {
                    let role = &session.info().user;
                    remarks.shortfalls.push(ShortfallKind::Sequence.of(
                        name,
                        format!("sequence {name} may be behind the rows that come back in {table}, and role {role} may not read it"),
                        format!("run `GRANT USAGE, UPDATE ON SEQUENCE {name} TO {};`", quote(role)),
                    ));
                }
                continue;
            }
            for row in ask(session, &sequence.select_lag(&self.target())).await? {
                if row.flag("may_advance") {
                    remarks.notes.push(format!(
                        "sequence {name} moves past the rows that come back in {table}"
                    ));
                } else {
                    let what = format!(
                        "sequence {name} stays behind the rows that come back in {table}, so an insertion may find its key taken"
                    );
                    let remedy = format!(
                        "if those rows got their keys from it, run `SELECT setval({}, {}) FROM {};` after the undo",
                        literal(name),
                        sequence.write_furthest(),
                        self.live.quote_name()
                    );
                    remarks
                        .shortfalls
                        .push(ShortfallKind::Sequence.of(name, what, remedy));
                }
            }
        }
        Ok(())
    }
}
