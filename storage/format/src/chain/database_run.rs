//! The collected log of one database after a layer, as far as the names of its segments show it.

use holdfast_types::{DatabaseName, MemberName, Position, RelationId, SegmentId, Timestamp};
use std::fmt;

/// The listed segments of one database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseRun {
    /// The database's member.
    pub member: MemberName,
    /// The database's id.
    pub database: RelationId,
    /// The database's name.
    pub name: DatabaseName,
    /// The position at which the log continues the layer.
    pub start: u64,
    /// The segments that continue the layer without a hole, in order.
    pub segments: Vec<SegmentId>,
    /// The other segments that were listed.
    pub others: Vec<SegmentId>,
    /// Whether the last segment is known to be written after the layer was complete.
    pub follows_layer: bool,
}

impl DatabaseRun {
    /// Finds the run from `start` among the `listed` segments.
    #[must_use]
    pub fn new(
        member: MemberName,
        database: RelationId,
        name: &str,
        start: u64,
        mut listed: Vec<SegmentId>,
    ) -> Self {
        let segments = SegmentId::run_from(start, listed.clone());
        listed.retain(|id| segments.binary_search(id).is_err());
        Self {
            member,
            database,
            name: name.to_owned(),
            start,
            segments,
            others: listed,
            follows_layer: false,
        }
    }

    /// Returns the last time that the run restores.
    #[must_use]
    pub fn until(&self) -> Option<Timestamp> {
        self.segments.last().map(|last| last.until)
    }

    /// Returns the segment that contains a position. A later one may show definitions that changed
    /// afterwards.
    ///
    /// A layer that waited for its snapshot has a later position than its time suggests. The segment
    /// for a time during that wait therefore precedes the run.
    pub(super) fn find_segment(&self, at: Position) -> Option<SegmentId> {
        let mut segments = self.segments.iter();
        let found = match at {
            Position::Hlc(time) => {
                let own = segments.find(|id| id.until >= time.wall)?;
                let earlier = self.others.iter().filter(|id| {
                    id.timeline == own.timeline && id.end < self.start && id.until >= time.wall
                });
                earlier.min().or(Some(own))
            }
            Position::Lsn(place) => segments.find(|id| id.end >= place.lsn),
            _ => None,
        };
        found.copied()
    }

    /// Returns the last time of the segments that lie behind a hole, or on a later timeline.
    #[must_use]
    pub fn unreachable_until(&self) -> Option<Timestamp> {
        let (timeline, reached) =
            (self.segments.last()).map_or((0, self.start), |last| (last.timeline, last.end));
        let beyond = (self.others.iter())
            .filter(|id| (id.timeline, id.start) > (timeline, reached) && id.end >= self.start);
        beyond.map(|id| id.until).max()
    }
}

impl fmt::Display for DatabaseRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.escape_debug();
        let member = &self.member;
        write!(f, "the collected log of database {name} of member {member}")
    }
}
