//! `holdfast bench kills`: kills the leader or a worker with `kill -9` in the middle of a backup,
//! and measures how long the job stalls and how much work is repeated. Three coordinators and two
//! workers each run as a process.

use hdrhistogram::Histogram;
use holdfast_client::{ControlApi, v1};
use holdfast_types::{ByteCount, Fault};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use super::cluster::{BenchCluster, SOURCE};
use super::data::{MIB, fill};
use super::local_error;
use super::process::Process;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;

const COORDINATORS: u64 = 3;
const WORKERS: [&str; 2] = ["one", "two"];
/// The number of streams per worker.
const SLOTS: u32 = 2;
/// The number of parts per span, the same as by default.
const PARTS_PER_SPAN: u64 = 4;
/// The fraction of a job that must be complete before the kill.
const MIDDLE: f64 = 0.2;
/// The fraction of a job beyond which it is too late for a kill.
const TOO_LATE: f64 = 0.8;
/// The interval between polls of a job's progress.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of attempts, in case a job finishes too quickly.
const ATTEMPTS: u32 = 10;
/// The longest acceptable stall of a job after its leader is killed, in seconds.
const GAP_LIMIT: f64 = 3.0;

/// The options of the benchmark.
#[derive(Debug, Clone, Copy)]
pub(super) struct KillsOptions {
    pub(super) rounds: u32,
    pub(super) size_mib: u64,
    pub(super) part_kib: u64,
}

#[derive(Serialize)]
struct KillsView {
    rounds: u32,
    part_bytes: u64,
    leader_killed_idle_p50_seconds: f64,
    leader_killed_idle_max_seconds: f64,
    leader_killed_idle_against_limit: f64,
    leader_killed_redone_bytes: u64,
    streams_of_a_worker: u32,
    worker_killed_redone_max_bytes: u64,
    worker_killed_redone_mean_bytes: u64,
    worker_killed_redone_against_parts: f64,
}

/// The cluster and the options of a running benchmark.
struct KillsBench<'a> {
    context: &'a Context,
    cluster: BenchCluster,
    workers: Vec<Process>,
    plan: KillsOptions,
    collections: u32,
}

