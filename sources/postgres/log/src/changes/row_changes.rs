//! Converts the cells of a change to a row and its keys.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::pgoutput::{Cell, OldRow};
use holdfast_postgres_server::test_decoding::LineAction;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::Fault;

use super::event::{ChangePosition, Event, RowChange};
use crate::key::Key;
use crate::multiset::change_key;

/// Converts a change of a table with a key.
pub(super) fn row_change(
    layout: &Layout,
    position: ChangePosition,
    old: Option<&OldRow>,
    new: Option<&[Cell]>,
) -> Result<Event, Fault> {
    let named = |fault: Fault| fault.context(layout.display_name());
    let old_key = old
        .map(|old| tuple(layout, old.cells(), None).and_then(|row| Key::of(&row, &layout.key)))
        .transpose()
        .map_err(named)?;
    let (key, old_key, new) = match new {
        None => (
            old_key.ok_or_else(|| out_of_order_error("a deletion has no key"))?,
            None,
            None,
        ),
        Some(cells) => {
            let row = tuple(layout, cells, old).map_err(named)?;
            let key = Key::of(&row, &layout.key).map_err(named)?;
            let old_key = old_key.filter(|old| *old != key);
            (key, old_key, Some(row))
        }
    };
    Ok(Event::Row(RowChange {
        relation: layout.oid,
        position,
        key,
        old_key,
        new,
    }))
}

/// Converts a change of a table without a key. It fails if the log lacks the row to remove.
pub(super) fn multiset_change(
    layout: &Layout,
    kind: LineAction,
    position: ChangePosition,
    old: Option<&OldRow>,
    new: Option<&[Cell]>,
) -> Result<Event, Fault> {
    let keyed = |cells, adds| {
        let row = tuple(layout, cells, None)?;
        if !row.is_whole() {
            return Err(out_of_order_error("a row lacks values"));
        }
        Ok::<_, Fault>((change_key(row.bytes(), adds, position)?, row))
    };
    let removed = match old {
        Some(old) if layout.logs_old_rows() => Some(keyed(old.cells(), false)?),
        _ => None,
    };
    let added = new.map(|cells| keyed(cells, true)).transpose()?;
    let (key, old_key, new) = match (kind, removed, added) {
        (LineAction::Insert, _, Some((key, row))) => (key, None, Some(row)),
        (LineAction::Update, Some((old, _)), Some((key, row))) => (key, Some(old), Some(row)),
        (LineAction::Delete, Some((old, _)), _) => (old, None, None),
        _ => return Err(out_of_order_error("a change has no old row")),
    };
    Ok(Event::Row(RowChange {
        relation: layout.oid,
        position,
        key,
        old_key,
        new,
    }))
}

/// Converts a row to its stored form. Unchanged values are taken from the old row, if it has them.
/// A value in an unplanned format, such as a `regclass` sent as a number, is marked as unchanged so
/// that it is reread.
fn tuple(layout: &Layout, cells: &[Cell], old: Option<&OldRow>) -> Result<Tuple, Fault> {
    if cells.len() != layout.columns.len() {
        return Err(out_of_order_error("a row has the wrong number of columns"));
    }
    let fields = layout
        .columns
        .iter()
        .zip(cells)
        .enumerate()
        .map(|(index, (column, cell))| {
            let cell = match (cell, old) {
                (Cell::Unchanged, Some(OldRow::Row(before))) => before.get(index).unwrap_or(cell),
                (Cell::Unchanged, Some(OldRow::Key(before))) if layout.key.contains(&index) => {
                    before.get(index).unwrap_or(cell)
                }
                _ => cell,
            };
            match cell {
                Cell::Null => Field::Null,
                Cell::Text(value) if column.as_text => Field::Value(value),
                Cell::Binary(value) if !column.as_text => Field::Value(value),
                Cell::Unchanged | Cell::Text(_) | Cell::Binary(_) => Field::Unchanged,
            }
        });
    Tuple::build(fields.collect::<Vec<_>>().into_iter())
}

pub(super) fn out_of_order_error(why: &str) -> Fault {
    Fault::corrupted(format!("the change stream is out of order: {why}"))
}
