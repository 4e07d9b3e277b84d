//! The temporary tables with the rows of both states, and the SQL that refers to them.

use bytes::BytesMut;
use futures::stream;
use holdfast_env::Env;
use holdfast_postgres_log::fold::{FoldEntry, Op};
use holdfast_postgres_restore::{LoadTarget, LoadableValues, RowBlock, copy};
use holdfast_postgres_server::identifier::{parse_as, quote};
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, run};
use holdfast_types::Fault;

use super::{CONTEXT, UndoTable};
use crate::difference::{LEADING_COLUMNS, Side};
use crate::values::number_column;

/// The bytes of rows that are read from disk at once.
const BLOCK_BYTES: usize = 1 << 20;

/// Qualifies columns: `l."id", l."name"`.
pub(super) fn list_columns<'a>(alias: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(
        names
            .into_iter()
            .map(|name| format!("{alias}{}", quote(name))),
    )
    .join(", ")
}

/// Returns the text of some columns. It is equal only for equal values, and works for every type.
pub(super) fn text_of<'a>(alias: &str, names: impl IntoIterator<Item = &'a String>) -> String {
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
    pub(super) fn staged(&self, side: Side) -> String {
        format!("pg_temp.{}", self.staged_name(side))
    }

    /// Returns the table with the rows to write, and with the conflicts.
    pub(super) fn target(&self) -> String {
        format!("pg_temp.holdfast_undo_{}", self.number)
    }

    /// Returns the names of the columns whose values the undo has.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> + Clone {
        self.columns.columns.iter().map(|column| &column.name)
    }

    pub(super) fn key_names(&self) -> impl Iterator<Item = &String> + Clone {
        self.columns
            .projection
            .key
            .iter()
            .map(|place| &self.columns.columns[*place].name)
    }

    /// Returns the text of the live row `l` as it would be staged. A value that is stored as text may
    /// not come back from that exactly.
    pub(super) fn text_of_live(&self) -> String {
        let select = |column: &Column| {
            let value = format!("l.{}", quote(&column.name));
            if column.as_text {
                parse_as(&format!("{value}::text"), &column.type_name)
            } else {
                value
            }
        };
        format!(
            "ROW({})::text",
            Vec::from_iter(self.columns.columns.iter().map(select)).join(", ")
        )
    }

    pub(super) fn drop_staged(&self) -> String {
        format!(
            "DROP TABLE {};\n",
            Side::BOTH.map(|side| self.staged(side)).join(", ")
        )
    }

    /// A column has no domain here, so that a row which that keeps out is only a conflict.
    pub(super) fn create_staged(&self, side: Side) -> String {
        let select = |name: &String| {
            let live = self.live.columns.iter().find(|it| it.column.name == *name);
            let cast = live
                .and_then(|it| it.base_type.as_ref())
                .map(|it| format!("::{it}"));
            format!("{}{}", quote(name), cast.unwrap_or_default())
        };
        format!(
            "CREATE TABLE {} AS SELECT {}, {}\n  FROM ONLY {} WITH NO DATA;\n",
            self.staged(side),
            LEADING_COLUMNS
                .map(|name| format!("0::int8 AS {name}"))
                .join(", "),
            Vec::from_iter(self.names().map(select)).join(", "),
            self.live.quoted
        )
    }
}

/// Creates and fills the temporary tables of one table. They last as long as the session.
pub(super) async fn send_rows(
    env: &Env,
    session: &Session,
    table: &UndoTable,
    encoding: &str,
    search_path: &str,
) -> Result<(), Fault> {
    for side in Side::BOTH {
        let mut target = LoadTarget {
            schema: "pg_temp".to_owned(),
            table: table.staged_name(side),
            columns: LEADING_COLUMNS
                .map(number_column)
                .into_iter()
                .chain(table.columns.columns.clone())
                .collect(),
            encoding: encoding.to_owned(),
            search_path: Some(search_path.to_owned()),
            is_lenient: false,
            condition: None,
            freezes: false,
            values: LoadableValues::default(),
        };
        let blocks = stream::try_unfold(table.difference.rows_of(side), |(mut entries, left)| {
            env.blocking(move || {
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
                Ok((rows > 0).then(|| {
                    (
                        RowBlock {
                            bytes: bytes.freeze(),
                            rows,
                        },
                        (entries, left - rows),
                    )
                }))
            })
        });
        // Its own transaction releases the lock on the live table at once.
        run(session, CONTEXT, &table.create_staged(side)).await?;
        target.accept_all_values(session).await?;
        run(session, CONTEXT, "BEGIN").await?;
        copy(
            session,
            &target,
            blocks,
            &format!("cannot send the rows of {}", table.live.name),
        )
        .await?;
        run(
            session,
            CONTEXT,
            &format!("ANALYZE {}; COMMIT", table.staged(side)),
        )
        .await?;
    }
    // Without a key, every live row is read back from its text. Only here does a failure name its table.
    if !table.columns.has_key() && table.columns.columns.iter().any(|it| it.as_text) {
        let sql = format!(
            "SELECT count({}) FROM ONLY {} l",
            table.text_of_live(),
            table.live.quoted
        );
        ask_within(LONG_DEADLINE, session, CONTEXT, &sql).await?;
    }
    Ok(())
}
