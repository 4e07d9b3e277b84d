//! Samples the rows that an undo does not write, and compares those that were written since with their stored versions.

use futures::TryStreamExt;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::states::Cut;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_log::fold::{FoldEntry, Op};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::copy::CopyReader;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::text_form::show_value;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::StateTable;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, read_all};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::types::Type;

use crate::UndoTable;
use crate::comparison::UndoComparison;
use crate::difference::{LEADING_COLUMNS, Projection, Side};
use crate::planner::conversions::{ChangedValue, ColumnSample, Value};
use crate::planner::evidence::{ChangedColumn, Sample};
use crate::planner::thresholds::count_many;

/// How much of a table is sampled. That is thousands of rows, and each written one costs a lookup in the backup.
pub(crate) const SAMPLE_BYTES: u64 = 1 << 20;

/// Wider rows are left out, so that the sample does not read much more than its pages.
const MAX_ROW_BYTES: usize = 2000;

const NUMBERS: [Type; 6] = [
    Type::INT2,
    Type::INT4,
    Type::INT8,
    Type::NUMERIC,
    Type::FLOAT4,
    Type::FLOAT8,
];

/// A live row that the undo does not write. Its tuples are canonical, and have the undo's columns.
struct SampledRow {
    live: Tuple,
    /// The transaction that has written it since, unless that was an undo.
    writer: Option<u32>,
    /// The row before the undone changes, if it was written since.
    stored: Option<Tuple>,
}

struct RowSample {
    rows: BTreeMap<Key, SampledRow>,
    projection: Projection,
    values: SameValues,
}

impl RowSink for RowSample {
    fn take(&mut self, stored: Tuple) -> Result<(), Fault> {
        let stored = self.projection.apply(Side::Before, &stored)?;
        let stored = self.values.make_canonical(&stored)?;
        let row = self.rows.get_mut(&Key::of(&stored, &self.projection.key)?);
        if let Some(row) = row.filter(|row| row.writer.is_some()) {
            row.stored = Some(stored);
        }
        Ok(())
    }
}

fn has_type(column: &Column, types: &[Type]) -> bool {
    types.iter().any(|own| own.oid() == column.type_oid.0)
}

/// Whether an ORM sets a column in each write of its row.
fn is_row_stamp(column: &Column) -> bool {
    let is_time = has_type(column, &[Type::TIMESTAMP, Type::TIMESTAMPTZ]);
    let name = column.name.to_lowercase();
    name == "lock_version" || is_time && ["updat", "modif"].iter().any(|part| name.contains(part))
}

fn read_value(row: &Tuple, place: usize) -> Value<'_> {
    match row.fields().nth(place)? {
        Field::Value(value) => Some(value),
        Field::Null | Field::Unchanged => None,
    }
}

fn read_number(column: &Column, value: Value<'_>) -> Option<f64> {
    let value = value.filter(|_| has_type(column, &NUMBERS))?;
    if column.type_oid.0 == Type::FLOAT8.oid() {
        return value.try_into().ok().map(f64::from_be_bytes);
    }
    show_value(column.type_oid, value, true)?.parse().ok()
}

impl RowSample {
    fn list_written(&self) -> impl Iterator<Item = &Key> {
        let written = self.rows.iter().filter(|(_, row)| row.writer.is_some());
        written.map(|(key, _)| key)
    }

    fn has_enough_written(&self) -> bool {
        self.list_written().count() as u64 >= count_many(self.rows.len() as u64)
    }

    fn pick_column(&self, place: usize, column: &Column) -> ColumnSample<'_> {
        let mut sample = ColumnSample::default();
        for row in self.rows.values() {
            let new = read_value(&row.live, place);
            sample.live.push(new);
            let Some((stored, writer)) = row.stored.as_ref().zip(row.writer) else {
                continue;
            };
            let old = read_value(stored, place);
            if old != new {
                let numbers = read_number(column, new).zip(read_number(column, old));
                sample.changed.push(ChangedValue {
                    old,
                    new,
                    factor: numbers.map(|(new, old)| new / old),
                    writer,
                });
            }
        }
        sample
    }
}

impl UndoTable {
    /// Returns the clause that reads a sample of the table as `l`.
    pub(crate) fn write_sample(&self, bytes: u64) -> String {
        format!(
            "ONLY {} l TABLESAMPLE SYSTEM (least(100, 100.0 * {bytes} / greatest(pg_catalog.pg_relation_size({}), 1)))",
            self.live.quoted,
            self.live.regclass()
        )
    }

    /// Passes on the canonical rows of one side of the difference. Blocking.
    fn visit_rows(
        &self,
        side: Side,
        values: &SameValues,
        mut visit: impl FnMut(Tuple) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let (mut entries, count) = self.difference.rows_of(side);
        for _ in 0..count {
            if let Some(FoldEntry {
                op: Op::Put { row, .. },
                ..
            }) = entries.next_entry()?
            {
                let fields: Vec<_> = row.fields().skip(LEADING_COLUMNS.len()).collect();
                visit(values.make_canonical(&Tuple::build(fields.into_iter())?)?)?;
            }
        }
        Ok(())
    }

    /// Whether a row before the changes has one of some values in a column. Blocking.
    fn has_any_value(
        &self,
        place: usize,
        wanted: &BTreeSet<Value<'_>>,
        values: &SameValues,
    ) -> Result<bool, Fault> {
        let mut is_found = false;
        self.visit_rows(Side::Before, values, |row| {
            is_found |= wanted.contains(&read_value(&row, place));
            Ok(())
        })?;
        Ok(is_found)
    }

