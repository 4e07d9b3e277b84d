//! A fleet with its cluster and store, and the events applied to them.

use holdfast_client::v1::submit_backup_request::Layer;
use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_tests::{Cluster, Process, Shape, is_over, within, within_explained};
use holdfast_types::Timestamp;
use std::time::{Duration, Instant};

use crate::week::event::{Event, Party, Work};
use crate::week::promise::{Promise, promised_ends};
use crate::week::source::{HOURLY, MINUTELY, Source};
use crate::week::store::{Requests, Store};

/// The timeout for any step after an outage ends. Retries are up to a minute apart, and the machine
/// may be slow.
pub(crate) const PATIENCE: Duration = Duration::from_secs(900);

/// The sources, one in each zone.
const NAMES: [&str; 2] = ["west", "east"];
const WORKERS_PER_ZONE: usize = 2;
/// The maximum number of lost coordinators. Workers start with the addresses of the first three,
/// and learn the others from them.
const MAX_LOST_COORDINATORS: usize = 2;
/// The number of fulls that an expiry keeps.
const KEPT_FULLS: u32 = 3;

pub(crate) struct Fleet {
    cluster: Cluster,
    /// One in each zone.
    pub(crate) sources: Vec<Source>,
    store: Store,
    copies: u32,
}

impl Fleet {
    /// Starts everything and waits for the first backups. The short variant has one source, whose
    /// schedule rarely runs by itself.
    pub(crate) async fn start(is_for_a_week: bool) -> Self {
        let (count, cadence) = if is_for_a_week {
            (NAMES.len(), MINUTELY)
        } else {
            (1, HOURLY)
        };
        let shape = Shape {
            coordinators: 3,
            zones: count,
            workers_per_zone: WORKERS_PER_ZONE,
            slots: 2,
        };
        let cluster = Cluster::start(shape).await;
        let client = cluster.client();
        // This test does not use the embedded store.
        client.drop_source("bank").await.expect("nobody needs it");
        cluster.small_parts(512 << 10, 2 << 20).await;
        for (name, value) in [("lease_ttl_ms", 4_000), ("task_backoff_ms", 200)] {
            let set = client.set_setting(name, value).await;
            set.expect("a legal setting");
        }
        let store = Store::start().await;
        let mut sources = Vec::new();
        for (zone, name) in NAMES.into_iter().take(count).enumerate() {
            sources.push(Source::start(client, name, zone, cadence, store.collection()).await);
        }
        let fleet = Self {
            cluster,
            sources,
            store,
            copies: 0,
        };
        let start = Timestamp::default();
        within(PATIENCE, "every source has its first backup", || async {
            fleet.behind(start).await.is_empty().then_some(())
        })
        .await;
        fleet
    }

    pub(crate) fn client(&self) -> &GrpcClient {
        self.cluster.client()
    }

    /// Applies an event and returns its description.
    pub(crate) async fn play(&mut self, event: Event, source: usize, time: Duration) -> String {
        let name = self.sources[source].name;
        match event {
            Event::Outage(work, party) => self.outage(work, party, source, time).await,
            Event::Failover => {
                self.sources[source].fail_over().await;
                format!("{name}: its standby took over")
            }
            Event::Move => {
                let client = self.cluster.client();
                self.sources[source].change_address(client).await;
                format!("{name}: moved to another address")
            }
            Event::LostCoordinator
                if self.cluster.coordinators.len() < 3 + MAX_LOST_COORDINATORS =>
            {
                let leader = self.cluster.leader().await;
                self.cluster.replace_coordinator(leader).await;
                "the leader was lost, and replaced".to_owned()
            }
            Event::LostCoordinator => "no further coordinator is lost".to_owned(),
            Event::LostWorker => {
                let worker = source * WORKERS_PER_ZONE;
                self.cluster.replace_worker(worker).await;
                format!("{name}: a worker was lost, and replaced")
            }
        }
    }

    /// Takes a party down in the middle of a job, and waits for the job to recover by itself.
    async fn outage(&mut self, work: Work, party: Party, source: usize, time: Duration) -> String {
        let name = self.sources[source].name;
        let Some(Begun { job, restores }) = self.begin(work, source).await else {
            return format!("{name}: no {work} is due");
        };
        within(PATIENCE, "a job works", || async {
            let job = self.client().get_job(job).await.ok()?;
            let is_early = job.state == "pending" || job.running_status == "planning";
            (!is_early).then_some(())
        })
        .await;
        self.take_away(party, source, time).await;
        let back = Instant::now();
        let job = self.until_over(job).await;
        let took = back.elapsed().as_secs();
        let what = format!("{name}: {work}, {party} for {} s", time.as_secs());
        let source = &mut self.sources[source];
        let error = job.error.as_ref().map_or("", |error| error.code.as_str());
        if source.needs_full && matches!(error, "history-gone" | "chain-rule") {
            return format!("{what}; a full follows");
        }
        assert_eq!(job.state, "succeeded", "{what}: {job:#?}");
        match restores {
            Some((promise, copy)) => source.assert_was(promise.at, promise.is_end, &copy),
            None if matches!(work, Work::Full | Work::Incremental) => source.needs_full = false,
            None => {}
        }
        format!("{what}; done {took} s later")
    }

