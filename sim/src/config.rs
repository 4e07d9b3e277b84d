//! The parameters that vary between runs, derived from the seed.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::time::Duration;

use crate::mutant::Mutant;
use crate::places::{
    COLLECTION, LOG_COLLECTION, LOG_TIMETABLE, REGIONS, SOURCE, SPARE, TIMETABLE, USER, ZONES,
    coordinator, local_store, member, teller, worker,
};
use crate::scenario::Scenario;

/// The parameters of one run.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Config {
    /// The seed that determines all other parameters.
    pub(crate) seed: u64,
    /// The guarantee that this run deliberately breaks, to test the simulator.
    pub(crate) mutant: Option<Mutant>,
    /// The script that replaces random faults.
    pub(crate) scenario: Option<Scenario>,
    /// The number of coordinators: 3 or 5.
    pub(crate) coordinators: u64,
    /// The number of spare coordinators that can be added. Zero if membership is fixed.
    pub(crate) spares: u64,
    /// The localities, 2 to 4.
    pub(crate) regions: Vec<&'static str>,
    /// The localities in which the sources have a member, 1 to 4.
    pub(crate) members: Vec<&'static str>,
    /// Workers in each locality, 1 or 2.
    pub(crate) zones: Vec<&'static str>,
    /// The number of concurrent operators, 1 to 3. A scenario may have none.
    pub(crate) operators: usize,
    /// Whether the run also has a log-based source.
    pub(crate) log_source: bool,
    /// Whether the log-based source also has a table without a key and a table whose definition
    /// changes.
    pub(crate) more_tables: bool,
    /// Whether backups may start a follower.
    pub(crate) follows: bool,
    /// Whether collections have an additional store in each locality except the first.
    pub(crate) local_stores: bool,
    /// Whether the run uses schedules.
    pub(crate) schedules: bool,
    /// Whether operators and schedules request compactions.
    pub(crate) compactions: bool,
    /// The offset of the run's start from a full minute. Schedules are due on the minute.
    pub(crate) started: Duration,
    /// Simulated time between two turns of a host.
    pub(crate) tick: Duration,
    /// The minimum message latency.
    pub(crate) min_latency: Duration,
    /// The maximum message latency.
    pub(crate) max_latency: Duration,
    /// How long faults are injected.
    pub(crate) chaos: Duration,
    /// Mean time between two faults.
    pub(crate) fault_interval: Duration,
    /// The enabled kinds of faults.
    pub(crate) faults: Faults,
    /// The maximum latency of a healthy object store.
    pub(crate) store_latency: Duration,
    /// Accounts on each member.
    pub(crate) accounts: u64,
    /// Length of the ballast in each row, in bytes.
    pub(crate) ballast: usize,
    /// The maximum time between two commits on a log-based server. Members use a longer interval:
    /// see [`Self::transfer_interval`].
    pub(crate) commit_interval: Duration,
    /// Logical bytes of a part.
    pub(crate) part_size: u64,
    /// Logical bytes of a span.
    pub(crate) span_size: u64,
    /// The maximum time between two requests of an operator.
    pub(crate) operator_pause: Duration,
    /// Whether operators only pause and resume jobs once some exist.
    pub(crate) pauses_only: bool,
}

/// The kinds of faults. Each is on or off for a whole run, so that the others are also tested
/// without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Coordinators crash and restart, losing unsynced writes. A majority is never down for long.
    pub(crate) coordinator_crashes: bool,
    /// Workers crash and restart.
    pub(crate) worker_crashes: bool,
    /// Members crash and restart, losing unsynced writes.
    pub(crate) member_crashes: bool,
    /// All coordinators lose power at once.
    pub(crate) blackouts: bool,
    /// Two hosts cannot reach each other.
    pub(crate) partitions: bool,
    /// Messages between two hosts are dropped in one direction.
    pub(crate) one_way_partitions: bool,
    /// One host is cut off from all others.
    pub(crate) isolations: bool,
    /// Wall clocks are wrong and jump.
    pub(crate) clock_skew: bool,
    /// The object store rejects requests.
    pub(crate) store_rejections: bool,
    /// The object store executes a request but loses the response.
    pub(crate) store_lost_answers: bool,
    /// The object store is slow.
    pub(crate) store_delays: bool,
    /// Reads from the object store are truncated or interrupted.
    pub(crate) store_cut_reads: bool,
    /// Disks of coordinators and members are nearly full for a while.
    pub(crate) full_disks: bool,
    /// A host's traffic is delayed for longer than a lease and then delivered, which creates a
    /// zombie.
    pub(crate) pauses: bool,
    /// A locality is cut off in both directions.
    pub(crate) region_cuts: bool,
    /// A link is slow and jitters.
    pub(crate) slow_links: bool,
    /// A link loses messages.
    pub(crate) loss: bool,
    /// Coordinators are restarted, one after the other.
    pub(crate) rolling_restarts: bool,
    /// The object store answers some requests only after all callers have timed out.
    pub(crate) store_holds: bool,
    /// The object store rejects requests above a rate limit.
    pub(crate) store_throttling: bool,
    /// Reads from the object store return a flipped bit.
    pub(crate) store_flipped_bits: bool,
    /// Nothing happens for a while.
    pub(crate) quiet_windows: bool,
    /// Connections to log-based servers drop during an operation.
    pub(crate) source_connections: bool,
    /// A log-based server loses its slots, as in a failover.
    pub(crate) lost_slots: bool,
    /// Coordinators are added, replaced and removed.
    pub(crate) membership: bool,
    /// Disks of coordinators and members are slow for a while.
    pub(crate) slow_disks: bool,
    /// Columns are added and dropped on log-based servers.
    pub(crate) schema_changes: bool,
}

