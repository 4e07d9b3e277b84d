//! Fault injection. Faults stay within what the design must survive, and they all end with the
//! chaos stage.

mod act;
mod hosts;
mod kind;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::config::Config;
use crate::store::StoreFaults;
pub(crate) use act::FaultAction;
pub(crate) use hosts::Hosts;
use kind::FaultKind;

/// The maximum wall clock skew in either direction, in microseconds. It stays below the bound at
/// which members reject positions in the future.
const MAX_CLOCK_SKEW: i64 = 100_000;
/// The maximum duration of a cut or outage, in milliseconds.
const LONGEST_OUTAGE: u64 = 9_000;
/// The duration of a host's pause, in milliseconds. It is longer than a lease in the simulation,
/// and shorter than the timeouts of TCP and calls.
const PAUSE: std::ops::RangeInclusive<u64> = 3_500..=9_000;
/// A coordinator's downtime in a rolling restart, and the interval between restarts, in
/// milliseconds.
const ROLLING: (u64, u64) = (1_000, 4_000);
/// The latency of a slow disk, in milliseconds. It can exceed the duration of an election.
const SLOW_DISK: std::ops::RangeInclusive<u64> = 20..=1_200;
/// The duration of a quiet window, in milliseconds.
const QUIET: std::ops::RangeInclusive<u64> = 4_000..=10_000;

/// Draws faults and tracks those that must be undone.
#[derive(Debug)]
pub(crate) struct FaultInjector {
    config: Config,
    hosts: Hosts,
    rng: StdRng,
    next: Duration,
    /// Hosts that are down, and when they restart.
    down: BTreeMap<String, Duration>,
    /// Links that are cut, and when the last cut of each ends.
    cuts: BTreeMap<(String, String), Duration>,
    store_until: Option<Duration>,
    /// Hosts whose disks are full, and until when.
    full: BTreeMap<String, Duration>,
    /// Hosts whose disks are slow, and until when.
    slow_disks: BTreeMap<String, Duration>,
    /// Hosts that are paused, and until when.
    held: BTreeMap<String, Duration>,
    /// Links that are slow or lose messages, and until when.
    bad_links: BTreeMap<(String, String), Duration>,
    /// The remaining hosts of a rolling restart, and when each is due.
    rolling: Vec<(Duration, String)>,
    /// The timed actions of a script. If `None`, faults are drawn at random.
    script: Option<VecDeque<(Duration, FaultAction)>>,
    connections_until: Option<Duration>,
    injected: BTreeMap<&'static str, u64>,
}

impl FaultInjector {
    /// Creates an injector for `hosts`. The first fault occurs soon after `start`.
    pub(crate) fn new(config: &Config, hosts: Hosts, start: Duration) -> Self {
        Self {
            config: config.clone(),
            hosts,
            rng: StdRng::seed_from_u64(config.seed ^ 0xfa17),
            next: start,
            down: BTreeMap::new(),
            cuts: BTreeMap::new(),
            store_until: None,
            full: BTreeMap::new(),
            slow_disks: BTreeMap::new(),
            held: BTreeMap::new(),
            bad_links: BTreeMap::new(),
            rolling: Vec::new(),
            script: config.scenario.map(|scenario| {
                let acts = scenario.acts(config);
                acts.into_iter()
                    .map(|(at, act)| (start + at, act))
                    .collect()
            }),
            connections_until: None,
            injected: BTreeMap::new(),
        }
    }

