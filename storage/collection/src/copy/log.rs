//! Copies a chain's collected log.

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_format::{CatalogFile, Segment};
use holdfast_types::{ByteCount, Fault, LayerPath, SegmentId};
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

use super::{ChainCopier, FirstDamage, ObjectToCopy};
use crate::error::is_damage;
use crate::layout;
use crate::log::{DATA, PointMark, directory, is_log_object, marks_directory, segment_key};
use crate::lost_layers::is_lack_record;
use crate::names::DataName;
use crate::store::CONCURRENCY;

/// Up to this number, segments are written strictly in order, so that no reader sees a hole.
const MAX_IN_ORDER: usize = 64;

/// The log of one database in the collection that is read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogToCopy {
    name: String,
    store: usize,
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
                    .filter(|it| it.contains('-'))
                    .map(|name| LogToCopy { name, store }),
            );
        }
        if !logs.is_empty() && self.to.is_shed(&self.full).await? {
            logs.clear();
        }
        logs.sort();
        Ok(logs)
    }

    /// Returns the segments that the target lacks, by hour and in order.
    async fn missing_segments(
        &self,
        log: &LogToCopy,
        scan: LogScan,
    ) -> Result<Vec<Vec<ObjectToCopy>>, Fault> {
        let ((from, to), root) = (
            self.stores(log.store)?,
            directory(&self.full).join(log.name.as_str()),
        );
        let copied = to.list_hours(&root).await?;
        let mut missing = Vec::new();
        let first = copied.last().filter(|_| scan == LogScan::Tail);
        for hour in from
            .list_hours(&root)
            .await?
            .into_iter()
            .filter(|it| Some(it) >= first)
        {
            let at = root.clone().join(hour.as_str());
            let mut segments = from.list_objects::<SegmentId>(&at).await?;
            if copied.contains(&hour) {
                let present = BTreeSet::from_iter(to.list_objects::<SegmentId>(&at).await?);
                segments.retain(|segment| !present.contains(segment));
            }
            segments.sort_unstable();
            let segments = segments.into_iter().filter(|(_, length)| *length > 0);
            missing.push(Vec::from_iter(segments.map(|(id, length)| {
                ObjectToCopy::listed(log.store, at.clone().join(id.to_string()), length)
            })));
        }
        missing.retain(|hour| !hour.is_empty());
        Ok(missing)
    }

    /// Returns the bytes of the segments that the target lacks, without the objects that they name.
    ///
    /// # Errors
    /// A store's error.
    pub async fn weigh_log(&self, log: &LogToCopy) -> Result<ByteCount, Fault> {
        let missing = self.missing_segments(log, LogScan::Whole).await?;
        Ok(ByteCount(
            missing.iter().flatten().map(|it| it.length.0).sum(),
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
        let hours = self.missing_segments(log, scan).await?;
        let data = directory(&self.full).join(log.name.as_str()).join(DATA);
        let mut damage = FirstDamage::default();
        if !self.is_readable && !hours.is_empty() {
            // This listing comes after that of the segments, so it has all that they name.
            damage.note(self.copy_log_data(log, &data, progress).await)?;
        }
        for segments in hours {
            let copied = Mutex::default();
            let at_once = if segments.len() > MAX_IN_ORDER {
                CONCURRENCY
            } else {
                1
            };
            let copies = segments
                .iter()
                .map(|segment| Box::pin(self.copy_segment(log, segment, &data, &copied)));
            let mut copies = stream::iter(Vec::from_iter(copies)).buffered(at_once);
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
        let present = BTreeSet::from_iter(to.list_objects::<DataName>(data).await?);
        let mut listed = from.list_objects::<DataName>(data).await?;
        listed.retain(|it| !present.contains(it));
        let missing = Vec::from_iter(listed.into_iter().map(|(name, length)| {
            ObjectToCopy::listed(log.store, data.clone().join(name.to_string()), length)
        }));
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

    /// Copies a segment after the objects that it names, and returns the bytes of all.
    async fn copy_segment(
        &self,
        log: &LogToCopy,
        segment: &ObjectToCopy,
        data: &Path,
        copied: &Mutex<BTreeSet<String>>,
    ) -> Result<ByteCount, Fault> {
        if !self.is_readable {
            return self.copy_object(segment).await;
        }
        let (_, to) = self.stores(log.store)?;
        let at = &segment.at;
        let (bytes, named) = match self.prepare_segment(segment, data, copied).await {
            Err(fault) if is_damage(&fault) => {
                let name = at.filename().unwrap_or_default();
                self.to
                    .record_lacking_segment(&self.full, &log.name, name)
                    .await?;
                return Err(fault);
            }
            prepared => prepared?,
        };
        to.put_or_replace(at, bytes).await?;
        Ok(ByteCount(segment.length.0 + named.0))
    }

    /// Reads a segment, and copies the objects that it names. Also returns their bytes.
    async fn prepare_segment(
        &self,
        segment: &ObjectToCopy,
        data: &Path,
        copied: &Mutex<BTreeSet<String>>,
    ) -> Result<(Bytes, ByteCount), Fault> {
        let from = self.from.numbered(segment.store)?;
        let read = |stored: Bytes| {
            if !self.is_readable {
                return Ok((stored, Vec::new()));
            }
            let file = from.envelope().open(segment.key(), stored.clone())?;
            Ok((
                stored,
                Vec::from_iter(
                    Segment::decode(&CatalogFile::decode(&file)?)?
                        .objects()
                        .cloned(),
                ),
            ))
        };
        let (stored, mut named) = from.get_small(&segment.at, read).await?;
        named.retain(|it| it.name.parse::<DataName>().is_ok() && !copied.lock().contains(&it.name));
        let objects = named.iter().map(|it| ObjectToCopy {
            store: segment.store,
            at: data.clone().join(it.name.as_str()),
            length: it.length,
            digest: Some(it.digest),
        });
        let bytes = self.copy_objects(&Vec::from_iter(objects)).await?;
        copied.lock().extend(named.into_iter().map(|it| it.name));
        Ok((stored, bytes))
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
            for (name, _) in names.iter().filter(|it| !present.contains(it)) {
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
            let (copied, missing): (Vec<_>, Vec<_>) = (from.list_below(&root).await?.into_values())
                .filter(|meta| is_log_object(&meta.location))
                .partition(|meta| {
                    present
                        .get(&meta.location)
                        .is_some_and(|it| it.size >= meta.size)
                });
            let segments = copied
                .iter()
                .filter(|it| read_segment_id(&it.location).is_some());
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
            let (_, to) = self.stores(log.store)?;
            let root = directory(&self.full).join(log.name.as_str());
            let keys = to.list_below(&root).await?.into_keys();
            let mut segments = Vec::from_iter(keys.filter_map(|at| read_segment_id(&at)));
            segments.retain(|id| id.start < id.end);
            let ends = BTreeSet::from_iter(segments.iter().map(|id| (id.timeline, id.end)));
            segments.retain(|id| !ends.contains(&(id.timeline, id.start)));
            loose.extend(segments.iter().map(|id| (id.start, segment_key(&root, id))));
        }
        for path in self.list_layers().await? {
            if loose.is_empty() {
                break;
            }
            match self.read_inventory(&path).await {
                Ok(Some(inventory)) => loose.retain(|it, _| !inventory.log_starts.contains(it)),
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