impl Config {
    /// Derives the parameters from a seed.
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let rng = &mut rng;
        let min_latency = millis(rng, 1, 3);
        let part_size = 1 << rng.random_range(10..=13);
        // Newer parameters use separate generators, so that existing seeds keep their meaning.
        let mut later = StdRng::seed_from_u64(seed ^ 0x51de_7a1e);
        let later = &mut later;
        let mut latest = StdRng::seed_from_u64(seed ^ 0x0a11_ce5e);
        let latest = &mut latest;
        let regions = REGIONS[..later.random_range(2..=REGIONS.len())].to_vec();
        Self {
            seed,
            mutant: None,
            scenario: None,
            coordinators: if later.random_bool(0.25) { 5 } else { 3 },
            spares: 0,
            members: regions[..later.random_range(1..=regions.len())].to_vec(),
            regions,
            zones: ZONES[..later.random_range(1..=ZONES.len())].to_vec(),
            operators: later.random_range(1..=3),
            log_source: later.random_bool(0.6),
            // Derived from the seed's value, for the same reason as `compactions`.
            more_tables: matches!(seed % 13, 0 | 2 | 4 | 5 | 10..=12),
            follows: matches!(seed % 11, 2 | 5 | 6 | 9),
            local_stores: latest.random_bool(0.4),
            schedules: latest.random_bool(0.4),
            // Derived from the seed's value, not drawn. This excludes every regression seed that
            // predates compactions, so those seeds still reproduce their cases.
            compactions: matches!(seed % 7, 3 | 4 | 6),
            started: millis(latest, 0, 59_999),
            tick: Duration::from_millis([10, 20][rng.random_range(0..2)]),
            min_latency,
            max_latency: min_latency + millis(rng, 1, 25),
            chaos: millis(rng, 15_000, 40_000),
            fault_interval: millis(rng, 300, 3_000),
            faults: Faults::draw(rng, later),
            store_latency: millis(rng, 0, 150),
            accounts: rng.random_range(50..=500),
            ballast: rng.random_range(0..=400),
            commit_interval: millis(rng, 20, 400),
            part_size,
            span_size: part_size * rng.random_range(1..=6),
            operator_pause: millis(rng, 300, 3_000),
            pauses_only: false,
        }
        .with_few_parts()
    }

    /// Limits a member's data to a few parts. More parts would not exercise any new cases.
    pub(crate) fn with_few_parts(self) -> Self {
        let data = self.accounts * (self.ballast as u64 + ROW_OVERHEAD);
        let least = data / MAX_PARTS_PER_MEMBER;
        Self {
            part_size: self.part_size.max(least),
            span_size: self.span_size.max(least),
            ..self
        }
    }

    /// Returns the mean time between two transfers on a member. A transfer costs three requests
    /// over the simulated network, whereas a commit in the model costs none.
    pub(crate) fn transfer_interval(&self) -> Duration {
        TRANSFER_BASE_DELAY + 2 * self.commit_interval
    }
}

/// The maximum number of parts, and of spans, for the accounts of one member.
const MAX_PARTS_PER_MEMBER: u64 = 16;
/// The approximate size of a row without its ballast, in bytes.
const ROW_OVERHEAD: u64 = 40;
/// The fixed part of a teller's delay between two transfers.
const TRANSFER_BASE_DELAY: Duration = Duration::from_millis(60);

