//! Reads what the live rows have in the columns that were added since the undone changes.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, count_of};
use tokio_postgres::types::Type;

use crate::UndoTable;
use crate::live_tables::LiveColumn;
use crate::planner::evidence::NewColumn;
use crate::planner::newer_columns::follows_dropped_column;
use crate::report::ask;
use crate::shortfalls::{Remarks, ShortfallKind};
use crate::staging::text_of;

/// How much of a table is searched for values in a new column.
const SAMPLE_BYTES: u64 = 64 << 20;

/// The types whose values are not sums or products of others.
const OPAQUE_TYPES: [Type; 4] = [Type::TEXT, Type::VARCHAR, Type::UUID, Type::BOOL];

/// Returns the condition that the row `l` has another value in a new column than it got when the column was added.
/// A default that differs for each row, as that of a sequence or `gen_random_uuid()` does, never meets it.
fn write_filled_condition(column: &LiveColumn) -> Option<String> {
    if column.future_value.is_some() {
        return None;
    }
    let first_value = column.first_value();
    let first_value = first_value.or_else(|| (!column.has_default).then(|| "NULL".to_owned()))?;
    Some(format!(
        "ROW(l.{0})::text <> ROW({first_value})::text AND ROW({first_value})::text = ROW({first_value})::text",
        quote(&column.column.name)
    ))
}

impl UndoTable {
    /// Leaves out the columns whose values cannot show whether they were filled.
    pub(super) async fn sample_new_columns(
        &self,
        session: &Session,
    ) -> Result<Vec<NewColumn>, Fault> {
        let columns = self.live.columns.iter();
        let attnums: Vec<i16> = columns.map(|live| live.column.attnum).collect();
        let mut sampled = Vec::new();
        for live in self.newer_columns() {
            let Some(is_filled) = write_filled_condition(live) else {
                continue;
            };
            let sql = format!(
                include_str!("count_filled.sql"),
                sample = self.write_sample(SAMPLE_BYTES),
                is_filled = is_filled
            );
            let name = &live.column.name;
            for row in ask(session, &sql).await? {
                sampled.push(NewColumn {
                    name: name.clone(),
                    is_returned: self.returned_columns.iter().any(|own| own.name == *name),
                    follows_dropped: follows_dropped_column(live.column.attnum, &attnums),
                    filled: row.number("filled")?,
                    seen: row.number("seen")?,
                });
            }
        }
        Ok(sampled)
    }

    /// Describes the updated rows that have a value in a new column, which a migration may have computed from a wrong
    /// value. Only the comparison with the live rows shows which those are.
    pub(crate) async fn check_derived_values(
        &self,
        session: &Session,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        if !self.has_whole_rows || !self.repair.is_empty() {
            return Ok(());
        }
        for column in self
            .newer_columns()
            .filter(|column| column.stored_attnum != 0)
        {
            let Some(is_filled) = write_filled_condition(column) else {
                continue;
            };
            let sql = format!(
                "SELECT count(*) FILTER (WHERE {is_filled}), count(*) FROM {} l WHERE holdfast_applies AND holdfast_action = 'update'",
                self.target()
            );
            for row in ask(session, &sql).await? {
                let filled = row.number(0)?;
                if self.verdict.may_be_backfilled(filled, row.number(1)?)
                    && !self.is_independent(session, column).await?
                {
                    let what = format!(
                        "the new column {} of {} keeps its value in {}, which a migration may have computed from the wrong values",
                        column.column.name,
                        self.live.name,
                        count_of(filled, "row")
                    );
                    let remedy = "if so, compute it again after the undo";
                    remarks.shortfalls.push(ShortfallKind::Unconverted.of(
                        &self.live.name,
                        what,
                        remedy,
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether the rows show that a new column was not computed from the wrong values: it differs between rows with
    /// the same wrong values, and does not contain them. A number or a time proves nothing, as in `price * amount`.
    async fn is_independent(&self, session: &Session, column: &LiveColumn) -> Result<bool, Fault> {
        let is_opaque = |column: &Column| {
            OPAQUE_TYPES
                .iter()
                .any(|own| own.oid() == column.type_oid.0)
        };
        let has_no_arithmetic = is_opaque(&column.column) || self.updated_columns().all(is_opaque);
        if !has_no_arithmetic
            || !self.columns.has_key()
            || self.difference.updated_columns.is_empty()
        {
            return Ok(false);
        }
        let new = format!("l.{}::text", quote(&column.column.name));
        let wrong: Vec<&String> = self.updated_columns().map(|own| &own.name).collect();
        let contains = wrong.iter().map(|name| {
            format!(
                "coalesce(bool_and(strpos(lower({new}), lower(a.{}::text)) > 0), false)",
                quote(name)
            )
        });
        let sql = format!(
            "SELECT bool_or(is_varied) AND NOT bool_and(has_wrong_value) FROM (
               SELECT count(DISTINCT {new}) > 1 AS is_varied, {} AS has_wrong_value
               FROM {} WHERE a.holdfast_copies IS NOT NULL AND l.ctid IS NOT NULL GROUP BY {}) g",
            contains.collect::<Vec<_>>().join(" OR "),
            self.join_live(),
            text_of("a.", wrong.iter().copied())
        );
        Ok(ask(session, &sql).await?.iter().any(|row| row.flag(0)))
    }
}
