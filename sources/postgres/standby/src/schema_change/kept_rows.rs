//! Finds the tables whose rows have come through a schema change, from the standby's own catalogs before and
//! after it. The step compares all others.

use holdfast_postgres_layer::lineage::added_values;
use holdfast_postgres_log::carry::{ARRAY_HEADER, find_value};
use holdfast_postgres_server::layout::{Column, FileNode, Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::DatabaseState;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use crate::position::TableRecord;
use crate::readers::OldSnapshots;
use crate::source_objects::{SourceObjects, SourceTable};

/// Only the columns that this transaction has written can be new.
const COLUMNS: &str = include_str!("own_columns.sql");

#[derive(Default)]
struct OwnTable {
    file: FileNode,
    columns: BTreeMap<String, OwnColumn>,
}

impl OwnTable {
    fn last_column(&self) -> Option<i16> {
        self.columns.values().map(|column| column.attnum).max()
    }
}

struct OwnColumn {
    attnum: i16,
    older_rows: OlderValue,
}

/// A column's value in the rows that were written before the column was added.
#[derive(PartialEq, Eq)]
enum OlderValue {
    Null,
    Binary(Vec<u8>),
    Unknown,
}

pub(super) struct OwnTables(BTreeMap<QualifiedName, OwnTable>);

impl OwnTables {
    pub(super) async fn read(session: &Session) -> Result<Self, Fault> {
        let is_converted = session.info().client_encoding != session.info().server_encoding;
        let mut tables: BTreeMap<_, OwnTable> = BTreeMap::new();
        for row in session.query(COLUMNS, &[]).await? {
            let table = tables
                .entry(QualifiedName::new(
                    row.get::<_, &str>("schema"),
                    row.get::<_, &str>("table_name"),
                ))
                .or_default();
            table.file = FileNode(row.get("file"));
            let older_rows = match row
                .get::<_, Option<&[u8]>>("older_value")
                .and_then(|array| array.get(ARRAY_HEADER..))
            {
                Some(value) if value.is_ascii() || !is_converted => {
                    OlderValue::Binary(value.to_vec())
                }
                _ if row.get("has_older_value") => OlderValue::Unknown,
                _ => OlderValue::Null,
            };
            table.columns.insert(
                row.get("name"),
                OwnColumn {
                    attnum: row.get("attnum"),
                    older_rows,
                },
            );
        }
        Ok(Self(tables))
    }

    fn find(&self, table: &SourceTable) -> Option<&OwnTable> {
        self.0.get(&QualifiedName::new(&table.schema, &table.name))
    }
}

pub(super) struct KeptRows<'a> {
    /// The source's objects before the change.
    pub(super) objects: &'a SourceObjects,
    pub(super) before: OwnTables,
    pub(super) after: OwnTables,
}

impl KeptRows<'_> {
    /// Returns the records that still hold, with the forms of a state.
    pub(super) fn find(
        &self,
        records: &BTreeMap<Oid, TableRecord>,
        state: &DatabaseState,
    ) -> Result<BTreeMap<Oid, TableRecord>, Fault> {
        let mut kept = BTreeMap::new();
        for layout in state.relations.iter().map(|relation| &relation.layout) {
            if let Some((record, old)) = records
                .get(&layout.oid)
                .zip(self.objects.tables.get(&layout.oid))
                && record.form == old.hash()?
                && self.has_rows(old, layout, state)
            {
                let form = SourceTable::of(layout).hash()?;
                kept.insert(
                    layout.oid,
                    TableRecord {
                        form,
                        ..record.clone()
                    },
                );
            }
        }
        Ok(kept)
    }

    fn has_rows(&self, old: &SourceTable, new: &Layout, state: &DatabaseState) -> bool {
        let Some((before, after)) = self
            .before
            .find(old)
            .zip(self.after.0.get(&new.qualified_name()))
        else {
            return false;
        };
        let added = added_values(&state.layers, new.oid).unwrap_or_default();
        let last = before.last_column();
        let has_values = |column: &Column, own: &OwnColumn| match old.columns.get(&column.attnum) {
            Some(then) => before
                .columns
                .get(&then.name)
                .is_some_and(|earlier| earlier.attnum == own.attnum),
            None => {
                let value = find_value(&added, column.attnum)
                    .map_or(OlderValue::Null, |bytes| OlderValue::Binary(bytes.to_vec()));
                Some(own.attnum) > last && own.older_rows == value
            }
        };
        // A `regclass` may name an object that was replaced.
        before.file == after.file
            && !new.has_text_columns()
            && new.columns.iter().all(|column| {
                after
                    .columns
                    .get(&column.name)
                    .is_some_and(|own| has_values(column, own))
            })
    }

    /// Looks for a table that had another file under its name or OID, or fewer columns.
    pub(super) fn judge_snapshots(&self, new: &SourceObjects) -> OldSnapshots {
        let is_other = |(oid, table)| {
            let before = self
                .before
                .find(self.objects.tables.get(oid).unwrap_or(table));
            before
                .zip(self.after.find(table))
                .is_some_and(|(before, after)| {
                    before.file != after.file || before.last_column() < after.last_column()
                })
        };
        if new.tables.iter().any(is_other) {
            OldSnapshots::Wrong
        } else {
            OldSnapshots::Right
        }
    }
}
