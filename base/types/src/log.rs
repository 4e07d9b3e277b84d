//! The collected log of a chain: the changes that a follow job stores between layers.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::added;
use crate::alert_rule::LargeChange;
use crate::error::Fault;
use crate::fault_kind::FaultKind;
use crate::ids::{Epoch, JobId, MemberName, RelationId};
use crate::position::Hlc;
use crate::printable::printable;
use crate::source::{DatabaseName, TableName};
use crate::time::Timestamp;
use crate::units::{ByteCount, Millis};

/// The shortest recovery point that a backup may ask for.
pub const MIN_RECOVERY_POINT: Millis = Millis(1000);

/// The number of members that one worker follows at most. They do not use its slots.
pub const MAX_FOLLOWED_MEMBERS: u32 = 64;

/// The number and name of the only log of a member that is read by versions. It has all databases.
pub const ALL_DATABASES: (RelationId, &str) = (RelationId(0), "*");

/// The suffix of a segment's name.
const SUFFIX: &str = ".hfl";

/// Identifies a segment of one database's log. Its text form is the name of the object.
///
/// A segment holds the transactions whose commit records lie in `[start, end)`. For a source that
/// is read by versions, these positions are microseconds of its clock. The order is by `end`, then
/// by `until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId {
    /// The exclusive end, as an offset in the member's log.
    pub end: u64,
    /// The latest time that the log up to `end` can restore, by the member's clock.
    pub until: Timestamp,
    /// The inclusive start. It equals `end` if the member wrote no log.
    pub start: u64,
    /// The member's timeline, or 0 for a source without any. Two timelines may have different
    /// records at the same position, so their segments never form one run.
    pub timeline: u32,
    /// The job that wrote the segment.
    pub job: JobId,
    /// The epoch of the lease under which it was written.
    pub epoch: Epoch,
    /// The number of the object among those of that lease.
    pub sequence: u32,
}

impl SegmentId {
    /// Returns the segments that continue the log from `start` without a gap, in order. They may
    /// overlap. A segment that adds neither log nor time is left out.
    ///
    /// All are of the newest timeline that has `start`. An older one has it only if a replaced
    /// primary kept writing.
    #[must_use]
    pub fn run_from(start: u64, mut segments: Vec<Self>) -> Vec<Self> {
        let has_start = |id: &&Self| (id.start..=id.end).contains(&start);
        let timeline = segments
            .iter()
            .filter(has_start)
            .map(|id| id.timeline)
            .max();
        segments.retain(|id| Some(id.timeline) == timeline);
        segments.sort_unstable();
        let mut run: Vec<Self> = Vec::new();
        for segment in segments {
            let reached = run.last().map_or(start, |last| last.end);
            let touches = segment.start <= reached && reached <= segment.end;
            let adds = |last: &Self| segment.end > last.end || segment.until > last.until;
            if touches && run.last().is_none_or(adds) {
                run.push(segment);
            }
        }
        run
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.start;
        let end = self.end;
        let until = self.until.as_micros();
        let job = self.job;
        let epoch = self.epoch;
        let sequence = self.sequence;
        let timeline = self.timeline;
        write!(
            f,
            "{timeline:08x}-{start:016x}-{end:016x}-{until}-{job}-{epoch}-{sequence}{SUFFIX}"
        )
    }
}

impl FromStr for SegmentId {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || {
            let fields: Vec<&str> = text.strip_suffix(SUFFIX)?.split('-').collect();
            let [timeline, start, end, until, job, epoch, sequence] = fields.as_slice() else {
                return None;
            };
            Some(Self {
                timeline: u32::from_str_radix(timeline, 16).ok()?,
                start: u64::from_str_radix(start, 16).ok()?,
                end: u64::from_str_radix(end, 16).ok()?,
                until: Timestamp::from_micros(until.parse().ok()?),
                job: JobId(job.parse().ok()?),
                epoch: Epoch(epoch.parse().ok()?),
                sequence: sequence.parse().ok()?,
            })
        };
        let id = parse().filter(|id| id.start <= id.end && id.to_string() == text);
        id.ok_or_else(|| {
            let message = format!("\"{}\" is not the name of a segment", text.escape_debug());
            Fault::invalid(message)
        })
    }
}

/// The part of the collected log that a restore applies after its newest layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPoint {
    /// For each member and database, the segment that contains the restore point. It is fixed when
    /// the job is accepted, so that all workers restore the same state.
    pub segments: Vec<(MemberName, RelationId, SegmentId)>,
    /// The table patterns of the request. The job's target names only the tables that they match
    /// in the newest layer, and a later table may match too.
    pub patterns: Vec<TableName>,
    /// Whether the segments only limit the restore point. Each database is then restored as of the
    /// last time that its log covers, or else as of the end of the newest layer.
    pub is_upper_bound: bool,
    /// Whether a follower has added to the log during the request, so that its server is alive.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub is_growing: bool,
}

/// An object that the collected log cannot restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogGap {
    /// The object's name.
    pub object: String,
    /// Why the log does not cover it.
    pub reason: String,
    /// The last time that is known to be restorable for it.
    pub until: Timestamp,
}

impl LogGap {
    /// Names an object that the follower of `database` has reported.
    #[must_use]
    pub fn locate(object: &str, database: &str) -> String {
        if Self::is_database(object) {
            object.to_owned()
        } else {
            format!("{object} in database {database}")
        }
    }