pub(super) async fn run(
    context: &Context,
    plan: KillsOptions,
    directory: Option<String>,
) -> Result<Exit, Fault> {
    let cluster = BenchCluster::start(context, COORDINATORS, directory).await?;
    let part = plan.part_kib * 1024;
    cluster.api.set_setting("part_size_bytes", part).await?;
    cluster
        .api
        .set_setting("span_size_bytes", part * PARTS_PER_SPAN)
        .await?;
    let member = cluster.start_member("member").await?;
    let registered = ("member".to_owned(), member.address().to_owned());
    cluster
        .register(SOURCE, std::iter::once(registered))
        .await?;
    fill(
        context,
        member.address(),
        Some(cluster.key_file()),
        plan.size_mib * MIB,
    )
    .await?;
    let mut workers = Vec::new();
    for name in WORKERS {
        workers.push(cluster.start_worker(context, name, SLOTS).await?);
    }
    let mut world = KillsBench {
        context,
        cluster,
        workers,
        plan,
        collections: 0,
    };
    let view = world.measure().await?;
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

impl KillsBench<'_> {
    async fn measure(&mut self) -> Result<KillsView, Fault> {
        let mut idle = Histogram::<u64>::new(3).map_err(|error| local_error("count", &error))?;
        let mut leader_redone = 0;
        let mut max_redone = 0;
        let mut all_redone = 0;
        for round in 0..self.plan.rounds {
            let (gap, redone) = self.kill_leader().await?;
            idle += u64::try_from(gap.as_millis()).unwrap_or(u64::MAX);
            leader_redone += redone;
            let redone = self.kill_worker(round as usize % WORKERS.len()).await?;
            max_redone = max_redone.max(redone);
            all_redone += redone;
            self.context.output.note(format!(
                "round {}: idle for {:.2} s without its leader; {} redone without a worker",
                round + 1,
                gap.as_secs_f64(),
                ByteCount(redone)
            ));
        }
        let part = self.plan.part_kib * 1024;
        let seconds = |quantile| idle.value_at_quantile(quantile) as f64 / 1e3;
        Ok(KillsView {
            rounds: self.plan.rounds,
            part_bytes: part,
            leader_killed_idle_p50_seconds: seconds(0.5),
            leader_killed_idle_max_seconds: seconds(1.0),
            leader_killed_idle_against_limit: seconds(1.0) / GAP_LIMIT,
            leader_killed_redone_bytes: leader_redone,
            streams_of_a_worker: SLOTS,
            worker_killed_redone_max_bytes: max_redone,
            worker_killed_redone_mean_bytes: all_redone / u64::from(self.plan.rounds),
            worker_killed_redone_against_parts: max_redone as f64
                / (u64::from(SLOTS) * part) as f64,
        })
    }

    /// Kills the leader during a backup. Returns the longest time without a new object, and the
    /// bytes redone.
    async fn kill_leader(&mut self) -> Result<(Duration, u64), Fault> {
        let (job, collection) = self.backup_in_its_middle().await?;
        let leader = self.cluster.leader().await?;
        let killed = Duration::from_millis(self.context.env.clock.now().as_millis());
        let process = self
            .cluster
            .coordinators
            .get_mut(leader)
            .ok_or_else(|| Fault::internal("there is no leader"))?;
        process.kill().await;
        let job = self.cluster.succeeded(self.context, job).await?;
        if let Some(process) = self.cluster.coordinators.get_mut(leader) {
            process.restart().await?;
        }
        let data = self.cluster.directory().join(collection).join(&job.path);
        let gap = longest_gap(&data.join("data"), killed)?;
        Ok((gap, job.bytes_redone))
    }

    /// Kills a worker during a backup. Returns the bytes redone.
    async fn kill_worker(&mut self, index: usize) -> Result<u64, Fault> {
        let (job, _) = self.backup_in_its_middle().await?;
        if let Some(worker) = self.workers.get_mut(index) {
            worker.kill().await;
            worker.restart().await?;
        }
        let job = self.cluster.succeeded(self.context, job).await?;
        Ok(job.bytes_redone)
    }

    /// Starts a backup and waits until it is partway through. Returns the job's id and the
    /// collection's name.
    async fn backup_in_its_middle(&mut self) -> Result<(u64, String), Fault> {
        for _ in 0..ATTEMPTS {
            self.collections += 1;
            let collection = format!("backups-{}", self.collections);
            let job = self
                .cluster
                .backup(&self.cluster.collection(&collection))
                .await?;
            let now = self.until_middle(job).await?;
            if now.fraction_completed < TOO_LATE {
                return Ok((job, collection));
            }
            self.cluster.succeeded(self.context, job).await?;
        }
        Err(
            Fault::precondition("every backup finished before a process could be killed")
                .hint("use more data with --size-mib"),
        )
    }

    async fn until_middle(&self, job: u64) -> Result<v1::Job, Fault> {
        loop {
            let now = self.cluster.api.get_job(job).await?;
            if now.fraction_completed >= MIDDLE || now.error.is_some() {
                return Ok(now);
            }
            tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
        }
    }
}

/// Returns the longest gap between new objects that ended after `instant`.
fn longest_gap(data: &Path, instant: Duration) -> Result<Duration, Fault> {
    let unreadable = |error| local_error("read the objects' times", &error as &std::io::Error);
    let mut times = Vec::new();
    for file in std::fs::read_dir(data).map_err(unreadable)? {
        let modified = file.and_then(|file| file.metadata()?.modified());
        times.push(
            modified
                .map_err(unreadable)?
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default(),
        );
    }
    times.sort_unstable();
    let gaps = times.windows(2).filter_map(|pair| match pair {
        [before, after] if *after > instant => Some(*after - *before),
        _ => None,
    });
    gaps.max().ok_or_else(|| {
        Fault::precondition("the backup finished before its leader was killed")
            .hint("use more data with --size-mib")
    })
}

impl KillsView {
    fn text(&self) -> String {
        format!(
            "{} rounds, parts of {}\n\
             leader killed   job idle p50 {:.2} s, longest {:.2} s, {:.2} of the limit; {} redone in all\n\
             worker killed   {} redone at most, {} on average; the most is {:.2} of one part for each of its {} streams",
            self.rounds,
            ByteCount(self.part_bytes),
            self.leader_killed_idle_p50_seconds,
            self.leader_killed_idle_max_seconds,
            self.leader_killed_idle_against_limit,
            ByteCount(self.leader_killed_redone_bytes),
            ByteCount(self.worker_killed_redone_max_bytes),
            ByteCount(self.worker_killed_redone_mean_bytes),
            self.worker_killed_redone_against_parts,
            self.streams_of_a_worker
        )
    }
}