impl Config {
    /// Returns the hosts of a locality: workers, members and tellers.
    pub(crate) fn hosts_of(&self, region: &str) -> Vec<String> {
        let mut hosts: Vec<_> = self.zones.iter().map(|zone| worker(region, zone)).collect();
        if self.members.contains(&region) {
            hosts.extend([
                member(SOURCE, region),
                member(SPARE, region),
                teller(region),
            ]);
        }
        hosts
    }

    /// Returns the localities that have their own store.
    pub(crate) fn tiers(&self) -> &[&'static str] {
        if self.local_stores {
            &self.regions[1..]
        } else {
            &[]
        }
    }

    /// Returns a collection's default store and its other stores, as a backup request names them.
    pub(crate) fn stores_to_write(&self, collection: &str) -> (String, Vec<String>) {
        let whose = |place: &str, locality: &str| format!("{place}?HOLDFAST_LOCALITY={locality}");
        let others: Vec<String> = self
            .tiers()
            .iter()
            .map(|region| {
                whose(
                    &local_store(collection, region),
                    &format!("region%3D{region}"),
                )
            })
            .collect();
        if others.is_empty() {
            (collection.to_owned(), others)
        } else {
            (whose(collection, "default"), others)
        }
    }

    /// Returns a collection's non-default stores, as readers name them.
    pub(crate) fn further_stores(&self, collection: &str) -> Vec<String> {
        let regions = self.tiers().iter();
        regions
            .map(|region| local_store(collection, region))
            .collect()
    }

    /// The collections of a run.
    pub(crate) fn collections(&self) -> Vec<&'static str> {
        let all = [
            (COLLECTION, true),
            (LOG_COLLECTION, self.log_source),
            (TIMETABLE, self.schedules),
            (LOG_TIMETABLE, self.schedules && self.log_source),
        ];
        let used = all.into_iter().filter(|(_, is_used)| *is_used);
        used.map(|(collection, _)| collection).collect()
    }

    /// Returns all hosts outside `region`.
    pub(crate) fn hosts_outside(&self, region: &str) -> Vec<String> {
        let others = self.regions.iter().filter(|other| **other != region);
        (1..=self.coordinators + self.spares)
            .map(coordinator)
            .chain(others.flat_map(|other| self.hosts_of(other)))
            .chain([USER.to_owned()])
            .collect()
    }
}

impl Faults {
    /// No faults at all.
    pub(crate) const NONE: Self = Self {
        coordinator_crashes: false,
        worker_crashes: false,
        member_crashes: false,
        blackouts: false,
        partitions: false,
        one_way_partitions: false,
        isolations: false,
        clock_skew: false,
        store_rejections: false,
        store_lost_answers: false,
        store_delays: false,
        store_cut_reads: false,
        full_disks: false,
        pauses: false,
        region_cuts: false,
        slow_links: false,
        loss: false,
        rolling_restarts: false,
        store_holds: false,
        store_throttling: false,
        store_flipped_bits: false,
        quiet_windows: false,
        source_connections: false,
        lost_slots: false,
        membership: false,
        slow_disks: false,
        schema_changes: false,
    };

    /// All faults.
    pub(crate) const ALL: Self = Self {
        coordinator_crashes: true,
        worker_crashes: true,
        member_crashes: true,
        blackouts: true,
        partitions: true,
        one_way_partitions: true,
        isolations: true,
        clock_skew: true,
        store_rejections: true,
        store_lost_answers: true,
        store_delays: true,
        store_cut_reads: true,
        full_disks: true,
        pauses: true,
        region_cuts: true,
        slow_links: true,
        loss: true,
        rolling_restarts: true,
        store_holds: true,
        store_throttling: true,
        store_flipped_bits: true,
        quiet_windows: true,
        source_connections: true,
        lost_slots: true,
        membership: true,
        slow_disks: true,
        schema_changes: true,
    };

    fn draw(rng: &mut StdRng, later: &mut StdRng) -> Self {
        let mut often = || rng.random_bool(0.6);
        let mut now_and_then = || later.random_bool(0.4);
        Self {
            coordinator_crashes: often(),
            worker_crashes: often(),
            member_crashes: often(),
            partitions: often(),
            one_way_partitions: often(),
            isolations: often(),
            clock_skew: often(),
            store_rejections: often(),
            store_lost_answers: often(),
            store_delays: often(),
            store_cut_reads: often(),
            full_disks: often(),
            blackouts: rng.random_bool(0.3),
            pauses: now_and_then(),
            region_cuts: now_and_then(),
            slow_links: now_and_then(),
            loss: now_and_then(),
            rolling_restarts: now_and_then(),
            store_holds: now_and_then(),
            store_throttling: now_and_then(),
            store_flipped_bits: now_and_then(),
            quiet_windows: now_and_then(),
            source_connections: now_and_then(),
            lost_slots: now_and_then(),
            membership: now_and_then(),
            slow_disks: now_and_then(),
            schema_changes: now_and_then(),
        }
    }

