//! The period in which a database stayed the same.
//!
//! Each segment of a quiet database replaces the previous segment, and the same holds for complete
//! points. The last whole state that remains then stands for the replaced points.

use holdfast_postgres_layer::point::PointDetails;
use holdfast_source::LogReader;
use holdfast_types::{Fault, RelationId, SegmentId, Timestamp};
use std::ops::RangeInclusive;

use crate::segment::SegmentState;

/// A period without a change in the log, and with equal complete points.
#[derive(Debug, Clone)]
pub struct QuietPeriod {
    pub times: RangeInclusive<Timestamp>,
    pub has_large_objects: bool,
}

impl QuietPeriod {
    /// Reads the period that ends with a segment's point, if there is one.
    pub async fn read(
        log: &dyn LogReader,
        database: RelationId,
        segment: SegmentId,
    ) -> Result<Option<Self>, Fault> {
        let state = SegmentState::read(log, database, segment).await?;
        let Some(quiet_since) = state.details.quiet_since else {
            return Ok(None);
        };
        let Some(point) = log.point(database, segment).await? else {
            return Ok(None);
        };
        let same_since = PointDetails::decode(&point.details)?.same_since;
        Ok(same_since.map(|since| Self {
            times: since.max(quiet_since)..=point.time,
            has_large_objects: state.description.has_large_objects,
        }))
    }

    /// Returns whether the database was the same at both times.
    pub fn joins(&self, one: Timestamp, other: Timestamp) -> bool {
        self.times.contains(&one) && self.times.contains(&other)
    }
}
