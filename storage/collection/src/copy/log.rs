//! Copies a chain's collected log.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{CatalogFile, Segment};
use holdfast_types::{ByteCount, Fault, LayerPath, SegmentId};
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::BTreeSet;

use super::{ChainCopier, ObjectToCopy};
use crate::log::{DATA, PointMark, directory, marks_directory};
use crate::names::DataName;
use crate::store::{CONCURRENCY, Purpose};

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
    /// Those from the target's newest on. A copy leaves no hole before that.
    Tail,
}

impl ChainCopier {
    /// Lists the chain's logs, sorted by key. There are none to copy if the target has shed them.
    ///
    /// # Errors
    /// A store's error.
    pub async fn logs(&self) -> Result<Vec<LogToCopy>, Fault> {
        let (root, mut logs) = (directory(&self.full), Vec::new());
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
        let (copied, mut missing) = (to.list_hours(&root).await?, Vec::new());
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
    /// As [`Self::copy_objects`]. The log is then copied up to that object.
    pub async fn copy_log(
        &self,
        log: &LogToCopy,
        scan: LogScan,
        progress: &(dyn Fn(ByteCount) + Sync),
    ) -> Result<(), Fault> {
        let hours = self.missing_segments(log, scan).await?;
        let ((from, to), data) = (
            self.stores(log.store)?,
            directory(&self.full).join(log.name.as_str()).join(DATA),
        );
        if !self.is_readable && !hours.is_empty() {
            // This listing comes after that of the segments, so it has all that they name.
            let present = BTreeSet::from_iter(
                to.list_objects::<DataName>(&data)
                    .await?
                    .into_iter()
                    .map(|(name, _)| name.to_string()),
            );
            let names = from
                .list_objects::<DataName>(&data)
                .await?
                .into_iter()
                .map(|(name, length)| (name.to_string(), length));
            let missing = names.filter(|(name, _)| !present.contains(name));
            let missing = Vec::from_iter(missing.map(|(name, length)| {
                ObjectToCopy::listed(log.store, data.clone().join(name), length)
            }));
            for objects in missing.chunks(MAX_IN_ORDER) {
                progress(self.copy_objects(objects).await?);
            }
        }
        for segments in hours {
            let (copied, to) = (Mutex::default(), &to);
            let at_once = if segments.len() > MAX_IN_ORDER {
                CONCURRENCY
            } else {
                1
            };
            let mut copies = stream::iter(segments)
                .map(|segment| {
                    let (data, copied) = (&data, &copied);
                    async move {
                        let (bytes, named) = self.prepare_segment(&segment, data, copied).await?;
                        if self.is_readable {
                            to.put_once(&segment.at, vec![bytes]).await?;
                        } else {
                            to.put_and_compare(&segment.at, bytes, Purpose::Metadata)
                                .await?;
                        }
                        Ok::<_, Fault>(ByteCount(segment.length.0 + named.0))
                    }
                })
                .buffered(at_once);
            while let Some(bytes) = copies.try_next().await? {
                progress(bytes);
            }
        }
        Ok(())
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
    pub async fn catch_up_logs(&self) -> Result<(), Fault> {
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
            match self.copy_log(log, LogScan::Tail, &|_| {}).await {
                Err(fault) if fault.is_retryable() => return Err(fault),
                copied => outcome = outcome.and(copied),
            }
        }
        outcome?;
        names.retain(|(mark, _)| matches!(mark, PointMark::Name(..)));
        if !names.is_empty() {
            let present = self.to.list_objects::<PointMark>(&directory).await?;
            for (name, _) in names.iter().filter(|it| !present.contains(it)) {
                self.copy_record(&directory.clone().join(name.to_string()))
                    .await?;
            }
        }
        Ok(())
    }
}
