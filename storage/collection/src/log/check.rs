//! Verifies the collected log, and checks that it is in the right stores.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_format::{Chain, Manifest, Segment};
use holdfast_types::{ByteCount, ErrorCode, Fault, SegmentId};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

use super::{DatabaseLog, HOUR, HourObjects, PackName, directory, has_member_data};
use crate::deadline::within;
use crate::residency::{Amount, ResidencyReport};
use crate::store::{CollectionStore, LIST_DEADLINE};
use crate::verify::{Damage, Depth, VerifyReport};

/// Verifies segments of one hour of a database's log.
#[derive(Debug)]
pub struct HourCheck {
    log: DatabaseLog,
    full: String,
    hour: String,
    depth: Depth,
    /// The hour's segments with their stored lengths, in the order of their names.
    segments: Vec<(SegmentId, u64)>,
    objects: HourObjects,
    /// The pack that was read last, and its segments unless it is damaged.
    pack: Option<(PackName, BTreeMap<SegmentId, Bytes>)>,
    /// The positions, by timeline, at which a segment with changes ends in this hour.
    ends: BTreeSet<(u32, u64)>,
    /// The names of the descriptions and parts that were checked.
    checked: BTreeSet<String>,
}

impl DatabaseLog {
    /// Lists an hour, to verify its segments. `full` names the log's chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn check_hour(
        &self,
        full: &str,
        hour: &str,
        depth: Depth,
    ) -> Result<HourCheck, Fault> {
        let objects = self.list_hour(hour).await?;
        let mut segments: Vec<_> = self.list_contents(&objects).await?.into_iter().collect();
        segments.sort_by_cached_key(|(id, _)| id.to_string());
        Ok(HourCheck {
            log: self.clone(),
            full: full.to_owned(),
            hour: hour.to_owned(),
            depth,
            ends: ends_of(segments.iter().map(|(id, _)| *id)).collect(),
            segments,
            objects,
            pack: None,
            checked: BTreeSet::new(),
        })
    }

    /// Verifies the member's newest pack of quiet segments, and that this database's continues its log.
    ///
    /// # Errors
    /// A store error other than damage or absence.
    pub async fn verify_quiet(&self, full: &str, report: &mut VerifyReport) -> Result<(), Fault> {
        let quiet = self.quiet_log();
        let Some(at) = quiet.list_newest().await?.into_iter().next() else {
            return Ok(());
        };
        let segments = count(report, &at, quiet.read_pack(&at).await)?;
        let mut segments = segments.into_iter().flatten();
        let Some(own) = segments.find(|segment| segment.database == self.database) else {
            return Ok(());
        };
        let hour = own.id.until.format(HOUR);
        let check = self.check_hour(full, &hour, Depth::Length).await?;
        check.check_predecessor(own.id, &at, report).await
    }
}

fn ends_of(segments: impl IntoIterator<Item = SegmentId>) -> impl Iterator<Item = (u32, u64)> {
    let with_log = segments.into_iter().filter(|id| id.start < id.end);
    with_log.map(|id| (id.timeline, id.end))
}

/// Adds an object to a report. Returns what was read from it, unless it is damaged or missing.
fn count<T>(
    report: &mut VerifyReport,
    at: &Path,
    read: Result<T, Fault>,
) -> Result<Option<T>, Fault> {
    report.objects += 1;
    match read {
        Ok(read) => Ok(Some(read)),
        Err(fault) if matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound) => {
            let object = at.to_string();
            report.add(Damage { object, fault });
            Ok(None)
        }
        Err(fault) => Err(fault),
    }
}

impl HourCheck {
    /// Returns the hour's segments with their stored lengths, in the order of their names.
    #[must_use]
    pub fn segments(&self) -> &[(SegmentId, u64)] {
        &self.segments
    }

    /// Checks that the log before a segment is not missing. Except at [`Depth::Length`], also reads
    /// the segment and the objects that it names. Damage is added to the report.
    ///
    /// # Errors
    /// A store error other than damage or absence.
    pub async fn verify(
        &mut self,
        (id, length): (SegmentId, u64),
        report: &mut VerifyReport,
    ) -> Result<(), Fault> {
        let at = self.log.segment_key(&id);
        self.check_predecessor(id, &at, report).await?;
        if self.depth == Depth::Length {
            report.objects += 1;
            return Ok(());
        }
        report.bytes += ByteCount(length);
        let Some(segment) = self.read_copies(id, report).await? else {
            return Ok(());
        };
        for object in segment.objects() {
            if self.checked.insert(object.name.clone()) {
                let read = self.log.data(object).await;
                count(report, &self.log.data_key(&object.name), read)?;
                report.bytes += object.length;
            }
        }
        Ok(())
    }

