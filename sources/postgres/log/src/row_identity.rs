//! Finds the key under which the log changes a stored row.

use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::value_shape::{ScalarKind, ValueForm, ValueShape, convert_row};
use holdfast_types::Fault;
use std::collections::BTreeMap;

use crate::key::{Key, key_into};
use crate::multiset::content_key;

/// Says which changes are a stored row's own.
#[derive(Debug, Clone)]
pub struct RowIdentity {
    /// The indexes of the key's columns. Without any, all values identify a row.
    key: Vec<usize>,
    /// The shapes of the columns, if the log has the canonical form of a value that identifies a row,
    /// and the row may have another. All other columns count as plain.
    shapes: Option<Vec<ValueShape>>,
}

/// The memory that finding a key reuses.
#[derive(Debug, Default)]
pub struct KeyBuffers {
    row: Vec<u8>,
    key: Vec<u8>,
}

impl RowIdentity {
    /// Creates the identity of a table's rows, given the `recorded` shapes of its database.
    pub fn new(
        layout: &Layout,
        plugin: Plugin,
        recorded: Option<&BTreeMap<Oid, ValueShape>>,
    ) -> Self {
        let shape_of = |(place, column)| {
            let identifies = layout.key.is_empty() || layout.key.contains(&place);
            if identifies && plugin.prints_text() {
                ValueShape::of_column(column, recorded)
            } else {
                ValueShape::Plain
            }
        };
        let shapes: Vec<_> = layout.columns.iter().enumerate().map(shape_of).collect();
        let is_plain = shapes.iter().all(|shape| *shape == ValueShape::Plain);
        Self {
            key: layout.key.clone(),
            shapes: (!is_plain).then_some(shapes),
        }
    }

    /// Returns a validated tuple with the identifying values as the log has them.
    pub fn convert<'a>(&self, row: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
        let shapes = self.shapes.as_deref();
        let converted =
            shapes.and_then(|shapes| convert_row(row, shapes, ValueForm::Canonical, buffer));
        converted.unwrap_or(row)
    }

    /// Returns the bytes of a validated tuple's key.
    pub fn find_key<'a>(&self, row: &[u8], buffers: &'a mut KeyBuffers) -> Result<&'a [u8], Fault> {
        let row = self.convert(row, &mut buffers.row);
        if self.key.is_empty() {
            buffers.key.clear();
            buffers.key.extend_from_slice(content_key(row)?.bytes());
        } else {
            key_into(row, &self.key, &mut buffers.key)?;
        }
        Ok(&buffers.key)
    }

    /// Returns the numbers of the key's parts that the log cuts at a zero byte, or `None` if it may
    /// change a part in any other way.
    pub fn list_text_parts(&self) -> Option<Vec<usize>> {
        let shapes = self.shapes.as_deref().unwrap_or_default();
        let mut parts = Vec::new();
        for (part, column) in self.key.iter().enumerate() {
            match shapes.get(*column) {
                None | Some(ValueShape::Plain) => {}
                Some(ValueShape::Scalar(ScalarKind::Text)) => parts.push(part),
                Some(_) => return None,
            }
        }
        Some(parts)
    }

    /// Returns the key of a validated tuple.
    pub fn key_of(&self, row: &[u8]) -> Result<Key, Fault> {
        let mut buffers = KeyBuffers::default();
        self.find_key(row, &mut buffers)?;
        Ok(Key::from_own(buffers.key.into()))
    }
}
