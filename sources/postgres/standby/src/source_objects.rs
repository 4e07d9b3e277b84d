//! Which objects of the source a standby's definitions stand for. Their text does not say that: two tables or
//! columns may swap their names, and leave it as it was.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json, to_json};
use holdfast_postgres_restore::Marks;
use holdfast_postgres_schema::{Entry, Kind};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::change;
use super::position::hash;

const MARK: &str = "source objects";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceObjects {
    /// The OIDs of the [alterable](is_alterable) objects, by their [titles](write_title).
    pub(crate) oids: BTreeMap<String, Oid>,
    pub(crate) tables: BTreeMap<Oid, SourceTable>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceTable {
    pub(crate) schema: String,
    pub(crate) name: String,
    /// The stored columns, by their numbers.
    pub(crate) columns: BTreeMap<i16, SourceColumn>,
    pub(crate) generated: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceColumn {
    pub(crate) name: String,
    pub(crate) type_oid: Oid,
    pub(crate) typmod: i32,
}

/// Whether replacing an object may read rows. Any other is simply replaced when it changes.
pub(crate) fn is_alterable(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Schema | Kind::Extension | Kind::Type | Kind::Table | Kind::Index | Kind::Constraint
    ) || matches!(
        entry.label.as_str(),
        "COLLATION" | "FUNCTION" | "TABLE ATTACH"
    )
}

/// Returns what names an object in the dumps of all servers.
pub(crate) fn write_title(entry: &Entry) -> String {
    // Only this statement has the types of an operator, and the method of a class.
    if entry.label.starts_with("OPERATOR") {
        return entry.drop.clone();
    }
    format!(
        "{} {}.{}",
        entry.label,
        entry.schema.as_deref().unwrap_or_default(),
        entry.name
    )
}

pub(crate) fn write_extension_title(name: &str) -> String {
    format!("EXTENSION .{name}")
}

impl SourceObjects {
    pub(crate) fn of(entries: &[Entry], catalog: &DatabaseCatalog) -> Self {
        let tables = entries.iter().filter(|entry| entry.is_table());
        let tables: BTreeMap<_, _> = tables
            .map(|table| ((&table.schema, &table.name), table.oid))
            .collect();
        let identify = |entry: &Entry| {
            let oid = match entry.label.as_str() {
                "TABLE ATTACH" => *tables.get(&(&entry.schema, &entry.name))?,
                _ => entry.oid,
            };
            is_alterable(entry).then(|| (write_title(entry), oid))
        };
        let layouts = catalog.relations.iter().map(|entry| &entry.layout);
        Self {
            oids: entries.iter().filter_map(identify).collect(),
            tables: layouts
                .map(|layout| (layout.oid, SourceTable::of(layout)))
                .collect(),
        }
    }

    pub(crate) async fn read(session: &Session) -> Result<Self, Fault> {
        let note = Marks::of_standby().notes(session, MARK).await?.pop();
        let (_, json) =
            note.ok_or_else(|| Fault::corrupted("the standby has lost the list of its objects"))?;
        from_json(json.as_bytes())
    }

    pub(crate) async fn store(&self, session: &Session) -> Result<(), Fault> {
        let json = to_json(self)?;
        change(
            session,
            &Marks::of_standby().replacing_statement(MARK, &String::from_utf8_lossy(&json)),
        )
        .await
    }
}

impl SourceTable {
    pub(crate) fn of(layout: &Layout) -> Self {
        let describe = |column: &Column| SourceColumn {
            name: column.name.clone(),
            type_oid: column.type_oid,
            typmod: column.typmod,
        };
        Self {
            schema: layout.schema.clone(),
            name: layout.name.clone(),
            columns: layout
                .columns
                .iter()
                .map(|column| (column.attnum, describe(column)))
                .collect(),
            generated: layout.generated.clone(),
        }
    }

    pub(crate) fn hash(&self) -> Result<String, Fault> {
        Ok(hash(&to_json(self)?))
    }
}