    /// Reads a segment from its pack and from its own object, as far as those exist.
    async fn read_copies(
        &mut self,
        id: SegmentId,
        report: &mut VerifyReport,
    ) -> Result<Option<Segment>, Fault> {
        let log = &self.log;
        if let Some(name) = self.objects.find_pack(&id)
            && self.pack.as_ref().is_none_or(|(known, _)| *known != name)
        {
            let read = count(report, &log.pack_key(&name), log.read_pack(&name).await)?;
            let segments = read.into_iter().flat_map(|(_, segments)| segments);
            self.pack = Some((
                name,
                segments
                    .map(|segment| (segment.id, segment.bytes))
                    .collect(),
            ));
        }
        let at = log.segment_key(&id);
        let decode = |stored| log.decode_segment(&id, stored);
        if self.objects.segments.contains_key(&id) {
            return count(report, &at, log.store.get_small(&at, decode).await);
        }
        match self.pack.as_ref().and_then(|(_, packed)| packed.get(&id)) {
            Some(stored) => count(report, &at, decode(stored.clone())),
            None => Ok(None),
        }
    }

    /// Reports a hole before the segment in the object `at`.
    async fn check_predecessor(
        &self,
        id: SegmentId,
        at: &Path,
        report: &mut VerifyReport,
    ) -> Result<(), Fault> {
        if !self.has_predecessor(id).await? {
            report.add(Damage {
                object: at.to_string(),
                fault: Fault::not_found(format!("the segment before {at} is missing")),
            });
        }
        Ok(())
    }

    /// Returns whether a segment starts where a follower can have started: at the end of another
    /// segment, or of a layer.
    async fn has_predecessor(&self, id: SegmentId) -> Result<bool, Fault> {
        let start = (id.timeline, id.start);
        if id.start == id.end || self.ends.contains(&start) {
            return Ok(true);
        }
        // List this hour again too, because the first listing may have raced with the follower.
        let mut hours = self.log.hours().await?;
        hours.retain(|hour| *hour <= self.hour);
        let recent = hours.split_off(hours.len().saturating_sub(2));
        if self.find_end(recent, start).await? {
            return Ok(true);
        }
        let store = self.log.store.default_store();
        let chain = store.load_chain(&self.full).await?;
        let is_start = |manifest: &Manifest| {
            let member = manifest.members.get(usize::from(self.log.member));
            let logs = member.and_then(|member| manifest.logs_of(member));
            logs.is_some_and(|(position, _)| position == id.start)
        };
        if chain.all_layers().any(|layer| is_start(&layer.manifest)) {
            return Ok(true);
        }
        self.find_end(hours, start).await
    }

    /// Lists hours from the last backwards, until a segment ends at a position.
    async fn find_end(&self, mut hours: Vec<String>, end: (u32, u64)) -> Result<bool, Fault> {
        while let Some(hour) = hours.pop() {
            let segments = self.log.segments_of(&hour).await?;
            if ends_of(segments).any(|other| other == end) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl CollectionStore {
    /// Adds a chain's collected log to a report. Each member's log must be in that member's store.
    ///
    /// # Errors
    /// A store's error, or a member's store was not given.
    pub async fn check_log_residency(
        &self,
        chain: &Chain,
        report: &mut ResidencyReport,
    ) -> Result<(), Fault> {
        let Some(manifest) = chain.last().map(|layer| &layer.manifest) else {
            return Ok(());
        };
        report.stores.resize_with(self.stores(), Default::default);
        let mut homes = Vec::new();
        for (index, member) in (0u16..).zip(&manifest.members) {
            let home = self.of_member(&manifest.path, index).await?.number();
            homes.push((member, home));
        }
        let root = directory(&manifest.path.full);
        for place in 0..self.stores() {
            let store = self.numbered(place)?;
            let mut listed = store.objects().list(Some(&root));
            while let Some(meta) =
                within(LIST_DEADLINE, "listing", &root, listed.try_next()).await?
            {
                let at = &meta.location;
                if !has_member_data(at) {
                    continue;
                }
                let owner = member_at(&root, at).and_then(|index| homes.get(index));
                if let Some(held) = report.stores.get_mut(place) {
                    held.all.add(meta.size);
                    if let Some((member, _)) = owner {
                        let own = held.members.entry(member.name.clone());
                        let new = || (member.locality.clone(), Amount::default());
                        own.or_insert_with(new).1.add(meta.size);
                    }
                }
                if owner.is_none_or(|(_, home)| *home != place) {
                    let uri = store.store_uri();
                    report
                        .violation(|| format!("{at} is in {uri}, which is not its member's store"));
                }
            }
        }
        Ok(())
    }
}

/// Returns the index of the member whose log has an object.
fn member_at(root: &Path, at: &Path) -> Option<usize> {
    let log = at.prefix_match(root)?.next()?;
    let name: &str = log.as_ref();
    name.split_once('-')?.0.parse().ok()
}
