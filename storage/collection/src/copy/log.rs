//! Copies a chain's collected log.

use futures::{StreamExt, stream};
use holdfast_types::{ByteCount, Fault, LayerPath, SegmentId};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

use super::segments::{MissingObject, SegmentCopier};
use super::{ChainCopier, FirstDamage, ObjectToCopy};
use crate::error::is_damage;
use crate::layout;
use crate::log::{DATA, PackName, PointMark, directory, is_log_object, marks_directory};
use crate::lost_layers::is_lack_record;
use crate::names::DataName;
use crate::store::CONCURRENCY;

/// Up to this number, segments are written strictly in order, so that no reader sees a hole.
const MAX_IN_ORDER: usize = 64;

/// The log of one database in the collection that is read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogToCopy {
    pub(super) name: String,
    pub(super) store: usize,
}

impl LogToCopy {
    /// Returns a name by which logs are sorted.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.name
    }
}

/// Which hours of a log are compared with the target's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogScan {
    /// All of them.
    Whole,
    /// Those from the target's newest on. Only damage leaves a hole before that.
    Tail,
}

impl ChainCopier {
    /// Lists the chain's logs, sorted by key. There are none to copy if the target has shed them.
    ///
    /// # Errors
    /// A store's error.
    pub async fn logs(&self) -> Result<Vec<LogToCopy>, Fault> {
        let root = directory(&self.full);
        let mut logs = Vec::new();
        for store in 0..self.places.len() {
            let names = self
                .from
                .numbered(store)?
                .directories_in(&root)
                .await?
                .into_iter();
            logs.extend(
                names
                    .filter(|name| self.from.open_named_log(&self.full, name).is_some())
                    .map(|name| LogToCopy { name, store }),
            );
        }
        if !logs.is_empty() && self.to.is_shed(&self.full).await? {
            logs.clear();
        }
        logs.sort();
        Ok(logs)
    }

    /// Returns the bytes of the segments that the target lacks, without the objects that they name.
    ///
    /// # Errors
    /// A store's error.
    pub async fn weigh_log(&self, log: &LogToCopy) -> Result<ByteCount, Fault> {
        let missing = SegmentCopier::open(self, log)?
            .list_missing(LogScan::Whole)
            .await?;
        Ok(ByteCount(
            missing.iter().flatten().map(|object| object.length()).sum(),
        ))
    }

    /// Copies a log as far as it reaches now. `progress` gets the bytes of each step.
    ///
    /// # Errors
    /// The first damage, after the rest of the log was copied. The target records each segment that
    /// it could not get. Otherwise a store's error.
    pub async fn copy_log(
        &self,
        log: &LogToCopy,
        scan: LogScan,
        progress: &(dyn Fn(ByteCount) + Sync),
    ) -> Result<(), Fault> {
        let copier = SegmentCopier::open(self, log)?;
        let hours = copier.list_missing(scan).await?;
        let data = directory(&self.full).join(log.name.as_str()).join(DATA);
        let mut damage = FirstDamage::default();
        if !self.is_readable && !hours.is_empty() {
            // This listing comes after that of the segments, so it has all that they name.
            damage.note(self.copy_log_data(log, &data, progress).await)?;
        }
        for segments in hours {
            copier.forget_data();
            let at_once = if segments
                .iter()
                .map(MissingObject::count_segments)
                .sum::<usize>()
                > MAX_IN_ORDER
            {
                CONCURRENCY
            } else {
                1
            };
            let copies = segments
                .iter()
                .map(|segment| Box::pin(copier.copy(segment)));
            let mut copies = stream::iter(copies.collect::<Vec<_>>()).buffered(at_once);
            while let Some(outcome) = copies.next().await {
                progress(damage.note(outcome)?.unwrap_or_default());
            }
        }
        if scan == LogScan::Whole {
            // The target may have lost objects that its segments name.
            damage.note(self.copy_log_data(log, &data, progress).await)?;
        }
        damage.into_result()
    }

    /// Copies the objects in a log's directory `data` that the target lacks.
    async fn copy_log_data(
        &self,
        log: &LogToCopy,
        data: &Path,
        progress: &(dyn Fn(ByteCount) + Sync),
    ) -> Result<(), Fault> {
        let (from, to) = self.stores(log.store)?;
        let present: BTreeSet<_> = to
            .list_objects::<DataName>(data)
            .await?
            .into_iter()
            .collect();
        let mut listed = from.list_objects::<DataName>(data).await?;
        listed.retain(|entry| !present.contains(entry));
        let missing: Vec<_> = listed
            .into_iter()
            .map(|(name, length)| {
                ObjectToCopy::listed(log.store, data.clone().join(name.to_string()), length)
            })
            .collect();
        let mut damage = FirstDamage::default();
        for objects in missing.chunks(MAX_IN_ORDER) {
            progress(
                damage
                    .note(self.copy_objects(objects).await)?
                    .unwrap_or_default(),
            );
        }
        damage.into_result()
    }

