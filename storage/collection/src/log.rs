//! Writes, lists and reads the collected log of a chain.
//!
//! ```text
//! log/<full>/<member>-<database>/<hour>/<segment>.hfl    segments, by the hour of their time
//! log/<full>/<member>-<database>/data/<name>.hfc         descriptions, parts and objects of points
//! log/<full>/points/<mark>                               requests for complete points, and names

//! ```
//!
//! A segment states facts about flushed log, so it is valid whoever wrote it and whether or not a
//! coordinator heard of it. It is written after the objects that it names.

mod check;
mod point_names;
mod upload;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{CatalogFile, Segment};
use holdfast_types::{ByteCount, Fault, LayerPath, ObjectRef, RelationId, SegmentId, Timestamp};
use object_store::path::Path;

use crate::deadline::within;
use crate::names::DataName;
use crate::store::{CollectionStore, LIST_DEADLINE, StoredObject, damaged};
pub use check::HourCheck;
pub(crate) use point_names::{PointMark, marks_directory};
pub use upload::{LogUpload, PackedObject};

/// The directory of all logs.
pub(crate) const LOG: &str = "log";
/// The directory of the objects that segments name.
pub(crate) const DATA: &str = "data";
/// The name of an hour's directory.
const HOUR: &str = "%Y%m%d-%H";
/// The compression level. The log is written all the time, so speed matters most.
const LEVEL: i32 = 1;
/// The number of hours that are listed at once.
const HOURS_AT_ONCE: usize = 4;

/// Returns the directory of a chain's log.
pub(crate) fn directory(full: &str) -> Path {
    Path::from(format!("{LOG}/{full}"))
}

/// Returns the key of a segment in the directory of a database's log.
pub(crate) fn segment_key(log: &Path, id: &SegmentId) -> Path {
    let hour = log.clone().join(id.until.format(HOUR));
    hour.join(id.to_string())
}

/// Returns whether a key below a log's directory names one of its objects.
pub(crate) fn is_log_object(at: &Path) -> bool {
    has_member_data(at)
        || at
            .filename()
            .is_some_and(|name| name.parse::<PointMark>().is_ok())
}

fn has_member_data(at: &Path) -> bool {
    let name = at.filename().unwrap_or_default();
    name.parse::<SegmentId>().is_ok() || name.parse::<DataName>().is_ok()
}

fn is_hour(name: &str) -> bool {
    let is_digits = |text: &str, length: usize| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_digit())
    };
    let parts = name.split_once('-');
    parts.is_some_and(|(day, hour)| is_digits(day, 8) && is_digits(hour, 2))
}

/// The collected log of one database. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DatabaseLog {
    store: CollectionStore,
    directory: Path,
    member: u16,
    database: RelationId,
    /// If set, listings ignore all other timelines.
    timeline: Option<u32>,
}

impl CollectionStore {
    /// Opens the log of a member's database. `layer` is any layer of the chain whose manifest was
    /// read through this handle. It decides which store has the member's data.
    ///
    /// # Errors
    /// `NotFound` if the member's store was not given.
    pub async fn log(
        &self,
        layer: &LayerPath,
        member: u16,
        database: RelationId,
    ) -> Result<DatabaseLog, Fault> {
        Ok(DatabaseLog {
            store: self.of_member(layer, member).await?,
            directory: directory(&layer.full).join(format!("{member}-{}", database.0)),
            member,
            database,
            timeline: None,
        })
    }

