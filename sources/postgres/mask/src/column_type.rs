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
    /// An integer or an amount of money, with this many bytes.
    Integer(usize),
    Numeric,
    Real,
    Double,
    Date,
    Time,
    Timestamp,
    Uuid,
    Bytes,
    Address,
    Boolean,
    /// An enum, with its labels.
    Enum(Vec<String>),
    /// A `tsvector` or an `hstore`, whose values begin with the number of their entries.
    Entries,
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
            return ColumnType::of(ValueType::Other);
        }
        self.read_type(&column.type_name)
    }

    pub(crate) fn is_domain(&self, column: &Column) -> bool {
        let entry = self.0.get(&take_type_name(&column.type_name));
        matches!(
            entry.and_then(|entry| entry.read_type()),
            Some(TypeDefinition::Domain(_))
        )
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
            Some(TypeDefinition::Composite(_)) => ColumnType::of(ValueType::Other),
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
        "bigint" | "money" => ValueType::Integer(8),
        "numeric" => ValueType::Numeric,
        "real" => ValueType::Real,
        "double" => ValueType::Double,
        "date" => ValueType::Date,
        "time" if !words.contains(&"with") => ValueType::Time,
        "timestamp" => ValueType::Timestamp,
        "uuid" => ValueType::Uuid,
        "bytea" => ValueType::Bytes,
        "inet" => ValueType::Address,
        "boolean" => ValueType::Boolean,
        "tsvector" => ValueType::Entries,
        _ if name.ends_with(".hstore") => ValueType::Entries,
        _ if name.ends_with(".citext") => ValueType::Text,
        _ => ValueType::Other,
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
        !self.is_choice() && !matches!(self.value, ValueType::Entries | ValueType::Other)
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
