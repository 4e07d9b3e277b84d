//! Writes one table of a standby, in the transaction of a step.
//!
//! A changed row is deleted and inserted, so rows can swap their unique values. `TRUNCATE` is never used,
//! because a reader with an older snapshot would see no rows.

use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{
    ChangedKeys, Fold, FoldEntry, FoldedRows, KeepVersions, Op, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::system_catalog::read_key_operators;
use holdfast_postgres_server::copy::CopyRows;
use holdfast_postgres_server::identifier::{Spelling, literal, qualified, quote};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, run};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::increment::Increment;
use holdfast_postgres_state::{RowBlock, new_fold};
use holdfast_types::{ErrorCode, Fault};

use crate::select::SelectedDatabase;
use crate::{LoadTarget, LoadableValues, copy, is_rejection, set_path};

/// The temporary table that names the rows to delete. Its columns are `k0`, `k1` and so on.
const STAGED: &str = "holdfast_staged";

/// The size of the rows that pass between the server and the disk at once, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Rows from the disk. Reading them blocks.
pub(super) trait StoredRows: Iterator<Item = Result<Tuple, Fault>> + Send + 'static {}

impl<T: Iterator<Item = Result<Tuple, Fault>> + Send + 'static> StoredRows for T {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ApplyOutcome {
    Applied,
    /// The changed rows cannot be found by a key, or the server rejects them.
    Unable,
    /// The changes do not fit the table's rows.
    Drifted,
}

pub(super) struct TableWriter<'a> {
    pub(super) session: &'a Session,
    pub(super) layout: &'a Layout,
    pub(super) scratch: ScratchDir,
    identity: RowIdentity,
    target: LoadTarget,
    /// The spelling of statements that run in the rows' encoding.
    spelling: Spelling,
    /// The table's name in that spelling.
    pub(super) table: String,
    context: String,
}

/// What a table's changes include.
#[derive(Default)]
struct ChangeKinds {
    has_deletions: bool,
    has_incomplete_rows: bool,
}

fn iterate(
    (mut rows, count): (FoldedRows, u64),
) -> impl Iterator<Item = Result<FoldEntry, Fault>> + Send {
    (0..count).map(move |_| {
        rows.next_entry()?
            .ok_or_else(|| Fault::corrupted("changed rows are missing"))
    })
}

pub(super) fn make_entry(key: Key, row: Tuple) -> FoldEntry {
    FoldEntry {
        version: Version {
            relation: Oid(0),
            key,
            position: ChangePosition::default(),
        },
        op: Op::Put { row, origin: None },
    }
}

/// Returns the row that a change leaves. The values that it lacks are among the `deleted` rows. Blocking.
fn complete_row(change: FoldEntry, deleted: Option<&ChangedKeys>) -> Result<Option<Tuple>, Fault> {
    let (row, origin) = match change.op {
        Op::Delete => return Ok(None),
        Op::Put { row, .. } if row.is_whole() => return Ok(Some(row)),
        Op::Put { row, origin } => (row, origin.unwrap_or(change.version.key)),
    };
    match deleted
        .map(|it| it.find(Oid(0), &origin))
        .transpose()?
        .flatten()
    {
        Some(Op::Put { row: before, .. }) => row.filled_from(&before).map(Some),
        Some(Op::Delete) | None => Err(Fault::not_found("a changed row is missing")),
    }
}

