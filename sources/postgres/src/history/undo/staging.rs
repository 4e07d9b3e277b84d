//! The temporary tables with the rows of both states, and the SQL that refers to them.

use bytes::BytesMut;
use futures::stream;
use holdfast_env::Env;
use holdfast_types::Fault;
use tokio_postgres::types::Type;

use super::{CONTEXT, UndoTable};
use crate::history::difference::Side;
use crate::log::fold::{Entry, Op};
use crate::restore::{LoadTarget, LoadableValues, RowBlock, copy};
use crate::server::identifier::quote;
use crate::server::layout::{Column, Oid};
use crate::server::session::Session;
use crate::server::text_row::run;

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

    pub(super) fn create_staged(&self, side: Side) -> String {
        format!(
            "CREATE TABLE {} AS SELECT 0::int8 AS holdfast_row, 0::int8 AS holdfast_copies, {}\n  FROM ONLY {} WITH NO DATA;\n",
            self.staged(side),
            list_columns("", self.names()),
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
    let number = |name: &str| Column {
        attnum: 0,
        name: name.to_owned(),
        type_oid: Oid(Type::INT8.oid()),
        typmod: -1,
        type_name: "bigint".to_owned(),
        collation: None,
        not_null: false,
        as_text: false,
    };
    for side in Side::BOTH {
        let mut target = LoadTarget {
            schema: "pg_temp".to_owned(),
            table: table.staged_name(side),
            columns: [number("holdfast_row"), number("holdfast_copies")]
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
                let (mut bytes, mut rows) = (BytesMut::new(), 0);
                while rows < left
                    && bytes.len() < BLOCK_BYTES
                    && let Some(Entry {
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
    Ok(())
}
