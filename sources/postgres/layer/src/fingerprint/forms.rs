//! The value shapes of a table's columns in one database.

use holdfast_postgres_log::key::key_into;
use holdfast_postgres_server::identifier::{Spelling, literal, qualified};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_server::value_shape::{ValueForm, ValueShape, convert_row, read_shapes};
use holdfast_types::{Fault, RowSum};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::TableSum;

/// Describes how to sum a table's rows: the shapes of its columns, and which form the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowForms {
    pub shapes: Vec<ValueShape>,
    /// The shapes that pad the columns. Empty if no column is padded.
    paddings: Vec<ValueShape>,
    key: Vec<usize>,
    has_oids: bool,
    is_plain: bool,
    /// Whether rows are only counted.
    pub only_counts: bool,
}

/// The memory that summing a row reuses.
#[derive(Debug, Default)]
pub struct SumBuffers {
    key: Vec<u8>,
    neutral: Vec<u8>,
    comparable: Vec<u8>,
    padded: Vec<u8>,
}

impl RowForms {
    /// Creates the forms of a layout, whose binary columns have these shapes.
    pub fn new(layout: &Layout, shape_of: impl Fn(&Column) -> ValueShape) -> Self {
        let shapes: Vec<_> = layout
            .columns
            .iter()
            .map(|column| {
                if column.as_text {
                    ValueShape::Plain
                } else {
                    shape_of(column)
                }
            })
            .collect();
        let mut paddings: Vec<_> = layout.columns.iter().map(ValueShape::of_padding).collect();
        if paddings.iter().all(|shape| *shape == ValueShape::Plain) {
            paddings.clear();
        }
        Self {
            paddings,
            key: layout.key.clone(),
            has_oids: shapes.iter().any(ValueShape::has_oids),
            is_plain: shapes.iter().all(|shape| *shape == ValueShape::Plain),
            only_counts: false,
            shapes,
        }
    }

    /// Reads the forms of a table in the session's database. They also apply to rows from another
    /// database.
    ///
    /// # Errors
    /// `NotFound` if a column of the layout is missing, or a server error.
    pub async fn read(
        session: &Session,
        layout: &Layout,
        schema: &str,
        table: &str,
    ) -> Result<Self, Fault> {
        let mut all = Self::read_all(session, &[(layout, schema, table)]).await?;
        all.pop()
            .ok_or_else(|| Fault::internal("a table has no forms"))
    }

    /// Like [`read`](Self::read), for several tables at once, each with its schema and name.
    ///
    /// # Errors
    /// The same as `read`.
    pub async fn read_all(
        session: &Session,
        tables: &[(&Layout, &str, &str)],
    ) -> Result<Vec<Self>, Fault> {
        let types = read_column_types(session, tables).await?;
        let shapes = read_shapes(session, types.values().copied().collect()).await?;
        let mut all = Vec::with_capacity(tables.len());
        for (place, (layout, schema, table)) in tables.iter().enumerate() {
            let find = |column: &Column| shapes.get(types.get(&(place, column.attnum))?);
            if let Some(column) = layout.columns.iter().find(|column| find(column).is_none()) {
                return Err(missing(schema, table, &column.name));
            }
            all.push(Self::new(layout, |column| {
                find(column).cloned().unwrap_or(ValueShape::Plain)
            }));
        }
        Ok(all)
    }

    /// Reads the forms of several tables whose layouts describe them exactly in the session's
    /// database.
    ///
    /// # Errors
    /// The query fails.
    pub async fn of_layouts(
        session: &Session,
        layouts: &[Arc<Layout>],
    ) -> Result<Vec<Self>, Fault> {
        let columns = layouts.iter().flat_map(|layout| &layout.columns);
        let shapes = read_shapes(session, columns.map(|column| column.type_oid).collect()).await?;
        let shape_of = |column: &Column| {
            let shape = shapes.get(&column.type_oid);
            shape.cloned().unwrap_or(ValueShape::Plain)
        };
        Ok(layouts
            .iter()
            .map(|layout| Self::new(layout, shape_of))
            .collect())
    }

    /// Returns forms that only count rows.
    pub fn counting() -> Self {
        Self {
            shapes: Vec::new(),
            paddings: Vec::new(),
            key: Vec::new(),
            has_oids: false,
            is_plain: true,
            only_counts: true,
        }
    }

    /// Adds a row's key and values to `sum`, as they are stored. The key is empty if the table has
    /// none.
    ///
    /// # Errors
    /// `Corrupted` if the row does not match these forms.
    pub fn add(&self, sum: &mut RowSum, row: &Tuple) -> Result<(), Fault> {
        self.add_stored(sum, row.bytes(), &mut SumBuffers::default())
    }

