//! Loads the values that binary input rejects, although text input accepts them.
//!
//! They go into a temporary table in another form, and a statement moves them on.

use bytes::{Bytes, BytesMut};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::{literal, parse_as};
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::tuple::{Field, Tuple, fields_of};
use holdfast_postgres_server::value_shape::{ScalarKind, ValueForm, ValueShape, convert_row};
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;

const GEOMETRY: ValueShape = ValueShape::Scalar(ScalarKind::Geometry);

/// How a column's values reach their table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detour {
    /// The values are loaded unchanged.
    None,
    /// The values are loaded as text, and then cast.
    Text,
    /// The values may contain these placeholders, which are removed from their text.
    Placeholders(Vec<String>),
}

impl Detour {
    /// Returns the expression that gives the value of the temporary table's column `name`.
    pub fn convert(&self, name: &str, type_name: &str) -> String {
        match self {
            Self::None => name.to_owned(),
            Self::Text => parse_as(name, type_name),
            Self::Placeholders(placeholders) => {
                let text = format!("{name}::pg_catalog.text");
                let cleaned = placeholders.iter().fold(text.clone(), |text, placeholder| {
                    format!("pg_catalog.replace({text}, {}, '')", literal(placeholder))
                });
                let is_clean =
                    format!("{cleaned} OPERATOR(pg_catalog.=) {text} COLLATE pg_catalog.\"C\"");
                format!(
                    "(CASE WHEN {is_clean} THEN {name} ELSE {} END)",
                    parse_as(&cleaned, type_name)
                )
            }
        }
    }
}

/// Converts the rows of one table, so that the server accepts all their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadableValues {
    /// The shape of each column. If the list is empty, rows stay unchanged.
    shapes: Vec<ValueShape>,
}

impl LoadableValues {
    pub fn new(shapes: Vec<ValueShape>) -> Self {
        Self { shapes }
    }

    /// Returns the detour of each column.
    pub fn list_detours(&self, columns: &[Column]) -> Vec<Detour> {
        let choose = |(place, column): (usize, &Column)| {
            let shape = self.shapes.get(place).unwrap_or(&ValueShape::Plain);
            let placeholders = shape.list_placeholders();
            if column.as_text || *shape == GEOMETRY {
                Detour::Text
            } else if placeholders.is_empty() {
                Detour::None
            } else {
                Detour::Placeholders(placeholders)
            }
        };
        columns.iter().enumerate().map(choose).collect()
    }

    /// Gives stored rows the form that their detours expect. Blocking.
    pub fn convert(&self, block: RowBlock) -> Result<RowBlock, Fault> {
        if self.shapes.iter().all(|shape| *shape == ValueShape::Plain) {
            return Ok(block);
        }
        let has_geometry = self.shapes.contains(&GEOMETRY);
        let mut bytes = BytesMut::with_capacity(block.bytes.len());
        let mut buffer = Vec::new();
        for row in rows_of(&block.bytes, self.shapes.len()) {
            let row = row?;
            // The server says what is wrong with a value that does not have its shape.
            let row =
                convert_row(row, &self.shapes, ValueForm::Loadable, &mut buffer).unwrap_or(row);
            if has_geometry {
                bytes.extend_from_slice(self.print_geometries(row)?.bytes());
            } else {
                bytes.extend_from_slice(row);
            }
        }
        Ok(RowBlock {
            bytes: bytes.freeze(),
            rows: block.rows,
        })
    }

    fn print_geometries(&self, row: &[u8]) -> Result<Tuple, Fault> {
        let texts = fields_of(row).zip(&self.shapes).map(|pair| match pair {
            (Field::Value(value), shape) if *shape == GEOMETRY => {
                Some(format!("{:x}", Bytes::copy_from_slice(value)))
            }
            _ => None,
        });
        let texts: Vec<_> = texts.collect();
        let fields = fields_of(row).zip(&texts).map(|(field, text)| match text {
            Some(text) => Field::Value(text.as_bytes()),
            None => field,
        });
        Tuple::build(fields.collect::<Vec<_>>().into_iter())
    }
}