    /// Starts a job, or returns `None` if it would have nothing to do.
    async fn begin(&mut self, work: Work, source: usize) -> Option<Begun> {
        let source = &self.sources[source];
        let client = self.cluster.client();
        let collection = source.collection.clone();
        let submitted = match work {
            Work::Full => return Some(self.run(source.fulls).await),
            Work::Incremental => return Some(self.run(source.incrementals).await),
            Work::Compaction => {
                let request = v1::SubmitBackupRequest {
                    into: collection,
                    layer: Some(Layer::Compact("LATEST".to_owned())),
                    ..v1::SubmitBackupRequest::default()
                };
                client.submit_backup(request).await
            }
            Work::Restore => {
                let promise = promised_ends(client, source).await.pop()?;
                self.copies += 1;
                let copy = format!("copy_{}", self.copies);
                let job = promise.restore(client, source, &copy).await;
                return Some(Begun {
                    job,
                    restores: Some((promise, copy)),
                });
            }
            Work::Verification => {
                let request = v1::SubmitVerifyRequest {
                    from: collection,
                    subdir: "LATEST".to_owned(),
                    ..v1::SubmitVerifyRequest::default()
                };
                client.submit_verify(request).await
            }
            Work::Expiry => {
                let request = v1::ExpireBackupsRequest {
                    collection,
                    keep_fulls: KEPT_FULLS,
                    ..v1::ExpireBackupsRequest::default()
                };
                let expired = client.expire_backups(request).await.ok()?;
                return (expired.job != 0).then(|| Begun::of(expired.job));
            }
        };
        submitted.ok().map(|submitted| Begun::of(submitted.job))
    }

    async fn run(&self, schedule: u64) -> Begun {
        Begun::of(self.cluster.run_schedule(schedule, PATIENCE).await)
    }

    async fn take_away(&mut self, party: Party, source: usize, time: Duration) {
        let Source { server, proxy, .. } = &self.sources[source];
        let workers = &mut self.cluster.workers[source * WORKERS_PER_ZONE..][..WORKERS_PER_ZONE];
        match party {
            Party::Leader => {
                let leader = self.cluster.leader().await;
                kill_for(time, &mut self.cluster.coordinators[leader..=leader]).await;
            }
            Party::Coordinators => kill_for(time, &mut self.cluster.coordinators).await,
            Party::Worker => kill_for(time, &mut workers[..1]).await,
            Party::Workers => kill_for(time, workers).await,
            Party::Server => {
                server.kill();
                tokio::time::sleep(time).await;
                server.launch();
            }
            Party::ServerNetwork => {
                proxy.lead_nowhere();
                tokio::time::sleep(time).await;
                proxy.lead_to(server.port());
            }
            Party::Store => {
                self.store.server.kill();
                tokio::time::sleep(time).await;
                self.store.server.restart();
            }
            Party::StoreNetwork => self.store.keep(Requests::Lost, time).await,
            Party::StoreDisk => self.store.keep(Requests::RefusedForRoom, time).await,
        }
    }

    /// Waits until a job ends, with any outcome.
    pub(crate) async fn until_over(&self, job: u64) -> v1::Job {
        within_explained(PATIENCE, &format!("job {job} is over"), || async {
            match self.client().get_job(job).await {
                Ok(found) if is_over(&found) => Ok(found),
                other => Err(format!("{other:#?}")),
            }
        })
        .await
    }

    /// Waits, without intervening, until the cluster is healthy and every source has a backup that
    /// ends after `since`.
    pub(crate) async fn until_healthy(&self, since: Timestamp) {
        within_explained(PATIENCE, "the fleet is healthy", || async {
            let behind = self.behind(since).await;
            let health = self.cluster.command(&["health"]);
            if behind.is_empty() && health.code == 0 {
                return Ok(());
            }
            // Each attempt starts a process, which competes with the jobs.
            tokio::time::sleep(Duration::from_secs(1)).await;
            Err(format!(
                "without a backup of after {since}: {behind:?}\n{}{}",
                health.stdout, health.stderr
            ))
        })
        .await;
    }

    /// Returns the names of the sources that have no backup ending after `time`.
    async fn behind(&self, time: Timestamp) -> Vec<&'static str> {
        let listed = self.client().list_schedules().await;
        let schedules = listed.map(|listed| listed.schedules).unwrap_or_default();
        let is_behind = |source: &&Source| {
            let mut schedules = schedules.iter();
            let schedule = schedules.find(|schedule| schedule.id == source.incrementals);
            let newest =
                schedule.and_then(|schedule| schedule.newest_backup.parse::<Timestamp>().ok());
            newest.is_none_or(|newest| newest <= time)
        };
        let behind = self.sources.iter().filter(is_behind);
        behind.map(|source| source.name).collect()
    }

    /// Pauses the schedules, and waits until no job is running.
    pub(crate) async fn rest(&self) {
        for source in &self.sources {
            for schedule in [source.incrementals, source.fulls] {
                let request = v1::ControlScheduleRequest {
                    schedule,
                    verb: "pause".to_owned(),
                };
                within(PATIENCE, "a schedule pauses", || async {
                    self.client().control_schedule(request.clone()).await.ok()
                })
                .await;
            }
        }
        within(PATIENCE, "all jobs are over", || async {
            let request = v1::ListJobsRequest::default();
            let listed = self.client().list_jobs(request).await.ok()?;
            listed.jobs.iter().all(is_over).then_some(())
        })
        .await;
    }
}

/// A started job.
struct Begun {
    job: u64,
    /// For a restore, the restored time and the new name.
    restores: Option<(Promise, String)>,
}

impl Begun {
    fn of(job: u64) -> Self {
        Self {
            job,
            restores: None,
        }
    }
}

/// Kills the running processes, and restarts them after `time`.
async fn kill_for(time: Duration, processes: &mut [Process]) {
    let mut killed = Vec::new();
    for process in processes {
        if process.is_running() {
            process.kill();
            killed.push(process);
        }
    }
    tokio::time::sleep(time).await;
    for process in killed {
        process.restart();
    }
}
