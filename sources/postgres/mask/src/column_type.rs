//! Says what a column holds, as far as masks care. A domain counts as its base type.

use holdfast_postgres_schema::definition::{TypeDefinition, take_type_name};
use holdfast_postgres_schema::{Archive, Entry, Kind};
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};
use std::collections::BTreeMap;

/// The type of a value, or of an array's elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ValueType {
    Text,
    /// `character(n)`.
    PaddedText,
    Json,
    Jsonb,
    Xml,
    /// An `ltree`.
    Labels,
    /// An integer with this many bytes.
    Integer(usize),
    Money,
    Numeric,
    Real,
    Double,
    Date,
    Time,
    ZonedTime,
    Timestamp,
    Interval,
    /// A range of days or times.
    Period,
    /// Any other range.
    Range,
    Uuid,
    Bytes,
    Bits,
    Address,
    Network,
    /// A MAC address with this many bytes.
    DeviceAddress(usize),
    Point,
    Line,
    /// Any other shape, or half-precision vector. Its numbers follow so many bytes.
    Coordinates {
        header: usize,
    },
    /// A shape of PostGIS.
    Geometry,
    /// A vector of pgvector.
    Vector,
    Composite,
    Boolean,
    /// An enum, with its labels.
    Enum(Vec<String>),
    /// A type whose values begin with the number of their entries, such as `tsvector` or `hstore`.
    Entries,
    /// A type without a binary format. Its values travel as text.
    Printed,
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnType {
    pub(crate) value: ValueType,
    pub(crate) is_array: bool,
    /// The numbers in its parentheses, such as a length, or a precision and a scale.
    pub(crate) modifiers: Vec<usize>,
}

/// The types that a database has defined, by their names without quotes.
pub(crate) struct DefinedTypes<'a>(BTreeMap<String, &'a Entry>);

impl<'a> DefinedTypes<'a> {
    pub(crate) fn new(archive: &'a Archive) -> Self {
        let types = archive
            .entries
            .iter()
            .filter(|entry| entry.kind() == Kind::Type);
        let name = |entry: &Entry| {
            format!(
                "{}.{}",
                entry.schema.as_deref().unwrap_or_default(),
                entry.name
            )
        };
        Self(types.map(|entry| (name(entry), entry)).collect())
    }

    pub(crate) fn find_type(&self, column: &Column) -> ColumnType {
        if column.as_text {
            return ColumnType::of(ValueType::Printed);
        }
        self.read_type(&column.type_name)
    }

    /// Returns what follows the name of a column's domain: its base type and its checks.
    pub(crate) fn find_domain(&self, column: &Column) -> Option<&'a str> {
        match self
            .0
            .get(&take_type_name(&column.type_name))?
            .read_type()?
        {
            TypeDefinition::Domain(body) => body.split(";\n").next(),
            TypeDefinition::Enum(_) | TypeDefinition::Composite(_) => None,
        }
    }

    /// Reads the type whose name begins some SQL.
    fn read_type(&self, sql: &str) -> ColumnType {
        let ends = ["\n", ";", "COLLATE", "CONSTRAINT", "DEFAULT", "NOT"];
        let tokens: Vec<&str> = split_tokens(sql)
            .take_while(|token| !ends.contains(token))
            .collect();
        let is_array = tokens.contains(&"[");
        let name = take_type_name(sql);
        let name = name.trim_end_matches("[]");
        let mut found = match self.0.get(name).and_then(|entry| entry.read_type()) {
            Some(TypeDefinition::Domain(base)) => self.read_type(base),
            Some(TypeDefinition::Enum(labels)) => ColumnType::of(ValueType::Enum(
                labels.into_iter().filter_map(unquote).collect(),
            )),
            Some(TypeDefinition::Composite(_)) => ColumnType::of(ValueType::Composite),
            None => ColumnType {
                modifiers: tokens
                    .iter()
                    .filter_map(|token| token.parse().ok())
                    .collect(),
                ..ColumnType::of(find_by_name(name, &tokens))
            },
        };
        if is_array && found.is_array {
            found.value = ValueType::Other;
        }
        found.is_array |= is_array;
        found
    }
}

