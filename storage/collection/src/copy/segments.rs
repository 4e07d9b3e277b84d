//! Copies the segments of one database. Where a pack has them, the target gets only the pack.

use bytes::Bytes;
use holdfast_format::StoredSegment;
use holdfast_types::{ByteCount, Fault, ObjectRef, SegmentId};
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

use super::{ChainCopier, FirstDamage, LogScan, LogToCopy, ObjectToCopy};
use crate::error::is_damage;
use crate::log::{DatabaseLog, HourObjects, PackName};
use crate::names::DataName;

/// A segment that the target lacks.
pub(super) struct MissingSegment {
    id: SegmentId,
    length: u64,
    /// Whether only a pack has it.
    is_packed: bool,
}

/// An object with segments that the target lacks.
pub(super) enum MissingObject {
    Segment(MissingSegment),
    Pack {
        name: PackName,
        length: u64,
        /// Those of its segments that the target does not have by themselves.
        segments: Vec<MissingSegment>,
    },
    /// The target gets it as an object of its own, so that it needs no other database's log.
    Quiet(StoredSegment),
}

impl MissingObject {
    pub(super) fn length(&self) -> u64 {
        match self {
            Self::Segment(MissingSegment { length, .. }) | Self::Pack { length, .. } => *length,
            Self::Quiet(segment) => segment.bytes.len() as u64,
        }
    }

    pub(super) fn count_segments(&self) -> usize {
        match self {
            Self::Segment(_) | Self::Quiet(_) => 1,
            Self::Pack { segments, .. } => segments.len(),
        }
    }
}

/// One log in both collections.
pub(super) struct SegmentCopier<'a> {
    chain: &'a ChainCopier,
    log: &'a LogToCopy,
    from: DatabaseLog,
    pub(super) to: DatabaseLog,
    /// The names under `data` that the target is known to have.
    copied: Mutex<BTreeSet<String>>,
}

impl<'a> SegmentCopier<'a> {
    pub(super) fn open(chain: &'a ChainCopier, log: &'a LogToCopy) -> Result<Self, Fault> {
        let (from, to) = chain.stores(log.store)?;
        let logs = [from, to].map(|store| store.open_named_log(&chain.full, &log.name));
        let [Some(from), Some(to)] = logs else {
            return Err(Fault::internal(format!(
                "{} is no database's log",
                log.name
            )));
        };
        Ok(Self {
            chain,
            log,
            from,
            to,
            copied: Mutex::default(),
        })
    }

    /// Bounds the memory of a long copy.
    pub(super) fn forget_data(&self) {
        self.copied.lock().clear();
    }

    /// Returns the objects that the target lacks, by hour and in order.
    pub(super) async fn list_missing(
        &self,
        scan: LogScan,
    ) -> Result<Vec<Vec<MissingObject>>, Fault> {
        let quiet = self.from.read_quiet().await?;
        let copied = self.to.hours().await?;
        let mut hours = self.from.hours().await?;
        if scan == LogScan::Tail {
            // A quiet segment may have begun the target's last hour before the previous one got its pack.
            let first = hours.iter().rposition(|hour| Some(hour) <= copied.last());
            hours.drain(..first.unwrap_or(0));
        }
        let mut missing = Vec::new();
        for hour in hours {
            let source = self.from.list_hour(&hour).await?;
            let target = if copied.contains(&hour) {
                self.to.list_hour(&hour).await?
            } else {
                HourObjects::default()
            };
            missing.push(self.compare_hour(&source, &target).await?);
        }
        if let Some(segment) = quiet
            && !self.to.has_segment(&segment.id).await?
        {
            missing.push(vec![MissingObject::Quiet(segment)]);
        }
        missing.retain(|hour| !hour.is_empty());
        Ok(missing)
    }

    async fn compare_hour(
        &self,
        source: &HourObjects,
        target: &HourObjects,
    ) -> Result<Vec<MissingObject>, Fault> {
        // If the lengths differ, the shorter pack is the damaged one.
        let lacks_pack = |name: &PackName| target.packs.get(name) < source.packs.get(name);
        let mut missing = Vec::new();
        let mut places = BTreeMap::new();
        for (id, length) in self.from.list_contents(source).await? {
            let place = source.find_pack(&id).filter(lacks_pack).map(|name| {
                *places.entry(name).or_insert_with(|| {
                    missing.push(MissingObject::Pack {
                        name,
                        length: source.packs[&name],
                        segments: Vec::new(),
                    });
                    missing.len() - 1
                })
            });
            let segment = MissingSegment {
                id,
                length,
                is_packed: !source.segments.contains_key(&id),
            };
            match (
                target.segments.get(&id),
                place.map(|place| &mut missing[place]),
            ) {
                (Some(copied), _) if *copied == length => {}
                (None, Some(MissingObject::Pack { segments, .. })) => segments.push(segment),
                (None, _) if target.find_pack(&id).is_some() => {}
                _ => missing.push(MissingObject::Segment(segment)),
            }
        }
        Ok(missing)
    }