    /// Takes the undo's own rows out of a sample. Blocking.
    fn remove_own_rows(&self, sample: &mut RowSample) -> Result<(), Fault> {
        for side in Side::BOTH {
            self.visit_rows(side, &sample.values, |row| {
                sample.rows.remove(&Key::of(&row, &sample.projection.key)?);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Lists the changed columns among those that the undo writes. Blocking.
    fn list_changed(&self, sample: &RowSample) -> Result<Vec<ChangedColumn>, Fault> {
        let mut changed = Vec::new();
        if !sample.has_enough_written() {
            return Ok(changed);
        }
        for (place, column) in self.columns.columns.iter().enumerate() {
            let difference = &self.difference;
            if difference.counts.deleted == 0 && !difference.updated_columns.contains(&place) {
                continue;
            }
            let conversion = sample
                .pick_column(place, column)
                .find_conversion(|gone| self.has_any_value(place, &gone, &sample.values))?;
            changed.extend(conversion.map(|conversion| ChangedColumn {
                name: column.name.clone(),
                is_row_stamp: is_row_stamp(column),
                conversion,
            }));
        }
        Ok(changed)
    }
}

impl UndoComparison<'_> {
    /// The table is handed through, because its rows are read on a blocking thread.
    pub(super) async fn take_sample(
        &self,
        history: &DatabaseHistory<'_>,
        mut table: UndoTable,
    ) -> Result<(UndoTable, Sample), Fault> {
        let env = history.chain.scratch_dirs.env();
        let mut compared = None;
        if table.live.is_original && table.columns.has_key() && table.repair.is_empty() {
            let mut sample = self.read_live_sample(history, &table).await?;
            if sample.has_enough_written() {
                let removing = move || table.remove_own_rows(&mut sample).map(|()| (table, sample));
                (table, sample) = env.blocking(removing).await?;
            }
            compared = Box::pin(self.add_stored_rows(history, &table, sample)).await?;
        }
        let listing = move || {
            let (rows, columns) = match &compared {
                Some(sample) => (sample.rows.len() as u64, table.list_changed(sample)?),
                None => (0, Vec::new()),
            };
            Ok((table, Sample::Taken { rows, columns }))
        };
        env.blocking(listing).await
    }

    async fn read_live_sample(
        &self,
        history: &DatabaseHistory<'_>,
        table: &UndoTable,
    ) -> Result<RowSample, Fault> {
        let since = self.period.since;
        let [before, _] = history
            .find_whole_states(&|state| since < state.time)
            .await?;
        let snapshot = before.and_then(|state| history.find_snapshot(&state));
        let is_recent = snapshot.map_or("true".to_owned(), |own| is_recent_condition(own.xmin));
        let columns = &table.columns.columns;
        let select = |column: &Column| {
            let cast = if column.as_text {
                "::pg_catalog.text"
            } else {
                ""
            };
            format!("{}{cast}", quote(&column.name))
        };
        let measure =
            |name: &String| format!("coalesce(pg_catalog.pg_column_size({}), 0)", quote(name));
        let sql = format!(
            include_str!("sample.sql"),
            columns = columns.iter().map(select).collect::<Vec<_>>().join(", "),
            is_later = format_args!(
                "{is_recent} AND NOT {}",
                self.earlier_undos.has_written_row()
            ),
            sample = table.write_sample(SAMPLE_BYTES),
            stored_bytes = table.names().map(measure).collect::<Vec<_>>().join(" + "),
            MAX_ROW_BYTES = MAX_ROW_BYTES
        );
        let mut sample = RowSample {
            rows: BTreeMap::new(),
            projection: table.columns.projection.clone(),
            values: SameValues::of(columns, history.newest()),
        };
        let mut reader = CopyReader::new(columns.len() + 1);
        let mut chunks = self.session.copy_out(&sql).await?;
        while let Some(chunk) = chunks.try_next().await? {
            reader.feed(chunk);
            while let Some(row) = reader.next_row()? {
                let writer = read_value(&row, columns.len()).and_then(|xid| xid.try_into().ok());
                let fields: Vec<_> = row.fields().take(columns.len()).collect();
                let live = sample
                    .values
                    .make_canonical(&Tuple::build(fields.into_iter())?)?;
                let key = Key::of(&live, &sample.projection.key)?;
                let row = SampledRow {
                    live,
                    writer: writer.map(u32::from_be_bytes),
                    stored: None,
                };
                sample.rows.insert(key, row);
            }
        }
        Ok(sample)
    }

    /// Adds none if too few rows were written. Returns `None` if the chain lacks the table just before the changes.
    async fn add_stored_rows(
        &self,
        history: &DatabaseHistory<'_>,
        table: &UndoTable,
        sample: RowSample,
    ) -> Result<Option<RowSample>, Fault> {
        if !sample.has_enough_written() {
            return Ok(Some(sample));
        }
        let stored = &table.stored;
        let cut = Cut::Position(self.commits.range.start);
        let Some(states) = history.select_at(cut, &|own| own.oid == stored.oid).await? else {
            return Ok(None);
        };
        let state = &states.state;
        let relation = state.relation(stored.oid);
        let Some(relation) = relation.filter(|own| own.layout.same_form(stored)) else {
            return Ok(None);
        };
        // The backup cannot look up a key that was widened since.
        let live_key = sample.projection.key.iter();
        let live_types = live_key.map(|place| table.columns.columns[*place].type_oid);
        let has_same_key = live_types.eq(stored.key_columns().map(|column| column.type_oid));
        let keys = has_same_key.then(|| sample.list_written().cloned().collect());
        let lookup = history.row_lookup();
        let rows = lookup
            .open_keys(StateTable { state, relation }, keys)
            .await?;
        Ok(match read_all(history.chain, &rows, sample).await? {
            FilledSink::Exact(sample) => Some(sample),
            FilledSink::Inexact(_) => None,
        })
    }
}
