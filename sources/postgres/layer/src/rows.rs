//! The encoding of changed rows in row objects.
//!
//! The key is the relation's OID (u32 BE) followed by the row's [`Key`]. The position is that of
//! the change. In [`DatabaseCatalog::rows`](crate::catalog::DatabaseCatalog::rows), the value is
//! the [`Tuple`]. Any values that it lacks are those of the row with its key in the previous layer.
//!
//! In [`DatabaseCatalog::versions`](crate::catalog::DatabaseCatalog::versions), the tuple may lack
//! values. It is preceded by the row's previous key, under which they are found: its length (u32
//! BE) and its bytes. The length is zero if the key did not change.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{FoldEntry, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_source::{Change, Row};
use holdfast_types::{Fault, KeyRange, Position};

/// The key of a row in a row object.
#[must_use]
pub fn row_key(relation: Oid, key: &Key) -> Bytes {
    let mut bytes = BytesMut::with_capacity(4 + key.bytes().len());
    bytes.put_u32(relation.0);
    bytes.put_slice(key.bytes());
    bytes.freeze()
}

/// Returns the key range that covers all rows of a relation.
#[must_use]
pub fn relation_range(relation: Oid) -> KeyRange {
    let end = relation.0.checked_add(1).map(u32::to_be_bytes);
    KeyRange {
        start: Bytes::copy_from_slice(&relation.0.to_be_bytes()),
        end: end.map_or_else(Bytes::new, |end| Bytes::copy_from_slice(&end)),
    }
}

/// Returns the relation that a row belongs to.
///
/// # Errors
/// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the row is not from this kind of source.
pub fn relation_of(row: &Row) -> Result<Oid, Fault> {
    let bytes = row.key.first_chunk().ok_or_else(malformed)?;
    Ok(Oid(u32::from_be_bytes(*bytes)))
}

/// Encodes a fold entry as a final row.
///
/// # Errors
/// [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) if its transaction has more than 2^32 changes.
/// [`ErrorCode::Internal`](holdfast_types::ErrorCode::Internal) if the row is incomplete and not linked.
pub fn final_row(entry: FoldEntry) -> Result<Row, Fault> {
    let is_linked = entry.is_linked();
    let change = match entry.op {
        Op::Delete => Change::Delete,
        Op::Put { row, .. } if is_linked || row.is_whole() => Change::Put(row.bytes().clone()),
        Op::Put { .. } => {
            return Err(Fault::internal(format!(
                "a row of relation {} is incomplete",
                entry.version.relation
            )));
        }
    };
    with_key(&entry.version, change)
}

/// Decodes a final row as a fold entry.
///
/// # Errors
/// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the row does not match `layout`.
pub fn read_final_row(row: &Row, layout: &Layout) -> Result<FoldEntry, Fault> {
    let version = version(row, layout)?;
    let op = match &row.change {
        Change::Delete => Op::Delete,
        Change::Put(value) => {
            let row = Tuple::parse(value.clone(), layout.columns.len())?;
            Op::link(row, &version.key)
        }
    };
    Ok(FoldEntry { version, op })
}

/// Encodes a fold entry as a history version.
///
/// # Errors
/// [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) if its transaction has more than 2^32 changes.
pub fn version_row(entry: FoldEntry) -> Result<Row, Fault> {
    let change = match entry.op {
        Op::Delete => Change::Delete,
        Op::Put { row, origin } => {
            let origin = origin.as_ref().map_or(&[][..], |key| key.bytes());
            let mut value = BytesMut::with_capacity(4 + origin.len() + row.bytes().len());
            value.put_u32(u32::try_from(origin.len()).map_err(|_| malformed())?);
            value.put_slice(origin);
            value.put_slice(row.bytes());
            Change::Put(value.freeze())
        }
    };
    with_key(&entry.version, change)
}

/// Decodes a history version as an entry for [`holdfast_postgres_log::fold::Fold::put`] with
/// [`holdfast_postgres_log::fold::KeepVersions::All`].
///
/// # Errors
/// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the row does not match `layout`.
pub fn read_version_row(row: &Row, layout: &Layout) -> Result<FoldEntry, Fault> {
    let op = match &row.change {
        Change::Delete => Op::Delete,
        Change::Put(value) => {
            let mut rest = value.clone();
            let length = rest.try_get_u32().map_err(|_| malformed())?;
            let length = usize::try_from(length).map_err(|_| malformed())?;
            if length > rest.len() {
                return Err(malformed());
            }
            let origin = rest.split_to(length);
            Op::Put {
                origin: match length {
                    0 => None,
                    _ => Some(Key::parse(origin, layout.key.len())?),
                },
                row: Tuple::parse(rest, layout.columns.len())?,
            }
        }
    };
    Ok(FoldEntry {
        version: version(row, layout)?,
        op,
    })
}

fn with_key(version: &Version, change: Change) -> Result<Row, Fault> {
    let ordinal = match (
        version.position.ordinal,
        u32::try_from(version.position.ordinal),
    ) {
        // A row that was reread at the end of a window sorts after all its changes.
        (u64::MAX, _) | (_, Ok(u32::MAX)) => u32::MAX,
        (_, Ok(ordinal)) => ordinal,
        (_, Err(_)) => {
            return Err(Fault::unsupported(format!(
                "the transaction committed at {} has more than 2^32 changes",
                version.position.commit
            )));
        }
    };
    Ok(Row {
        key: row_key(version.relation, &version.key),
        position: Position::Lsn(holdfast_types::Lsn {
            lsn: version.position.commit.0,
            ordinal,
        }),
        change,
    })
}

fn version(row: &Row, layout: &Layout) -> Result<Version, Fault> {
    let relation = relation_of(row)?;
    let Position::Lsn(at) = row.position else {
        return Err(malformed());
    };
    if relation != layout.oid {
        return Err(malformed());
    }
    let parts = if layout.is_multiset() {
        multiset::KEY_PARTS
    } else {
        layout.key.len()
    };
    Ok(Version {
        relation,
        key: Key::parse(row.key.slice(4..), parts)?,
        position: ChangePosition {
            commit: WalPosition(at.lsn),
            ordinal: u64::from(at.ordinal),
        },
    })
}

fn malformed() -> Fault {
    Fault::corrupted("a row in the backup does not have this source's format")
}
