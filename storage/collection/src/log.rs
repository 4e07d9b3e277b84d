//! Writes, lists and reads the collected log of a chain.
//!
//! ```text
//! log/<full>/<member>-<database>/<hour>/<segment>.hfl    segments, by the hour of their time
//! log/<full>/<member>-<database>/<hour>/<name>.pack      many of those in one object
//! log/<full>/<member>-quiet/<hour>/<name>.pack           the last segments of quiet databases
//! log/<full>/<member>-<database>/data/<name>.hfc         descriptions, parts and objects of points
//! log/<full>/points/<mark>                               requests for complete points, and names
//! ```
//!
//! A segment states facts about flushed log, so it is valid whoever wrote it and whether or not a
//! coordinator heard of it. It is written after the objects that it names.

mod check;
mod losses;
mod packs;
mod point_names;
mod quiet;
mod upload;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{CatalogFile, Segment, StoredSegment};
use holdfast_types::{Fault, LayerPath, ObjectRef, RelationId, SegmentId, Timestamp};
use object_store::path::Path;
use std::collections::BTreeSet;

use crate::deadline::within;
use crate::error::is_damage;
use crate::names::DataName;
use crate::store::{CollectionStore, LIST_DEADLINE, StoredObject, damaged};
pub use check::HourCheck;
pub use packs::continues_pack;
pub(crate) use packs::{HourObjects, PackName};
pub(crate) use point_names::{PointMark, marks_directory};
pub use quiet::QuietLog;
use quiet::QuietPackName;
pub use upload::{LogUpload, PreparedObject};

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

