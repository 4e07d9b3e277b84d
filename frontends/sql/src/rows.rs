//! The result rows of statements.

use holdfast_types::Timestamp;

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnType {
    Bool,
    Int,
    Float,
    Text,
    /// An instant.
    Time,
    /// A time span.
    Interval,
    Json,
    TextArray,
}

/// A column's name and type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResultColumn {
    pub(crate) name: String,
    pub(crate) kind: ColumnType,
}

impl ResultColumn {
    pub(crate) fn new(name: impl Into<String>, kind: ColumnType) -> Self {
        Self {
            name: name.into(),
            kind,
        }
    }
}

/// Builds columns from names and types.
pub(crate) fn columns(list: &[(&str, ColumnType)]) -> Vec<ResultColumn> {
    let column = |(name, kind): &(&str, ColumnType)| ResultColumn::new(*name, *kind);
    list.iter().map(column).collect()
}

/// A value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Time(Timestamp),
    /// A duration in microseconds.
    Interval(i64),
    /// Serialised JSON.
    Json(String),
    TextArray(Vec<String>),
}

impl Value {
    /// Returns text, or NULL if it is empty. The API uses an empty string for "none".
    pub(crate) fn some_text(text: impl Into<String>) -> Self {
        match text.into() {
            text if text.is_empty() => Self::Null,
            text => Self::Text(text),
        }
    }

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// Converts a count, saturating at the type's maximum.
    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Int(count.try_into().unwrap_or(i64::MAX))
    }

    /// Parses an RFC 3339 time from the API. Returns NULL if there is none.
    pub(crate) fn time(text: &str) -> Self {
        text.parse().map_or(Self::Null, Self::Time)
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }
}

/// Rows that share the same columns.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Rows {
    pub(crate) columns: Vec<ResultColumn>,
    pub(crate) rows: Vec<Vec<Value>>,
}

impl Rows {
    pub(crate) fn new(columns: Vec<ResultColumn>) -> Self {
        Self {
            columns,
            rows: Vec::new(),
        }
    }

    /// Adds a row, which must have a value for each column.
    pub(crate) fn push(&mut self, row: Vec<Value>) {
        debug_assert_eq!(row.len(), self.columns.len());
        self.rows.push(row);
    }
}
