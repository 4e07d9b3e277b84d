//! Writes one table of a standby, in the transaction of a step.

use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_restore::{
    LoadTarget, LoadableValues, copy, is_rejection, set_path, try_in_savepoint, without_values,
};
use holdfast_postgres_schema::application_path;
use holdfast_postgres_server::copy::CopyRows;
use holdfast_postgres_server::identifier::{Spelling, literal, quote};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, run};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_postgres_state::{RowBlock, new_fold};
use holdfast_types::{ErrorCode, Fault};

/// The temporary table for the keys or rows of a statement. Its columns are `k0`, `k1` and so on.
pub(crate) const STAGED: &str = "holdfast_staged";

/// The size of the rows that pass between the server and the disk at once, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Rows from the disk. Reading them blocks.
pub(crate) trait StoredRows: Iterator<Item = Result<Tuple, Fault>> + Send + 'static {}

impl<T: Iterator<Item = Result<Tuple, Fault>> + Send + 'static> StoredRows for T {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyOutcome {
    Applied,
    /// The changed rows cannot be found by a key, or the server rejects them.
    Unable,
    /// The changes do not fit the table's rows.
    Drifted,
}

pub(crate) struct TableWriter<'a> {
    pub(crate) session: &'a Session,
    pub(crate) layout: &'a Layout,
    pub(crate) scratch: ScratchDir,
    pub(crate) identity: RowIdentity,
    pub(crate) has_ordered_key: bool,
    pub(crate) target: LoadTarget,
    /// The spelling of statements that run in the rows' encoding.
    pub(crate) spelling: Spelling,
    /// The table's name in that spelling.
    pub(crate) table: String,
    pub(crate) context: String,
}

pub(crate) fn make_entry(key: Key, row: Tuple) -> FoldEntry {
    FoldEntry {
        version: Version {
            relation: Oid(0),
            key,
            position: ChangePosition::default(),
        },
        op: Op::Put { row, origin: None },
    }
}

impl<'a> TableWriter<'a> {
    pub(crate) async fn open(
        session: &'a Session,
        database: &SelectedDatabase,
        layout: &'a Layout,
        scratch: ScratchDir,
    ) -> Result<Self, Fault> {
        let catalog = &database.newest()?.catalog;
        let context = format!(
            "cannot write {} of the standby",
            layout.display_name().escape_debug()
        );
        let path = catalog
            .running_path(layout.oid)
            .unwrap_or_else(|| application_path(&catalog.facts));
        run(session, &context, &set_path(&path)).await?;
        let mut target = LoadTarget::of(layout, &catalog.facts);
        target.accept_all_values(session).await?;
        let spelling = Spelling::of(&target.encoding);
        Ok(Self {
            session,
            layout,
            scratch,
            identity: catalog.identity_of(layout),
            has_ordered_key: layout
                .key_columns()
                .all(|column| ValueShape::of_column(column, catalog.shapes.as_ref()).has_order()),
            target,
            spelling,
            table: spelling.qualified(&layout.schema, &layout.name),
            context,
        })
    }

    pub(crate) async fn run(&self, sql: &str) -> Result<(), Fault> {
        run(self.session, &self.context, sql).await
    }

    /// Runs a statement, and returns the number of its rows.
    pub(crate) async fn execute(&self, sql: &str) -> Result<u64, Fault> {
        let running = self
            .session
            .within(LONG_DEADLINE, self.session.client().execute(sql, &[]));
        running
            .await
            .map_err(|fault| without_values(fault.context(&self.context)))
    }

    /// Runs some writes. Returns `None` and undoes them if the server rejects a row, or one is missing.
    pub(crate) async fn attempt<T>(
        &self,
        writes: impl Future<Output = Result<T, Fault>>,
    ) -> Result<Option<T>, Fault> {
        self.run("SAVEPOINT writes").await?;
        let done = match writes.await {
            Err(fault) if is_rejection(&fault) || fault.code == ErrorCode::NotFound => {
                self.run("ROLLBACK TO SAVEPOINT writes").await?;
                None
            }
            other => Some(other?),
        };
        self.run("RELEASE SAVEPOINT writes").await?;
        Ok(done)
    }

