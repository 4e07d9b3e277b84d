//! What a protected server costs in a month. `docs/reference/COSTS.md` explains the model, and
//! `tests/end_to_end/protect/bill.rs` checks it against a store that counts.

use holdfast_types::{ByteCount, FollowCadence};
use std::fmt;
use std::ops::{Add, Mul};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = HOUR.saturating_mul(24);
const WEEK: Duration = DAY.saturating_mul(7);

/// The bytes of a table that one object of a full has.
const PART_BYTES: f64 = (64 << 20) as f64;

/// The objects of a database's log after a backup that are looked for again, if its server is idle.
const IDLE_OBJECTS: f64 = 2.0;

/// A full takes about this fraction of its tables' size on the server.
const COMPRESSION: u64 = 5;

/// The server's processor time to send one GiB, in seconds.
const SECONDS_PER_GIB: f64 = 6.0;

/// The time in which comparisons read a whole database.
const COMPARISON_TURN: Duration = DAY.saturating_mul(6);

/// A number of requests to a store. Removals are free.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct StoreRequests {
    /// Writes and listings.
    pub writes: f64,
    /// Reads, also of only an object's size.
    pub reads: f64,
}

impl StoreRequests {
    /// The period of a bill.
    pub const MONTH: Duration = DAY.saturating_mul(30);

    /// Returns their price at Amazon S3 Standard.
    #[must_use]
    pub fn dollars(self) -> f64 {
        (self.writes * 0.005 + self.reads * 0.0004) / 1000.0
    }

    /// Estimates a month of following a server. Some of its databases change all the time, and the others
    /// never.
    #[must_use]
    pub fn of_log(cadence: FollowCadence, changing: u32, quiet: u32) -> Self {
        let segments =
            count_in_month(cadence.between_rounds()) + count_in_month(FollowCadence::PACK_SPAN);
        let of_quiet = match (changing, quiet) {
            (_, 0) => 0.0,
            (0, _) => count_in_month(cadence.between_idle_rounds()),
            _ => {
                count_in_month(cadence.between_points())
                    + f64::from(quiet) * count_in_month(cadence.between_own_segments())
            }
        };
        let checks = count_in_month(cadence.between_checks());
        let marks = checks / f64::from(FollowCadence::CHECKS_PER_MARK);
        let listings = 2.0 * count_in_month(FollowCadence::LISTING_INTERVAL);
        // Each lists the segments, and looks for their description.
        let log_checks = f64::from(changing) * count_in_month(cadence.between_log_checks());
        let quiet_checks = f64::from(quiet) * count_in_month(cadence.between_log_checks())
            / f64::from(cadence.log_checks_per_quiet_check());
        // The few segments of an idle server are looked for one by one.
        let (quiet_listings, quiet_looks) = match changing {
            0 => (0.0, quiet_checks * IDLE_OBJECTS),
            _ => (quiet_checks, quiet_checks),
        };
        let of_watching = marks + listings + log_checks + quiet_listings;
        Self {
            writes: f64::from(changing) * segments + of_quiet + of_watching,
            reads: count_in_month(cadence.between_requests())
                + 4.0 * checks
                + log_checks
                + quiet_looks,
        }
    }

    /// Estimates one scheduled backup of small databases, with its expiry and what it makes the follower do.
    #[must_use]
    pub fn of_backup(databases: u32) -> Self {
        let databases = f64::from(databases);
        Self {
            writes: 14.0 + 30.0 * databases,
            reads: 70.0 + 20.0 * databases,
        }
    }
}

impl Add for StoreRequests {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            writes: self.writes + other.writes,
            reads: self.reads + other.reads,
        }
    }
}

impl Mul<f64> for StoreRequests {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            writes: self.writes * factor,
            reads: self.reads * factor,
        }
    }
}

impl fmt::Display for StoreRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millions = (self.writes + self.reads) / 1e6;
        write!(f, "{millions:.2} million (${:.2})", self.dollars())
    }
}

fn count_in_month(interval: Duration) -> f64 {
    StoreRequests::MONTH.div_duration_f64(interval)
}

/// One server under the schedule of a [`Protection`](super::Protection).
#[derive(Debug, Clone, Copy)]
pub(super) struct ServerBill {
    /// `None` if it has only daily fulls.
    pub(super) cadence: Option<FollowCadence>,
    pub(super) databases: u32,
    /// The size of their tables.
    pub(super) size: ByteCount,
}

impl ServerBill {
    fn between_fulls(self) -> Duration {
        self.cadence.map_or(DAY, |_| WEEK)
    }

    fn count_requests(self, changing: u32) -> StoreRequests {
        let backup = StoreRequests::of_backup(self.databases);
        let rows = StoreRequests {
            writes: self.size.0 as f64 / PART_BYTES,
            reads: 0.0,
        };
        let fulls = (backup + rows) * count_in_month(self.between_fulls());
        self.cadence.map_or(fulls, |cadence| {
            let log = StoreRequests::of_log(cadence, changing, self.databases - changing);
            fulls + backup * count_in_month(HOUR) + log
        })
    }

    /// Describes it in sentences.
    pub(super) fn describe(self) -> [String; 3] {
        let idle = self.count_requests(0);
        let requests = match self.cadence {
            Some(_) => format!(
                "{idle} if nothing changes, and {} if every database always does",
                self.count_requests(self.databases)
            ),
            None => idle.to_string(),
        };
        let full = self.size.0 / COMPRESSION;
        let bytes =
            ByteCount(full.saturating_mul(30) / (self.between_fulls().as_secs() / DAY.as_secs()));
        let changes = self.cadence.map_or(
            "",
            |_| ", and about four times the changed rows, compressed",
        );
        let reads = count_in_month(self.between_fulls())
            + self
                .cadence
                .map_or(0.0, |_| count_in_month(COMPARISON_TURN));
        let seconds = reads * SECONDS_PER_GIB * self.size.0 as f64 / f64::from(1 << 30);
        let percent = 100.0 * seconds / StoreRequests::MONTH.as_secs_f64();
        [
            format!("reading the tables takes {percent:.2}% of a core on average"),
            format!("the store's requests in a month, at S3's prices: {requests}"),
            format!("the store's new data in a month: about {bytes} of fulls{changes}"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Millis;

    #[test]
    fn the_manual_has_the_prices_of_the_model() {
        let mut table = String::new();
        for (databases, changing) in [(1, 0), (1, 1), (6, 0), (6, 1), (6, 6)] {
            let prices = [10_000, 30_000, 60_000].map(|millis| {
                let bill = ServerBill {
                    cadence: Some(FollowCadence::of(Millis(millis))),
                    databases,
                    size: ByteCount(1 << 30),
                };
                format!("${:.2}", bill.count_requests(changing).dollars())
            });
            table += &format!("| {databases} | {changing} | {} |\n", prices.join(" | "));
        }
        let manual = include_str!("../../../../docs/reference/COSTS.md");
        assert!(manual.contains(&table), "COSTS.md should have:\n{table}");
    }
}