    /// Copies an object after those that its segments name, and returns the bytes of all.
    pub(super) async fn copy(&self, object: &MissingObject) -> Result<ByteCount, Fault> {
        match object {
            MissingObject::Segment(segment) => self.copy_segment(segment).await,
            MissingObject::Quiet(StoredSegment { id, bytes, .. }) => {
                let named = self.list_named(id, bytes)?;
                self.put(&self.to.segment_key(id), bytes.clone(), named)
                    .await
            }
            MissingObject::Pack { name, segments, .. } => {
                match self.copy_pack(name, segments).await {
                    Err(fault) if is_damage(&fault) => self.copy_singly(segments).await,
                    copied => copied,
                }
            }
        }
    }

    async fn copy_pack(
        &self,
        name: &PackName,
        missing: &[MissingSegment],
    ) -> Result<ByteCount, Fault> {
        let (bytes, mut segments) = self.from.read_pack(name).await?;
        segments.retain(|segment| missing.iter().any(|wanted| wanted.id == segment.id));
        let mut named = Vec::new();
        for segment in segments {
            named.extend(self.list_named(&segment.id, &segment.bytes)?);
        }
        self.put(&self.to.pack_key(name), bytes, named).await
    }

    async fn copy_singly(&self, segments: &[MissingSegment]) -> Result<ByteCount, Fault> {
        let mut damage = FirstDamage::default();
        let mut bytes = ByteCount(0);
        for segment in segments {
            bytes += damage
                .note(self.copy_segment(segment).await)?
                .unwrap_or_default();
        }
        damage.into_result().map(|()| bytes)
    }

    /// The target records a segment that it cannot get.
    async fn copy_segment(&self, segment: &MissingSegment) -> Result<ByteCount, Fault> {
        let chain = self.chain;
        let id = &segment.id;
        let at = self.to.segment_key(id);
        if !chain.is_readable && !segment.is_packed {
            let object = ObjectToCopy::listed(self.log.store, at, segment.length);
            return Box::pin(chain.copy_object(&object)).await;
        }
        let copying = async {
            let read = |bytes| self.list_named(id, &bytes).map(|named| (bytes, named));
            let (bytes, named) = self.from.read_segment(id, read).await?;
            self.put(&at, bytes, named).await
        };
        let copied = Box::pin(copying).await;
        if copied.as_ref().is_err_and(is_damage) {
            let name = id.to_string();
            chain
                .to
                .record_lacking_segment(&chain.full, &self.log.name, &name)
                .await?;
        }
        copied
    }

    /// Returns the objects that a segment names. Without the key, those are found by a listing.
    fn list_named(&self, id: &SegmentId, stored: &Bytes) -> Result<Vec<ObjectRef>, Fault> {
        if !self.chain.is_readable {
            return Ok(Vec::new());
        }
        let segment = self.from.decode_segment(id, stored.clone())?;
        Ok(segment.objects().cloned().collect())
    }

    /// Copies the `named` objects, and then writes one that names them.
    async fn put(
        &self,
        at: &Path,
        bytes: Bytes,
        named: Vec<ObjectRef>,
    ) -> Result<ByteCount, Fault> {
        let mut named: BTreeMap<_, _> = named
            .into_iter()
            .map(|object| (object.name.clone(), object))
            .collect();
        named.retain(|name, _| {
            name.parse::<DataName>().is_ok() && !self.copied.lock().contains(name)
        });
        let objects: Vec<_> = named
            .values()
            .map(|object| ObjectToCopy {
                store: self.log.store,
                at: self.from.data_key(&object.name),
                length: object.length,
                digest: Some(object.digest),
            })
            .collect();
        let mut copied = self.chain.copy_objects(&objects).await?;
        self.copied.lock().extend(named.into_keys());
        copied += ByteCount(bytes.len() as u64);
        let (_, to) = self.chain.stores(self.log.store)?;
        to.put_or_replace(at, bytes).await.map(|()| copied)
    }
}
