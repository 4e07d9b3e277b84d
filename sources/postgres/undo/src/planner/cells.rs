//! The hashes of a row's values. They let rows be compared across changes of their table's columns.

use holdfast_postgres_log::fold::Op;
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::Fault;
use twox_hash::XxHash3_64;

/// A column's number, and the hash of its value.
pub(crate) type Cell = (i16, u64);

pub(crate) fn list_cells<'a>(
    columns: &'a [Column],
    row: &'a Tuple,
) -> impl Iterator<Item = Cell> + 'a {
    let fields = columns.iter().zip(row.fields());
    fields.filter_map(|(column, field)| match field {
        Field::Unchanged => None,
        Field::Null => Some((column.attnum, 0)),
        Field::Value(value) => Some((column.attnum, XxHash3_64::oneshot(value))),
    })
}

pub(crate) fn encode_cells(cells: impl IntoIterator<Item = Cell>) -> Result<Op, Fault> {
    let mut bytes = Vec::new();
    for (attnum, hash) in cells {
        bytes.extend(attnum.to_be_bytes());
        bytes.extend(hash.to_be_bytes());
    }
    let row = Tuple::build([Field::Value(&bytes)].into_iter())?;
    Ok(Op::Put { row, origin: None })
}

pub(crate) fn decode_cells(row: &Tuple) -> impl Iterator<Item = Cell> {
    let bytes = match row.fields().next() {
        Some(Field::Value(bytes)) => bytes,
        _ => &[],
    };
    let cells = bytes.as_chunks::<10>().0.iter();
    cells.map(|&[high, low, ref hash @ ..]| {
        (i16::from_be_bytes([high, low]), u64::from_be_bytes(*hash))
    })
}
