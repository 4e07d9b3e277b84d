//! The events that can happen to a fleet.

use rand::RngExt;
use rand::rngs::StdRng;
use std::fmt;
use std::time::Duration;

/// A kind of job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Full,
    Incremental,
    Compaction,
    Restore,
    Verification,
    Expiry,
}

impl Work {
    const ALL: [Self; 6] = [
        Self::Full,
        Self::Incremental,
        Self::Compaction,
        Self::Restore,
        Self::Verification,
        Self::Expiry,
    ];
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full backup",
            Self::Incremental => "incremental backup",
            Self::Compaction => "compaction",
            Self::Restore => "restore",
            Self::Verification => "verification",
            Self::Expiry => "expiry",
        })
    }
}

/// The party that suffers an outage, and the kind of outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Party {
    Leader,
    Coordinators,
    Worker,
    Workers,
    Server,
    ServerNetwork,
    Store,
    StoreNetwork,
    StoreDisk,
}

impl Party {
    const ALL: [Self; 9] = [
        Self::Leader,
        Self::Coordinators,
        Self::Worker,
        Self::Workers,
        Self::Server,
        Self::ServerNetwork,
        Self::Store,
        Self::StoreNetwork,
        Self::StoreDisk,
    ];
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader killed",
            Self::Coordinators => "all coordinators killed",
            Self::Worker => "worker killed",
            Self::Workers => "all workers of the zone killed",
            Self::Server => "server killed",
            Self::ServerNetwork => "server does not answer",
            Self::Store => "store killed",
            Self::StoreNetwork => "store does not answer",
            Self::StoreDisk => "store full",
        })
    }
}

/// An event in the test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// A party is unavailable for a while in the middle of a job.
    Outage(Work, Party),
    /// A server is lost, and its standby takes over.
    Failover,
    /// A member gets another address.
    Move,
    /// A coordinator is lost with its disk, and replaced.
    LostCoordinator,
    /// A worker is lost, and replaced.
    LostWorker,
}

/// The permanent changes, which occur in rotation between outages.
const CHANGES: [Event; 4] = [
    Event::Failover,
    Event::LostCoordinator,
    Event::Move,
    Event::LostWorker,
];
/// One in this many events is a permanent change.
const CHANGE_EVERY: usize = 6;

/// The shortest outage.
pub(crate) const SHORTEST: Duration = Duration::from_secs(5);
/// The longest outage.
const LONGEST: Duration = Duration::from_secs(600);

/// The short event list for CI. The last event ends with a backup, so the test need not wait for a
/// scheduled run.
pub(crate) const FEW: [Event; 4] = [
    Event::Failover,
    Event::Outage(Work::Full, Party::StoreDisk),
    Event::LostCoordinator,
    Event::Outage(Work::Incremental, Party::Server),
];

/// An endless random sequence of events. Every pair of job and party occurs once before any
/// repeats.
pub(crate) struct Draws {
    random: StdRng,
    sources: usize,
    longest: Duration,
    number: usize,
    left: Vec<Event>,
}

impl Draws {
    /// Creates the sequence. An outage lasts at most a sixth of `whole`.
    pub(crate) fn new(random: StdRng, sources: usize, whole: Duration) -> Self {
        Self {
            random,
            sources,
            longest: (whole / 6).clamp(SHORTEST, LONGEST),
            number: 0,
            left: Vec::new(),
        }
    }

    /// Returns the next event, its source and its duration.
    pub(crate) fn draw(&mut self) -> (Event, usize, Duration) {
        if self.left.is_empty() {
            let pairs = Work::ALL.into_iter().flat_map(|work| {
                let parties = Party::ALL.into_iter();
                parties.map(move |party| Event::Outage(work, party))
            });
            self.left = pairs.collect();
        }
        self.number += 1;
        let event = if self.number.is_multiple_of(CHANGE_EVERY) {
            CHANGES[(self.number / CHANGE_EVERY - 1) % CHANGES.len()]
        } else {
            let at = self.random.random_range(0..self.left.len());
            self.left.swap_remove(at)
        };
        let source = self.random.random_range(0..self.sources);
        // Most outages are short.
        let share: f64 = self.random.random_range(0.0..1.0);
        let max_ratio = self.longest.as_secs_f64() / SHORTEST.as_secs_f64();
        let time = SHORTEST.mul_f64(max_ratio.powf(share * share));
        (event, source, time)
    }
}