    /// Returns the number of injected faults of each class.
    pub(crate) fn injected(&self) -> &BTreeMap<&'static str, u64> {
        &self.injected
    }

    /// Returns the actions that are due at `now`.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<FaultAction> {
        let mut acts = self.expired(now);
        if self.script.is_some() {
            while let Some(act) = self.next_of_script(now) {
                self.note(&act);
                acts.push(act);
            }
            return acts;
        }
        let turn = self.rolling.iter().position(|(at, _)| *at <= now);
        if let Some((_, host)) = turn.map(|index| self.rolling.remove(index)) {
            self.crash_until(&host, now + Duration::from_millis(ROLLING.0), &mut acts);
        }
        if now >= self.next {
            let mean = self.config.fault_interval.as_millis() as u64;
            self.next = now + Duration::from_millis(self.rng.random_range(mean / 4..=2 * mean));
            let kinds = self.kinds();
            if !kinds.is_empty() {
                let kind = kinds[self.rng.random_range(0..kinds.len())];
                self.inject_fault(kind, now, &mut acts);
            }
        }
        acts
    }

    /// Returns the script's next action if it is due.
    fn next_of_script(&mut self, now: Duration) -> Option<FaultAction> {
        let script = self.script.as_mut()?;
        let (at, _) = script.front()?;
        if *at > now {
            return None;
        }
        script.pop_front().map(|(_, act)| act)
    }

    /// Records an action that was not drawn here, so that it can be undone.
    pub(crate) fn note(&mut self, act: &FaultAction) {
        let forever = Duration::MAX;
        let class = match act {
            FaultAction::Crash(host) => {
                self.down.insert(host.clone(), forever);
                "crash"
            }
            FaultAction::LoseDisk(host) => {
                self.down.insert(host.clone(), forever);
                "lost disk"
            }
            FaultAction::Bounce(host) => {
                self.down.remove(host);
                return;
            }
            FaultAction::Cut(from, to) => {
                self.cuts.insert((from.clone(), to.clone()), forever);
                "cut"
            }
            FaultAction::Mend(from, to) => {
                self.cuts.remove(&(from.clone(), to.clone()));
                return;
            }
            FaultAction::Full(host, true) => {
                self.full.insert(host.clone(), forever);
                "full disk"
            }
            FaultAction::Full(host, false) => {
                self.full.remove(host);
                return;
            }
            FaultAction::SlowDisk(host, lag) if !lag.is_zero() => {
                self.slow_disks.insert(host.clone(), forever);
                "slow disk"
            }
            FaultAction::SlowDisk(host, _) => {
                self.slow_disks.remove(host);
                return;
            }
            FaultAction::Hold(host) => {
                self.held.insert(host.clone(), forever);
                "pause"
            }
            FaultAction::Release(host) => {
                self.held.remove(host);
                return;
            }
            FaultAction::Slow(from, to, _) | FaultAction::Lose(from, to, _) => {
                self.bad_links.insert((from.clone(), to.clone()), forever);
                "bad link"
            }
            FaultAction::Skew(..) => "clock skew",
            FaultAction::Store(_) => "store",
            FaultAction::LoseConnections(_) => "lost connections to a source",
            FaultAction::DropSlots(_) => "lost slots",
            FaultAction::LoseSegment => "lost segment",
            FaultAction::CrashLeader(_) => "leader crash",
            FaultAction::CutLeader(_) => "leader cut off",
            FaultAction::LoseFollowersDisk(_) => "lost disk",
            FaultAction::HoldBusiestWorker(_) => "pause",
        };
        *self.injected.entry(class).or_default() += 1;
    }

    /// Records when a crash, pause or cut that the driver chose will end.
    pub(crate) fn note_until(&mut self, act: &FaultAction, until: Duration) {
        match act {
            FaultAction::Crash(host) | FaultAction::LoseDisk(host) => {
                self.down.insert(host.clone(), until);
            }
            FaultAction::Cut(from, to) => drop(self.cuts.insert((from.clone(), to.clone()), until)),
            FaultAction::Hold(host) => drop(self.held.insert(host.clone(), until)),
            _ => {}
        }
    }

    /// Whether a host is down.
    pub(crate) fn is_down(&self, host: &str) -> bool {
        self.down.contains_key(host)
    }

    /// Whether a host is paused.
    pub(crate) fn is_held(&self, host: &str) -> bool {
        self.held.contains_key(host)
    }

    /// Returns the actions that end all active faults.
    pub(crate) fn heal(&mut self) -> Vec<FaultAction> {
        self.rolling.clear();
        if let Some(script) = &mut self.script {
            script.clear();
        }
        // Release hosts before repairing links: each operation also undoes the other's effect on a
        // link.
        let held = std::mem::take(&mut self.held);
        let mut acts: Vec<FaultAction> = held.into_keys().map(FaultAction::Release).collect();
        let cuts = std::mem::take(&mut self.cuts).into_keys();
        acts.extend(cuts.map(|(from, to)| FaultAction::Mend(from, to)));
        for (from, to) in std::mem::take(&mut self.bad_links).into_keys() {
            acts.extend(self.good_link(from, to));
        }
        acts.extend(
            std::mem::take(&mut self.down)
                .into_keys()
                .map(FaultAction::Bounce),
        );
        let full = std::mem::take(&mut self.full);
        acts.extend(full.into_keys().map(|host| FaultAction::Full(host, false)));
        let slow = std::mem::take(&mut self.slow_disks);
        acts.extend(
            slow.into_keys()
                .map(|host| FaultAction::SlowDisk(host, Duration::ZERO)),
        );
        acts.push(FaultAction::Store(self.healthy_store()));
        acts.push(FaultAction::LoseConnections(0));
        acts
    }

    /// Returns the settings of a healthy store.
    fn healthy_store(&self) -> StoreFaults {
        StoreFaults {
            delay: self.config.store_latency,
            ..StoreFaults::default()
        }
    }

    /// Returns the actions that restore a link to normal.
    fn good_link(&self, from: String, to: String) -> [FaultAction; 2] {
        let slow = FaultAction::Slow(from.clone(), to.clone(), self.config.max_latency);
        [slow, FaultAction::Lose(from, to, 0)]
    }

    fn expired(&mut self, now: Duration) -> Vec<FaultAction> {
        let mut acts = Vec::new();
        self.held.retain(|host, until| {
            let over = *until <= now;
            if over {
                acts.push(FaultAction::Release(host.clone()));
            }
            !over
        });
        let over: Vec<_> = self
            .bad_links
            .iter()
            .filter(|(_, until)| **until <= now)
            .map(|(link, _)| link.clone())
            .collect();
        for link in over {
            self.bad_links.remove(&link);
            acts.extend(self.good_link(link.0, link.1));
        }
        self.down.retain(|host, until| {
            let over = *until <= now;
            if over {
                acts.push(FaultAction::Bounce(host.clone()));
            }
            !over
        });
        self.cuts.retain(|(from, to), until| {
            let over = *until <= now;
            if over {
                acts.push(FaultAction::Mend(from.clone(), to.clone()));
            }
            !over
        });
        self.full.retain(|host, until| {
            let over = *until <= now;
            if over {
                acts.push(FaultAction::Full(host.clone(), false));
            }
            !over
        });
        self.slow_disks.retain(|host, until| {
            let over = *until <= now;
            if over {
                acts.push(FaultAction::SlowDisk(host.clone(), Duration::ZERO));
            }
            !over
        });
        if self.connections_until.is_some_and(|until| until <= now) {
            self.connections_until = None;
            acts.push(FaultAction::LoseConnections(0));
        }
        if self.store_until.is_some_and(|until| until <= now) {
            self.store_until = None;
            acts.push(FaultAction::Store(self.healthy_store()));
        }
        acts
    }

    fn kinds(&self) -> Vec<FaultKind> {
        let faults = self.config.faults;
        [
            (faults.coordinator_crashes, FaultKind::CoordinatorCrash),
            (faults.worker_crashes, FaultKind::WorkerCrash),
            (faults.member_crashes, FaultKind::MemberCrash),
            (faults.blackouts, FaultKind::Blackout),
            (faults.partitions, FaultKind::Partition),
            (faults.one_way_partitions, FaultKind::OneWayPartition),
            (faults.isolations, FaultKind::Isolation),
            (faults.clock_skew, FaultKind::ClockSkew),
            (faults.affects_store(), FaultKind::Store),
            (faults.full_disks, FaultKind::FullDisk),
            (faults.slow_disks, FaultKind::SlowDisk),
            (faults.pauses, FaultKind::Pause),
            (faults.region_cuts, FaultKind::RegionCut),
            (faults.slow_links, FaultKind::SlowLink),
            (faults.loss, FaultKind::Loss),
            (faults.rolling_restarts, FaultKind::RollingRestart),
            (faults.quiet_windows, FaultKind::Quiet),
            (
                faults.source_connections && self.config.log_source,
                FaultKind::SourceConnections,
            ),
            (
                faults.lost_slots && self.config.log_source,
                FaultKind::LostSlots,
            ),
        ]
        .into_iter()
        .filter_map(|(on, kind)| on.then_some(kind))
        .collect()
    }

    fn inject_fault(&mut self, kind: FaultKind, now: Duration, acts: &mut Vec<FaultAction>) {
        *self.injected.entry(kind.name()).or_default() += 1;
        match kind {
            FaultKind::SourceConnections => {
                self.connections_until = Some(self.until(now));
                acts.push(FaultAction::LoseConnections(
                    self.rng.random_range(20..=300),
                ));
            }
            FaultKind::LostSlots => {
                let server = self.rng.random_range(0..self.config.members.len());
                acts.push(FaultAction::DropSlots(server));
            }
            FaultKind::Pause => self.pause(now, acts),
            FaultKind::RegionCut => {
                let inside =
                    self.hosts.regions[self.rng.random_range(0..self.hosts.regions.len())].clone();
                let until = self.until(now);
                for one in &inside {
                    for other in self.hosts.all.clone() {
                        if !inside.contains(&other) {
                            self.cut(one, &other, until, acts);
                            self.cut(&other, one, until, acts);
                        }
                    }
                }
            }
            FaultKind::SlowLink => {
                let slowest = Duration::from_millis(self.rng.random_range(100..=800));
                let (one, two) = self.pair();
                self.degrade_link(one, two, now, acts, |from, to| {
                    FaultAction::Slow(from, to, slowest)
                });
            }
            FaultKind::Loss => {
                let lost = self.rng.random_range(5..=100);
                let (one, two) = self.pair();
                self.degrade_link(one, two, now, acts, |from, to| {
                    FaultAction::Lose(from, to, lost)
                });
            }
            FaultKind::RollingRestart => {
                // If a coordinator is already down, a rolling restart could take down two at once.
                let hosts = &self.hosts.coordinators;
                if self.rolling.is_empty() && !hosts.iter().any(|host| self.down.contains_key(host))
                {
                    self.rolling = hosts
                        .iter()
                        .zip(0..)
                        .map(|(host, turn)| {
                            (now + Duration::from_millis(ROLLING.1) * turn, host.clone())
                        })
                        .collect();
                }
            }
            FaultKind::Quiet => {
                self.next = now + Duration::from_millis(self.rng.random_range(QUIET))
            }
            FaultKind::CoordinatorCrash => {
                let hosts = self.hosts.coordinators.clone();
                let down = hosts.iter().filter(|host| self.down.contains_key(*host));
                // A majority stays up. Only a blackout, which is short, takes down more.
                let members = self.config.coordinators as usize;
                if self.rolling.is_empty() && (down.count() + 1) * 2 < members {
                    self.crash(&hosts, now, acts);
                }
            }
            FaultKind::WorkerCrash => self.crash(&self.hosts.workers.clone(), now, acts),
            FaultKind::MemberCrash => self.crash(&self.hosts.members.clone(), now, acts),
            FaultKind::Blackout => {
                for host in self.hosts.coordinators.clone() {
                    self.crash(&[host], now, acts);
                }
            }
            FaultKind::Partition => {
                let (one, two) = self.pair();
                let until = self.until(now);
                self.cut(&one, &two, until, acts);
                self.cut(&two, &one, until, acts);
            }
            FaultKind::OneWayPartition => {
                let (one, two) = self.pair();
                let until = self.until(now);
                self.cut(&one, &two, until, acts);
            }
            FaultKind::Isolation => {
                let one = self.pick(&self.hosts.all.clone());
                let until = self.until(now);
                for other in self.hosts.all.clone() {
                    if other != one {
                        self.cut(&one, &other, until, acts);
                        self.cut(&other, &one, until, acts);
                    }
                }
            }
            FaultKind::ClockSkew => {
                let host = self.pick(&self.hosts.all.clone());
                acts.push(FaultAction::Skew(
                    host,
                    self.rng.random_range(-MAX_CLOCK_SKEW..=MAX_CLOCK_SKEW),
                ));
            }
            FaultKind::FullDisk => {
                let coordinators = &self.hosts.coordinators;
                let members = &self.hosts.members;
                let host = self.pick(&[coordinators.as_slice(), members].concat());
                let until = self.until(now);
                self.full.entry(host.clone()).or_insert_with(|| {
                    acts.push(FaultAction::Full(host, true));
                    until
                });
            }
            FaultKind::SlowDisk => {
                let coordinators = &self.hosts.coordinators;
                let members = &self.hosts.members;
                let host = self.pick(&[coordinators.as_slice(), members].concat());
                let lag = Duration::from_millis(self.rng.random_range(SLOW_DISK));
                let until = self.until(now);
                self.slow_disks.entry(host.clone()).or_insert_with(|| {
                    acts.push(FaultAction::SlowDisk(host, lag));
                    until
                });
            }
            FaultKind::Store => {
                let faults = self.config.faults;
                let wrong = self.rng.random_range(0.05..0.4);
                let part = |on: bool| if on { wrong } else { 0.0 };
                // Followers spool their log only if retries fail too.
                let is_down = self.config.follows && wrong > 0.25;
                self.store_until = Some(self.until(now));
                acts.push(FaultAction::Store(StoreFaults {
                    reject: if is_down {
                        1.0
                    } else {
                        part(faults.store_rejections)
                    },
                    lose_answer: part(faults.store_lost_answers),
                    cut_read: part(faults.store_cut_reads),
                    flip: part(faults.store_flipped_bits),
                    hold: part(faults.store_holds) / 4.0,
                    throttle: faults
                        .store_throttling
                        .then(|| self.rng.random_range(2..=20)),
                    delay: if faults.store_delays {
                        Duration::from_millis(self.rng.random_range(150..1_500))
                    } else {
                        self.config.store_latency
                    },
                }));
            }
        }
    }

    fn crash(&mut self, hosts: &[String], now: Duration, acts: &mut Vec<FaultAction>) {
        let host = self.pick(hosts);
        let until = self.until(now);
        self.crash_until(&host, until, acts);
    }

    fn crash_until(&mut self, host: &str, until: Duration, acts: &mut Vec<FaultAction>) {
        self.down.entry(host.to_owned()).or_insert_with(|| {
            acts.push(FaultAction::Crash(host.to_owned()));
            until
        });
    }

    /// Delays all traffic to and from a host. A link is never both held and cut.
    fn pause(&mut self, now: Duration, acts: &mut Vec<FaultAction>) {
        let candidates = [self.hosts.workers.as_slice(), &self.hosts.coordinators].concat();
        let host = self.pick(&candidates);
        let is_cut = self
            .cuts
            .keys()
            .any(|(from, to)| *from == host || *to == host);
        if !is_cut && self.held.is_empty() {
            let until = now + Duration::from_millis(self.rng.random_range(PAUSE));
            self.held.insert(host.clone(), until);
            acts.push(FaultAction::Hold(host));
        }
    }

    /// Degrades a link in both directions.
    fn degrade_link(
        &mut self,
        one: String,
        two: String,
        now: Duration,
        acts: &mut Vec<FaultAction>,
        act: impl FnOnce(String, String) -> FaultAction,
    ) {
        let until = self.until(now);
        let link = if one < two { (one, two) } else { (two, one) };
        let (one, two) = link.clone();
        self.bad_links.entry(link).or_insert_with(|| {
            acts.push(act(one, two));
            until
        });
    }

    fn cut(&mut self, from: &str, to: &str, until: Duration, acts: &mut Vec<FaultAction>) {
        if self.held.contains_key(from) || self.held.contains_key(to) {
            return;
        }
        let link = (from.to_owned(), to.to_owned());
        match self.cuts.get_mut(&link) {
            Some(known) => *known = until.max(*known),
            None => {
                acts.push(FaultAction::Cut(link.0.clone(), link.1.clone()));
                self.cuts.insert(link, until);
            }
        }
    }

    fn until(&mut self, now: Duration) -> Duration {
        // Most outages are short. A few are longer than a lease.
        let longest = if self.rng.random_bool(0.7) {
            2_500
        } else {
            LONGEST_OUTAGE
        };
        now + Duration::from_millis(self.rng.random_range(50..=longest))
    }

    fn pick(&mut self, hosts: &[String]) -> String {
        hosts[self.rng.random_range(0..hosts.len())].clone()
    }

    fn pair(&mut self) -> (String, String) {
        let count = self.hosts.all.len();
        let one = self.rng.random_range(0..count);
        let two = (one + self.rng.random_range(1..count)) % count;
        (self.hosts.all[one].clone(), self.hosts.all[two].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn hosts() -> Hosts {
        let named = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Hosts {
            coordinators: named(&["c1", "c2", "c3"]),
            workers: named(&["w1", "w2"]),
            members: named(&["m1"]),
            all: named(&["c1", "c2", "c3", "w1", "w2", "m1"]),
            regions: vec![named(&["w1", "m1"]), named(&["w2"])],
        }
    }

    /// Runs a whole chaos stage and returns the faults that remain after healing.
    fn play(seed: u64) -> (BTreeSet<String>, usize) {
        let config = Config::from_seed(seed);
        let mut injector = FaultInjector::new(&config, hosts(), Duration::ZERO);
        let mut wrong = BTreeSet::new();
        let mut acts = 0;
        let mut apply = |act: FaultAction| {
            acts += 1;
            match act.clone() {
                FaultAction::Crash(host) => assert!(wrong.insert(host)),
                FaultAction::Bounce(host) => assert!(wrong.remove(&host)),
                FaultAction::Cut(from, to) => assert!(wrong.insert(format!("{from}>{to}"))),
                FaultAction::Mend(from, to) => assert!(wrong.remove(&format!("{from}>{to}"))),
                FaultAction::Full(host, true) => assert!(wrong.insert(format!("{host} full"))),
                FaultAction::Full(host, false) => assert!(wrong.remove(&format!("{host} full"))),
                FaultAction::SlowDisk(host, lag) if lag.is_zero() => {
                    assert!(wrong.remove(&format!("{host} slow disk")));
                }
                FaultAction::SlowDisk(host, _) => {
                    assert!(wrong.insert(format!("{host} slow disk")))
                }
                FaultAction::Hold(host) => {
                    let cut = |link: &String| {
                        link.split_once('>')
                            .is_some_and(|(from, to)| from == host || to == host)
                    };
                    assert!(!wrong.iter().any(cut), "{host} is held and cut");
                    assert!(wrong.insert(format!("{host} held")));
                }
                FaultAction::Release(host) => assert!(wrong.remove(&format!("{host} held"))),
                FaultAction::Slow(from, to, latency) if latency > config.max_latency => {
                    assert!(wrong.insert(format!("{from}-{to} slow")));
                }
                FaultAction::Slow(from, to, _) => drop(wrong.remove(&format!("{from}-{to} slow"))),
                FaultAction::Lose(from, to, 0) => drop(wrong.remove(&format!("{from}-{to} loses"))),
                FaultAction::Lose(from, to, _) => {
                    assert!(wrong.insert(format!("{from}-{to} loses")))
                }
                FaultAction::Skew(..)
                | FaultAction::Store(_)
                | FaultAction::LoseConnections(_)
                | FaultAction::DropSlots(_)
                | FaultAction::LoseSegment => {}
                FaultAction::CrashLeader(_)
                | FaultAction::HoldBusiestWorker(_)
                | FaultAction::LoseDisk(_)
                | FaultAction::CutLeader(_)
                | FaultAction::LoseFollowersDisk(_) => {
                    panic!("only scripts do {act:?}")
                }
            }
        };
        for millis in (0..60_000).step_by(10) {
            injector
                .due(Duration::from_millis(millis))
                .into_iter()
                .for_each(&mut apply);
        }
        injector.heal().into_iter().for_each(&mut apply);
        (wrong, acts)
    }

    #[test]
    fn every_fault_is_repaired() {
        let mut most = 0;
        for seed in 0..50 {
            let (wrong, acts) = play(seed);
            assert!(wrong.is_empty(), "seed {seed}: {wrong:?}");
            most = most.max(acts);
        }
        assert!(most > 20, "{most}");
    }
}
