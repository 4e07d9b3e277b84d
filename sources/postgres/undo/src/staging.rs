//! The temporary tables with the rows of both states, and the SQL that refers to them.

use bytes::BytesMut;
use futures::stream;
use holdfast_env::Env;
use holdfast_postgres_history::values::number_column;
use holdfast_postgres_log::fold::{FoldEntry, FoldedRows, Op};
use holdfast_postgres_restore::{LoadTarget, LoadableValues, RowBlock, copy};
use holdfast_postgres_server::identifier::{parse_as, quote};
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, run};
use holdfast_types::Fault;
use tokio_postgres::types::Type;

use super::live_tables::LiveColumn;
use super::{CONTEXT, UndoTable};
use crate::difference::{LEADING_COLUMNS, Side, TableDifference};

/// The bytes of rows that are read from disk at once.
const BLOCK_BYTES: usize = 1 << 20;

/// Qualifies columns: `l."id", l."name"`.
pub(crate) fn list_columns<'a>(alias: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    names
        .into_iter()
        .map(|name| format!("{alias}{}", quote(name)))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Returns the text of some columns. It is equal only for equal values, and works for every type.
pub(crate) fn text_of<'a>(alias: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    format!("ROW({})::text", list_columns(alias, names))
}

impl UndoTable {
    fn staged_name(&self, side: Side) -> String {
        let side = if side == Side::Before {
            "before"
        } else {
            "after"
        };
        format!("holdfast_{side}_{}", self.number)
    }

    /// Returns the table with one state's rows. `holdfast_row` pairs them with the other's.
    pub(crate) fn staged(&self, side: Side) -> String {
        format!("pg_temp.{}", self.staged_name(side))
    }

    /// Returns the table with the rows to write, and with the conflicts.
    pub(crate) fn target(&self) -> String {
        format!("pg_temp.holdfast_undo_{}", self.number)
    }

    /// Returns the names of the columns whose values the undo has.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> + Clone {
        self.columns.columns.iter().map(|column| &column.name)
    }

    pub(crate) fn key_names(&self) -> impl Iterator<Item = &String> + Clone {
        self.columns
            .projection
            .key
            .iter()
            .map(|place| &self.columns.columns[*place].name)
    }

    /// Returns the text of the live row `l` as it would be staged. A value that is stored as text may
    /// not come back from that exactly. A `char(n)` with a zero byte is cut there, and padded again.
    pub(crate) fn text_of_live(&self) -> String {
        let select = |column: &Column| {
            let value = format!("l.{}", quote(&column.name));
            if column.as_text {
                parse_as(&format!("{value}::text"), &column.type_name)
            } else if column.type_oid.0 == Type::BPCHAR.oid() {
                format!(
                    "pg_catalog.bpcharin(pg_catalog.bpcharout({value}), 0, {})",
                    column.typmod
                )
            } else {
                value
            }
        };
        format!(
            "ROW({})::text",
            self.columns
                .columns
                .iter()
                .map(select)
                .collect::<Vec<_>>()
                .join(", ")
        )
    }

    pub(crate) fn drop_staged(&self) -> String {
        format!(
            "DROP TABLE {};\n",
            Side::BOTH.map(|side| self.staged(side)).join(", ")
        )
    }

    /// Builds the statement that creates the table for one state's rows. Columns get the base types of their
    /// domains, so that a row which violates a domain becomes a conflict and does not fail the load.
    pub(crate) fn create_staged(&self, side: Side) -> String {
        let select = |name: &String| {
            let quoted = quote(name);
            match self
                .live
                .columns
                .iter()
                .find(|own| own.column.name == *name)
            {
                Some(own) if own.future_value.is_some() => {
                    format!("NULL::{} AS {quoted}", own.column.type_name)
                }
                Some(LiveColumn {
                    base_type: Some(base),
                    ..
                }) => format!("{quoted}::{base}"),
                _ => quoted,
            }
        };
        format!(
            "CREATE TABLE {} AS SELECT {}, {}\n  FROM ONLY {} WITH NO DATA;\n",
            self.staged(side),
            LEADING_COLUMNS
                .map(|name| format!("0::int8 AS {name}"))
                .join(", "),
            self.names().map(select).collect::<Vec<_>>().join(", "),
            self.live.quoted
        )
    }
}

/// A filled temporary table that belongs to no [`UndoTable`]. A script must create it too.
pub(crate) struct StagedRows {
    /// With its schema.
    pub(crate) name: String,
    pub(crate) creation: String,
    /// Its first columns, which hold numbers, and the others.
    pub(crate) numbers: &'static [&'static str],
    pub(crate) columns: Vec<String>,
    pub(crate) bytes: u64,
}

