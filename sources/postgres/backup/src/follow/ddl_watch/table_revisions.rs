//! Reads what DDL has made of the tables that differ from the baseline.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_layer::description::{RelationState, SchemaState};
use holdfast_postgres_layer::revisions::{FormerTable, RevisedTable, TableDefinition};
use holdfast_postgres_layer::schema_changes::NamedMarks;
use holdfast_postgres_log::carry::{AddedValue, read_added_values};
use holdfast_postgres_log::visibility::low_bits;
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::Row;

use super::{Baseline, MAX_REVISIONS};
use crate::follow::kept_tables::KeptScope;

const WRITERS: &str = include_str!("table_writers.sql");

/// A table before and after DDL.
pub(super) struct TableDifference {
    pub(super) table: Oid,
    pub(super) before: Option<FormerTable>,
    pub(super) after: RevisedTable,
}

/// Whether the lines of a table mean what they did, as after a `TRUNCATE`.
fn is_continued(then: &RelationState, now: &RelationState) -> bool {
    let has_name = then.schema == now.schema && then.name == now.name;
    let stamps = then.stamp.as_ref().zip(now.stamp.as_ref());
    has_name
        && stamps.is_some_and(|(then, now)| {
            now.has_definition_of(then) && (now.is_in_log_since(then) || now == then)
        })
}

impl Baseline {
    /// Lists the tables that were created, altered or dropped.
    pub(super) fn list_revised(&self, schema: &SchemaState, marks: &NamedMarks) -> BTreeSet<Oid> {
        let tables = schema.relations.iter();
        let present = tables.filter(|(_, table)| table.stamp.is_some());
        let present = present.map(|(oid, _)| *oid);
        let is_revised = |table: &Oid| {
            let key = ObjectKey::new(PG_CLASS, *table);
            let Some((now, then)) = marks.mark_of(&key).zip(self.marks.mark_of(&key)) else {
                return true;
            };
            let states = self.tables.get(table).zip(schema.relations.get(table));
            !now.is_same(then) || states.is_some_and(|(then, now)| !is_continued(then, now))
        };
        present
            .chain(self.layouts.keys().copied())
            .filter(is_revised)
            .collect()
    }

    /// Reads those of the `revised` tables whose values the log keeps, or has kept.
    pub(super) async fn read_differences(
        &self,
        session: &Session,
        scope: KeptScope<'_>,
        schema: &SchemaState,
        revised: &BTreeSet<Oid>,
    ) -> Result<Vec<TableDifference>, Fault> {
        if revised.is_empty() {
            return Ok(Vec::new());
        }
        let kept = scope.read_tables(session).await?.kept.into_iter();
        let mut layouts: BTreeMap<Oid, Layout> = kept.map(|layout| (layout.oid, layout)).collect();
        let oids: Vec<u32> = revised.iter().map(|table| table.0).collect();
        let oldest = low_bits(self.oldest_open).to_string();
        let rows = session.query(WRITERS, &[&oids, &oldest]).await?;
        let rows: BTreeMap<Oid, &Row> = rows.iter().map(|row| (Oid(row.get("oid")), row)).collect();
        let mut differences = Vec::new();
        for table in revised {
            let state = schema.relations.get(table);
            let stamp = state.and_then(|state| state.stamp.clone());
            let after = match (layouts.remove(table), stamp, rows.get(table)) {
                (Some(layout), Some(stamp), Some(row)) => {
                    let mut definition = self.make_definition(layout, stamp, row);
                    // A volatile default gives each row its own value, in a new file.
                    let then = self.layouts.get(table);
                    let is_computed = row.get::<_, bool>("has_computed_column")
                        && then.is_some_and(|then| then.file_node != definition.layout.file_node);
                    if revised.len() <= MAX_REVISIONS && !is_computed {
                        definition.added = self.read_added(session, &definition.layout).await?;
                    }
                    RevisedTable::Kept(Box::new(definition))
                }
                _ if !self.layouts.contains_key(table) => continue,
                _ if state.is_some() => RevisedTable::Unkept,
                _ => RevisedTable::Dropped,
            };
            differences.push(TableDifference {
                table: *table,
                before: self.find_former(*table, state),
                after,
            });
        }
        Ok(differences)
    }

    /// Returns `None` for a table that did not exist.
    fn find_former(&self, table: Oid, now: Option<&RelationState>) -> Option<FormerTable> {
        let mark = self.marks.mark_of(&ObjectKey::new(PG_CLASS, table))?;
        // A layer has no stamp of a table that it left out.
        let without_stamp = || {
            Some(RelationState {
                stamp: None,
                ..now?.clone()
            })
        };
        Some(FormerTable {
            mark,
            relation: self.tables.get(&table).cloned().or_else(without_stamp)?,
            until: None,
        })
    }

    fn make_definition(&self, layout: Layout, stamp: RelationStamp, row: &Row) -> TableDefinition {
        let keep_new = |xid: i64| {
            u32::try_from(xid)
                .ok()
                .filter(|xid| !self.writers.contains(xid))
        };
        let read_writer = |name: &str| row.get::<_, Option<i64>>(name).and_then(keep_new);
        let numbers: Vec<i16> = row.get("columns");
        let writers: Vec<i64> = row.get("column_writers");
        let default_writers: Vec<Option<i64>> = row.get("default_writers");
        let then = self.layouts.get(&layout.oid);
        let mut column_writers = BTreeMap::new();
        for ((attnum, writer), default_writer) in
            numbers.into_iter().zip(writers).zip(default_writers)
        {
            let is_new = then.is_some_and(|then| then.column(attnum).is_none());
            let first = if is_new { default_writer } else { None };
            if let Some(xid) = keep_new(first.unwrap_or(writer)) {
                column_writers.insert(attnum, xid);
            }
        }
        TableDefinition {
            layout,
            stamp,
            added: None,
            column_writers,
            is_truncated: false,
            name_writer: read_writer("name_writer"),
            has_first_name: row.get("has_first_name"),
            file_writer: read_writer("file_writer"),
        }
    }

    /// Reads the first values of a table's new columns. Returns `None` if the session cannot get them as
    /// they are stored.
    async fn read_added(
        &self,
        session: &Session,
        now: &Layout,
    ) -> Result<Option<Vec<AddedValue>>, Fault> {
        let without_columns = Layout {
            columns: Vec::new(),
            ..now.clone()
        };
        let then = self.layouts.get(&now.oid).unwrap_or(&without_columns);
        let mut columns = now.columns.iter();
        if columns.all(|column| then.column(column.attnum).is_some()) {
            return Ok(Some(Vec::new()));
        }
        let added = session
            .attempt(read_added_values(session, then, now))
            .await?;
        let info = session.info();
        Ok(added.ok().filter(|added| {
            info.client_encoding == info.server_encoding
                || added.iter().all(|own| own.value.is_ascii())
        }))
    }
}
