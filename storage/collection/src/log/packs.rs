//! Packs of consecutive segments, with which a long log takes few requests to read and to copy.
//!
//! A follower stores each segment by itself, and later again in a pack. A copy may have only the pack.
//! Either one serves if the other is missing or damaged.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{
    PackEntry, Segment, StoredSegment, decode_pack, decode_pack_index, encode_pack,
};
use holdfast_types::{Fault, SegmentId, Timestamp};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use super::{DatabaseLog, HOUR, PreparedObject};
use crate::error::is_damage;
use crate::store::CONCURRENCY;

/// The suffix of a pack's name.
pub(super) const SUFFIX: &str = ".pack";

/// Fewer segments of an hour are read one by one, without a look for packs.
const MIN_PACKED_READS: usize = 4;

/// The name of a pack. It has all segments of its log and lease from one sequence number to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PackName {
    /// Its last segment, with the start of its first.
    whole: SegmentId,
    /// The sequence number of its first segment.
    first: u32,
    /// The number of its segments.
    count: usize,
}

impl PackName {
    pub(crate) fn covers(&self, id: &SegmentId) -> bool {
        (id.job, id.epoch) == (self.whole.job, self.whole.epoch)
            && (self.first..=self.whole.sequence).contains(&id.sequence)
    }

    /// Returns whether one of a log's packs has a segment.
    pub(crate) fn is_in_any(packs: &BTreeSet<Self>, id: SegmentId) -> bool {
        let earliest = Self {
            whole: SegmentId { start: 0, ..id },
            first: 0,
            count: 0,
        };
        packs.range(earliest..).any(|pack| pack.covers(&id))
    }
}

impl fmt::Display for PackName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}{SUFFIX}", self.whole, self.first, self.count)
    }
}

impl FromStr for PackName {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let mut fields = text.strip_suffix(SUFFIX)?.rsplitn(3, '-');
            Some(Self {
                count: fields.next()?.parse::<u16>().ok()?.into(),
                first: fields.next()?.parse().ok()?,
                whole: fields.next()?.parse().ok()?,
            })
        };
        let name = parse().filter(|name| name.to_string() == text);
        name.ok_or_else(|| Fault::invalid("it is not the name of a pack"))
    }
}

/// Returns whether a segment can follow another in a pack.
#[must_use]
pub fn continues_pack(last: &SegmentId, next: &SegmentId) -> bool {
    (last.timeline, last.end) == (next.timeline, next.start) && is_same_hour(last, next)
}

pub(super) fn is_same_hour(one: &SegmentId, other: &SegmentId) -> bool {
    let count_hours = |id: &SegmentId| id.until.as_millis() / 3_600_000;
    count_hours(one) == count_hours(other)
}

/// The objects in the directory of an hour, with their stored lengths.
#[derive(Debug, Default)]
pub(crate) struct HourObjects {
    pub(crate) segments: BTreeMap<SegmentId, u64>,
    pub(crate) packs: BTreeMap<PackName, u64>,
}

impl HourObjects {
    pub(crate) fn find_pack(&self, id: &SegmentId) -> Option<PackName> {
        self.packs.keys().find(|pack| pack.covers(id)).copied()
    }

    /// Returns the time of the last segment.
    pub(super) fn until(&self) -> Option<Timestamp> {
        let packed = self.packs.keys().map(|pack| &pack.whole);
        self.segments.keys().chain(packed).map(|id| id.until).max()
    }
}

impl DatabaseLog {
    pub(crate) fn pack_key(&self, name: &PackName) -> Path {
        let hour = self.directory.clone().join(name.whole.until.format(HOUR));
        hour.join(name.to_string())
    }