fn write_creation(target: &LoadTarget) -> String {
    let define = |column: &Column| format!("{} {}", quote(&column.name), column.type_name);
    let columns: Vec<String> = target.columns.iter().map(define).collect();
    format!(
        "CREATE TABLE pg_temp.{} ({});\n",
        target.table,
        columns.join(", ")
    )
}

/// Sends rows to temporary tables, which last as long as the session.
pub(crate) struct RowSender<'a> {
    pub(crate) env: &'a Env,
    pub(crate) session: &'a Session,
    pub(crate) encoding: &'a str,
    pub(crate) search_path: &'a str,
}

impl RowSender<'_> {
    /// Creates and fills the temporary tables of one table.
    pub(crate) async fn send_table(&self, table: &UndoTable) -> Result<(), Fault> {
        let session = self.session;
        let context = format!("cannot send the rows of {}", table.live.name);
        for side in Side::BOTH {
            // The statement runs in its own transaction, so that its lock on the live table ends at once.
            run(session, CONTEXT, &table.create_staged(side)).await?;
            let target = self.describe_target(table.staged_name(side), &table.columns.columns);
            self.send_side(target, &table.difference, side, &context)
                .await?;
        }
        if let Some(next) = &table.repair.next_values {
            let target = self.describe_target(table.next_values_name(), &next.columns);
            run(session, CONTEXT, &write_creation(&target)).await?;
            self.send_side(target, &next.rows, Side::After, &context)
                .await?;
        }
        // Without a key, the comparison parses the text of every live row. Try that now, while a failure can
        // still be reported for this table alone.
        if !table.columns.has_key() && table.columns.columns.iter().any(|column| column.as_text) {
            let sql = format!(
                "SELECT count({}) FROM ONLY {} l",
                table.text_of_live(),
                table.live.quoted
            );
            ask_within(LONG_DEADLINE, session, CONTEXT, &sql).await?;
        }
        Ok(())
    }

    /// Creates a temporary table with the columns of `layout`, and fills it with one side of `rows`.
    pub(crate) async fn send_rows(
        &self,
        name: String,
        layout: &Layout,
        rows: &TableDifference,
        side: Side,
    ) -> Result<StagedRows, Fault> {
        let target = self.describe_target(name, &layout.columns);
        let staged = StagedRows {
            name: format!("pg_temp.{}", target.table),
            creation: write_creation(&target),
            numbers: &LEADING_COLUMNS,
            columns: layout.columns.iter().map(|own| own.name.clone()).collect(),
            bytes: rows.bytes(),
        };
        run(self.session, CONTEXT, &staged.creation).await?;
        let context = format!("cannot send the rows of {}", layout.qualified_name());
        self.send_side(target, rows, side, &context).await?;
        Ok(staged)
    }

    fn describe_target(&self, table: String, columns: &[Column]) -> LoadTarget {
        let leading = LEADING_COLUMNS.map(number_column).into_iter();
        LoadTarget {
            schema: "pg_temp".to_owned(),
            table,
            columns: leading.chain(columns.iter().cloned()).collect(),
            encoding: self.encoding.to_owned(),
            search_path: Some(self.search_path.to_owned()),
            is_lenient: false,
            condition: None,
            freezes: false,
            values: LoadableValues::default(),
        }
    }

    async fn send_side(
        &self,
        mut target: LoadTarget,
        difference: &TableDifference,
        side: Side,
        context: &str,
    ) -> Result<(), Fault> {
        let session = self.session;
        let blocks = stream::try_unfold(difference.rows_of(side), |(entries, left)| {
            self.env.blocking(move || read_block(entries, left))
        });
        target.accept_all_values(session).await?;
        run(session, CONTEXT, "BEGIN").await?;
        copy(session, &target, blocks, context).await?;
        let sql = format!("ANALYZE pg_temp.{}; COMMIT", target.table);
        run(session, CONTEXT, &sql).await
    }
}

/// Some rows of a difference, and the number of those that are left to read.
type RowsLeft = (FoldedRows, u64);

/// Reads the next block, unless no rows are left. Blocking.
fn read_block(mut entries: FoldedRows, left: u64) -> Result<Option<(RowBlock, RowsLeft)>, Fault> {
    let mut bytes = BytesMut::new();
    let mut rows = 0;
    while rows < left
        && bytes.len() < BLOCK_BYTES
        && let Some(FoldEntry {
            op: Op::Put { row, .. },
            ..
        }) = entries.next_entry()?
    {
        bytes.extend_from_slice(row.bytes());
        rows += 1;
    }
    let bytes = bytes.freeze();
    Ok((rows > 0).then(|| (RowBlock { bytes, rows }, (entries, left - rows))))
}
