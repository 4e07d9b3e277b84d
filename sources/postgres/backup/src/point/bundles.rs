//! Packs the copies of many tables into few objects.

use bytes::{Bytes, BytesMut};
use holdfast_postgres_layer::point::Piece;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::meter::Meter;

/// The size of an object before compression, in bytes.
const OBJECT_BYTES: usize = 8 << 20;

/// The stored objects, and the one that is being filled. A piece stays valid if a point fails,
/// because a later one stores its object.
#[derive(Debug, Default)]
pub(super) struct Bundles {
    names: BTreeMap<u32, String>,
    /// The number of the object that is being filled.
    current: u32,
    pending: BytesMut,
}

impl Bundles {
    pub(super) fn resume(names: BTreeMap<u32, String>) -> Self {
        Self {
            current: names.last_key_value().map_or(0, |(last, _)| last + 1),
            names,
            pending: BytesMut::new(),
        }
    }

    /// Adds bytes to a copy that consists of `pieces`.
    pub(super) async fn append(
        &mut self,
        mut bytes: &[u8],
        pieces: &mut Vec<Piece>,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        while !bytes.is_empty() {
            if self.pending.len() == OBJECT_BYTES {
                self.flush(meter).await?;
            }
            let start = self.pending.len();
            let (fitting, rest) = bytes.split_at(bytes.len().min(OBJECT_BYTES - start));
            self.pending.extend_from_slice(fitting);
            let object = self.current;
            let end = self.pending.len();
            match pieces.last_mut().filter(|last| last.object == object) {
                Some(last) => last.bytes.end = end,
                None => pieces.push(Piece {
                    object,
                    bytes: start..end,
                }),
            }
            bytes = rest;
        }
        Ok(())
    }

    async fn flush(&mut self, meter: &mut Meter<'_>) -> Result<(), Fault> {
        let name = meter.put(Bytes::copy_from_slice(&self.pending)).await?;
        self.names.insert(self.current, name);
        self.current += 1;
        self.pending = BytesMut::new();
        Ok(())
    }

    /// Stores the objects in `used`, forgets all others, and returns the names.
    pub(super) async fn store(
        &mut self,
        used: &BTreeSet<u32>,
        meter: &mut Meter<'_>,
    ) -> Result<BTreeMap<u32, String>, Fault> {
        if used.contains(&self.current) {
            self.flush(meter).await?;
        }
        self.pending = BytesMut::new();
        self.names.retain(|number, _| used.contains(number));
        Ok(self.names.clone())
    }
}
