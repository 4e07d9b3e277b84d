//! Performs fault actions on the hosts, the network and the store.

use rand::Rng;
use std::time::Duration;

use super::World;
use super::coordinators::{CoordinatorHost, newest_first};
use super::hosts::Host;
use crate::faults::FaultAction;
use crate::places::{LOG_SOURCE, server_address};
use crate::trace;

impl World<'_> {
    pub(super) fn perform(&mut self, act: FaultAction) {
        trace::event("driver", format_args!("{act:?}"));
        match act {
            FaultAction::Crash(host) => {
                self.progress.mark("crashes");
                self.kill(host, Host::crash);
            }
            FaultAction::LoseDisk(host) => {
                self.progress.mark("disks lost");
                self.kill(host, Host::lose_disk);
            }
            FaultAction::Bounce(host) => self.sim.bounce(host),
            FaultAction::Cut(from, to) => {
                self.progress.mark("cuts");
                self.sim.partition_oneway(from, to);
            }
            FaultAction::Mend(from, to) => self.sim.repair_oneway(from, to),
            FaultAction::Full(host, full) => {
                if let Some(control) = self.hosts.get(&host) {
                    control.fill(full);
                }
            }
            FaultAction::SlowDisk(host, lag) => {
                if let Some(control) = self.hosts.get(&host) {
                    control.lag().set(lag);
                }
            }
            FaultAction::Skew(host, micros) => {
                if let Some(control) = self.hosts.get(&host) {
                    control.skew().set_micros(micros);
                }
            }
            FaultAction::Store(faults) => self.sim_store.set_faults(faults),
            FaultAction::LoseConnections(per_mille) => {
                for server in self.servers.values() {
                    server.lose_connections(f64::from(per_mille) / 1_000.0);
                }
            }
            FaultAction::DropSlots(number) => {
                let region = self.config.members[number % self.config.members.len()];
                if let Some(server) = self.servers.get(&server_address(LOG_SOURCE, region)) {
                    server.drop_slots();
                }
            }
            FaultAction::LoseSegment => {
                if self.sim_store.lose_last_segment() {
                    self.progress.mark("segments lost");
                }
            }
            FaultAction::Hold(host) => {
                self.progress.mark("pauses of hosts");
                for other in self.others(&host) {
                    self.sim.hold(host.as_str(), other);
                }
            }
            FaultAction::Release(host) => {
                for other in self.others(&host) {
                    self.sim.release(host.as_str(), other);
                }
            }
            FaultAction::Slow(from, to, most) => {
                self.sim.set_link_max_message_latency(from, to, most)
            }
            FaultAction::Lose(from, to, per_mille) => {
                let rate = f64::from(per_mille) / 1_000.0;
                self.sim.set_link_fail_rate(from, to, rate);
            }
            FaultAction::CrashLeader(time) => {
                if let Some(leader) = self.leader() {
                    self.choose(FaultAction::Crash(leader), time);
                }
            }
            FaultAction::CutLeader(time) => {
                if let Some(leader) = self.leader() {
                    for other in self.coordinators_but(&leader) {
                        self.choose(FaultAction::Cut(leader.clone(), other.clone()), time);
                        self.choose(FaultAction::Cut(other, leader.clone()), time);
                    }
                }
            }
            FaultAction::LoseFollowersDisk(time) => {
                // A leader that was deposed during a partition has not noticed, and still leads an
                // old term.
                let mut seen = self.coordinators.iter().filter_map(CoordinatorHost::sample);
                if let Some(follower) = seen.find(|node| node.leads.is_none()) {
                    self.choose(FaultAction::LoseDisk(follower.host), time);
                }
            }
            FaultAction::HoldBusiestWorker(time) => {
                let newest = newest_first(&self.coordinators).into_iter().next();
                let worker = newest.and_then(|node| {
                    node.read(|ledger| {
                        let mut tasks = ledger.jobs().flat_map(|job| job.leased_tasks());
                        tasks.find_map(|task| task.lease.map(|lease| lease.worker.to_string()))
                    })
                });
                if let Some(worker) = worker.flatten() {
                    self.choose(FaultAction::Hold(worker), time);
                }
            }
        }
    }

    /// Crashes a host.
    fn kill(&mut self, host: String, end: fn(&Host, u64)) {
        for watched in &self.coordinators {
            watched.forget(&host);
        }
        if let Some(control) = self.hosts.get(&host) {
            end(control, self.rng.next_u64());
        }
        self.sim.crash(host);
    }

    /// Returns the leader of the newest term.
    fn leader(&self) -> Option<String> {
        let seen = self.coordinators.iter().filter_map(CoordinatorHost::sample);
        let leaders = seen.filter(|node| node.leads.is_some());
        Some(leaders.max_by_key(|node| node.leads)?.host)
    }

    /// Returns the running coordinators other than `host`.
    fn coordinators_but(&self, host: &str) -> Vec<String> {
        let seen = self.coordinators.iter().filter_map(CoordinatorHost::sample);
        (seen.map(|node| node.host).filter(|other| other != host)).collect()
    }

    /// Performs an action whose target the driver chose for a script, and schedules its end after
    /// `time`.
    fn choose(&mut self, act: FaultAction, time: Duration) {
        let until = self.sim.elapsed() + time;
        let Some(injector) = &mut self.injector else {
            return;
        };
        let is_already_active = match &act {
            FaultAction::Crash(host) | FaultAction::LoseDisk(host) => injector.is_down(host),
            FaultAction::Hold(host) => injector.is_held(host),
            _ => false,
        };
        if !is_already_active {
            injector.note_until(&act, until);
            self.perform(act);
        }
    }

    fn others(&self, host: &str) -> Vec<String> {
        let others = self.hosts.keys().filter(|other| *other != host);
        others.cloned().collect()
    }
}
