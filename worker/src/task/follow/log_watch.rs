//! Notices that the store has lost a part of one database's log. No restore gets past such a hole, so the chain ends.
//!
//! Only the log after the newest layer counts. Until it has a change, it is looked for less often, because its loss
//! costs no commit yet. Its segments that only prove a time are then looked for once, so an idle server costs little.

use holdfast_collection::DatabaseLog;
use holdfast_types::{ByteCount, Fault, ObjectRef, SegmentId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;

use super::MemberFollower;
use super::upload_queue::UploadQueue;
use crate::bounds::MANIFEST_DEADLINE;
use crate::task::halt::Halt;

/// How many of the objects that were found before are looked for again in each round.
const REPEATED_LOOKS: usize = 24;

/// A segment that the newest state needs.
pub(super) struct WatchedSegment {
    pub(super) id: SegmentId,
    /// Its stored length, unless an earlier lease wrote it.
    pub(super) length: Option<ByteCount>,
    /// The objects that it names.
    pub(super) objects: Vec<ObjectRef>,
    pub(super) has_changes: bool,
}

/// The segments of one database since the newest layer, in the order of their times.
#[derive(Default)]
pub(super) struct LogWatch {
    segments: Mutex<BTreeMap<(Timestamp, SegmentId), WatchedSegment>>,
}

/// What the earlier rounds have found.
#[derive(Default)]
struct EarlierRounds {
    /// The time of the last segment.
    until: Timestamp,
    /// The round in which each object that a segment names was last found.
    objects: BTreeMap<String, u64>,
}

impl LogWatch {
    pub(super) fn add(&self, segment: WatchedSegment) {
        let key = (segment.id.until, segment.id);
        self.segments.lock().entry(key).or_insert(segment);
    }

    /// Adds the segments that a follower has found in the collection.
    pub(super) fn add_found(&self, ids: &[SegmentId]) {
        for id in ids {
            self.add(WatchedSegment {
                id: *id,
                length: None,
                objects: Vec::new(),
                has_changes: id.start < id.end,
            });
        }
    }

    /// Forgets the segments that a layer has made needless.
    pub(super) fn forget_until(&self, layer_end: Timestamp) {
        self.segments
            .lock()
            .retain(|(until, _), _| *until > layer_end);
    }

    fn has_changes(&self) -> bool {
        let segments = self.segments.lock();
        segments.values().any(|segment| segment.has_changes)
    }

    /// Looks for the objects at each interval. Returns only when the task must end.
    pub(super) async fn run(
        &self,
        member: &MemberFollower<'_>,
        queue: &UploadQueue<'_>,
        log: DatabaseLog,
    ) -> Halt {
        let mut found = EarlierRounds::default();
        let quiet_checks = u64::from(member.cadence.log_checks_per_quiet_check());
        let mut round = 0;
        loop {
            round += 1;
            let watching = async {
                member.pause(member.cadence.between_log_checks()).await?;
                if round % quiet_checks != 0 && !self.has_changes() {
                    return Ok(None);
                }
                let looking = self.find_loss(&log, queue, &mut found, round);
                member
                    .context
                    .read("looking for the collected log", MANIFEST_DEADLINE, looking)
                    .await
            };
            match watching.await {
                Ok(None) => {}
                Ok(Some(loss)) => return Halt::Failed(member.store.lost_log_error(&loss)),
                // The uploader reports an outage of the store.
                Err(Halt::Failed(fault)) => tracing::debug!(%fault, "cannot check the log"),
                Err(halt) => return halt,
            }
        }
    }

    async fn find_loss(
        &self,
        log: &DatabaseLog,
        queue: &UploadQueue<'_>,
        found: &mut EarlierRounds,
        round: u64,
    ) -> Result<Option<Fault>, Fault> {
        let mut segments = Vec::new();
        let mut objects = BTreeMap::new();
        {
            let has_changes = self.has_changes();
            let all = self.segments.lock();
            let stored = all.values().take_while(|segment| !queue.has(segment.id));
            let is_due = |id: SegmentId| has_changes || id.start < id.end || id.until > found.until;
            for segment in stored.filter(|segment| is_due(segment.id)) {
                segments.push((segment.id, segment.length));
                objects.extend(
                    segment
                        .objects
                        .iter()
                        .map(|object| (object.name.clone(), object.clone())),
                );
            }
        }
        if let Some(loss) = log.find_lost_segment(&segments).await? {
            return Ok(Some(loss));
        }
        if let Some((last, _)) = segments.last() {
            found.until = found.until.max(last.until);
        }
        let found = &mut found.objects;
        found.retain(|name, _| objects.contains_key(name));
        let mut due: Vec<ObjectRef> = objects.into_values().collect();
        due.sort_by_key(|object| found.get(&object.name).copied());
        due.truncate(due.len() - found.len() + REPEATED_LOOKS);
        let loss = log.find_lost_data(&due).await?;
        found.extend(due.into_iter().map(|object| (object.name, round)));
        Ok(loss)
    }
}