    /// Returns the latest time that any log of a chain reaches. It needs no key and no manifest.
    ///
    /// # Errors
    /// A store's error.
    pub async fn log_until(&self, full: &str) -> Result<Option<Timestamp>, Fault> {
        let root = directory(full);
        let mut until = None;
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            for database in store.directories_in(&root).await? {
                let directory = root.clone().join(database);
                let mut hours = store.list_hours(&directory).await?;
                // The newest directory may have only unfinished uploads.
                while let Some(hour) = hours.pop() {
                    let hour = directory.clone().join(hour);
                    let segments = store.list_objects::<SegmentId>(&hour).await?;
                    if let Some(last) = segments.iter().map(|(id, _)| id.until).max() {
                        until = until.max(Some(last));
                        break;
                    }
                }
            }
        }
        Ok(until)
    }

    /// Lists the hours in the directory of a database's log, oldest first.
    pub(crate) async fn list_hours(&self, at: &Path) -> Result<Vec<String>, Fault> {
        let mut hours = self.directories_in(at).await?;
        hours.retain(|name| is_hour(name));
        Ok(hours)
    }

    /// Lists the names of a directory's directories, in order.
    pub(crate) async fn directories_in(&self, at: &Path) -> Result<Vec<String>, Fault> {
        let listing = self.retrying(|| {
            let list = self.objects().list_with_delimiter(Some(at));
            within(LIST_DEADLINE, "listing", at, list)
        });
        let listed = listing.await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }
}

impl DatabaseLog {
    /// Limits listings to one timeline.
    #[must_use]
    pub fn on_timeline(self, timeline: u32) -> Self {
        Self {
            timeline: Some(timeline),
            ..self
        }
    }

    fn segment_key(&self, id: &SegmentId) -> Path {
        segment_key(&self.directory, id)
    }

    fn data_key(&self, name: &str) -> Path {
        self.directory.clone().join(DATA).join(name)
    }

    /// Compresses and seals an object.
    async fn pack(&self, at: Path, content: Bytes) -> Result<(ObjectRef, PackedObject), Fault> {
        let packing = move || CatalogFile::encode(&content, Some(LEVEL));
        let file = self.store.env().blocking(packing).await?;
        let object = file.object_ref(at.filename().unwrap_or_default());
        let sealed = self.store.seal(&at, vec![file.bytes], file.digest).await?;
        let length = sealed.length;
        let digest = sealed.digest;
        let upload = LogUpload {
            store: self.store.clone(),
            at,
            stored: StoredObject { length, digest },
        };
        let object = ObjectRef {
            length,
            digest,
            ..object
        };
        Ok((object, (upload, sealed.pieces.concat().into())))
    }

    /// Prepares a description or a part, without contacting the store. It must be uploaded before
    /// the segment that names it.
    ///
    /// # Errors
    /// `Internal` if it cannot be compressed or encrypted.
    pub async fn pack_data(
        &self,
        name: DataName,
        content: Bytes,
    ) -> Result<(ObjectRef, PackedObject), Fault> {
        self.pack(self.data_key(&name.to_string()), content).await
    }

    /// Prepares a segment, without contacting the store.
    ///
    /// # Errors
    /// As [`Self::pack_data`].
    pub async fn pack_segment(&self, segment: &Segment) -> Result<PackedObject, Fault> {
        let at = self.segment_key(&segment.id);
        Ok(self.pack(at, segment.encode()?).await?.1)
    }