fn database_directory(root: &Path, member: u16, database: RelationId) -> Path {
    root.clone().join(format!("{member}-{}", database.0))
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
    name.parse::<SegmentId>().is_ok()
        || name.parse::<DataName>().is_ok()
        || name.parse::<PackName>().is_ok()
        || name.parse::<QuietPackName>().is_ok()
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
    /// The directory of the chain's log.
    root: Path,
    directory: Path,
    member: u16,
    database: RelationId,
    /// If set, listings ignore all other timelines.
    timeline: Option<u32>,
    /// Whether listings include the database's [quiet segment](quiet).
    has_quiet: bool,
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
        let store = self.of_member(layer, member).await?;
        Ok(store.open_log(&layer.full, member, database))
    }

    fn open_log(&self, full: &str, member: u16, database: RelationId) -> DatabaseLog {
        let root = directory(full);
        DatabaseLog {
            store: self.clone(),
            directory: database_directory(&root, member, database),
            root,
            member,
            database,
            timeline: None,
            has_quiet: true,
        }
    }

    /// Opens a log in this handle's store by the name of its directory, if that is a database's.
    pub(crate) fn open_named_log(&self, full: &str, name: &str) -> Option<DatabaseLog> {
        let (member, database) = name.split_once('-')?;
        Some(self.open_log(
            full,
            member.parse().ok()?,
            RelationId(database.parse().ok()?),
        ))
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
            let mut members = BTreeSet::new();
            for name in store.directories_in(&root).await? {
                let Some(log) = store.open_named_log(full, &name) else {
                    continue;
                };
                if members.insert(log.member) {
                    let quiet = log.quiet_log().read_newest().await?;
                    until = until.max(quiet.iter().map(|segment| segment.id.until).max());
                }
                // The newest directory may have only unfinished uploads.
                for hour in log.hours().await?.iter().rev() {
                    if let Some(last) = log.list_hour(hour).await?.until() {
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

    /// Limits listings to the segments that stay. A writer must continue one of those.
    #[must_use]
    pub fn without_quiet(self) -> Self {
        Self {
            has_quiet: false,
            ..self
        }
    }

    pub(crate) fn segment_key(&self, id: &SegmentId) -> Path {
        segment_key(&self.directory, id)
    }

    pub(crate) fn data_key(&self, name: &str) -> Path {
        self.directory.clone().join(DATA).join(name)
    }

    /// Compresses and seals an object.
    async fn prepare(
        &self,
        at: Path,
        content: Bytes,
    ) -> Result<(ObjectRef, PreparedObject), Fault> {
        let encoding = move || CatalogFile::encode(&content, Some(LEVEL));
        let file = self.store.env().blocking(encoding).await?;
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
    pub async fn prepare_data(
        &self,
        name: DataName,
        content: Bytes,
    ) -> Result<(ObjectRef, PreparedObject), Fault> {
        self.prepare(self.data_key(&name.to_string()), content)
            .await
    }

    /// Prepares a segment, without contacting the store.
    ///
    /// # Errors
    /// As [`Self::prepare_data`].
    pub async fn prepare_segment(&self, segment: &Segment) -> Result<PreparedObject, Fault> {
        let at = self.segment_key(&segment.id);
        Ok(self.prepare(at, segment.encode()?).await?.1)
    }

    /// Prepares and uploads a description or a part.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_data(&self, name: DataName, content: Bytes) -> Result<ObjectRef, Fault> {
        let (object, (upload, bytes)) = self.prepare_data(name, content).await?;
        upload.put(bytes).await.map(|()| object)
    }

    /// Reads a segment, and checks that it is the one that its name promises.
    ///
    /// # Errors
    /// `NotFound` or `Corrupted`, naming the object. Otherwise the store's error.
    pub async fn segment(&self, id: &SegmentId) -> Result<Segment, Fault> {
        self.read_segment(id, |stored| self.decode_segment(id, stored))
            .await
    }

    /// Parses a segment's stored bytes, from its own object or else from a pack.
    pub(crate) async fn read_segment<T>(
        &self,
        id: &SegmentId,
        parse: impl Fn(Bytes) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let at = self.segment_key(id);
        let damage = match self.store.get_small(&at, &parse).await {
            Err(fault) if is_damage(&fault) => fault,
            read => return read,
        };
        let mut stored = Box::pin(self.find_packed(id)).await?;
        if stored.is_none() {
            stored = Box::pin(self.quiet_log().find(self.database, id)).await?;
        }
        parse(stored.ok_or(damage)?).map_err(|fault| fault.context(&at))
    }

    /// Decodes a segment's stored bytes, and checks that it is the one that its name promises.
    pub(crate) fn decode_segment(&self, id: &SegmentId, stored: Bytes) -> Result<Segment, Fault> {
        let at = self.segment_key(id);
        let file = self.store.envelope().open(at.as_ref(), stored)?;
        let segment = Segment::decode(&CatalogFile::decode(&file)?)?;
        if (segment.member, segment.database, segment.id) == (self.member, self.database, *id) {
            Ok(segment)
        } else {
            Err(damaged(&at, "it is another segment than its name says"))
        }
    }

    fn quiet_log(&self) -> QuietLog {
        QuietLog {
            store: self.store.clone(),
            root: self.root.clone(),
            member: self.member,
        }
    }

    /// Returns the database's quiet segment, if it has one. It must be read before its hours are listed.
    pub(crate) async fn read_quiet(&self) -> Result<Option<StoredSegment>, Fault> {
        if !self.has_quiet {
            return Ok(None);
        }
        let mut all = Box::pin(self.quiet_log().read_newest()).await?.into_iter();
        Ok(all
            .find(|segment| segment.database == self.database && self.is_on_timeline(&segment.id)))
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
        let mut quiet = self.read_quiet().await?.map(|segment| segment.id);
        let mut hours = self.hours().await?;
        let last = until.map(|until| until.format(HOUR));
        if let Some(last) = &last {
            let needed = hours.partition_point(|hour| hour <= last) + 1;
            quiet.take_if(|_| needed < hours.len());
            hours.truncate(needed);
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
        found.extend(quiet.filter(|id| !found.contains(id)));
        Ok(found)
    }

    /// Lists every segment, in order.
    ///
    /// # Errors
    /// The store's error.
    pub async fn all_segments(&self) -> Result<Vec<SegmentId>, Fault> {
        let quiet = self.read_quiet().await?;
        let hours = self.hours().await?;
        let listings: Vec<_> = hours.iter().map(|hour| self.segments_of(hour)).collect();
        let listings = stream::iter(listings).buffered(HOURS_AT_ONCE);
        let mut all: Vec<SegmentId> = listings.try_concat().await?;
        all.extend(quiet.map(|segment| segment.id));
        all.sort_unstable();
        all.dedup();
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
        let objects = self.list_hour(hour).await?;
        let segments = self.list_contents(&objects).await?.into_keys();
        Ok(segments.filter(|id| self.is_on_timeline(id)).collect())
    }

    /// Returns whether a segment's own object or its pack exists.
    pub(crate) async fn has_segment(&self, id: &SegmentId) -> Result<bool, Fault> {
        let objects = self.list_hour(&id.until.format(HOUR)).await?;
        Ok(objects.segments.contains_key(id) || objects.find_pack(id).is_some())
    }

    fn is_on_timeline(&self, id: &SegmentId) -> bool {
        self.timeline.is_none_or(|timeline| timeline == id.timeline)
    }
}

#[cfg(test)]
mod tests;
