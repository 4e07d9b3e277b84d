//! The simulated world: hosts, their disks and the network. Its driver advances time, injects
//! faults and checks invariants.

mod coordinators;
mod failure_report;
mod fault_actions;
mod hosts;
mod members;
mod moments;
mod workers;

use holdfast_env::Disk;
use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;

use crate::audit::RESIDENT;
use crate::bank::Teller;
use crate::checks::Checker;
use crate::config::Config;
use crate::faults::{FaultInjector, Hosts};
use crate::latencies::Latencies;
use crate::libc_override;
use crate::marks;
use crate::model::{ModelServer, ServerWorkload, workload};
use crate::mutant::{LyingDisk, Mutant};
use crate::oracle::Oracle;
use crate::outcome::Failure;
use crate::places::{
    COPIES, LOG_SOURCE, LOG_SPARE, SOURCE, SPARE, USER, coordinator, member, member_address,
    server_address, teller, worker,
};
use crate::script::Script;
use crate::sim_env;
use crate::stage::{RunProgress, Stage};
use crate::steps::StepChecker;
use crate::store::{SimStore, StoreFaults};
use crate::{schedule_operator, trace};
use coordinators::{CoordinatorHost, newest_first};
use hosts::Host;
use moments::PastTriggers;

/// The invariant in `docs/internals/INVARIANTS.md` that the stages' time limits enforce.
const ENDS_IN_TIME: &str = "L1";

/// The simulated time between two checks of the coordinators.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Simulated time that each stage may take.
const START_BOUND: Duration = Duration::from_secs(60);
const HEAL_BOUND: Duration = Duration::from_secs(240);
const AUDIT_BOUND: Duration = Duration::from_secs(900);
/// The time allowed for the catalogue to match the collections. A sweep waits before it checks for
/// a manifest.
const CATALOGUE_BOUND: Duration = Duration::from_secs(60);
/// The text of invariant C7.
const CATALOGUED: &str =
    "a manifest is in its collection if and only if the ledger lists the layer";
/// The maximum number of queued segments for a host. It exceeds the largest burst that any host
/// receives.
const TCP_CAPACITY: usize = 4096;

/// The results of a run.
#[derive(Debug)]
pub(crate) struct RunReport {
    /// Simulated time.
    pub(crate) elapsed: Duration,
    /// The count of each mark.
    pub(crate) marks: BTreeMap<&'static str, u64>,
    /// Faults by class.
    pub(crate) faults: BTreeMap<&'static str, u64>,
    /// The recorded durations.
    pub(crate) latencies: Latencies,
}

/// One run's world.
struct World<'a> {
    config: Config,
    sim: Sim<'a>,
    hosts: BTreeMap<String, Host>,
    coordinators: Vec<CoordinatorHost>,
    checker: Checker,
    steps: StepChecker,
    injector: Option<FaultInjector>,
    progress: RunProgress,
    sim_store: SimStore,
    /// The log-based servers, by address.
    servers: BTreeMap<String, ModelServer>,
    rng: StdRng,
    /// When the current stage began.
    since: Duration,
    /// The events that have already triggered a scripted fault.
    triggers: PastTriggers,
    /// The start of the current period without a leader, if any.
    leaderless: Option<Duration>,
}

/// Runs a seed in this thread, whose clocks and entropy are simulated.
pub(crate) fn run(config: &Config) -> Result<RunReport, Failure> {
    let mut world = World::build(config);
    let result = world.drive();
    let (puts, deletions) = world.sim_store.counts();
    let mut marks = world.progress.marks();
    marks.insert("terms", world.checker.terms());
    marks.insert("commands judged", world.steps.judged());
    marks.insert("objects put", puts);
    marks.insert("objects deleted", deletions);
    marks.insert(
        "segments without coordinators",
        world.sim_store.lone_segments(),
    );
    marks.insert("scheduled runs", world.steps.runs_submitted());
    marks.insert("data in stores of localities", world.sim_store.local_puts());
    let moves = world.servers.values().map(ModelServer::moves).sum();
    marks.insert("rows moved between pages", moves);
    marks.extend(marks::seen());
    let mut faults = world.sim_store.injected();
    if let Some(injector) = &world.injector {
        faults.extend(injector.injected());
    }
    let result = result.and_then(|()| match config.scenario {
        Some(scenario) => {
            let mut met = marks.clone();
            met.extend(&faults);
            scenario.judge(&met)
        }
        None => Ok(()),
    });
    let mut latencies = world.progress.latencies();
    latencies.merge(&world.steps.latencies());
    let report = RunReport {
        elapsed: world.sim.elapsed(),
        marks,
        faults,
        latencies,
    };
    if result.is_err() {
        trace::show(world.failure_report());
    }
    // An orderly teardown is not worth its cost.
    std::mem::forget(world);
    result.map(|()| report)
}

