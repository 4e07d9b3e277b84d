//! Scripted scenarios. Each creates one situation and is named after it. The script fixes the
//! faults, while the seed still determines sizes, latencies and operator actions.

use clap::ValueEnum;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::{Config, Faults};
use crate::faults::FaultAction;
use crate::outcome::Failure;
use crate::places::{SOURCE, coordinator, member, worker};
use crate::store::StoreFaults;

/// A script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// No faults. No work is repeated, and no job fails.
    Quiet,
    /// The leader crashes repeatedly. Another takes over within seconds.
    LeaderLost,
    /// A worker is paused for longer than its lease, and then reports. It is fenced, and its
    /// objects are swept.
    Zombie,
    /// Every worker crashes during a task. At most one part per stream is repeated.
    WorkersDie,
    /// Half of all store changes take effect but lose their response. Nothing is overwritten, and
    /// no layer is duplicated.
    LostAnswers,
    /// Any read may be truncated or have a flipped bit. The damage is detected and the read is
    /// retried.
    BadReads,
    /// All coordinators lose power at once, three times. Nothing acknowledged is lost.
    Blackouts,
    /// Coordinators restart one after the other. The cluster stays available.
    RollingRestart,
    /// A whole locality is cut off for longer than its leases. Its tasks wait and resume
    /// afterwards.
    RegionCut,
    /// The disks of two coordinators are full for a while. Requests are rejected cleanly.
    FullDisks,
    /// Wall clocks are wrong in both directions, and jump.
    Clocks,
    /// Operators only pause and resume jobs.
    PauseStorm,
    /// Rows move, keys change and tables are truncated while a log-based source is read. Every
    /// layer is exact at its end.
    FuzzyBase,
    /// Columns are added and dropped while a log-based source is read.
    SchemaChanges,
    /// Coordinators are added, replaced and removed while jobs run.
    MembersChange,
    /// The disks of coordinators and members are slow. Elections and writes take longer, and
    /// nothing is lost.
    SlowDisks,
    /// The leader crashes after it submits a scheduled run, before it records that. Each run
    /// produces exactly one backup.
    Schedules,
    /// The leader crashes while it removes an expired chain. The next leader finishes, and removes
    /// nothing else.
    Expiry,
    /// The leader crashes during a compaction. The next leader continues, and every layer restores
    /// as before.
    Compaction,
    /// Each locality has its own store, and workers crash. No data reaches another locality's
    /// store.
    Localities,
    /// A log-based source loses its slots. Its chains are reported as broken, and the next full
    /// backup is exact.
    LostSlots,
    /// A coordinator loses its disk, and first hears from a leader that was deposed during a
    /// partition. The two must not form a majority.
    LostDisk,
    /// Workers and leaders crash, and workers are paused past their leases, while logs are
    /// followed. Every commit that was reported as durable is restored.
    Follow,
    /// The store is unreachable while logs are followed, until spools are full. The spooled log is
    /// uploaded afterwards, and no slot moves before that.
    Spool,
    /// The faults of `follow` hit followers of a database that has a table without a key. Restores
    /// fall back to complete points.
    Points,
    /// Workers and leaders crash while collections are copied, and written to. What a copy lists is
    /// restored from it.
    Copies,
    /// The faults of `follow` hit a standby, while chains begin and expire. It takes each step once, and is
    /// promoted.
    Standby,
    /// All coordinators are down for four leases, and the followers go on. Then the workers are cut off from
    /// coordinators that work, and the followers are paused.
    LoneFollowers,
    /// A schedule promises a recovery point. The store is away for longer than health tolerates, and
    /// then the slots are lost twice. No coordinator is green meanwhile, and an alert is opened.
    Unprotected,
    /// A schedule promises a recovery point, and the store loses a segment. A new chain follows by itself,
    /// although the leader crashes.
    LostObjects,
}

/// When the operators of `lone-followers` pause the followers.
pub(crate) const LONE_PAUSE: Duration = Duration::from_secs(40);

/// Returns an offset into the chaos stage.
fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the actions of `lone-followers`.
fn isolate_followers(config: &Config, coordinators: &[String]) -> Vec<(Duration, FaultAction)> {
    let mut acts = Vec::new();
    for host in coordinators {
        acts.push((at(20), FaultAction::Crash(host.clone())));
        acts.push((at(32), FaultAction::Bounce(host.clone())));
        for region in &config.regions {
            for zone in &config.zones {
                let worker = worker(region, zone);
                for (from, to) in [(&worker, host), (host, &worker)] {
                    acts.push((at(39), FaultAction::Cut(from.clone(), to.clone())));
                    acts.push((at(58), FaultAction::Mend(from.clone(), to.clone())));
                }
            }
        }
    }
    acts
}

