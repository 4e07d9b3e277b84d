//! The statement with which `pg_restore` loads a table's binary rows.
//!
//! It sends that text as one query, and expects the `COPY` to come last. Values that must be loaded
//! as text therefore go into a temporary table, whose trigger moves them on.

use holdfast_types::Fault;
use tokio_postgres::types::Type;

use super::contents::{Contents, Table};
use crate::restore::{BinaryFormat, RowBlock, TextValues};
use crate::server::copy::rows_of;
use crate::server::identifier::{Spelling, literal, qualified, quote};
use crate::server::layout::{Column, FIRST_USER_OID};

/// How one table is loaded.
#[derive(Debug)]
pub(super) struct TableData {
    pub(super) statement: String,
    values: TextValues,
}

/// Returns the name of the type that a domain is based on, or the type's own.
fn find_base_type<'a>(name: &'a str, contents: &'a Contents) -> &'a str {
    let (mut base, mut plain) = (name, name.replace('"', ""));
    // A domain follows the one that it is based on.
    let entries = contents.archive.entries.iter().rev();
    for domain in entries.filter(|entry| entry.label == "DOMAIN") {
        let schema = domain.schema.as_deref().unwrap_or_default();
        let head = format!("CREATE DOMAIN {} AS ", qualified(schema, &domain.name));
        if plain == format!("{schema}.{}", domain.name)
            && let Some(rest) = domain.definition.strip_prefix(&head)
        {
            base = rest.split([' ', '\n', ';']).next().unwrap_or(rest);
            plain = base.replace('"', "");
        }
    }
    base
}

/// Returns the format of a column whose binary input rejects some of its own values.
fn find_format(column: &Column, contents: &Contents) -> Option<BinaryFormat> {
    let postgis = contents
        .facts
        .extensions
        .iter()
        .find(|it| it.name == "postgis");
    let type_name = match postgis {
        Some(_) if column.type_oid >= FIRST_USER_OID => find_base_type(&column.type_name, contents),
        _ => &column.type_name,
    };
    let plain_name = type_name
        .split('(')
        .next()
        .unwrap_or_default()
        .replace('"', "");
    let is_geometry = |schema: &str| {
        ["geometry", "geography"]
            .iter()
            .any(|name| plain_name == format!("{schema}.{name}"))
    };
    match Type::from_oid(column.type_oid.0) {
        _ if column.as_text || type_name.ends_with("[]") => None,
        Some(Type::INT2_VECTOR) => Some(BinaryFormat::Int2Vector),
        Some(Type::OID_VECTOR) => Some(BinaryFormat::OidVector),
        _ => postgis
            .filter(|it| is_geometry(&it.schema))
            .map(|_| BinaryFormat::Geometry),
    }
}

/// Returns what follows `COPY` in a statement that loads a table: its name and columns.
pub(super) fn name_destination(table: &Table, spelling: Spelling) -> String {
    let layout = &table.layout;
    let (schema, name) = table
        .root
        .as_ref()
        .map_or((&layout.schema, &layout.name), |(schema, name)| {
            (schema, name)
        });
    format!(
        "{}{}",
        spelling.qualified(schema, name),
        name_columns(table, spelling)
    )
}

pub(super) fn name_columns(table: &Table, spelling: Spelling) -> String {
    let names = Vec::from_iter(
        table
            .layout
            .columns
            .iter()
            .map(|column| spelling.identifier(&column.name)),
    );
    if names.is_empty() {
        String::new()
    } else {
        format!(" ({})", names.join(", "))
    }
}

impl TableData {
    pub(super) fn of(table: &Table, contents: &Contents) -> Self {
        let (layout, encoding) = (&table.layout, &contents.facts.locale.encoding);
        let spelling = Spelling::of(encoding);
        let formats = Vec::from_iter(
            layout
                .columns
                .iter()
                .map(|column| find_format(column, contents)),
        );
        let is_text = Vec::from_iter(
            layout
                .columns
                .iter()
                .zip(&formats)
                .map(|(column, format)| column.as_text || format.is_some()),
        );
        let (mut statement, mut destination) = (String::new(), name_destination(table, spelling));
        if is_text.contains(&true) {
            let halfway = format!("pg_temp.holdfast_rows_{}", layout.oid);
            statement = create_halfway(table, &is_text, &halfway, spelling);
            destination = halfway;
        }
        if spelling == Spelling::Escaped {
            statement += &format!("SET LOCAL client_encoding = {};\n", literal(encoding));
        }
        statement += &format!("COPY {destination} FROM stdin (FORMAT binary);\n");
        Self {
            statement,
            values: TextValues(formats),
        }
    }

    /// Gives stored rows the form that the statement expects. Blocking.
    pub(super) fn convert(&self, block: RowBlock) -> Result<RowBlock, Fault> {
        if self.values.0.iter().all(Option::is_none) {
            return Ok(block);
        }
        let rows: Vec<&[u8]> =
            rows_of(&block.bytes, self.values.0.len()).collect::<Result<_, _>>()?;
        self.values.block(&rows)
    }
}

fn create_halfway(table: &Table, is_text: &[bool], halfway: &str, spelling: Spelling) -> String {
    let layout = &table.layout;
    let (mut columns, mut values) = (Vec::new(), Vec::new());
    for (number, (column, is_text)) in layout.columns.iter().zip(is_text).enumerate() {
        let (name, own) = (
            quote(&format!("c{number}")),
            spelling.identifier(&column.name),
        );
        columns.push(if *is_text {
            format!("NULL::pg_catalog.text AS {name}")
        } else {
            format!("{own} AS {name}")
        });
        // `text` has its own cast to `regclass`, which rejects a dropped table's number.
        values.push(if *is_text {
            format!("{name}::pg_catalog.bpchar::{}", column.type_name)
        } else {
            name
        });
    }
    let onward = format!(
        "BEGIN INSERT INTO {} OVERRIDING SYSTEM VALUE SELECT {} FROM {halfway}; RETURN NULL; END",
        name_destination(table, spelling),
        values.join(", ")
    );
    format!(
        "CREATE TEMPORARY TABLE {halfway} ON COMMIT DROP AS SELECT {} FROM ONLY {} WITH NO DATA;\n\
         CREATE OR REPLACE FUNCTION {halfway}() RETURNS pg_catalog.trigger LANGUAGE plpgsql AS {};\n\
         CREATE TRIGGER onward AFTER INSERT ON {halfway} FOR EACH STATEMENT EXECUTE FUNCTION {halfway}();\n",
        columns.join(", "),
        spelling.qualified(&layout.schema, &layout.name),
        literal(&onward)
    )
}
