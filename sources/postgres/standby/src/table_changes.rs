//! Applies one table's part of an increment.
//!
//! Updating rows spares their indexes. If the server objects, as when rows swap their unique values, all
//! changed rows are deleted and inserted instead.

use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_layer::lineage::added_values;
use holdfast_postgres_log::carry::{RowCarrier, keeps_form};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, Op};
use holdfast_postgres_schema::system_catalog::read_key_operators;
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::DatabaseState;
use holdfast_postgres_state::increment::Increment;
use holdfast_types::Fault;
use std::sync::Arc;
use tokio_postgres::types::Type;

use super::table_writer::{ApplyOutcome, STAGED, StoredRows, TableWriter, make_entry};

/// The changes of one table, with the columns that it has at the end of the step.
pub(crate) struct TableChanges<'a> {
    increment: &'a Increment,
    entry: &'a RelationEntry,
    carrier: Option<Arc<RowCarrier>>,
}

impl<'a> TableChanges<'a> {
    /// Returns `None` if the increment does not cover the table, or its rows do not fit any more.
    pub(crate) fn find(
        increment: &'a Increment,
        now: &Layout,
        state: &DatabaseState,
    ) -> Option<Self> {
        let entry = increment.table(now.oid)?;
        let then = &entry.layout;
        let attnum = |column: &Column| column.attnum;
        let fits = |column: &Column| {
            then.column(column.attnum)
                .is_none_or(|(_, old)| keeps_form(old.type_oid, column.type_oid))
        };
        let can_carry = now.is_tracked()
            && then
                .key_columns()
                .map(attnum)
                .eq(now.key_columns().map(attnum))
            && now.columns.iter().all(fits);
        let carrier = (!then.same_form(now)).then(|| {
            Arc::new(RowCarrier::new(
                then,
                now,
                &added_values(&state.layers, now.oid).unwrap_or_default(),
            ))
        });
        (then.handling == now.handling && (carrier.is_none() || can_carry)).then_some(Self {
            increment,
            entry,
            carrier,
        })
    }

    /// Whether there is nothing to write or to check.
    pub(crate) fn is_empty(&self) -> bool {
        self.entry.truncated.is_none() && self.count() == 0 && !self.increment.overlaps
    }

    fn count(&self) -> u64 {
        self.increment.rows_of(self.entry.layout.oid).1
    }

    /// Returns the number of rows that they must add, if it is known.
    fn net_rows(&self) -> Option<i64> {
        if self.increment.overlaps {
            return None;
        }
        self.entry.net_rows
    }

    /// Returns the changes. The iterator blocks its thread.
    fn iterate(&self) -> impl Iterator<Item = Result<FoldEntry, Fault>> + Send + use<> {
        let (mut rows, count) = self.increment.rows_of(self.entry.layout.oid);
        let carrier = self.carrier.clone();
        (0..count).map(move |_| {
            let entry = rows
                .next_entry()?
                .ok_or_else(|| Fault::corrupted("changed rows are missing"))?;
            match &carrier {
                Some(carrier) => carrier.carry_entry(entry),
                None => Ok(entry),
            }
        })
    }

    fn list_keys(&self, is_wanted: fn(&Op) -> bool) -> impl StoredRows + use<> {
        let wanted = self
            .iterate()
            .filter(move |read| !read.as_ref().is_ok_and(|change| !is_wanted(&change.op)));
        wanted.map(|change| {
            Tuple::build(
                change?
                    .version
                    .key
                    .parts()
                    .map(Field::Value)
                    .collect::<Vec<_>>()
                    .into_iter(),
            )
        })
    }

    fn list_rows(&self, deleted: Option<ChangedKeys>) -> impl StoredRows + use<> {
        self.iterate().filter_map(move |change| {
            change
                .and_then(|change| complete_row(change, deleted.as_ref()))
                .transpose()
        })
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
        .map(|deleted| deleted.find(Oid(0), &origin))
        .transpose()?
        .flatten()
    {
        Some(Op::Put { row: before, .. }) => row.filled_from(&before).map(Some),
        Some(Op::Delete) | None => Err(Fault::not_found("a changed row is missing")),
    }
}

/// What a table's changes include.
#[derive(Default)]
struct ChangeKinds {
    has_deletions: bool,
    has_incomplete_rows: bool,
}

/// The conditions that join the table with staged keys, and with staged rows.
struct KeyConditions {
    with_keys: String,
    with_rows: String,
}

impl TableWriter<'_> {
    /// Writes a table's changes. Unless the outcome is `Applied`, the table must be compared afterwards.
    pub(crate) async fn apply(self, changes: &TableChanges<'_>) -> Result<ApplyOutcome, Fault> {
        let written = self.attempt(Box::pin(self.write_changes(changes))).await?;
        let Some(net_rows) = written.flatten() else {
            return Ok(ApplyOutcome::Unable);
        };
        if changes.increment.overlaps && self.count_rows().await? != changes.entry.rows {
            return Ok(ApplyOutcome::Unable);
        }
        Ok(match changes.net_rows() {
            Some(expected) if expected != net_rows => ApplyOutcome::Drifted,
            _ => ApplyOutcome::Applied,
        })
    }