fn find_by_name(name: &str, words: &[&str]) -> ValueType {
    match name {
        "character" | "bpchar" if !words.contains(&"varying") => ValueType::PaddedText,
        "text" | "character" => ValueType::Text,
        "json" => ValueType::Json,
        "jsonb" => ValueType::Jsonb,
        "smallint" => ValueType::Integer(2),
        "integer" => ValueType::Integer(4),
        "bigint" => ValueType::Integer(8),
        "money" => ValueType::Money,
        "xml" => ValueType::Xml,
        "numeric" => ValueType::Numeric,
        "real" => ValueType::Real,
        "double" => ValueType::Double,
        "date" => ValueType::Date,
        "time" if words.contains(&"with") => ValueType::ZonedTime,
        "time" => ValueType::Time,
        "timestamp" => ValueType::Timestamp,
        "uuid" => ValueType::Uuid,
        "bytea" => ValueType::Bytes,
        "inet" => ValueType::Address,
        "boolean" => ValueType::Boolean,
        "interval" => ValueType::Interval,
        "daterange" | "tsrange" | "tstzrange" => ValueType::Period,
        "int4range" | "int8range" | "numrange" => ValueType::Range,
        "bit" => ValueType::Bits,
        "cidr" => ValueType::Network,
        "macaddr" => ValueType::DeviceAddress(6),
        "macaddr8" => ValueType::DeviceAddress(8),
        "point" => ValueType::Point,
        "line" => ValueType::Line,
        "box" | "circle" | "lseg" => ValueType::Coordinates { header: 0 },
        "polygon" => ValueType::Coordinates { header: 4 },
        "path" => ValueType::Coordinates { header: 5 },
        "tsquery" | "tsvector" => ValueType::Entries,
        _ => match name.rsplit_once('.') {
            None if name.ends_with("multirange") => ValueType::Entries,
            Some((_, "citext")) => ValueType::Text,
            Some((_, "geography" | "geometry")) => ValueType::Geometry,
            Some((_, "halfvec")) => ValueType::Coordinates { header: 4 },
            Some((_, "hstore")) => ValueType::Entries,
            Some((_, "ltree")) => ValueType::Labels,
            Some((_, "vector")) => ValueType::Vector,
            _ => ValueType::Other,
        },
    }
}

impl ColumnType {
    pub(crate) fn of(value: ValueType) -> Self {
        Self {
            value,
            is_array: false,
            modifiers: Vec::new(),
        }
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.value, ValueType::Text | ValueType::PaddedText)
    }

    pub(crate) fn has_scramble(&self) -> bool {
        use ValueType::{Entries, Interval, Line, Other, Printed, Range};
        !self.is_choice()
            && !self.is_emptied_by_value()
            && !matches!(
                self.value,
                Entries | Interval | Line | Other | Printed | Range
            )
    }

    /// Whether the empty form of an element depends on the real one.
    pub(crate) fn is_emptied_by_value(&self) -> bool {
        use ValueType::{Composite, Coordinates, Geometry};
        matches!(self.value, Composite | Coordinates { .. } | Geometry)
    }

    pub(crate) fn may_have_json(&self) -> bool {
        self.is_text() || matches!(self.value, ValueType::Json | ValueType::Jsonb)
    }

    /// Whether the definition itself lists all values.
    pub(crate) fn is_choice(&self) -> bool {
        matches!(self.value, ValueType::Boolean | ValueType::Enum(_))
    }

    /// Whether a text of this many characters fits.
    pub(crate) fn has_room(&self, length: usize) -> bool {
        self.modifiers.first().is_none_or(|limit| length <= *limit)
    }

    /// Appends the spaces that the server would add to a text of this many characters.
    pub(crate) fn pad(&self, length: usize, out: &mut Vec<u8>) {
        if let (ValueType::PaddedText, Some(limit)) = (&self.value, self.modifiers.first()) {
            out.resize(out.len() + limit.saturating_sub(length), b' ');
        }
    }
}