/// Returns the actions of `unprotected`.
fn end_protection(config: &Config) -> Vec<(Duration, FaultAction)> {
    let reject = |reject| {
        FaultAction::Store(StoreFaults {
            reject,
            delay: config.store_latency,
            ..StoreFaults::default()
        })
    };
    vec![
        (at(25), FaultAction::CrashLeader(at(3))),
        (at(26), reject(1.0)),
        (at(95), FaultAction::CutLeader(at(8))),
        (at(105), reject(0.0)),
        (at(125), FaultAction::DropSlots(0)),
        (at(140), FaultAction::DropSlots(0)),
    ]
}

impl Scenario {
    /// Returns the name used on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// Returns whether one schedule with a recovery point takes all backups of the log-based source.
    pub(crate) fn promises_recovery_point(self) -> bool {
        matches!(self, Self::Unprotected | Self::LostObjects)
    }

    /// Returns whether the scenario tests followers of the log-based source.
    pub(crate) fn has_followers(self) -> bool {
        matches!(
            self,
            Self::Follow | Self::Spool | Self::Points | Self::Standby | Self::LoneFollowers
        ) || self.promises_recovery_point()
    }

    /// Overrides the seed's parameters as the scenario requires.
    pub(crate) fn shape(self, config: Config) -> Config {
        let mut config = Config {
            scenario: Some(self),
            // Keep the duration of a long run.
            chaos: if config.chaos > at(60) {
                config.chaos
            } else {
                at(30)
            },
            faults: Faults::NONE,
            operators: 2,
            // Each scenario tests only one situation.
            local_stores: false,
            schedules: false,
            compactions: self == Self::Compaction,
            follows: self.has_followers() || self == Self::Copies,
            more_tables: config.more_tables || self == Self::Points,
            // Use enough data that the faults hit work in progress.
            accounts: config.accounts.max(200),
            ballast: config.ballast.max(200),
            part_size: config.part_size.min(4_096),
            operator_pause: config.operator_pause.min(at(1)),
            ..config
        };
        if self == Self::RegionCut {
            config.members = config.regions.clone();
        }
        if self == Self::Localities {
            config.local_stores = true;
            config.members = config.regions.clone();
        }
        if self == Self::Schedules {
            config.schedules = true;
            // Let a full minute fall in the middle of the run.
            config.started = Duration::from_secs(44);
        }
        config.faults.schema_changes =
            matches!(self, Self::SchemaChanges | Self::Follow | Self::Points);
        config.faults.membership = self == Self::MembersChange;
        if matches!(
            self,
            Self::FuzzyBase
                | Self::LostSlots
                | Self::SchemaChanges
                | Self::Follow
                | Self::Spool
                | Self::Copies
        ) {
            config.log_source = true;
            config.commit_interval = config.commit_interval.min(Duration::from_millis(40));
        }
        if self == Self::Standby || self.promises_recovery_point() {
            config.members.truncate(1);
        }
        if matches!(self, Self::Points | Self::Standby | Self::LoneFollowers) {
            config.log_source = true;
            // With more commits, nearly every snapshot would be far behind the log.
            config.commit_interval = Duration::from_millis(100);
        }
        if self == Self::Spool {
            // A follower must be running before the outage.
            config.chaos = config.chaos.max(at(40));
        }
        if self == Self::LoneFollowers {
            config.chaos = config.chaos.max(at(60));
        }
        if self.promises_recovery_point() {
            config.log_source = true;
            config.schedules = true;
            // Other backups would protect the source, and idle time is expensive too.
            config.operators = 0;
            config.commit_interval = Duration::from_millis(400);
            let chaos = if self == Self::Unprotected { 180 } else { 70 };
            config.chaos = config.chaos.max(at(chaos));
        }
        if self == Self::PauseStorm {
            config.pauses_only = true;
        }
        config
    }