    /// Says that this gap's object is not protected, and why.
    #[must_use]
    pub fn describe_loss(&self, database: &str) -> String {
        let object = Self::locate(&self.object, database);
        printable(&format!("{object} is not protected: {}", self.reason))
    }
}

/// A write transaction that stays open on a server. No backup of that server can end before it does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// The id of its process. A prepared transaction has none.
    pub pid: Option<i32>,
    /// Its process, role, database and start, for display.
    pub description: String,
}

/// A follower's report about one database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The database.
    pub database: DatabaseName,
    /// The end of the layer with which the follower compared the database.
    pub base: Hlc,
    /// The exclusive end of the durable log.
    pub end: u64,
    /// The latest time that the durable log can restore.
    pub until: Timestamp,
    /// The stored bytes that were written since the previous report.
    pub written: ByteCount,
    /// The first objects that the log cannot restore, at most [`Self::MAX_GAPS`]. Unreadable
    /// tables come first, and then those that a new layer would cover.
    pub gaps: Vec<LogGap>,
    /// The number of all such objects.
    pub gaps_total: u64,
    /// Whether a new layer would close a gap.
    pub needs_layer: bool,
    /// Why the log is not being collected, if it is not.
    pub error: Option<String>,
    /// The kind of that error.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub error_kind: Option<Box<FaultKind>>,
    /// The time of the newest durable complete point, if it restores all that the chain covers.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub complete_until: Option<Timestamp>,
    /// Why the next complete point is overdue, if it is.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub hindrance: Option<String>,
    /// The recent changes that the job's alert rule does not allow.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub large_changes: Vec<LargeChange>,
    /// The transaction for which the first backup of a new database has to wait.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub open_transaction: Option<OpenTransaction>,
}

impl LogReport {
    /// The maximum number of gaps in a report.
    pub const MAX_GAPS: usize = 8;
    /// The maximum length of each text in a report, in bytes.
    pub const MAX_TEXT_BYTES: usize = 300;

    /// Cuts the gaps and texts to their limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.error_kind = self.error_kind.map(|kind| Box::new(kind.bounded()));
        self.gaps.truncate(Self::MAX_GAPS);
        let gaps = self.gaps.iter_mut();
        let texts = gaps.flat_map(|gap| [&mut gap.object, &mut gap.reason]);
        self.large_changes.truncate(LargeChange::MAX_KEPT);
        let texts = texts.chain(self.large_changes.iter_mut().map(|change| &mut change.what));
        let texts = texts.chain(
            self.open_transaction
                .as_mut()
                .map(|open| &mut open.description),
        );
        for text in texts.chain(&mut self.error).chain(&mut self.hindrance) {
            text.truncate(text.floor_char_boundary(Self::MAX_TEXT_BYTES));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(start: u64, end: u64, until: u64) -> SegmentId {
        SegmentId {
            start,
            end,
            timeline: 1,
            until: Timestamp::from_micros(until),
            job: JobId(7),
            epoch: Epoch(1),
            sequence: 0,
        }
    }

    fn run(start: u64, segments: &[(u64, u64, u64)]) -> Vec<(u64, u64, u64)> {
        let ids = segments
            .iter()
            .map(|&(start, end, until)| segment(start, end, until));
        let run = SegmentId::run_from(start, ids.collect()).into_iter();
        run.map(|id| (id.start, id.end, id.until.as_micros()))
            .collect()
    }

    #[test]
    fn a_name_has_one_spelling() {
        let id = segment(0x10, 0x1f, 1_700_000_000_000_000);
        let name = "00000001-0000000000000010-000000000000001f-1700000000000000-7-1-0.hfl";
        assert_eq!(id.to_string(), name);
        assert_eq!(name.parse::<SegmentId>().ok(), Some(id));
        for other in [
            name.replace("1f", "1F"),
            name.replace("1f", "0f"),
            name.replace("-7-", "-07-"),
            name.replace(".hfl", ".hfl#1"),
        ] {
            assert!(other.parse::<SegmentId>().is_err(), "{other}");
        }
    }

    #[test]
    fn a_run_ends_at_the_first_gap() {
        let segments = [(30, 40, 4), (0, 10, 1), (10, 20, 2), (21, 30, 3)];
        assert_eq!(run(5, &segments), [(0, 10, 1), (10, 20, 2)]);
        assert_eq!(run(25, &segments), [(21, 30, 3), (30, 40, 4)]);
        assert_eq!(run(41, &segments), []);
    }

    #[test]
    fn segments_of_two_writers_may_overlap() {
        let segments = [(0, 10, 1), (10, 25, 3), (10, 20, 2), (20, 30, 4)];
        let expected = [(0, 10, 1), (10, 20, 2), (10, 25, 3), (20, 30, 4)];
        assert_eq!(run(0, &segments), expected);
    }

    #[test]
    fn a_run_never_mixes_timelines() {
        let promoted = |start, end| SegmentId {
            timeline: 2,
            ..segment(start, end, 9)
        };
        let old = [segment(0, 10, 1), segment(10, 30, 2), segment(35, 50, 3)];
        let new = [promoted(20, 35), promoted(35, 40)];
        let all = [&old[..], &new[..]].concat();
        assert_eq!(SegmentId::run_from(0, all.clone()), old[..2]);
        assert_eq!(SegmentId::run_from(20, all), new);
    }

    #[test]
    fn an_idle_member_adds_only_time() {
        let segments = [(0, 10, 1), (10, 10, 2), (10, 10, 2), (10, 10, 3)];
        assert_eq!(run(10, &segments), [(0, 10, 1), (10, 10, 2), (10, 10, 3)]);
    }
}