    /// Prepares a pack, without contacting the store. Its segments must be of one lease, and each must
    /// [continue](continues_pack) the one before.
    ///
    /// # Errors
    /// `Internal` if there are none.
    pub async fn prepare_pack(
        &self,
        segments: Vec<StoredSegment>,
    ) -> Result<PreparedObject, Fault> {
        let Some((first, last)) = segments.first().zip(segments.last()) else {
            return Err(Fault::internal("a pack has no segments"));
        };
        let name = PackName {
            whole: SegmentId {
                start: first.id.start,
                ..last.id
            },
            first: first.id.sequence,
            count: segments.len(),
        };
        let bytes = self
            .store
            .env()
            .blocking(move || encode_pack(&segments))
            .await?;
        Ok(self.store.prepare_upload(self.pack_key(&name), bytes).await)
    }

    /// Lists the objects of an hour, of all timelines.
    pub(crate) async fn list_hour(&self, hour: &str) -> Result<HourObjects, Fault> {
        let directory = self.directory.clone().join(hour);
        let listed = self.store.list_below(&directory).await?.into_iter();
        Ok(self.read_names(listed.map(|(at, meta)| (at, meta.size))))
    }

    /// Like [`Self::list_hour`], but the listing may be one that the cache has. It then lacks the newest objects.
    async fn recall_hour(&self, hour: &str) -> Result<HourObjects, Fault> {
        let directory = self.directory.clone().join(hour);
        let listing = async {
            let listed = self.store.list_below(&directory).await?.into_iter();
            let lines = listed.map(|(at, meta)| format!("{} {at}\n", meta.size));
            Ok(Bytes::from(lines.collect::<String>()))
        };
        let kept = self.store.kept_listing_or(&directory, listing).await?;
        let text = String::from_utf8_lossy(&kept);
        Ok(self.read_names(text.lines().filter_map(|line| {
            let (size, at) = line.split_once(' ')?;
            Some((Path::parse(at).ok()?, size.parse().ok()?))
        })))
    }

    fn read_names(&self, listed: impl Iterator<Item = (Path, u64)>) -> HourObjects {
        let mut objects = HourObjects::default();
        for (at, size) in listed {
            let name = at.filename().unwrap_or_default();
            if let Some(id) = name.parse().ok().filter(|id| self.segment_key(id) == at) {
                objects.segments.insert(id, size);
            } else if let Some(pack) = name.parse().ok().filter(|pack| self.pack_key(pack) == at) {
                objects.packs.insert(pack, size);
            }
        }
        objects
    }

    /// Returns an hour's segments with their stored lengths, including those that only a pack has.
    pub(crate) async fn list_contents(
        &self,
        objects: &HourObjects,
    ) -> Result<BTreeMap<SegmentId, u64>, Fault> {
        let has_more = |(pack, _): &(&PackName, &u64)| {
            objects.segments.keys().filter(|id| pack.covers(id)).count() < pack.count
        };
        let packs = objects.packs.iter().filter(has_more);
        let indexes: Vec<_> = packs
            .map(|(pack, length)| self.list_pack(*pack, *length))
            .collect();
        let packed: Vec<_> = stream::iter(indexes)
            .buffered(CONCURRENCY)
            .try_concat()
            .await?;
        let mut all: BTreeMap<_, _> = packed.into_iter().collect();
        all.extend(&objects.segments);
        Ok(all)
    }

    /// A damaged pack counts as one segment, so that its damage is reported by whoever needs it.
    async fn list_pack(&self, name: PackName, length: u64) -> Result<Vec<(SegmentId, u64)>, Fault> {
        let at = self.pack_key(&name);
        let end = length.min((name.count as u64 + 1) * PackEntry::MAX_LENGTH);
        let reading = self.store.retrying(|| async {
            let start = self.store.get_range(&at, Some(length), 0..end).await;
            // That has made its own attempts.
            match start {
                Ok(start) => decode_pack_index(&start, length).map(Ok),
                Err(fault) => Ok(Err(fault)),
            }
        });
        match reading.await.flatten() {
            Ok(index) => Ok(index
                .iter()
                .map(|entry| (entry.id, entry.length))
                .collect::<Vec<_>>()),
            Err(fault) if is_damage(&fault) => Ok(vec![(name.whole, length)]),
            Err(fault) => Err(fault),
        }
    }