    /// Prepares and uploads a description or a part.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_data(&self, name: DataName, content: Bytes) -> Result<ObjectRef, Fault> {
        let (object, (upload, bytes)) = self.pack_data(name, content).await?;
        upload.put(bytes).await.map(|()| object)
    }

    /// Prepares and uploads a segment, and returns its stored length.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_segment(&self, segment: &Segment) -> Result<ByteCount, Fault> {
        let (upload, bytes) = self.pack_segment(segment).await?;
        upload.put(bytes).await.map(|()| upload.length())
    }

    /// Reads a segment, and checks that it is the one that its name promises.
    ///
    /// # Errors
    /// `NotFound` or `Corrupted`, naming the object. Otherwise the store's error.
    pub async fn segment(&self, id: &SegmentId) -> Result<Segment, Fault> {
        let at = self.segment_key(id);
        let parse = |stored: Bytes| {
            let file = self.store.envelope().open(at.as_ref(), stored)?;
            Segment::decode(&CatalogFile::decode(&file)?)
        };
        let segment = self.store.get_small(&at, parse).await?;
        if (segment.member, segment.database, segment.id) == (self.member, self.database, *id) {
            Ok(segment)
        } else {
            Err(damaged(&at, "it is another segment than its name says"))
        }
    }

    /// Reads a description or a part, and checks its length and digest.
    ///
    /// # Errors
    /// As [`Self::segment`].
    pub async fn data(&self, object: &ObjectRef) -> Result<Bytes, Fault> {
        if object.name.parse::<DataName>().is_err() {
            let message = format!("a segment in {} names a foreign object", self.directory);
            return Err(Fault::corrupted(message));
        }
        let at = self.data_key(&object.name);
        let expected = StoredObject {
            length: object.length,
            digest: object.digest,
        };
        let stored = self.store.get_exactly(&at, expected).await?;
        let envelope = self.store.envelope().clone();
        let opening = move || {
            let content = envelope.open(at.as_ref(), stored);
            let content = content.and_then(|file| CatalogFile::decode(&file));
            content.map_err(|fault| fault.context(&at))
        };
        self.store.env().blocking(opening).await
    }

    /// Returns the segments that continue the log from `start` without a gap, in order. With
    /// `until`, later segments than the first that reaches this time may be missing.
    ///
    /// # Errors
    /// The store's error.
    pub async fn run_from(
        &self,
        start: u64,
        until: Option<Timestamp>,
    ) -> Result<Vec<SegmentId>, Fault> {
        let listed = self.list_from(start, until).await?;
        Ok(SegmentId::run_from(start, listed))
    }

    /// Lists at least the segments from `start` on. With `until`, it lists at least those up to that
    /// time, and all around it.
    ///
    /// It lists the hours from the newest backwards, so its cost depends on the length of the run
    /// and not on the age of the chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_from(
        &self,
        start: u64,
        until: Option<Timestamp>,
    ) -> Result<Vec<SegmentId>, Fault> {
        let mut hours = self.hours().await?;
        let last = until.map(|until| until.format(HOUR));
        if let Some(last) = &last {
            hours.truncate(hours.partition_point(|hour| hour <= last) + 1);
        }
        let mut found: Vec<SegmentId> = Vec::new();
        let mut had_start = false;
        for hour in hours.iter().rev() {
            found.extend(self.segments_of(hour).await?);
            let is_later = last.as_ref().is_some_and(|last| hour > last);
            if is_later || !found.iter().any(|id| id.start <= start) {
                continue;
            }
            let run = SegmentId::run_from(start, found.clone());
            let reached = run.last().map_or(start, |last| last.end);
            // Two writers may disagree about the hour. Look at one more before accepting a gap.
            if had_start || found.iter().all(|id| id.end <= reached) {
                break;
            }
            had_start = true;
        }
        Ok(found)
    }

    /// Lists every segment, in order.
    ///
    /// # Errors
    /// The store's error.
    pub async fn all_segments(&self) -> Result<Vec<SegmentId>, Fault> {
        let hours = self.hours().await?;
        let listings: Vec<_> = hours.iter().map(|hour| self.segments_of(hour)).collect();
        let listings = stream::iter(listings).buffered(HOURS_AT_ONCE);
        let mut all: Vec<SegmentId> = listings.try_concat().await?;
        all.sort_unstable();
        Ok(all)
    }

    /// Lists the directories of hours, oldest first.
    ///
    /// # Errors
    /// The store's error.
    pub async fn hours(&self) -> Result<Vec<String>, Fault> {
        self.store.list_hours(&self.directory).await
    }

    async fn segments_of(&self, hour: &str) -> Result<Vec<SegmentId>, Fault> {
        let segments = self.sized_segments_of(hour).await?.into_iter();
        let is_wanted = |id: &SegmentId| self.timeline.is_none_or(|it| it == id.timeline);
        Ok(segments.map(|(id, _)| id).filter(is_wanted).collect())
    }

    /// Lists an hour's segments of all timelines, with their stored lengths.
    async fn sized_segments_of(&self, hour: &str) -> Result<Vec<(SegmentId, u64)>, Fault> {
        let directory = self.directory.clone().join(hour);
        let listed = self.store.list_objects::<SegmentId>(&directory).await?;
        // Tools that copy trees leave empty placeholders behind.
        let is_segment = |(id, size): &(SegmentId, u64)| *size > 0 && id.until.format(HOUR) == hour;
        Ok(listed.into_iter().filter(is_segment).collect())
    }
}

#[cfg(test)]
mod tests;