    /// Returns the script's actions, timed from the start of the chaos stage.
    pub(crate) fn acts(self, config: &Config) -> Vec<(Duration, FaultAction)> {
        let coordinators: Vec<_> = (1..=config.coordinators).map(coordinator).collect();
        let mut acts = Vec::new();
        match self {
            Self::Quiet
            | Self::Schedules
            | Self::Expiry
            | Self::Compaction
            | Self::PauseStorm
            | Self::FuzzyBase
            | Self::SchemaChanges
            | Self::MembersChange => {}
            Self::SlowDisks => {
                for (host, turn) in coordinators.iter().zip(0..) {
                    let lag = Duration::from_millis(100 + 400 * (turn % 2));
                    acts.push((at(3 + turn), FaultAction::SlowDisk(host.clone(), lag)));
                    acts.push((
                        at(20 + turn),
                        FaultAction::SlowDisk(host.clone(), Duration::ZERO),
                    ));
                }
                for region in &config.members {
                    let host = member(SOURCE, region);
                    let lag = Duration::from_millis(60);
                    acts.push((at(5), FaultAction::SlowDisk(host.clone(), lag)));
                    acts.push((at(20), FaultAction::SlowDisk(host, Duration::ZERO)));
                }
            }
            Self::LostDisk => {
                for turn in [4, 17] {
                    // The second leader is cut off when the first is back, and the follower that
                    // knew both has lost its disk.
                    acts.push((
                        at(turn),
                        FaultAction::CutLeader(Duration::from_millis(5_200)),
                    ));
                    acts.push((at(turn + 5), FaultAction::CutLeader(at(5))));
                    let down = Duration::from_millis(400);
                    acts.push((at(turn + 5), FaultAction::LoseFollowersDisk(down)));
                }
            }
            Self::Follow | Self::Points | Self::Copies | Self::Standby => {
                let host = worker(config.members[0], config.zones[0]);
                acts.push((at(8), FaultAction::HoldBusiestWorker(at(5))));
                acts.push((at(15), FaultAction::CrashLeader(at(3))));
                acts.push((at(21), FaultAction::Crash(host.clone())));
                acts.push((at(26), FaultAction::Bounce(host)));
            }
            Self::Spool => {
                for (second, reject) in [(25, 1.0), (35, 0.0)] {
                    let faults = StoreFaults {
                        reject,
                        delay: config.store_latency,
                        ..StoreFaults::default()
                    };
                    acts.push((at(second), FaultAction::Store(faults)));
                }
            }
            Self::LoneFollowers => acts = isolate_followers(config, &coordinators),
            Self::Unprotected => acts = end_protection(config),
            Self::LostObjects => {
                acts.push((at(35), FaultAction::LoseSegment));
                acts.push((at(39), FaultAction::CrashLeader(at(3))));
            }
            Self::LostSlots => {
                let members = 0..config.members.len();
                acts.extend(members.map(|member| (at(15), FaultAction::DropSlots(member))));
            }
            Self::LeaderLost => {
                acts.extend((1..=4).map(|turn| (at(6 * turn), FaultAction::CrashLeader(at(3)))));
            }
            Self::Zombie => {
                // The worker gives up after three seconds, and the leader after four. Alternate
                // between a worker that returns in between and one that returns too late.
                acts.extend((0..9).map(|turn| {
                    let pause = Duration::from_millis(if turn % 3 == 0 { 3_900 } else { 5_000 });
                    (at(2 + 3 * turn), FaultAction::HoldBusiestWorker(pause))
                }));
            }
            Self::WorkersDie | Self::Localities => {
                let workers = config
                    .regions
                    .iter()
                    .flat_map(|region| config.zones.iter().map(|zone| worker(region, zone)));
                for (host, turn) in workers.zip(1..) {
                    for round in [0, 14] {
                        acts.push((at(round + turn), FaultAction::Crash(host.clone())));
                        // Stay down for longer than a lease, so that it is revoked.
                        acts.push((at(round + turn + 5), FaultAction::Bounce(host.clone())));
                    }
                }
            }
            Self::LostAnswers => {
                let faults = StoreFaults {
                    lose_answer: 0.5,
                    delay: config.store_latency,
                    ..StoreFaults::default()
                };
                acts.push((at(0), FaultAction::Store(faults)));
            }
            Self::BadReads => {
                let faults = StoreFaults {
                    cut_read: 0.1,
                    flip: 0.1,
                    delay: config.store_latency,
                    ..StoreFaults::default()
                };
                acts.push((at(0), FaultAction::Store(faults)));
            }
            Self::Blackouts => {
                for turn in [5, 13, 21] {
                    for host in &coordinators {
                        acts.push((at(turn), FaultAction::Crash(host.clone())));
                        acts.push((at(turn + 2), FaultAction::Bounce(host.clone())));
                    }
                }
            }
            Self::RollingRestart => {
                for (host, turn) in coordinators.iter().zip(1..) {
                    acts.push((at(5 * turn), FaultAction::Crash(host.clone())));
                    acts.push((at(5 * turn + 1), FaultAction::Bounce(host.clone())));
                }
            }
            Self::RegionCut => {
                let cut = config.regions[0];
                let inside: Vec<_> = config.hosts_of(cut);
                for other in config.hosts_outside(cut) {
                    for one in &inside {
                        for (from, to) in [(one, &other), (&other, one)] {
                            let from = from.clone();
                            let to = to.clone();
                            acts.push((at(5), FaultAction::Cut(from.clone(), to.clone())));
                            acts.push((at(14), FaultAction::Mend(from, to)));
                        }
                    }
                }
            }
            Self::FullDisks => {
                for host in coordinators.iter().take(2) {
                    acts.push((at(5), FaultAction::Full(host.clone(), true)));
                    acts.push((at(15), FaultAction::Full(host.clone(), false)));
                }
            }
            Self::Clocks => {
                for (host, turn) in coordinators.iter().zip(0..) {
                    let ahead = if turn % 2 == 0 { 100_000 } else { -100_000 };
                    acts.push((at(2 + turn), FaultAction::Skew(host.clone(), ahead)));
                    acts.push((at(15 + turn), FaultAction::Skew(host.clone(), -ahead)));
                }
            }
        }
        acts.sort_by_key(|(at, _)| *at);
        acts
    }