    /// Returns the name of each kind and whether it is enabled.
    pub(crate) fn named(self) -> [(&'static str, bool); 27] {
        [
            ("coordinator-crashes", self.coordinator_crashes),
            ("worker-crashes", self.worker_crashes),
            ("member-crashes", self.member_crashes),
            ("blackouts", self.blackouts),
            ("partitions", self.partitions),
            ("one-way-partitions", self.one_way_partitions),
            ("isolations", self.isolations),
            ("clock-skew", self.clock_skew),
            ("store-rejections", self.store_rejections),
            ("store-lost-answers", self.store_lost_answers),
            ("store-delays", self.store_delays),
            ("store-cut-reads", self.store_cut_reads),
            ("full-disks", self.full_disks),
            ("pauses", self.pauses),
            ("region-cuts", self.region_cuts),
            ("slow-links", self.slow_links),
            ("loss", self.loss),
            ("rolling-restarts", self.rolling_restarts),
            ("store-holds", self.store_holds),
            ("store-throttling", self.store_throttling),
            ("store-flipped-bits", self.store_flipped_bits),
            ("quiet-windows", self.quiet_windows),
            ("source-connections", self.source_connections),
            ("lost-slots", self.lost_slots),
            ("membership", self.membership),
            ("slow-disks", self.slow_disks),
            ("schema-changes", self.schema_changes),
        ]
    }

    /// Whether the object store ever misbehaves.
    pub(crate) fn affects_store(self) -> bool {
        self.store_rejections
            || self.store_lost_answers
            || self.store_delays
            || self.store_cut_reads
            || self.store_holds
            || self.store_throttling
            || self.store_flipped_bits
    }
}

fn millis(rng: &mut StdRng, least: u64, most: u64) -> Duration {
    Duration::from_millis(rng.random_range(least..=most))
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<_> = self
            .faults
            .named()
            .into_iter()
            .filter_map(|(name, on)| on.then_some(name))
            .collect();
        write!(
            f,
            "seed {}: {} coordinators, {} workers in {}, members in {}, {} operators, {}{}, {}, {}, {}, tick {:?}, latency {:?}..{:?}, store {:?}, chaos {:?} with a fault every {:?}, {} accounts of {} bytes a member, \
             a transfer every {:?}, parts of {} bytes, spans of {} bytes, operators pause up to {:?}, faults: {}",
            self.seed,
            self.coordinators,
            self.regions.len() * self.zones.len(),
            self.regions.join(" "),
            self.members.join(" "),
            self.operators,
            if !self.log_source {
                "one source"
            } else if self.more_tables {
                "two sources with more tables"
            } else {
                "two sources"
            },
            if self.follows { " and followers" } else { "" },
            if self.local_stores {
                "a store in each locality"
            } else {
                "one store"
            },
            if self.schedules {
                format!("schedules from {:?} after the minute", self.started)
            } else {
                "no schedules".to_owned()
            },
            if self.compactions {
                "compactions"
            } else {
                "no compactions"
            },
            self.tick,
            self.min_latency,
            self.max_latency,
            self.store_latency,
            self.chaos,
            self.fault_interval,
            self.accounts,
            self.ballast,
            self.transfer_interval(),
            self.part_size,
            self.span_size,
            self.operator_pause,
            if faults.is_empty() {
                "none".to_owned()
            } else {
                faults.join(" ")
            }
        )?;
        match self.scenario {
            Some(scenario) => write!(f, ", scenario {}", scenario.name()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_configuration() {
        assert_eq!(Config::from_seed(5), Config::from_seed(5));
        assert_ne!(Config::from_seed(5), Config::from_seed(6));
    }

    #[test]
    fn every_fault_is_on_in_some_run_and_off_in_another() {
        let runs: Vec<_> = (0..100)
            .map(|seed| Config::from_seed(seed).faults.named())
            .collect();
        for kind in 0..runs[0].len() {
            assert!(runs.iter().any(|run| run[kind].1), "{}", runs[0][kind].0);
            assert!(runs.iter().any(|run| !run[kind].1), "{}", runs[0][kind].0);
        }
    }
}
