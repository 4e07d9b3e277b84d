//! The contract for making complete points beside a follower.
//!
//! The source stores all that the log lacks under a snapshot. The worker decides when, and names
//! the point in the first segment that has all of its log.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_types::{CompletePoint, Fault, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::logged::LayerReader;

/// The layer under which [`LayerReader::blob`] finds the objects of complete points.
pub const POINT_LAYER: usize = usize::MAX;

/// Stores the objects of complete points.
#[async_trait]
pub trait PointSink: Send {
    /// Stores an object, and returns its name. It is durable before any point that is made later.
    /// Cancel-safe.
    async fn put(&mut self, bytes: Bytes) -> Result<String, Fault>;
}

/// The result of trying to make a complete point.
#[derive(Debug)]
pub struct PointAttempt {
    /// The point, or what prevented it.
    pub point: Result<CompletePoint, Fault>,
    /// Whether all that the log lacks is as at the previous point, and this one says so. It can then
    /// replace that one.
    pub is_unchanged: bool,
    /// Whether it has failed because definitions were being changed. The next one may then succeed at once.
    pub is_spoilt: bool,
    /// The time for which the member worked on it.
    pub cost: Duration,
    /// The part of that time that new definitions have caused.
    pub schema_cost: Duration,
    /// The object that cost the most, and how to make it cheaper.
    pub advice: Option<String>,
    /// By the names of objects, the statements after which the log would have their changes. `None` if the
    /// attempt has not got as far.
    pub remedies: Option<BTreeMap<String, String>>,
}

/// Makes the complete points of one database.
#[async_trait]
pub trait PointMaker: Send {
    /// Makes a point that continues the newest layer of `layer_reader`. The maker stays usable
    /// after a failure.
    async fn make(
        &mut self,
        layer_reader: &dyn LayerReader,
        sink: &mut dyn PointSink,
    ) -> PointAttempt;

    /// Takes note that the database [was still](crate::LogFollower::is_still_at) as at the last point at
    /// a later time.
    fn extend_last(&mut self, until: Timestamp) {
        let _ = until;
    }

    /// Closes its connections, because no point is due for a while.
    fn disconnect(&mut self) {}
}