    /// Checks the marks that this scenario requires or forbids, in addition to the checks of every
    /// run.
    pub(crate) fn judge(self, marks: &BTreeMap<&'static str, u64>) -> Result<(), Failure> {
        let count = |what: &str| marks.get(what).copied().unwrap_or_default();
        let met = |what: &'static str| match count(what) {
            0 => Err(Failure::Harness(format!(
                "scenario {}: \"{what}\" never happened, so the run proves nothing",
                self.name()
            ))),
            _ => Ok(()),
        };
        let never = |what: &'static str| match count(what) {
            0 => Ok(()),
            number => Err(Failure::safety(
                "J4",
                "checkpoints are contiguous, and progress never decreases",
                format!("scenario {}: {number} {what}", self.name()),
            )),
        };
        met("backups")?;
        match self {
            Self::Quiet => {
                never("jobs failed")?;
                never("bytes redone")
            }
            Self::LeaderLost => met("failovers"),
            Self::Zombie => met("zombie fenced"),
            Self::WorkersDie => met("lease taken away"),
            Self::LostAnswers => met("answer lost"),
            Self::BadReads => met("flipped bit"),
            Self::Blackouts | Self::RollingRestart => met("crashes"),
            Self::RegionCut => met("cuts"),
            Self::PauseStorm => met("pauses"),
            Self::FuzzyBase => {
                met("rows moved between pages")?;
                met("logged restores compared")
            }
            Self::SchemaChanges => {
                met("schema changes")?;
                met("logged restores compared")
            }
            Self::MembersChange => met("coordinators replaced"),
            Self::SlowDisks => met("slow disk"),
            Self::Schedules => {
                met("leaders lost at a run")?;
                met("schedules served")
            }
            Self::Expiry => {
                met("leaders lost at an expiry")?;
                met("chains expired")
            }
            Self::Compaction => {
                met("leaders lost at a compaction")?;
                met("compactions")
            }
            Self::Localities => met("data in stores of localities"),
            Self::LostSlots => met("logged restores compared"),
            Self::Follow => met("reported commits restored"),
            Self::Spool => {
                met("spools uploaded")?;
                met("spool full")?;
                met("reported commits restored")
            }
            Self::LoneFollowers => {
                met("segments without coordinators")?;
                met("pauses")?;
                met("reported commits restored")
            }
            Self::Unprotected => {
                met("green answers")?;
                met("answers while unprotected")?;
                met("alerts due")
            }
            Self::LostObjects => {
                met("segments lost")?;
                met("damaged chains replaced")
            }
            Self::Points => met("complete points compared"),
            Self::Standby => met("standby steps compared"),
            Self::Copies => met("copied layers restored"),
            Self::LostDisk => met("disks lost"),
            Self::FullDisks | Self::Clocks => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_ends_with_its_chaos() {
        for scenario in Scenario::value_variants() {
            let config = scenario.shape(Config::from_seed(3));
            for (at, act) in scenario.acts(&config) {
                assert!(at < config.chaos, "{scenario:?}: {act:?} at {at:?}");
            }
        }
    }

    #[test]
    fn a_script_that_showed_nothing_is_reported() {
        let marks = BTreeMap::from([("backups", 3)]);
        assert!(Scenario::Zombie.judge(&marks).is_err());
        assert!(Scenario::Clocks.judge(&marks).is_ok());
        let redone = BTreeMap::from([("backups", 3), ("bytes redone", 1)]);
        assert!(Scenario::Quiet.judge(&redone).is_err());
    }
}
