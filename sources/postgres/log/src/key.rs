//! Row keys, which are opaque and compared byte by byte.
//!
//! Two keys that PostgreSQL considers equal may have different bytes, such as `1.0` and `1.00`, or
//! text under a nondeterministic collation. This is harmless. PostgreSQL itself compares bytes to
//! decide whether an update changed the key, and a deletion logs the bytes of the deleted row.
//! Every row version is therefore found under exactly the bytes that it was written with, or under
//! their [canonical form](crate::row_identity) if the log has only their text.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_postgres_server::tuple::{Field, Tuple, fields_of, take};
use holdfast_types::Fault;
use std::borrow::Borrow;
use std::fmt;

/// The key of a row. Each key column is encoded in key order as its length (u32 BE) and its bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl fmt::Debug for Key {
    /// Omits the bytes, because keys are row data and must never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({} bytes)", self.0.len())
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl Key {
    /// Extracts the key of a row. `columns` are the indexes of the key columns, in key order. The
    /// bytes are copied, so the key does not keep the row in memory.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if a key column is missing, null or marked as unchanged.
    pub fn of(row: &Tuple, columns: &[usize]) -> Result<Self, Fault> {
        let mut bytes = Vec::new();
        key_into(row.bytes(), columns, &mut bytes)?;
        Ok(Self(bytes.into()))
    }

    /// Builds a key from its parts, in key order.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if there are no parts, or one is missing.
    pub fn join(parts: &[Option<&[u8]>]) -> Result<Self, Fault> {
        if parts.is_empty() {
            return Err(missing());
        }
        let length = parts.iter().map(|part| part.map_or(0, <[u8]>::len) + 4);
        let mut bytes = BytesMut::with_capacity(length.sum());
        for part in parts {
            let part = part.ok_or_else(missing)?;
            bytes.put_u32(u32::try_from(part.len()).map_err(|_| missing())?);
            bytes.put_slice(part);
        }
        Ok(Self(bytes.freeze()))
    }

    /// Parses a key of `columns` columns.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the bytes are not such a key.
    pub fn parse(bytes: Bytes, columns: usize) -> Result<Self, Fault> {
        let key = Self(bytes);
        let length: usize = key.parts().map(|part| part.len() + 4).sum();
        if columns > 0 && key.parts().count() == columns && length == key.0.len() {
            Ok(key)
        } else {
            Err(missing())
        }
    }

    /// Wraps bytes from [`Self::bytes`] that this process wrote to a file. The caller is
    /// responsible for their validity.
    pub fn from_own(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the encoded key.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// The values of the key columns, in key order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest: &[u8] = &self.0;
        std::iter::from_fn(move || {
            let length = usize::try_from(u32::from_be_bytes(take::<4>(&mut rest)?)).ok()?;
            let (part, tail) = rest.split_at_checked(length)?;
            rest = tail;
            Some(part)
        })
    }
}

/// Replaces the contents of `key` with the key of a validated tuple.
///
/// # Errors
/// As [`Key::of`].
#[inline]
pub fn key_into(row: &[u8], columns: &[usize], key: &mut Vec<u8>) -> Result<(), Fault> {
    key.clear();
    if columns.is_empty() {
        return Err(missing());
    }
    for column in columns {
        // A linear scan is cheap, because key columns are few and usually come first.
        let Some(Field::Value(part)) = fields_of(row).nth(*column) else {
            return Err(missing());
        };
        key.put_u32(u32::try_from(part.len()).map_err(|_| missing())?);
        key.put_slice(part);
    }
    Ok(())
}

#[cold]
fn missing() -> Fault {
    Fault::corrupted("a row has no value in a key column")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parts_are_read_back(parts in proptest::collection::vec(any::<Vec<u8>>(), 1..5)) {
            let slices: Vec<_> = parts.iter().map(|part| Some(part.as_slice())).collect();
            let key = Key::join(&slices).expect("nothing missing");
            prop_assert_eq!(key.parts().map(<[u8]>::to_vec).collect::<Vec<_>>(), parts.clone());
            let again = Key::parse(key.bytes().clone(), parts.len());
            prop_assert_eq!(again.as_ref(), Ok(&key));
            prop_assert!(Key::parse(key.bytes().clone(), parts.len() + 1).is_err());
        }

        #[test]
        fn any_bytes_are_a_key_or_an_error(bytes: Vec<u8>, columns in 0usize..4) {
            if let Ok(key) = Key::parse(bytes.into(), columns) {
                prop_assert_eq!(key.parts().count(), columns);
            }
        }
    }

    #[test]
    fn the_key_follows_the_key_order_and_must_be_whole() {
        let fields = [Field::Value(b"a"), Field::Null, Field::Value(b"ccc")];
        let row = Tuple::build(fields.into_iter()).expect("short");
        let key = Key::of(&row, &[2, 0]).expect("both are there");
        assert_eq!(key.bytes().as_ref(), b"\0\0\0\x03ccc\0\0\0\x01a");
        for columns in [&[][..], &[1], &[0, 1], &[3]] {
            assert!(Key::of(&row, columns).is_err(), "{columns:?}");
        }
        let unchanged = Tuple::build([Field::Unchanged].into_iter()).expect("short");
        assert!(Key::of(&unchanged, &[0]).is_err());
    }
}