impl World<'_> {
    fn build(config: &Config) -> Self {
        libc_override::set_start(config.started);
        let mut rng = StdRng::seed_from_u64(config.seed ^ 0x0dd5_eed5);
        let mut sim = turmoil::Builder::new()
            .rng_seed(rng.next_u64())
            .tick_duration(config.tick)
            .min_message_latency(config.min_latency)
            .max_message_latency(config.max_latency)
            .tcp_capacity(TCP_CAPACITY)
            .simulation_duration(Duration::MAX)
            .build();
        let sim_store = SimStore::new(rng.next_u64(), config.mutant);
        sim_store.set_tiers(config.tiers());
        sim_store.set_faults(StoreFaults {
            delay: config.store_latency,
            ..StoreFaults::default()
        });
        let mut key = [0; 32];
        rng.fill_bytes(&mut key);
        let key = ClusterKey::from_bytes(&key);
        let progress = RunProgress::new();
        let servers = model_servers(config, &mut rng);
        let mut hosts = BTreeMap::new();
        let mut watched = Vec::new();
        let steps = StepChecker::new(sim_store.clone());
        for node in 1..=config.coordinators + config.spares {
            let host = Host::new(
                &coordinator(node),
                rng.next_u64(),
                &sim_store,
                config.mutant,
                &key,
            );
            watched.push(coordinators::start(&mut sim, node, &host, &steps));
            hosts.insert(coordinator(node), host);
        }
        for region in config.regions.iter().copied() {
            let sources = if config.members.contains(&region) {
                &[SOURCE, SPARE][..]
            } else {
                &[]
            };
            for source in sources.iter().copied() {
                let host = Host::new(
                    &member(source, region),
                    rng.next_u64(),
                    &sim_store,
                    config.mutant,
                    &key,
                );
                members::start(&mut sim, &host, &member_address(source, region));
                hosts.insert(member(source, region), host);
            }
            for zone in config.zones.iter().copied() {
                let host = Host::new(
                    &worker(region, zone),
                    rng.next_u64(),
                    &sim_store,
                    config.mutant,
                    &key,
                );
                let place = (region, zone);
                let nodes = config.coordinators + config.spares;
                workers::start(&mut sim, place, &host, nodes, &servers);
                hosts.insert(worker(region, zone), host);
            }
        }
        let mut world = Self {
            config: config.clone(),
            sim,
            hosts,
            coordinators: watched,
            checker: Checker::default(),
            steps,
            injector: None,
            progress,
            sim_store,
            servers,
            rng,
            since: Duration::ZERO,
            triggers: PastTriggers::default(),
            leaderless: None,
        };
        world.start_clients(key);
        world.start_workloads();
        world
    }

    /// Starts the clients: the user's script, and a teller for each member.
    fn start_clients(&mut self, key: ClusterKey) {
        let host = Host::new(
            USER,
            self.rng.next_u64(),
            &self.sim_store,
            self.config.mutant,
            &key,
        );
        let control = host.clone();
        let progress = self.progress.clone();
        let config = self.config.clone();
        let sim_store = self.sim_store.clone();
        let servers = self.servers.clone();
        let steps = self.steps.clone();
        self.sim.client(USER, async move {
            let oracle = Oracle::default();
            let script = Script::new(
                config,
                control.env(),
                progress.clone(),
                oracle,
                sim_store,
                servers,
                steps,
            )?;
            if let Err(failure) = script.run().await {
                progress.fail(failure);
            }
            Ok(())
        });
        self.hosts.insert(USER.to_owned(), host);
        for region in self.config.members.clone() {
            let name = teller(region);
            let host = Host::new(
                &name,
                self.rng.next_u64(),
                &self.sim_store,
                self.config.mutant,
                &key,
            );
            let control = host.clone();
            let progress = self.progress.clone();
            let config = self.config.clone();
            self.sim.client(name.clone(), async move {
                let address = member_address(SOURCE, region);
                let teller = Teller::new(control.env(), config, control.name(), &address)?;
                teller.work(progress).await;
                Ok(())
            });
            self.hosts.insert(name, host);
        }
    }

    /// Starts the workloads of the log-based servers. They use no network and share one host,
    /// because each host adds cost to every tick.
    fn start_workloads(&mut self) {
        let mut start_workloads = Vec::new();
        for region in self.config.members.clone() {
            let address = server_address(LOG_SOURCE, region);
            if let Some(server) = self.servers.get(&address).cloned() {
                start_workloads.push((server, self.rng.next_u64()));
            }
        }
        if start_workloads.is_empty() {
            return;
        }
        let config = self.config.clone();
        let progress = self.progress.clone();
        self.sim.client("shops", async move {
            let work = start_workloads.into_iter().map(|(server, seed)| {
                ServerWorkload::open(server, config.clone(), seed).work(progress.clone())
            });
            futures::future::join_all(work).await;
            Ok(())
        });
    }

    /// Advances time until the run is over.
    fn drive(&mut self) -> Result<(), Failure> {
        let mut next_check = Duration::ZERO;
        let mut stage = Stage::Start;
        loop {
            let now = self.sim.elapsed();
            libc_override::set_elapsed(now);
            self.sim
                .step()
                .map_err(|error| Failure::Crash(format!("a host ended: {error}")))?;
            if let Some(failure) = self.progress.failure() {
                return Err(failure);
            }
            let now = self.sim.elapsed();
            libc_override::set_elapsed(now);
            self.sim_store.arrive(now);
            if now >= next_check {
                next_check = now + LOOK_INTERVAL;
                self.check_step()?;
            }
            if self.progress.stage() != stage {
                stage = self.progress.stage();
                self.since = now;
                if stage == Stage::Audit {
                    // The audit checks the stored data, not the speed of reading it.
                    self.sim_store.set_faults(StoreFaults::default());
                }
            }
            match stage {
                Stage::Start => self.bound(now, START_BOUND)?,
                Stage::Chaos => self.chaos(now),
                Stage::Heal => {
                    self.bound(now, HEAL_BOUND + schedule_operator::wait(&self.config))?
                }
                Stage::Audit => self.bound(now, AUDIT_BOUND)?,
                Stage::Done => match self.catalogue_gap() {
                    None => return self.check_step(),
                    Some(_) if now.saturating_sub(self.since) <= CATALOGUE_BOUND => {}
                    Some(gap) => return Err(Failure::safety("C7", CATALOGUED, gap)),
                },
            }
        }
    }

    fn bound(&self, now: Duration, bound: Duration) -> Result<(), Failure> {
        if now.saturating_sub(self.since) <= bound {
            return Ok(());
        }
        Err(Failure::Liveness(format!(
            "{ENDS_IN_TIME}: stage {:?} took more than {bound:?}; {}",
            self.progress.stage(),
            self.progress.wait()
        )))
    }

    fn check_step(&mut self) -> Result<(), Failure> {
        if let Some(failure) = self.steps.violation() {
            return Err(failure);
        }
        let mut leads = false;
        for node in newest_first(&self.coordinators) {
            if let Some(seen) = node.sample() {
                leads |= seen.leads.is_some();
                let judge = |ledger: &Ledger| self.checker.check(&seen, ledger);
                node.read(judge).transpose()?;
            }
        }
        self.time_failover(leads);
        for (address, server) in &self.servers {
            if let Some(what) = server.violation() {
                let holds =
                    "a non-terminal backup has a hold at or before the position it reads from";
                return Err(Failure::safety("H1", holds, format!("{address}: {what}")));
            }
        }
        for region in &self.config.members {
            if let Some(server) = self.servers.get(&server_address(LOG_SOURCE, region)) {
                self.steps
                    .promises(|all| all.check(region, server, &self.sim_store))?;
            }
        }
        if let Some(key) = self.sim_store.late().into_iter().next() {
            let holds = "a pending, paused or terminal job has no lease, and no worker writes for a paused job";
            return Err(Failure::safety("J9", holds, format!("{key} was written")));
        }
        if let Some(stray) = self.sim_store.strays().into_iter().next() {
            return Err(Failure::safety("Z1", RESIDENT, stray));
        }
        match self.sim_store.overwrites().into_iter().next() {
            Some(key) => Err(Failure::safety(
                "C2",
                "no key is ever written twice with different bytes, and nothing is ever overwritten",
                key,
            )),
            None => Ok(()),
        }
    }

    /// Describes a layer that is in a collection but not in the catalogue, or the reverse.
    fn catalogue_gap(&self) -> Option<String> {
        let mut manifests = self.sim_store.manifests();
        // The catalogue does not list copies.
        let copies = COPIES.map(|(_, copy)| copy.trim_start_matches("memory://"));
        manifests.retain(|key| !copies.iter().any(|copy| key.starts_with(copy)));

        let newest = newest_first(&self.coordinators).into_iter().next()?;
        let layers: BTreeSet<String> = newest.read(|ledger| {
            let catalogue = ledger.catalogue().iter();
            let manifests = catalogue.map(|layer| {
                let place = layer.collection.split("://").last().unwrap_or_default();
                format!("{place}/{}/MANIFEST", layer.path)
            });
            manifests.collect()
        })?;
        let gap = manifests.symmetric_difference(&layers).next()?;
        Some(if manifests.contains(gap) {
            format!("{gap} exists, but the ledger does not list the layer")
        } else {
            format!("the ledger lists the layer of {gap}, which does not exist")
        })
    }

    /// Measures periods without a leader, after the first election.
    fn time_failover(&mut self, one_leads: bool) {
        let now = self.sim.elapsed();
        if one_leads {
            if let Some(since) = self.leaderless.take() {
                self.progress.mark("failovers");
                self.progress.took("failover", now.saturating_sub(since));
            }
        } else if self.checker.terms() > 0 {
            self.leaderless.get_or_insert(now);
        }
    }

    fn chaos(&mut self, now: Duration) {
        if self.injector.is_none() {
            let hosts = fault_hosts(&self.config, &self.hosts);
            self.injector = Some(FaultInjector::new(&self.config, hosts, now));
        }
        let over = now.saturating_sub(self.since) >= self.config.chaos;
        let acts = match &mut self.injector {
            Some(injector) if over => injector.heal(),
            Some(injector) => injector.due(now),
            None => Vec::new(),
        };
        for act in acts {
            self.perform(act);
        }
        self.inject_triggered_faults();
        if over {
            self.progress.enter(Stage::Heal);
        }
    }
}

