//! Finds in the schema what a layer does not record about types: their shapes in the layers of earlier
//! releases, and those of generated columns.

use crate::contents::Contents;
use holdfast_postgres_schema::Entry;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::value_shape::{ScalarKind, ValueShape};

/// Returns the shape of a type, as far as loading its values depends on it. Its name may be followed
/// by the rest of a definition.
pub(crate) fn find_shape(text: &str, contents: &Contents) -> ValueShape {
    let name = take_name(text);
    if let Some(element) = name.strip_suffix("[]") {
        return ValueShape::Array(Box::new(find_named(element, contents)));
    }
    find_named(&name, contents)
}

/// Whether a generated column may have a type without binary input. A binary `COPY` wants that of
/// every column, even of one that it does not fill. `table` is the entry that creates the table.
pub(crate) fn may_reject_binary(layout: &Layout, table: Option<&Entry>) -> bool {
    layout.generated.iter().any(|column| {
        let start = format!("\n    {} ", quote(column));
        // A table's definition leaves out the columns that it inherits.
        let Some((_, rest)) = table.and_then(|entry| entry.definition.split_once(&start)) else {
            return true;
        };
        // Only built-in types have no schema.
        let name = take_name(rest);
        name == "aclitem" || name.contains('.')
    })
}

/// Returns the first word of a text, without quotes and without what it has in parentheses.
fn take_name(text: &str) -> String {
    let mut name = String::new();
    let mut is_quoted = false;
    let mut depth = 0_usize;
    for letter in text.trim_start().chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => name.push(letter),
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            ' ' | '\n' | ',' | ';' => break,
            _ => name.push(letter),
        }
    }
    name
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
    let Some((_, body)) = entry.definition.split_once("\" AS ") else {
        return ValueShape::Plain;
    };
    if entry.label == "DOMAIN" {
        return find_shape(body, contents);
    }
    let Some((fields, _)) = body
        .strip_prefix('(')
        .and_then(|rest| rest.split_once("\n);"))
    else {
        return ValueShape::Plain;
    };
    let fields = fields.split("\n\t").skip(1);
    let types = fields.filter_map(|field| Some(field.split_once("\" ")?.1));
    ValueShape::Record(types.map(|text| find_shape(text, contents)).collect())
}
