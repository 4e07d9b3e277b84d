//! Finds in the schema what a layer does not record about types: their shapes in the layers of earlier
//! releases, and those of generated columns.

use crate::contents::Contents;
use holdfast_postgres_schema::Entry;
use holdfast_postgres_schema::definition::table_items::TableItems;
use holdfast_postgres_schema::definition::{TypeDefinition, take_type_name};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::value_shape::{ScalarKind, ValueShape};

/// Returns the shape of a type, as far as loading its values depends on it. Its name may be followed
/// by the rest of a definition.
pub(crate) fn find_shape(text: &str, contents: &Contents) -> ValueShape {
    let name = take_type_name(text);
    if let Some(element) = name.strip_suffix("[]") {
        return ValueShape::Array(Box::new(find_named(element, contents)));
    }
    find_named(&name, contents)
}

/// Whether a generated column may have a type without binary input. A binary `COPY` wants that of
/// every column, even of one that it does not fill. `table` is the entry that creates the table.
pub(crate) fn may_reject_binary(layout: &Layout, table: Option<&Entry>) -> bool {
    if layout.generated.is_empty() {
        return false;
    }
    let items = table.map(|entry| TableItems::parse(&entry.definition));
    layout.generated.iter().any(|column| {
        // A table's definition leaves out the columns that it inherits.
        let Some(dumped) = items.as_ref().and_then(|items| items.column(column)) else {
            return true;
        };
        // Only built-in types have no schema.
        let name = take_type_name(&dumped.type_name);
        name == "aclitem" || name.contains('.')
    })
}

fn find_named(name: &str, contents: &Contents) -> ValueShape {
    let is_named = |entry: &&Entry| {
        let own = entry
            .schema
            .as_deref()
            .and_then(|schema| name.strip_prefix(schema));
        matches!(entry.label.as_str(), "DOMAIN" | "TYPE")
            && own.and_then(|rest| rest.strip_prefix('.')) == Some(&entry.name)
    };
    if let Some(entry) = contents.archive.entries.iter().find(is_named) {
        return find_defined(entry, contents);
    }
    let mut extensions = contents.facts.extensions.iter();
    let postgis = extensions.find(|extension| extension.name == "postgis");
    let kind = match name.rsplit_once('.') {
        Some((schema, name)) if postgis.is_some_and(|postgis| postgis.schema == schema) => {
            ScalarKind::of_type(name)
        }
        Some(_) => None,
        None => ScalarKind::of_type(name),
    };
    kind.map_or(ValueShape::Plain, ValueShape::Scalar)
}

/// Returns the shape of a domain or a composite type. The recursion ends, because no type can contain itself.
fn find_defined(entry: &Entry, contents: &Contents) -> ValueShape {
    match entry.read_type() {
        Some(TypeDefinition::Domain(base)) => find_shape(base, contents),
        Some(TypeDefinition::Composite(fields)) => {
            let shapes = fields.into_iter().map(|text| find_shape(text, contents));
            ValueShape::Record(shapes.collect())
        }
        Some(TypeDefinition::Enum(_)) | None => ValueShape::Plain,
    }
}