impl<'a> TableWriter<'a> {
    pub(super) async fn open(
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
            target,
            spelling,
            table: spelling.qualified(&layout.schema, &layout.name),
            context,
        })
    }

    async fn run(&self, sql: &str) -> Result<(), Fault> {
        run(self.session, &self.context, sql).await
    }

    /// Applies the table's part of an increment. After any other outcome, the table must be compared.
    pub(super) async fn apply(
        self,
        increment: &Increment,
        entry: &RelationEntry,
    ) -> Result<ApplyOutcome, Fault> {
        self.run("SAVEPOINT changes").await?;
        let outcome = match self.write_changes(increment, entry).await {
            Err(fault) if is_rejection(&fault) || fault.code == ErrorCode::NotFound => {
                self.run("ROLLBACK TO SAVEPOINT changes").await?;
                ApplyOutcome::Unable
            }
            other => other?,
        };
        self.run("RELEASE SAVEPOINT changes").await?;
        Ok(outcome)
    }

    async fn write_changes(
        &self,
        increment: &Increment,
        entry: &RelationEntry,
    ) -> Result<ApplyOutcome, Fault> {
        let changes = || iterate(increment.rows_of(self.layout.oid));
        let kinds = self.find_kinds(changes()).await?;
        if kinds.has_deletions && !self.layout.is_tracked() {
            return Ok(ApplyOutcome::Unable);
        }
        let net_rows = entry.net_rows;
        let are_all_new = net_rows == Some(increment.rows_of(self.layout.oid).1.cast_signed());
        let mut deleted = 0;
        let mut old_rows = None;
        if entry.truncated.is_some() {
            self.run(&format!("DELETE FROM ONLY {}", self.table))
                .await?;
        } else if self.layout.is_tracked() && !are_all_new {
            let Some(condition) = self.write_key_condition().await? else {
                return Ok(ApplyOutcome::Unable);
            };
            let keys = changes().map(|change| {
                let key = change?.version.key;
                Tuple::build(Vec::from_iter(key.parts().map(Field::Value)).into_iter())
            });
            self.stage(self.layout.key_columns().cloned().collect(), keys)
                .await?;
            if kinds.has_incomplete_rows {
                let (count, rows) = self.take_staged(&condition).await?;
                (deleted, old_rows) = (count, Some(rows));
            } else {
                deleted = self.delete_staged(&condition).await?;
            }
        }
        let rows = changes().filter_map(move |change| {
            change
                .and_then(|it| complete_row(it, old_rows.as_ref()))
                .transpose()
        });
        let inserted = self.insert(rows).await?;
        Ok(match net_rows {
            Some(expected) if expected != inserted.cast_signed() - deleted.cast_signed() => {
                ApplyOutcome::Drifted
            }
            _ => ApplyOutcome::Applied,
        })
    }

    async fn find_kinds(
        &self,
        changes: impl Iterator<Item = Result<FoldEntry, Fault>> + Send + 'static,
    ) -> Result<ChangeKinds, Fault> {
        let finding = self.scratch.blocking(|_| {
            let mut kinds = ChangeKinds::default();
            for change in changes {
                match change?.op {
                    Op::Delete => kinds.has_deletions = true,
                    Op::Put { row, .. } => kinds.has_incomplete_rows |= !row.is_whole(),
                }
            }
            Ok(kinds)
        });
        finding.await
    }

    /// Returns the condition that joins the table with staged keys, unless the key's index is missing.
    async fn write_key_condition(&self) -> Result<Option<String>, Fault> {
        let name = literal(&qualified(&self.layout.schema, &self.layout.name));
        let sql = format!("SELECT {name}::pg_catalog.regclass::pg_catalog.oid");
        let oid = Oid(self.session.query_one(&sql, &[]).await?.get(0));
        let operators = read_key_operators(self.session, oid).await?;
        let pairs = self.layout.key_columns().zip(&operators).enumerate();
        let tests = pairs.map(|(place, (column, equals))| {
            format!(
                "t.{} {equals} s.k{place}",
                self.spelling.identifier(&column.name)
            )
        });
        Ok((operators.len() == self.layout.key.len()).then(|| Vec::from_iter(tests).join(" AND ")))
    }

    /// Stages values of some of the table's columns.
    pub(super) async fn stage(
        &self,
        mut columns: Vec<Column>,
        rows: impl StoredRows,
    ) -> Result<(), Fault> {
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
            values: LoadableValues::default(),
            ..self.target.clone()
        };
        copy(
            self.session,
            &staged,
            self.stream_blocks(rows),
            &self.context,
        )
        .await
        .map(drop)
    }

    fn write_deletion(&self, condition: &str) -> String {
        format!(
            "DELETE FROM ONLY {} t USING pg_temp.{STAGED} s WHERE {condition}",
            self.table
        )
    }

    /// Deletes the rows `t` that fulfil a condition with a staged row `s`, and returns their number.
    pub(super) async fn delete_staged(&self, condition: &str) -> Result<u64, Fault> {
        let sql = self.write_deletion(condition);
        let deleting = self
            .session
            .within(LONG_DEADLINE, self.session.client().execute(&sql, &[]));
        deleting.await.map_err(|fault| fault.context(&self.context))
    }

    /// Like [`Self::delete_staged`], but also returns the rows by their keys.
    async fn take_staged(&self, condition: &str) -> Result<(u64, ChangedKeys), Fault> {
        let columns = self.list_columns();
        let query = format!(
            "{} RETURNING {}",
            self.write_deletion(condition),
            columns.join(", ")
        );
        let identity = self.identity.clone();
        let keep = move |fold: &mut Fold, row: Tuple| {
            fold.put(make_entry(identity.key_of(row.bytes())?, row))
        };
        let fold = self
            .read(
                &query,
                columns.len(),
                self.start_fold("deleted").await?,
                keep,
            )
            .await?;
        let indexing = self.scratch.blocking(|_| {
            let rows = fold.finish()?;
            Ok((rows.entries(), rows.touched()?))
        });
        indexing.await
    }

    /// Inserts rows, and returns their number.
    pub(super) async fn insert(&self, rows: impl StoredRows) -> Result<u64, Fault> {
        copy(
            self.session,
            &self.target,
            self.stream_blocks(rows),
            &self.context,
        )
        .await
    }

    /// Returns the expressions that give a row `t` in its stored form.
    pub(super) fn list_columns(&self) -> Vec<String> {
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

    pub(super) async fn start_fold(&self, part: &'static str) -> Result<Fold, Fault> {
        self.scratch
            .blocking(move |scratch| new_fold(&scratch, KeepVersions::Last, part))
            .await
    }

    /// Passes the rows of a query to `take`, which may block.
    pub(super) async fn read<S: Send + 'static>(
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
                bytes += row.as_ref().map_or(0, |it| it.bytes().len());
                batch.extend(row);
            }
            let taking = self.scratch.blocking(move |_| {
                batch.into_iter().try_for_each(|row| take(&mut sink, row))?;
                Ok((sink, take))
            });
            (sink, take) = taking.await?;
        }
        drop(rows);
        self.run("SET LOCAL client_encoding = 'UTF8'").await?;
        Ok(sink)
    }

    fn stream_blocks(&self, rows: impl StoredRows) -> BoxStream<'static, Result<RowBlock, Fault>> {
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