    /// Brings all the chain's logs and the names of its points up to date, if the target has its full.
    ///
    /// # Errors
    /// The first error of [`Self::copy_log`]. The other logs are copied all the same.
    pub async fn catch_up_logs(&self, scan: LogScan) -> Result<(), Fault> {
        let logs = self.logs().await?;
        if logs.is_empty()
            || !self.to.has_manifest(&LayerPath::full(&self.full)).await?
            || self.to.is_expired(&self.full).await?
        {
            return Ok(());
        }
        // A name is given once its point is durable, so the logs have the points of these.
        let directory = marks_directory(&self.full);
        let mut names = self.from.list_objects::<PointMark>(&directory).await?;
        let mut outcome = Ok(());
        for log in &logs {
            match self.copy_log(log, scan, &|_| {}).await {
                Err(fault) if fault.is_retryable() => return Err(fault),
                copied => outcome = outcome.and(copied),
            }
        }
        names.retain(|(mark, _)| matches!(mark, PointMark::Name(..)));
        if !names.is_empty() {
            let present = self.to.list_objects::<PointMark>(&directory).await?;
            for (name, _) in names.iter().filter(|entry| !present.contains(entry)) {
                self.copy_record(&directory.clone().join(name.to_string()))
                    .await?;
            }
        }
        outcome
    }

    /// Returns whether the target lacks objects of the chain's logs. If the chain `is_followed`,
    /// only those count that are older than the target's newest segment.
    ///
    /// # Errors
    /// A store's error.
    pub async fn lacks_log(&self, is_followed: bool) -> Result<bool, Fault> {
        for log in self.logs().await? {
            let (from, to) = self.stores(log.store)?;
            let root = directory(&self.full).join(log.name.as_str());
            let present = to.list_below(&root).await?;
            let packs = present.keys().filter_map(|at| at.filename()?.parse().ok());
            let packs: BTreeSet<PackName> = packs.collect();
            let is_packed =
                |at: &Path| read_segment_id(at).is_some_and(|id| PackName::is_in_any(&packs, id));
            let (copied, missing): (Vec<_>, Vec<_>) = (from.list_below(&root).await?.into_values())
                .filter(|meta| is_log_object(&meta.location))
                .partition(|meta| match present.get(&meta.location) {
                    Some(copy) => copy.size >= meta.size,
                    None => is_packed(&meta.location),
                });
            let segments = copied
                .iter()
                .filter(|meta| read_segment_id(&meta.location).is_some());
            let reached = segments.map(|meta| meta.last_modified).max();
            if missing
                .iter()
                .any(|meta| !is_followed || Some(meta.last_modified) < reached)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks that the target's logs have no hole, which the first collection then has too.
    ///
    /// # Errors
    /// `NotFound`, naming the segment after a hole. Otherwise a store's error.
    pub async fn check_logs(&self) -> Result<(), Fault> {
        if !self.to.has_manifest(&LayerPath::full(&self.full)).await? {
            return Ok(());
        }
        // The segments that continue no other, by their start. Each must continue a layer.
        let mut loose = BTreeMap::new();
        for log in self.logs().await? {
            let copy = SegmentCopier::open(self, &log)?.to;
            let mut segments = copy.all_segments().await?;
            segments.retain(|id| id.start < id.end);
            let ends: BTreeSet<_> = segments.iter().map(|id| (id.timeline, id.end)).collect();
            segments.retain(|id| !ends.contains(&(id.timeline, id.start)));
            loose.extend(segments.iter().map(|id| (id.start, copy.segment_key(id))));
        }
        for path in self.list_layers().await? {
            if loose.is_empty() {
                break;
            }
            match self.read_inventory(&path).await {
                Ok(Some(inventory)) => {
                    loose.retain(|start, _| !inventory.log_starts.contains(start))
                }
                Err(fault) if !is_damage(&fault) => return Err(fault),
                // Any segment may continue this layer.
                Ok(None) | Err(_) => loose.clear(),
            }
        }
        if let Some(at) = loose.values().next() {
            let message = format!("the segment before {at} is missing");
            return Err(Fault::not_found(message));
        }
        // The first collection may be a copy itself.
        if let Some(lost) = self.from.find_lacking_segment(&self.full).await? {
            self.copy_lack_records().await?;
            if self.to.find_lacking_segment(&self.full).await?.is_some() {
                return Err(lost.fault);
            }
        }
        Ok(())
    }

    async fn copy_lack_records(&self) -> Result<(), Fault> {
        let records = self
            .from
            .list_below(&layout::lacking_of(&self.full))
            .await?;
        for at in records.keys().filter(|at| is_lack_record(at)) {
            self.copy_record(at).await?;
        }
        Ok(())
    }
}

fn read_segment_id(at: &Path) -> Option<SegmentId> {
    at.filename()?.parse().ok()
}
