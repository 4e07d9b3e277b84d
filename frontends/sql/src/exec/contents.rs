//! Builds the SHOW BACKUP rows for each object of each layer.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_client::v1;
use holdfast_proto::wire_to_fault;

use super::Execution;
use super::backups::{recorded_values, time};
use crate::error::SqlError;
use crate::rows::{Rows, Value};
use crate::syntax::ast::{BackupDetail, ShowBackup};

/// The schema shown for tables that have none.
const PUBLIC: &str = "public";

/// The optional columns to include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ExtraColumns {
    /// Whether SCHEMAS was given, which shows the definitions of all objects.
    pub(super) has_statements: bool,
    pub(super) has_rights: bool,
    pub(super) has_file_bytes: bool,
    pub(super) has_ids: bool,
    has_sizes: bool,
}

impl ExtraColumns {
    pub(super) fn of(show: &ShowBackup) -> Self {
        Self {
            has_statements: show.detail == BackupDetail::Schemas,
            has_rights: show.options.has("privileges"),
            has_file_bytes: show.options.has("check_files"),
            has_ids: show.options.has("debug_ids"),
            has_sizes: !show.options.has("skip size"),
        }
    }

    /// Returns whether the object definitions must be fetched.
    pub(super) fn need_definitions(self) -> bool {
        self.has_statements || self.has_rights
    }
}

/// An object's definition, as the cluster reports it.
#[derive(Debug, Clone, Default)]
struct Definition {
    database: String,
    schema: String,
    name: String,
    kind: String,
    statement: String,
    owner: String,
    grants: String,
}

/// The object definitions of a chain.
#[derive(Debug, Default)]
pub(super) struct ChainDefinitions {
    /// Table definitions, keyed by member and relation id.
    tables: BTreeMap<(String, u64), Definition>,
    /// Objects without a relation id: schemas, types and functions.
    others: Vec<(String, Definition)>,
}

impl Execution<'_> {
    /// Fetches the object definitions of a chain.
    pub(super) async fn definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<ChainDefinitions, SqlError> {
        let mut definitions = ChainDefinitions::default();
        for member in self.api().show_definitions(request).await?.members {
            if let Some(fault) = member.fault {
                let what = format!("the definitions of member {}", member.name);
                return Err(wire_to_fault(fault).context(what).into());
            }
            let left_out = definitions.read(&member.name, &member.report);
            if let 1.. = left_out {
                let cut = format!(
                    "{left_out} more definitions of member {} do not fit into one response",
                    member.name
                );
                self.notice(cut, None).await;
            }
        }
        Ok(definitions)
    }
}

impl ChainDefinitions {
    /// Parses a member's report. Returns the number of definitions that it omits.
    fn read(&mut self, member: &str, report: &str) -> u64 {
        let report: serde_json::Value = serde_json::from_str(report).unwrap_or_default();
        for object in report["objects"].as_array().into_iter().flatten() {
            let text = |name: &str| object[name].as_str().unwrap_or_default().to_owned();
            let definition = Definition {
                database: text("database"),
                schema: text("schema"),
                name: text("name"),
                kind: text("kind"),
                statement: text("statement"),
                owner: text("owner"),
                grants: text("grants"),
            };
            match object["relation"].as_u64() {
                None | Some(0) => self.others.push((member.to_owned(), definition)),
                Some(relation) => {
                    let table = (member.to_owned(), relation);
                    self.tables.insert(table, definition);
                }
            }
        }
        report["left_out"].as_u64().unwrap_or_default()
    }
}

#[derive(Debug, Default)]
struct Object<'a> {
    member: &'a str,
    database: &'a str,
    schema: &'a str,
    name: &'a str,
    kind: &'a str,
    size: u64,
    rows: u64,
    relation: u64,
    definition: Option<&'a Definition>,
}

