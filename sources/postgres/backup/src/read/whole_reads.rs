//! Chooses the tables that a full reads with one plain `COPY`.
//!
//! That spares the server's cache as `pg_dump` does, and costs it less than a [ring scan](super::ring_scan). But it
//! holds one snapshot throughout, and leaves nothing to continue from. So it must end soon, and gets only one try.

use holdfast_types::{HoldId, RelationId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::Limits;

/// The time after which such a read is given up.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);

/// The bytes a second that one stream is expected to read at least.
const USUAL_RATE: u64 = 16 << 20;

/// The number of unfinished reads that are remembered.
const MAX_TRIED: usize = 1024;

/// The tables of a member whose one try has begun, and has not ended well.
#[derive(Debug, Default)]
pub(crate) struct WholeReads(Mutex<BTreeSet<(HoldId, RelationId)>>);

impl WholeReads {
    /// Returns whether a table of this size gets its try now.
    pub(super) fn begin(&self, table: (HoldId, RelationId), bytes: u64, limits: &Limits) -> bool {
        // A limit is shared with the other streams, so nothing says how long the read would take.
        if limits.bytes_per_second.is_some() || bytes > USUAL_RATE * DEADLINE.as_secs() {
            return false;
        }
        let mut tried = self.0.lock();
        if tried.len() >= MAX_TRIED {
            tried.pop_first();
        }
        tried.insert(table)
    }

    pub(super) fn end(&self, table: (HoldId, RelationId)) {
        self.0.lock().remove(&table);
    }
}
