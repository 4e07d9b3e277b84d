//! The limit of the rows that a restore test loads.

use serde::{Deserialize, Serialize};

use crate::units::ByteCount;

/// The lowest default limit. With indexes and WAL, these rows take about PostgreSQL's default `max_wal_size`.
const MIN_LIMIT: u64 = 256 << 20;

/// The highest default limit, which keeps a test to minutes.
const MAX_LIMIT: u64 = 4 << 30;

/// Between those, the default limit is this percentage of all rows.
const LIMIT_PERCENT: u64 = 1;

/// Makes a restore test load only a sample, if a member's rows exceed a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestSample {
    /// The size of the rows that a member may get. `None` fits the limit to the backup.
    pub limit: Option<ByteCount>,
    /// The number of samples that have passed. It selects the next one.
    pub turn: u64,
}

impl TestSample {
    /// The label of the note that describes a sample.
    pub const NOTE: &str = "only a sample was tested: ";

    /// Restored rows take about this multiple of their size, with row headers, indexes and WAL.
    pub const DISK_FACTOR: u64 = 4;

    /// Applies a schedule's option `prove_limit_mib`. Returns `None` if a test loads all rows, whatever their size.
    #[must_use]
    pub fn choose(limit_mib: Option<u32>, is_on_source: bool, turn: u64) -> Option<Self> {
        let limit = match limit_mib {
            None if is_on_source => None,
            None | Some(0) => return None,
            Some(mib) => Some(ByteCount(u64::from(mib) << 20)),
        };
        Some(Self { limit, turn })
    }

    /// Like [`Self::choose`], for a private server. Its worker lowers the limit to what its disk can take.
    #[must_use]
    pub fn for_private_server(limit_mib: Option<u32>, turn: u64) -> Self {
        let limit = match limit_mib {
            None => MAX_LIMIT,
            Some(0) => u64::MAX,
            Some(mib) => u64::from(mib) << 20,
        };
        let limit = Some(ByteCount(limit));
        Self { limit, turn }
    }

    /// Returns the limit for a member whose rows have this size.
    #[must_use]
    pub fn fit_limit(self, size: ByteCount) -> ByteCount {
        let share = size.0 / 100 * LIMIT_PERCENT;
        self.limit
            .unwrap_or(ByteCount(share.clamp(MIN_LIMIT, MAX_LIMIT)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_fits_the_server_and_the_size() {
        for (option, is_on_source, size_gib, limit_mib) in [
            (None, true, 0, Some(256)),
            (None, true, 10, Some(256)),
            (None, true, 100, Some(1024)),
            (None, true, 2048, Some(4096)),
            (None, false, 2048, None),
            (Some(0), true, 2048, None),
            (Some(9), true, 2048, Some(9)),
            (Some(9), false, 2048, Some(9)),
        ] {
            let sample = TestSample::choose(option, is_on_source, 0);
            let limit = sample.map(|sample| sample.fit_limit(ByteCount(size_gib << 30)).0 >> 20);
            assert_eq!(limit, limit_mib, "{option:?} {is_on_source} {size_gib}");
        }
    }
}
