//! The packs in which the quiet databases of a member share one object.
//!
//! A *quiet segment* has no changes, and reaches from a database's last own segment to the present. So
//! each replaces the one before, and only the newest pack continues the logs.
//!
//! # Invariants
//! * A database leaves the packs only after its own directory reaches as far. So whoever reads the newest
//!   pack first, and then lists that directory, misses nothing.
//! * No pack is removed before its chain, because a running restore may have chosen one of its segments.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{StoredSegment, decode_pack, encode_pack};
use holdfast_types::{Epoch, Fault, JobId, LayerPath, RelationId, SegmentId};
use object_store::path::Path;
use std::fmt;
use std::str::FromStr;

use super::packs::SUFFIX;
use super::{HOUR, database_directory, directory, segment_key};
use crate::error::is_damage;
use crate::store::{CONCURRENCY, CollectionStore};

/// The number of packs that a search reads at most.
const MAX_READS: usize = 8;

/// The name of such a pack: its writer, and its number among that writer's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QuietPackName {
    job: JobId,
    epoch: Epoch,
    sequence: u32,
}

impl QuietPackName {
    fn of_writer(id: &SegmentId, sequence: u32) -> Self {
        Self {
            job: id.job,
            epoch: id.epoch,
            sequence,
        }
    }
}

impl fmt::Display for QuietPackName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}{SUFFIX}", self.job, self.epoch, self.sequence)
    }
}

impl FromStr for QuietPackName {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let mut fields = text.strip_suffix(SUFFIX)?.split('-');
            Some(Self {
                job: JobId(fields.next()?.parse().ok()?),
                epoch: Epoch(fields.next()?.parse().ok()?),
                sequence: fields.next()?.parse().ok()?,
            })
        };
        let name = parse().filter(|name| name.to_string() == text);
        name.ok_or_else(|| Fault::invalid("it is not the name of a pack"))
    }
}

/// The quiet segments of one member.
#[derive(Debug, Clone)]
pub struct QuietLog {
    pub(super) store: CollectionStore,
    /// The directory of the chain's log.
    pub(super) root: Path,
    pub(super) member: u16,
}

impl CollectionStore {
    /// Opens a member's quiet segments, as [`Self::log`] opens a database's log.
    ///
    /// # Errors
    /// `NotFound` if the member's store was not given.
    pub async fn quiet_log(&self, layer: &LayerPath, member: u16) -> Result<QuietLog, Fault> {
        Ok(QuietLog {
            store: self.of_member(layer, member).await?,
            root: directory(&layer.full),
            member,
        })
    }
}

impl QuietLog {
    fn directory(&self) -> Path {
        self.root.clone().join(format!("{}-quiet", self.member))
    }

    /// Stores the segments of all databases that are quiet now. They must be of one lease, and `sequence`
    /// must be later than theirs.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put(&self, sequence: u32, segments: &[StoredSegment]) -> Result<(), Fault> {
        let Some(newest) = segments
            .iter()
            .map(|segment| segment.id)
            .max_by_key(|id| id.until)
        else {
            return Ok(());
        };
        let hour = self.directory().join(newest.until.format(HOUR));
        let at = hour.join(QuietPackName::of_writer(&newest, sequence).to_string());
        self.store
            .put_once(&at, vec![encode_pack(segments)?])
            .await
            .map(drop)
    }

    /// Stores each segment of the newest pack in its database's directory. A new writer must do that
    /// before its first pack.
    ///
    /// # Errors
    /// The store's error.
    pub async fn unpack_newest(&self) -> Result<(), Fault> {
        let store = async |segment: StoredSegment| {
            let log = database_directory(&self.root, self.member, segment.database);
            let at = segment_key(&log, &segment.id);
            if self.store.head(&at).await?.is_none() {
                self.store.put_once(&at, vec![segment.bytes]).await?;
            }
            Ok(())
        };
        let puts: Vec<_> = self.read_newest().await?.into_iter().map(store).collect();
        stream::iter(puts).buffered(CONCURRENCY).try_collect().await
    }

    /// Lists the packs of an hour with their keys, oldest first.
    async fn list_packs(&self, hour: &str) -> Result<Vec<(QuietPackName, Path)>, Fault> {
        let hour = self.directory().join(hour);
        let mut listed = self.store.list_objects::<QuietPackName>(&hour).await?;
        listed.sort_unstable();
        let names = listed.into_iter().filter(|(_, length)| *length > 0);
        Ok(names
            .map(|(name, _)| (name, hour.clone().join(name.to_string())))
            .collect())
    }

    /// Returns the keys of the last packs, newest first.
    pub(super) async fn list_newest(&self) -> Result<Vec<Path>, Fault> {
        // The newest directory may have only unfinished uploads.
        for hour in self.store.list_hours(&self.directory()).await?.iter().rev() {
            let packs = self.list_packs(hour).await?;
            if !packs.is_empty() {
                let keys = packs.into_iter().map(|(_, at)| at);
                return Ok(keys.rev().take(MAX_READS).collect());
            }
        }
        Ok(Vec::new())
    }

    pub(super) async fn read_pack(&self, at: &Path) -> Result<Vec<StoredSegment>, Fault> {
        self.store.get_small(at, |bytes| decode_pack(&bytes)).await
    }

    /// Returns the segments of the newest sound pack. A damaged one has no changes to lose.
    pub(super) async fn read_newest(&self) -> Result<Vec<StoredSegment>, Fault> {
        for at in self.list_newest().await? {
            match self.read_pack(&at).await {
                Err(fault) if is_damage(&fault) => tracing::warn!(%fault, "skipping a pack"),
                read => return read,
            }
        }
        Ok(Vec::new())
    }

    /// Returns a segment's stored bytes, if any pack has it. That is one of the next that its writer stored.
    pub(super) async fn find(
        &self,
        database: RelationId,
        id: &SegmentId,
    ) -> Result<Option<Bytes>, Fault> {
        let later =
            QuietPackName::of_writer(id, id.sequence)..=QuietPackName::of_writer(id, u32::MAX);
        let first = id.until.format(HOUR);
        let mut hours = self.store.list_hours(&self.directory()).await?;
        hours.retain(|hour| *hour >= first);
        for hour in hours.iter().take(2) {
            let mut packs = self.list_packs(hour).await?;
            packs.retain(|(name, _)| later.contains(name));
            for (_, at) in packs.iter().take(MAX_READS) {
                let segments = match self.read_pack(at).await {
                    Err(fault) if is_damage(&fault) => continue,
                    read => read?,
                };
                let is_meant =
                    |segment: &StoredSegment| segment.database == database && segment.id == *id;
                if let Some(segment) = segments.into_iter().find(is_meant) {
                    return Ok(Some(segment.bytes));
                }
            }
        }
        Ok(None)
    }
}
