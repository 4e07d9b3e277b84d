//! The server's types.

use std::collections::BTreeMap;

use crate::session::{Session, SqlError};

pub(crate) type Oid = u32;

/// Describes the types `t`, with a row for each part. A condition and [`ORDER`] must follow.
pub(crate) const QUERY: &str = "
    SELECT t.oid, format_type(t.oid, -1), t.typarray,
        CASE WHEN t.oid = e.typarray THEN 'a' ELSE t.typtype::text END,
        coalesce(a.atttypid, r.rngsubtype, m.rngtypid, nullif(t.typbasetype, 0), t.typelem),
        coalesce(quote_ident(a.attname), quote_literal(l.enumlabel)),
        t.typmodin <> 0, t.typsubscript <> 0
    FROM pg_type t
    LEFT JOIN pg_type e ON e.oid = t.typelem
    LEFT JOIN pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
    LEFT JOIN pg_enum l ON l.enumtypid = t.oid
    LEFT JOIN pg_range r ON r.rngtypid = t.oid
    LEFT JOIN pg_range m ON m.rngmultitypid = t.oid";

pub(crate) const ORDER: &str = "ORDER BY t.oid, a.attnum, l.enumsortorder";

#[derive(Debug, Clone)]
pub(crate) struct DataType {
    pub(crate) name: String,
    pub(crate) shape: Shape,
    /// The type of its arrays, if there is one.
    pub(crate) array: Option<Oid>,
    /// Whether it takes a modifier, such as a length.
    pub(crate) has_modifier: bool,
    /// The type of the parts that a subscript assigns to, if it is no array but has such parts.
    pub(crate) subscript: Option<Subscript>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Subscript {
    /// By a number, to a value of this type.
    Element(Oid),
    /// By a key.
    Key,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shape {
    Base,
    Pseudo,
    Array(Oid),
    Domain(Oid),
    Range(Oid),
    Multirange(Oid),
    /// The labels, as literals.
    Enum(Vec<String>),
    Composite(Vec<Field>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) data_type: Oid,
}

pub(crate) type Types = BTreeMap<Oid, DataType>;

/// Whether `initdb` has created an object.
pub(crate) fn is_built_in(oid: Oid) -> bool {
    oid < 16384
}

pub(crate) fn parse_oid(text: &str) -> Oid {
    text.parse().expect("the server prints an OID as a number")
}

/// Runs a statement that gives the rows of [`QUERY`].
pub(crate) fn read(session: &Session, sql: &str) -> Result<Types, SqlError> {
    let mut types = Types::new();
    for [oid, name, array, kind, part, part_name, modifier, subscript] in session.rows(sql)? {
        let part = parse_oid(&part);
        let shape = match kind.as_str() {
            "a" => Shape::Array(part),
            "b" => Shape::Base,
            "c" => Shape::Composite(Vec::new()),
            "d" => Shape::Domain(part),
            "e" => Shape::Enum(Vec::new()),
            "m" => Shape::Multirange(part),
            "r" => Shape::Range(part),
            _ => Shape::Pseudo,
        };
        let has_parts = subscript == "t" && shape == Shape::Base;
        let subscript = match part {
            0 => Subscript::Key,
            element => Subscript::Element(element),
        };
        let data_type = types.entry(parse_oid(&oid)).or_insert(DataType {
            name,
            shape,
            array: Some(parse_oid(&array)).filter(|oid| *oid != 0),
            has_modifier: modifier == "t",
            subscript: has_parts.then_some(subscript),
        });
        match &mut data_type.shape {
            _ if part_name.is_empty() => {}
            Shape::Enum(labels) => labels.push(part_name),
            Shape::Composite(fields) => fields.push(Field {
                name: part_name,
                data_type: part,
            }),
            _ => {}
        }
    }
    Ok(types)
}
