//! Finds the objects of a log that a store has lost, with few requests.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_types::{ByteCount, Fault, ObjectRef, SegmentId};
use object_store::path::Path;
use std::collections::BTreeMap;

use super::packs::is_same_hour;
use super::{DatabaseLog, HOUR};
use crate::error::is_damage;
use crate::store::{CONCURRENCY, damaged};

/// A listing costs as much as this many requests for single objects.
const MAX_SINGLE_LOOKS: usize = 12;

impl DatabaseLog {
    /// Describes the first of some segments that cannot be read any more. Each has its stored length, if that is known.
    ///
    /// # Errors
    /// A store error other than damage or absence.
    pub async fn find_lost_segment(
        &self,
        segments: &[(SegmentId, Option<ByteCount>)],
    ) -> Result<Option<Fault>, Fault> {
        for hour in segments.chunk_by(|(one, _), (other, _)| is_same_hour(one, other)) {
            let lengths = if hour.len() > MAX_SINGLE_LOOKS {
                let directory = self.directory.clone().join(hour[0].0.until.format(HOUR));
                let listed = self.store.list_below(&directory).await?.into_iter();
                listed.map(|(at, meta)| (at, meta.size)).collect()
            } else {
                let keys = hour.iter().map(|(id, _)| self.segment_key(id));
                self.read_lengths(keys.collect()).await?
            };
            for (id, expected) in hour {
                let found = lengths.get(&self.segment_key(id));
                if found.is_some_and(|found| expected.is_none_or(|length| length.0 == *found)) {
                    continue;
                }
                // A pack may have it too.
                match self.segment(id).await {
                    Err(fault) if is_damage(&fault) => return Ok(Some(fault)),
                    read => drop(read?),
                }
            }
        }
        Ok(None)
    }

    /// Describes the first of the objects that segments name which is missing, or has another length.
    ///
    /// # Errors
    /// The store's error.
    pub async fn find_lost_data(&self, objects: &[ObjectRef]) -> Result<Option<Fault>, Fault> {
        let keys = objects.iter().map(|object| self.data_key(&object.name));
        let lengths = self.read_lengths(keys.collect()).await?;
        Ok(objects.iter().find_map(|object| {
            let at = self.data_key(&object.name);
            match lengths.get(&at) {
                None => Some(Fault::not_found(format!("object {at} is missing"))),
                Some(found) if *found == object.length.0 => None,
                Some(found) => {
                    let how = format!("it has {found} bytes and should have {}", object.length.0);
                    Some(damaged(&at, &how))
                }
            }
        }))
    }

    /// Returns the lengths of those objects that exist.
    async fn read_lengths(&self, keys: Vec<Path>) -> Result<BTreeMap<Path, u64>, Fault> {
        let looks = keys.into_iter().map(|at| async move {
            let meta = self.store.head(&at).await?;
            Ok::<_, Fault>(meta.map(|meta| (at, meta.size)))
        });
        let found: Vec<_> = stream::iter(looks)
            .buffered(CONCURRENCY)
            .try_collect()
            .await?;
        Ok(found.into_iter().flatten().collect())
    }
}