    /// Like [`add`](Self::add), for the bytes of a validated tuple.
    ///
    /// # Errors
    /// `Corrupted` if the row does not match these forms.
    pub fn add_stored(
        &self,
        sum: &mut RowSum,
        row: &[u8],
        buffers: &mut SumBuffers,
    ) -> Result<(), Fault> {
        let neutral = self.make_neutral(row, &mut buffers.neutral)?;
        self.add_bytes(sum, neutral, &mut buffers.key)
    }

    /// Adds a validated tuple to `sum`, both as it is stored and in its canonical form.
    ///
    /// # Errors
    /// `Corrupted` if the row does not match these forms.
    pub fn add_row(
        &self,
        sum: &mut TableSum,
        row: &[u8],
        buffers: &mut SumBuffers,
    ) -> Result<(), Fault> {
        if self.only_counts {
            sum.stored.rows.0 += 1;
            return Ok(());
        }
        let neutral = self.make_neutral(row, &mut buffers.neutral)?;
        let comparable = self.make_comparable(row, &mut buffers.comparable)?;
        if !self.paddings.is_empty() {
            let padded = convert_row(
                comparable,
                &self.paddings,
                ValueForm::Comparable,
                &mut buffers.padded,
            );
            let padded = padded.unwrap_or(comparable);
            if sum.padded.is_some() || !std::ptr::eq(padded, comparable) && padded != comparable {
                let earlier = sum.padded();
                self.add_bytes(sum.padded.insert(earlier), padded, &mut buffers.key)?;
            }
        }
        if sum.canonical.is_some() || !std::ptr::eq(comparable, neutral) && comparable != neutral {
            let canonical = sum.canonical.get_or_insert(sum.stored);
            self.add_bytes(canonical, comparable, &mut buffers.key)?;
        }
        self.add_bytes(&mut sum.stored, neutral, &mut buffers.key)
    }

    /// Returns a validated tuple in the form in which equal rows have equal bytes.
    pub fn make_comparable<'a>(
        &self,
        row: &'a [u8],
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], Fault> {
        if self.is_plain {
            return Ok(row);
        }
        convert_row(row, &self.shapes, ValueForm::Comparable, buffer).ok_or_else(malformed)
    }

    fn make_neutral<'a>(&self, row: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Fault> {
        if !self.has_oids {
            return Ok(row);
        }
        convert_row(row, &self.shapes, ValueForm::Neutral, buffer).ok_or_else(malformed)
    }

    fn add_bytes(&self, sum: &mut RowSum, row: &[u8], key: &mut Vec<u8>) -> Result<(), Fault> {
        key.clear();
        if !self.key.is_empty() {
            key_into(row, &self.key, key)?;
        }
        sum.add(key, row);
        Ok(())
    }
}

/// Reads the types that the tables' columns have now, by the table's index and the layout's number
/// for the column.
async fn read_column_types(
    session: &Session,
    tables: &[(&Layout, &str, &str)],
) -> Result<BTreeMap<(usize, i16), Oid>, Fault> {
    let spelling = session.spelling();
    let mut names = Vec::new();
    let mut columns = Vec::new();
    for (place, (layout, schema, table)) in tables.iter().enumerate() {
        names.push(text(spelling, &qualified(schema, table)));
        for column in &layout.columns {
            let name = text(spelling, &column.name);
            columns.push(format!("({place}, {}, {name})", column.attnum));
        }
    }
    let mut types = BTreeMap::new();
    if columns.is_empty() {
        return Ok(types);
    }
    let sql = format!(
        include_str!("forms/column_types.sql"),
        columns = columns.join(", "),
        tables = names.join(", ")
    );
    for row in query_rows(session, "cannot read the formats of columns", &sql).await? {
        types.insert(
            (row.number("table_index")?, row.number("attnum")?),
            row.oid("type_oid")?,
        );
    }
    Ok(types)
}

fn malformed() -> Fault {
    Fault::corrupted("a value does not match the format of its column's type")
}

fn missing(schema: &str, table: &str, column: &str) -> Fault {
    Fault::not_found(format!(
        "{}.{} has no column {}",
        schema.escape_debug(),
        table.escape_debug(),
        column.escape_debug()
    ))
}

/// Quotes a string literal. This also works in sessions whose encoding is not UTF-8.
pub(super) fn text(spelling: Spelling, value: &str) -> String {
    if spelling == Spelling::Direct || value.is_ascii() {
        return literal(value);
    }
    let escaped: String = value
        .chars()
        .map(|letter| match letter {
            '\'' => "''".to_owned(),
            '\\' => "\\\\".to_owned(),
            _ if letter.is_ascii() => letter.to_string(),
            _ => format!("\\+{:06X}", u32::from(letter)),
        })
        .collect();
    format!("U&'{escaped}'")
}