/// Returns the rows of each layer: its databases, then its tables. With
/// [`ExtraColumns::has_statements`], also lists all other objects of the newest layer.
pub(super) fn contents(
    shown: &v1::ShowBackupResponse,
    columns: ExtraColumns,
    definitions: &ChainDefinitions,
    mut rows: Rows,
) -> Rows {
    for layer in &shown.layers {
        let databases: BTreeSet<(&str, &str)> = (layer.tables.iter())
            .map(|table| (table.member.as_str(), table.database.as_str()))
            .collect();
        for (member, database) in databases {
            // The layer's entry for the database itself. For PostgreSQL, it contains all changes.
            let mut own = layer.tables.iter().filter(|table| {
                table.table.is_empty() && table.member == member && table.database == database
            });
            let own = own.next();
            let object = Object {
                member,
                name: database,
                kind: "database",
                size: own.map_or(0, |table| table.size_bytes),
                rows: own.map_or(0, |table| table.rows),
                relation: own.map_or(0, |table| table.relation),
                ..Object::default()
            };
            rows.push(columns.row(layer, &object));
        }
        for table in layer.tables.iter().filter(|table| !table.table.is_empty()) {
            let (schema, name) = table
                .table
                .split_once('.')
                .unwrap_or((PUBLIC, table.table.as_str()));
            let place = (table.member.clone(), table.relation);
            let object = Object {
                member: &table.member,
                database: &table.database,
                schema,
                name,
                kind: "table",
                size: table.size_bytes,
                rows: table.rows,
                relation: table.relation,
                definition: definitions.tables.get(&place),
            };
            rows.push(columns.row(layer, &object));
        }
    }
    if let (Some(newest), true) = (shown.layers.last(), columns.has_statements) {
        let is_shown = |member: &str, relation: u64| {
            let mut tables = newest.tables.iter();
            tables.any(|table| table.member == member && table.relation == relation)
        };
        let numbered = definitions.tables.iter();
        let numbered = numbered.filter(|((member, relation), _)| !is_shown(member, *relation));
        let numbered = numbered.map(|((member, relation), made)| (member, *relation, made));
        let others = definitions.others.iter();
        let others = others.map(|(member, made)| (member, 0, made));
        for (member, relation, made) in others.chain(numbered) {
            let object = Object {
                member,
                database: &made.database,
                schema: &made.schema,
                name: &made.name,
                kind: &made.kind,
                relation,
                definition: Some(made),
                ..Object::default()
            };
            rows.push(columns.row(newest, &object));
        }
    }
    rows
}

impl ExtraColumns {
    fn row(self, layer: &v1::Layer, object: &Object<'_>) -> Vec<Value> {
        let made = |text: fn(&Definition) -> &str| {
            let text = object.definition.map(text);
            Value::some_text(text.unwrap_or_default())
        };
        let size = if self.has_sizes { object.size } else { 0 };
        let mut row = vec![
            Value::some_text(object.database),
            Value::some_text(object.schema),
            Value::text(object.name),
            Value::text(object.kind),
            Value::text(layer.backup_type.as_str()),
            time(&layer.start),
            time(&layer.end),
            Value::count(size),
            Value::count(object.rows),
        ];
        if self.has_statements {
            row.push(made(|made| &made.statement));
        }
        // A layer does not record its statement's target, and there are no regions.
        row.extend([Value::Null, Value::Null]);
        if self.has_rights {
            row.push(made(|made| &made.grants));
            row.push(made(|made| &made.owner));
        }
        if self.has_file_bytes {
            // Files contain several tables, so give each a proportional share.
            let whole: u64 = layer.tables.iter().map(|table| table.size_bytes).sum();
            let share = u128::from(layer.file_bytes) * u128::from(object.size);
            let share = share.checked_div(u128::from(whole));
            row.push(Value::count(share.unwrap_or(0)));
        }
        if self.has_ids {
            row.extend(ids(object));
        }
        row.push(Value::text(object.member));
        row.extend(recorded_values(&layer.options));
        row
    }
}

/// Returns the ids of the database, the schema and the object. The schema's is null, because layers
/// do not record it.
fn ids(object: &Object<'_>) -> [Value; 3] {
    let some = |number: u64| match number {
        0 => Value::Null,
        number => Value::count(number),
    };
    let database = object.relation >> 32;
    let own = object.relation & u64::from(u32::MAX);
    match object.kind {
        "database" => [Value::Null, Value::Null, some(database)],
        _ => [some(database), Value::Null, some(own)],
    }
}
