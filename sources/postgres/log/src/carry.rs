//! Converts a table's stored rows to the layout after DDL that did not rewrite the table. This is
//! called *carrying* the rows.
//!
//! Columns are matched by number, never by name. A dropped column is removed. An added column gets
//! the value that the server gives to older rows, which is not always the column's default.

use bytes::{Bytes, BytesMut};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::{Field, Tuple, append_row, fields_of};
use holdfast_source::TupleBlock;
use holdfast_types::{Fault, fail_point};
use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;

use crate::fold::{FoldEntry, Op};

/// The bytes before the value in the binary form of an array with one element.
pub const ARRAY_HEADER: usize = 24;

/// The value of an added column in the rows that are older than the column. A column without an
/// `AddedValue` is null in those rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedValue {
    pub attnum: i16,
    /// In binary form.
    pub value: Vec<u8>,
}

/// Whether values keep their binary form when a column's type changes from `then` to `now` without
/// a rewrite.
pub fn keeps_form(then: Oid, now: Oid) -> bool {
    let is_text = |oid: Oid| [Type::TEXT.oid(), Type::VARCHAR.oid()].contains(&oid.0);
    then == now || is_text(then) && is_text(now)
}

/// Whether the layouts allow a table's rows to be carried. The caller must also check the table's
/// stamps.
pub fn can_carry(then: &Layout, last_generated: Option<i16>, now: &Layout) -> bool {
    let attnum = |column: &Column| column.attnum;
    // A column that is no longer generated looks like an added one, but its values were never stored.
    let last_generated = match last_generated {
        Some(last) => last,
        None if then.generated.is_empty() => 0,
        None => i16::MAX,
    };
    let newest = then.columns.last().map_or(0, attnum).max(last_generated);
    let has_source = |column: &Column| match then.column(column.attnum) {
        Some((_, old)) => {
            keeps_form(old.type_oid, column.type_oid) && old.as_text == column.as_text
        }
        None => column.attnum > newest && !column.as_text,
    };
    then.is_tracked()
        && now.is_tracked()
        && then.file_node == now.file_node
        && then
            .key_columns()
            .map(attnum)
            .eq(now.key_columns().map(attnum))
        && now.columns.iter().all(has_source)
}

/// Reads the values of the columns that `then` lacks, under the session's snapshot.
///
/// # Errors
/// The query fails.
pub async fn read_added_values(
    session: &Session,
    then: &Layout,
    now: &Layout,
) -> Result<Vec<AddedValue>, Fault> {
    const VALUES: &str =
        "SELECT attnum, pg_catalog.anyarray_send(attmissingval) FROM pg_catalog.pg_attribute
        WHERE attrelid = $1 AND attnum = ANY ($2) AND atthasmissing ORDER BY attnum";
    let numbers = now.columns.iter().map(|column| column.attnum);
    let added: Vec<i16> = numbers
        .filter(|attnum| then.column(*attnum).is_none())
        .collect();
    let rows = session.query(VALUES, &[&now.oid.0, &added]).await?;
    let read = |row: &tokio_postgres::Row| {
        let value = row.get::<_, &[u8]>(1).get(ARRAY_HEADER..);
        let value = value.ok_or_else(|| Fault::internal("the server sent a malformed array"))?;
        Ok(AddedValue {
            attnum: row.get(0),
            value: value.to_vec(),
        })
    };
    rows.iter().map(read).collect()
}

/// Returns the value of an added column, or `None` for null.
pub fn find_value(added: &[AddedValue], attnum: i16) -> Option<Bytes> {
    if fail_point::is_active("forgets-added-values") {
        return None;
    }
    let own = added.iter().find(|added| added.attnum == attnum)?;
    Some(Bytes::copy_from_slice(&own.value))
}

/// Turns stored rows of an older layout into rows of a newer one.
#[derive(Debug)]
pub struct RowCarrier {
    old_columns: usize,
    sources: Vec<ValueSource>,
}

#[derive(Debug)]
enum ValueSource {
    Column(usize),
    Added(Option<Bytes>),
}

impl ValueSource {
    /// Returns the bytes by which it lengthens a row.
    fn count_new_bytes(&self) -> usize {
        match self {
            Self::Column(_) => 0,
            Self::Added(value) => size_of::<i32>() + value.as_ref().map_or(0, Bytes::len),
        }
    }
}

impl RowCarrier {
    pub fn new(then: &Layout, now: &Layout, added: &[AddedValue]) -> Self {
        let source = |column: &Column| match then.column(column.attnum) {
            Some((index, _)) => ValueSource::Column(index),
            None => ValueSource::Added(find_value(added, column.attnum)),
        };
        Self {
            old_columns: then.columns.len(),
            sources: now.columns.iter().map(source).collect(),
        }
    }

    pub fn carry_row(&self, row: &Tuple) -> Result<Tuple, Fault> {
        let old: Vec<Field<'_>> = row.fields().collect();
        Tuple::build(self.carry_fields(&old))
    }

    fn carry_fields<'a>(
        &'a self,
        old: &'a [Field<'a>],
    ) -> impl ExactSizeIterator<Item = Field<'a>> {
        self.sources.iter().map(|source| match source {
            ValueSource::Column(index) => old.get(*index).copied().unwrap_or(Field::Unchanged),
            ValueSource::Added(value) => value.as_deref().map_or(Field::Null, Field::Value),
        })
    }

    /// Carries a changed row. Its key stays.
    pub fn carry_entry(&self, mut entry: FoldEntry) -> Result<FoldEntry, Fault> {
        if let Op::Put { row, origin } = &mut entry.op {
            *row = self.carry_row(row)?;
            // The row may have lacked only the values of dropped columns.
            if row.is_whole() {
                *origin = None;
            }
        }
        Ok(entry)
    }

    /// Carries a block of base rows. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if a row does not match the older layout.
    pub fn carry_block(&self, block: &TupleBlock) -> Result<TupleBlock, Fault> {
        let added_bytes: usize = self.sources.iter().map(ValueSource::count_new_bytes).sum();
        let mut bytes = BytesMut::with_capacity(block.bytes.len() + block.rows.len() * added_bytes);
        let mut rows = Vec::with_capacity(block.rows.len());
        // The buffer is reused. Several threads carry blocks at once, and an allocation for each
        // row would make the threads wait for each other.
        let mut fields = Vec::with_capacity(self.old_columns);
        for range in &block.rows {
            let old = block.bytes.get(range.clone());
            let old = old.ok_or_else(|| Fault::corrupted("a row lies outside its block"))?;
            fields.clear();
            fields.extend(fields_of(old));
            if fields.len() != self.old_columns {
                return Err(Fault::corrupted(
                    "a row does not have the columns of its table",
                ));
            }
            let start = bytes.len();
            append_row(&mut bytes, self.carry_fields(&fields))?;
            rows.push(start..bytes.len());
        }
        let bytes = bytes.freeze();
        Ok(TupleBlock { bytes, rows })
    }
}