fn model_servers(config: &Config, rng: &mut StdRng) -> BTreeMap<String, ModelServer> {
    let mut servers = BTreeMap::new();
    if config.log_source {
        for region in &config.members {
            for source in [LOG_SOURCE, LOG_SPARE] {
                let server = ModelServer::new(rng.next_u64(), workload::tables(config));
                servers.insert(server_address(source, region), server);
            }
        }
    }
    servers
}

fn fault_hosts(config: &Config, hosts: &BTreeMap<String, Host>) -> Hosts {
    let of = |prefixes: &[&str]| {
        hosts
            .keys()
            .filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
            .cloned()
            .collect()
    };
    Hosts {
        coordinators: of(&["coord-"]),
        workers: of(&["work-"]),
        members: of(&[SOURCE, SPARE]),
        all: hosts.keys().cloned().collect(),
        regions: config
            .regions
            .iter()
            .map(|region| config.hosts_of(region))
            .collect(),
    }
}

/// Creates the environment for a host's current incarnation.
fn outside(host: &Host) -> holdfast_env::Env {
    let disk: Arc<dyn Disk> = match host.mutant() {
        Some(Mutant::LyingDisk) => Arc::new(LyingDisk(host.disk())),
        _ => Arc::new(host.disk()),
    };
    sim_env::env(
        host.name(),
        host.seed(),
        host.skew(),
        host.lag(),
        disk,
        host.key(),
    )
}
