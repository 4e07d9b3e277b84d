//! Reads the shapes of types from the system catalogs.

use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::{ScalarKind, ValueShape};
use crate::layout::{Layout, Oid};
use crate::session::Session;
use crate::text_row::query_rows;

/// The maximum nesting depth of types to follow. PostgreSQL does not allow a type to contain
/// itself.
const MAX_NESTING_DEPTH: u32 = 32;

/// A type, with the OIDs of its parts.
enum TypeStructure {
    Base(Option<ScalarKind>),
    Domain(Oid),
    Array(Oid),
    Record(Vec<Oid>),
    Range(Oid),
    Multirange(Oid),
}

/// Reads the shapes of some types. A type that does not exist counts as plain.
///
/// # Errors
/// A query fails.
pub async fn read_shapes(
    session: &Session,
    types: BTreeSet<Oid>,
) -> Result<BTreeMap<Oid, ValueShape>, Fault> {
    let mut structures = BTreeMap::new();
    let mut unread = types.clone();
    unread.retain(|oid| ValueShape::of_built_in(*oid).is_none());
    while !unread.is_empty() {
        let list: Vec<_> = unread.iter().map(ToString::to_string).collect();
        let sql = format!(
            include_str!("read/type_structures.sql"),
            oids = list.join(", ")
        );
        unread.clear();
        for row in query_rows(session, "cannot read types", &sql).await? {
            let parts = row.text("parts");
            let parts = parts
                .split_whitespace()
                .filter_map(|part| part.parse().ok());
            let parts: Vec<_> = parts.map(Oid).filter(|oid| *oid != Oid(0)).collect();
            unread.extend(&parts);
            let structure = match (row.text("kind").as_str(), parts.as_slice()) {
                ("d", [base]) => TypeStructure::Domain(*base),
                ("a", [element]) => TypeStructure::Array(*element),
                ("r", [bound]) => TypeStructure::Range(*bound),
                ("m", [range]) => TypeStructure::Multirange(*range),
                ("c", _) => TypeStructure::Record(parts),
                _ => TypeStructure::Base(ScalarKind::of_function(&row.text("send_function"))),
            };
            structures.insert(row.oid("oid")?, structure);
        }
        unread
            .retain(|oid| !structures.contains_key(oid) && ValueShape::of_built_in(*oid).is_none());
    }
    let shapes = types.into_iter();
    Ok(shapes
        .map(|oid| (oid, build_shape(oid, &structures, 0)))
        .collect())
}

/// Reads the shapes that a catalog records for the types of some tables.
///
/// # Errors
/// A query fails.
pub async fn read_recorded_shapes(
    session: &Session,
    layouts: impl Iterator<Item = &Layout>,
) -> Result<BTreeMap<Oid, ValueShape>, Fault> {
    let columns = layouts.flat_map(|layout| &layout.columns);
    let types = columns
        .filter(|column| !column.as_text)
        .map(|column| column.type_oid);
    let types = types.filter(|oid| ValueShape::of_built_in(*oid).is_none());
    let mut shapes = read_shapes(session, types.collect()).await?;
    shapes.retain(|_, shape| *shape != ValueShape::Plain);
    Ok(shapes)
}

fn build_shape(oid: Oid, structures: &BTreeMap<Oid, TypeStructure>, depth: u32) -> ValueShape {
    let structure = match structures.get(&oid) {
        Some(structure) if depth < MAX_NESTING_DEPTH => structure,
        _ => return ValueShape::of_built_in(oid).unwrap_or(ValueShape::Plain),
    };
    let build = |part: &Oid| build_shape(*part, structures, depth + 1);
    // A range has other forms only if its bounds do.
    let wrap = |part, outer: fn(Box<ValueShape>) -> ValueShape| match build(part) {
        ValueShape::Plain => ValueShape::Plain,
        inner => outer(Box::new(inner)),
    };
    match structure {
        TypeStructure::Base(kind) => kind.map_or(ValueShape::Plain, ValueShape::Scalar),
        TypeStructure::Domain(base) => build(base),
        TypeStructure::Array(element) => ValueShape::Array(Box::new(build(element))),
        TypeStructure::Record(fields) => ValueShape::Record(fields.iter().map(build).collect()),
        TypeStructure::Range(bound) => wrap(bound, ValueShape::Range),
        TypeStructure::Multirange(range) => wrap(range, ValueShape::Multirange),
    }
}
