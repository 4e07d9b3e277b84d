//! Injects faults into a working cluster.

use holdfast_client::v1;
use holdfast_postgres_testing::Server;
use holdfast_tests::{Cluster, eventually, is_over};
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a job may run, including faults, before changes to the tables are suspended and the writers slow down.
const LATE_AFTER: Duration = Duration::from_secs(20);

/// The timeout for a job, including faults.
const PATIENCE: Duration = Duration::from_secs(180);

/// The maximum number of faults per job.
const MAX_FAULTS_PER_JOB: u32 = 6;

/// How often each event has happened.
pub(crate) type EventCounts = std::collections::BTreeMap<&'static str, u32>;

/// Injects faults into the cluster until the job ends.
pub(crate) async fn until_over(
    cluster: &mut Cluster,
    server: &Server,
    job: u64,
    random: &mut StdRng,
    event_counts: &mut EventCounts,
    is_late: &AtomicBool,
) -> v1::Job {
    let started = Instant::now();
    let troubles = random.random_range(2..=MAX_FAULTS_PER_JOB);
    let mut done = 0;
    loop {
        let now = cluster.read_job(job).await;
        let late = started.elapsed() > LATE_AFTER && !is_over(&now);
        is_late.store(late, Ordering::Relaxed);
        if is_over(&now) {
            return now;
        }
        assert!(started.elapsed() < PATIENCE, "it does not end: {now:#?}");
        let pause = random.random_range(20..500);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        if done < troubles {
            let name = trouble(cluster, server, job, random).await;
            *event_counts.entry(name).or_default() += 1;
            done += 1;
        }
    }
}

async fn trouble(
    cluster: &mut Cluster,
    server: &Server,
    job: u64,
    random: &mut StdRng,
) -> &'static str {
    let worker = random.random_range(0..cluster.workers.len());
    let moment = Duration::from_millis(random.random_range(50..2500));
    match random.random_range(0..10u32) {
        0..=2 => {
            cluster.workers[worker].kill();
            tokio::time::sleep(moment).await;
            cluster.workers[worker].restart();
            "worker killed"
        }
        3 | 4 => {
            let leader = cluster.leader().await;
            cluster.coordinators[leader].kill();
            tokio::time::sleep(moment).await;
            cluster.coordinators[leader].restart();
            "leader killed"
        }
        5 => {
            // The freeze usually outlasts a lease, so other workers take over the tasks that this
            // one resumes.
            cluster.workers[worker].freeze(true);
            tokio::time::sleep(moment * 2).await;
            cluster.workers[worker].freeze(false);
            "worker frozen"
        }
        6 => {
            let leader = cluster.leader().await;
            cluster.coordinators[leader].freeze(true);
            tokio::time::sleep(moment * 2).await;
            cluster.coordinators[leader].freeze(false);
            "leader frozen"
        }
        7 => {
            // By now the job may have ended, or be paused for another reason.
            if cluster.control(job, "pause").await.is_ok() {
                let paused = eventually("it pauses or ends", || async {
                    let now = cluster.read_job(job).await;
                    (is_over(&now) || now.state == "paused").then_some(now)
                })
                .await;
                tokio::time::sleep(moment).await;
                if paused.state == "paused" {
                    eventually("it goes on", || async {
                        cluster.control(job, "resume").await.ok()
                    })
                    .await;
                }
            }
            "job paused"
        }
        8 => {
            server.psql(
                "postgres",
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'holdfast%' AND application_name <> 'holdfast-test' AND backend_type = 'client backend' ORDER BY random() LIMIT 2",
            );
            "sessions cut"
        }
        _ => {
            for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
                process.kill();
            }
            tokio::time::sleep(moment / 4).await;
            for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
                process.restart();
            }
            "everything killed"
        }
    }
}