    /// Reads a pack, and returns its bytes and its segments.
    pub(crate) async fn read_pack(
        &self,
        name: &PackName,
    ) -> Result<(Bytes, Vec<StoredSegment>), Fault> {
        let parse = |bytes| decode_pack(&bytes).map(|segments| (bytes, segments));
        self.store.get_small(&self.pack_key(name), parse).await
    }

    /// Returns a segment's stored bytes from its pack, if it is in one.
    pub(super) async fn find_packed(&self, id: &SegmentId) -> Result<Option<Bytes>, Fault> {
        let objects = self.list_hour(&id.until.format(HOUR)).await?;
        let Some(pack) = objects.find_pack(id) else {
            return Ok(None);
        };
        let (_, segments) = self.read_pack(&pack).await?;
        Ok(segments
            .into_iter()
            .find(|segment| segment.id == *id)
            .map(|segment| segment.bytes))
    }

    /// Reads segments in the given order, several at once, and from packs where that saves requests.
    /// The errors are those of [`Self::segment`].
    pub fn segments(&self, ids: &[SegmentId]) -> BoxStream<'static, Result<Segment, Fault>> {
        let hours = ids.chunk_by(is_same_hour);
        let plans: Vec<_> = hours
            .map(|ids| self.clone().plan_reads(ids.to_vec()))
            .collect();
        stream::iter(plans)
            .buffered(2)
            .map_ok(|reads| stream::iter(reads).map(Ok::<_, Fault>))
            .try_flatten()
            .map_ok(SegmentRead::start)
            .try_buffered(CONCURRENCY)
            .try_flatten()
            .boxed()
    }

    /// Groups segments of one hour by the objects that they are read from. A pack that the listing lacks only costs
    /// more requests.
    async fn plan_reads(self, ids: Vec<SegmentId>) -> Result<Vec<SegmentRead>, Fault> {
        let objects = match ids.get(MIN_PACKED_READS - 1) {
            Some(id) => self.recall_hour(&id.until.format(HOUR)).await?,
            None => HourObjects::default(),
        };
        let mut reads: Vec<SegmentRead> = Vec::new();
        for id in ids {
            let pack = objects.find_pack(&id);
            match reads
                .last_mut()
                .filter(|read| pack.is_some() && read.pack == pack)
            {
                Some(last) => last.ids.push(id),
                None => reads.push(SegmentRead {
                    log: self.clone(),
                    pack,
                    ids: vec![id],
                }),
            }
        }
        for read in &mut reads {
            read.pack.take_if(
                |_| matches!(&read.ids[..], [only] if objects.segments.contains_key(only)),
            );
        }
        Ok(reads)
    }
}

/// Some segments of a pack, or one that is in none.
struct SegmentRead {
    log: DatabaseLog,
    pack: Option<PackName>,
    ids: Vec<SegmentId>,
}

impl SegmentRead {
    /// Fetches the object. The segments of a pack are decompressed one at a time.
    async fn start(self) -> Result<BoxStream<'static, Result<Segment, Fault>>, Fault> {
        let Self { log, pack, ids } = self;
        let Some(pack) = pack else {
            return Ok(stream::iter([log.segment(&ids[0]).await]).boxed());
        };
        let packed = match log.read_pack(&pack).await {
            Err(fault) if is_damage(&fault) => Vec::new(),
            read => read?.1,
        };
        let mut packed: BTreeMap<_, _> = packed
            .into_iter()
            .map(|segment| (segment.id, segment.bytes))
            .collect();
        let read = move |id| {
            let log = log.clone();
            let stored = packed.remove(&id);
            async move {
                match stored.map(|stored| log.decode_segment(&id, stored)) {
                    Some(Ok(segment)) => Ok(segment),
                    Some(Err(_)) | None => log.segment(&id).await,
                }
            }
        };
        Ok(stream::iter(ids).then(read).boxed())
    }
}
