//! The statement with which `pg_restore` loads a table's binary rows.
//!
//! `pg_restore` sends the statement as one query, and expects the `COPY` to come last. So values that need a
//! conversion are copied into a temporary table, whose trigger inserts them into the real table.

use holdfast_postgres_restore::{Detour, LoadableValues, RowBlock};
use holdfast_postgres_server::identifier::{Spelling, literal, quote};
use holdfast_postgres_server::layout::{Column, FIRST_USER_OID};
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_types::Fault;

use crate::contents::{Contents, ExportedTable};
use crate::unrecorded_shapes::find_shape;

/// How one table is loaded.
#[derive(Debug)]
pub(crate) struct TableData {
    pub(crate) statement: String,
    values: LoadableValues,
}

/// Returns what follows `COPY` in a statement that loads a table: its name and columns.
pub(crate) fn name_destination(table: &ExportedTable, spelling: Spelling) -> String {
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

pub(crate) fn name_columns(table: &ExportedTable, spelling: Spelling) -> String {
    let names: Vec<_> = table
        .layout
        .columns
        .iter()
        .map(|column| spelling.identifier(&column.name))
        .collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(" ({})", names.join(", "))
    }
}

impl TableData {
    pub(crate) fn of(table: &ExportedTable, contents: &Contents) -> Self {
        let layout = &table.layout;
        let encoding = &contents.facts.locale.encoding;
        let spelling = Spelling::of(encoding);
        let shape_of = |column: &Column| match &contents.shapes {
            None if column.type_oid >= FIRST_USER_OID && !column.as_text => {
                find_shape(&column.type_name, contents)
            }
            recorded => ValueShape::of_column(column, recorded.as_ref()),
        };
        let values = LoadableValues::new(layout.columns.iter().map(shape_of).collect());
        let detours = values.list_detours(&layout.columns);
        let mut statement = String::new();
        let mut destination = name_destination(table, spelling);
        if table.may_reject_binary || detours.iter().any(|detour| *detour != Detour::None) {
            let halfway = format!("pg_temp.holdfast_rows_{}", layout.oid);
            statement = create_halfway(table, &detours, &halfway, spelling);
            destination = halfway;
        }
        if spelling == Spelling::Escaped {
            statement += &format!("SET LOCAL client_encoding = {};\n", literal(encoding));
        }
        statement += &format!("COPY {destination} FROM stdin (FORMAT binary);\n");
        Self { statement, values }
    }

    /// Gives stored rows the form that the statement expects. Blocking.
    pub(crate) fn convert(&self, block: RowBlock) -> Result<RowBlock, Fault> {
        self.values.convert(block)
    }
}

fn create_halfway(
    table: &ExportedTable,
    detours: &[Detour],
    halfway: &str,
    spelling: Spelling,
) -> String {
    let layout = &table.layout;
    let mut columns = Vec::new();
    let mut values = Vec::new();
    for (number, (column, detour)) in layout.columns.iter().zip(detours).enumerate() {
        let name = quote(&format!("c{number}"));
        let own = spelling.identifier(&column.name);
        columns.push(if *detour == Detour::Text {
            format!("NULL::pg_catalog.text AS {name}")
        } else {
            format!("{own} AS {name}")
        });
        values.push(detour.convert(&name, &column.type_name));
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
