//! Reduces rows to what a comparison needs: a hash of the key, and a hash of the whole row.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::fold::ChangedKeys;
use holdfast_postgres_log::row_identity::{KeyBuffers, RowIdentity};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use twox_hash::XxHash3_64;

/// The length of a hash, in bytes.
const HASH: usize = 8;

pub(crate) fn hash_bytes(bytes: &[u8]) -> [u8; HASH] {
    XxHash3_64::oneshot(bytes).to_be_bytes()
}

/// Digests the rows of one table, from the server or from the chain.
#[derive(Debug)]
pub(crate) struct RowDigester {
    identity: RowIdentity,
    forms: RowForms,
    columns: usize,
}

impl RowDigester {
    pub(crate) fn new(layout: &Layout, plugin: Plugin, shapes: &BTreeMap<Oid, ValueShape>) -> Self {
        Self {
            identity: RowIdentity::new(layout, plugin, Some(shapes)),
            forms: RowForms::new(layout, |column| ValueShape::of_column(column, Some(shapes))),
            columns: layout.columns.len(),
        }
    }

    /// Returns both hashes of each row of a block. Blocking.
    pub(crate) fn digest(&self, rows: &[u8]) -> Result<Bytes, Fault> {
        let mut digests = BytesMut::new();
        let mut key = KeyBuffers::default();
        let mut comparable = Vec::new();
        for row in rows_of(rows, self.columns) {
            let row = row?;
            digests.put_slice(&hash_bytes(self.identity.find_key(row, &mut key)?));
            digests.put_slice(&hash_bytes(
                self.forms.make_comparable(row, &mut comparable)?,
            ));
        }
        Ok(digests.freeze())
    }
}

/// A sum of hashes, which does not depend on their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HashSum {
    pub(crate) rows: u64,
    total: u64,
}

impl HashSum {
    /// Sums the rows of a block of digests, except those whose keys' hashes are `late`. Blocking.
    pub(crate) fn of_digests(
        digests: &[u8],
        table: Oid,
        late: &ChangedKeys,
    ) -> Result<Self, Fault> {
        let mut sum = Self::default();
        let mut late = late.cursor();
        let (hashes, _) = digests.as_chunks::<HASH>();
        for [key, row] in hashes.as_chunks().0 {
            if !late.contains(table, key)? {
                sum.add(*row);
            }
        }
        Ok(sum)
    }

    pub(crate) fn add(&mut self, hash: [u8; HASH]) {
        self.merge(Self {
            rows: 1,
            total: u64::from_be_bytes(hash),
        });
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.rows += other.rows;
        self.total = self.total.wrapping_add(other.total);
    }
}
