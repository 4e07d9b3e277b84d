//! What a scan asks of each row: the columns of its key, followed by the whole row if that is recent.

use bytes::BytesMut;
use holdfast_postgres_log::pages::{composite_row, moved, select_list};
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::tuple::{Field, Tuple, fields_of};
use holdfast_types::Fault;

/// Returns the layout of a table that has only the key's columns.
pub(crate) fn narrow_to_key(layout: &Layout) -> Layout {
    Layout {
        columns: layout.key_columns().cloned().collect(),
        key: (0..layout.key.len()).collect(),
        ..layout.clone()
    }
}

/// Builds the select list. A row is recent if the transaction `recent_from` or a later one has written it.
pub(crate) fn scan_list(layout: &Layout, recent_from: u64, spelling: Spelling) -> String {
    format!(
        "{}, CASE WHEN {} THEN ROW({}) END",
        select_list(&narrow_to_key(layout), spelling),
        is_recent_condition(recent_from),
        select_list(layout, spelling),
    )
}

/// Returns the table's row, if a scanned row is recent.
pub(crate) fn parse_recent_row(layout: &Layout, scanned: &[u8]) -> Result<Option<Tuple>, Fault> {
    let Some(Field::Value(values)) = fields_of(scanned).nth(layout.key.len()) else {
        return Ok(None);
    };
    let mut bytes = BytesMut::with_capacity(values.len());
    composite_row(values, layout, &mut bytes).ok_or_else(|| moved(layout))?;
    Tuple::parse(bytes.freeze(), layout.columns.len()).map(Some)
}