    /// Returns the number of rows that were added, less those removed. Returns `None` if rows cannot be found.
    async fn write_changes(&self, changes: &TableChanges<'_>) -> Result<Option<i64>, Fault> {
        let kinds = self.find_kinds(changes).await?;
        let is_emptied = changes.entry.truncated.is_some();
        if is_emptied {
            self.delete_all().await?;
        }
        if kinds.has_deletions && !self.layout.is_tracked() {
            return self.apply_multiset(changes.iterate()).await.map(Some);
        }
        if is_emptied
            || !self.layout.is_tracked()
            || changes.net_rows() == Some(changes.count().cast_signed())
        {
            return Ok(Some(
                self.insert(changes.list_rows(None)).await?.cast_signed(),
            ));
        }
        let Some(conditions) = self.write_key_conditions().await? else {
            return Ok(None);
        };
        if !kinds.has_incomplete_rows {
            let updated = self
                .attempt(Box::pin(self.update_rows(changes, &kinds, &conditions)))
                .await?;
            if updated.is_some() {
                return Ok(updated);
            }
        }
        self.stage_keys(changes.list_keys(|_| true)).await?;
        let (deleted, old_rows) = if kinds.has_incomplete_rows {
            let (count, rows) = self.take_staged(&conditions.with_keys).await?;
            (count, Some(rows))
        } else {
            (self.delete_staged(&conditions.with_keys).await?, None)
        };
        let inserted = self.insert(changes.list_rows(old_rows)).await?;
        Ok(Some(inserted.cast_signed() - deleted.cast_signed()))
    }

    async fn update_rows(
        &self,
        changes: &TableChanges<'_>,
        kinds: &ChangeKinds,
        conditions: &KeyConditions,
    ) -> Result<i64, Fault> {
        let mut net_rows = 0;
        if kinds.has_deletions {
            self.stage_keys(changes.list_keys(|op| *op == Op::Delete))
                .await?;
            net_rows -= self
                .delete_staged(&conditions.with_keys)
                .await?
                .cast_signed();
        }
        let columns = &self.layout.columns;
        let staged = self.stage(columns.clone(), changes.list_rows(None)).await?;
        let names: Vec<_> = columns
            .iter()
            .map(|column| self.spelling.identifier(&column.name))
            .collect();
        // An identity cannot be set. Keys of other types may be equal, and yet differ.
        let is_fixed = |place: usize| {
            self.layout.key.contains(&place)
                && [Type::INT2, Type::INT4, Type::INT8]
                    .iter()
                    .any(|integer| integer.oid() == columns[place].type_oid.0)
        };
        let settings: Vec<_> = (0..columns.len())
            .filter(|place| !is_fixed(*place))
            .map(|place| format!("{} = s.k{place}", names[place]))
            .collect();
        let table = &self.table;
        let condition = &conditions.with_rows;
        let update = format!(
            "UPDATE ONLY {table} t SET {} FROM pg_temp.{STAGED} s WHERE {condition}",
            settings.join(", ")
        );
        let may_lack_rows = if settings.is_empty() {
            true
        } else {
            let updated = self.execute(&update).await?;
            updated < staged
        };
        if may_lack_rows {
            let insert = format!(
                "INSERT INTO {table} ({}) OVERRIDING SYSTEM VALUE SELECT * FROM pg_temp.{STAGED} s \
                 WHERE NOT EXISTS (SELECT FROM ONLY {table} t WHERE {condition} OFFSET 0)",
                names.join(", ")
            );
            net_rows += self.execute(&insert).await?.cast_signed();
        }
        Ok(net_rows)
    }

    async fn stage_keys(&self, keys: impl StoredRows) -> Result<u64, Fault> {
        self.stage(self.layout.key_columns().cloned().collect(), keys)
            .await
    }

    async fn count_rows(&self) -> Result<Option<u64>, Fault> {
        let sql = format!("SELECT pg_catalog.count(ctid) FROM ONLY {}", self.table);
        let rows = ask_within(LONG_DEADLINE, self.session, &self.context, &sql).await?;
        rows.first().map(|row| row.number(0)).transpose()
    }

    async fn find_kinds(&self, changes: &TableChanges<'_>) -> Result<ChangeKinds, Fault> {
        let changes = changes.iterate();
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

    /// Returns `None` if the key's index is missing, or may miss a row.
    async fn write_key_conditions(&self) -> Result<Option<KeyConditions>, Fault> {
        if !self.has_ordered_key {
            return Ok(None);
        }
        let name = literal(&qualified(&self.layout.schema, &self.layout.name));
        let sql = format!("SELECT {name}::pg_catalog.regclass::pg_catalog.oid");
        let oid = Oid(self.session.query_one(&sql, &[]).await?.get(0));
        let operators = read_key_operators(self.session, oid).await?;
        let key = &self.layout.key;
        let write = |places: &[usize]| {
            let parts = self.layout.key_columns().zip(&operators).zip(places);
            let tests = parts.map(|((column, equals), place)| {
                format!(
                    "t.{} {equals} s.k{place}",
                    self.spelling.identifier(&column.name)
                )
            });
            tests.collect::<Vec<_>>().join(" AND ")
        };
        Ok((operators.len() == key.len()).then(|| KeyConditions {
            with_keys: write(&(0..key.len()).collect::<Vec<_>>()),
            with_rows: write(key),
        }))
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
}