    /// Stages values of some of the table's columns, and returns the number of rows.
    pub(crate) async fn stage(
        &self,
        mut columns: Vec<Column>,
        rows: impl StoredRows,
    ) -> Result<u64, Fault> {
        let values = if columns == self.target.columns {
            self.target.values.clone()
        } else {
            LoadableValues::default()
        };
        let mut list = Vec::new();
        for (place, column) in columns.iter_mut().enumerate() {
            list.push(format!("{} AS k{place}", quote(&column.name)));
            column.name = format!("k{place}");
        }
        let sql = format!(
            "DROP TABLE IF EXISTS pg_temp.{STAGED}; \
             CREATE TEMPORARY TABLE {STAGED} ON COMMIT DROP AS SELECT {} FROM ONLY {} WITH NO DATA",
            list.join(", "),
            self.table
        );
        self.run(&sql).await?;
        let staged = LoadTarget {
            schema: "pg_temp".to_owned(),
            table: STAGED.to_owned(),
            columns,
            values,
            ..self.target.clone()
        };
        copy(
            self.session,
            &staged,
            self.stream_blocks(rows),
            &self.context,
        )
        .await
    }

    pub(crate) async fn delete_all(&self) -> Result<(), Fault> {
        self.run(&format!("DELETE FROM ONLY {}", self.table)).await
    }

    /// Gives the table and its indexes new files, in which older snapshots see no rows. Returns whether it could.
    pub(crate) async fn truncate(&self) -> Result<bool, Fault> {
        // An extension's table has further rows.
        if self.layout.filter.is_some() {
            return Ok(false);
        }
        let sql = format!(
            "SET CONSTRAINTS ALL IMMEDIATE; TRUNCATE ONLY {}",
            self.table
        );
        Ok(try_in_savepoint(self.session, &self.context, &sql)
            .await?
            .is_none())
    }

    pub(crate) fn write_deletion(&self, condition: &str) -> String {
        format!(
            "DELETE FROM ONLY {} t USING pg_temp.{STAGED} s WHERE {condition}",
            self.table
        )
    }

    /// Deletes the rows `t` that fulfil a condition with a staged row `s`, and returns their number.
    pub(crate) async fn delete_staged(&self, condition: &str) -> Result<u64, Fault> {
        self.execute(&self.write_deletion(condition)).await
    }

    /// Inserts rows, and returns their number.
    pub(crate) async fn insert(&self, rows: impl StoredRows) -> Result<u64, Fault> {
        copy(
            self.session,
            &self.target,
            self.stream_blocks(rows),
            &self.context,
        )
        .await
    }

    /// Returns the expressions that give a row `t` in its stored form.
    pub(crate) fn list_columns(&self) -> Vec<String> {
        let write = |column: &Column| {
            let cast = if column.as_text {
                "::pg_catalog.text"
            } else {
                ""
            };
            format!("t.{}{cast}", self.spelling.identifier(&column.name))
        };
        self.layout.columns.iter().map(write).collect()
    }

    pub(crate) async fn start_fold(&self, part: &'static str) -> Result<Fold, Fault> {
        self.scratch
            .blocking(move |scratch| new_fold(&scratch, KeepVersions::Last, part))
            .await
    }

    /// Passes the rows of a query to `take`, which may block.
    pub(crate) async fn read<S: Send + 'static>(
        &self,
        query: &str,
        columns: usize,
        mut sink: S,
        mut take: impl FnMut(&mut S, Tuple) -> Result<(), Fault> + Send + 'static,
    ) -> Result<S, Fault> {
        self.run(&format!(
            "SET LOCAL client_encoding = {}",
            literal(&self.target.encoding)
        ))
        .await?;
        let sql = format!("COPY ({query}) TO STDOUT (FORMAT binary)");
        let mut rows = CopyRows::new(
            self.session.copy_out_within(LONG_DEADLINE, &sql).await?,
            columns,
        );
        let mut is_over = false;
        while !is_over {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES && !is_over {
                let row = rows.next().await?;
                is_over = row.is_none();
                bytes += row.as_ref().map_or(0, |row| row.bytes().len());
                batch.extend(row);
            }
            let taking = self.scratch.blocking(move |_| {
                for row in batch {
                    take(&mut sink, row)?;
                }
                Ok((sink, take))
            });
            (sink, take) = taking.await?;
        }
        drop(rows);
        self.run("SET LOCAL client_encoding = 'UTF8'").await?;
        Ok(sink)
    }

    pub(crate) fn stream_blocks(
        &self,
        rows: impl StoredRows,
    ) -> BoxStream<'static, Result<RowBlock, Fault>> {
        let blocks = stream::try_unfold(
            (self.scratch.clone(), rows.fuse()),
            |(scratch, mut rows)| async move {
                let reading = scratch.blocking(move |scratch| {
                    let mut bytes = BytesMut::new();
                    let mut count = 0;
                    while bytes.len() < BATCH_BYTES
                        && let Some(row) = rows.next()
                    {
                        bytes.extend_from_slice(row?.bytes());
                        count += 1;
                    }
                    let block = RowBlock {
                        bytes: bytes.freeze(),
                        rows: count,
                    };
                    Ok((count > 0).then_some((block, (scratch, rows))))
                });
                reading.await
            },
        );
        blocks.boxed()
    }
}
