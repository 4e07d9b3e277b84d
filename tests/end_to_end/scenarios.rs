//! Runs the simulator's scenarios (`sim/src/scenario.rs`) with real processes and a real PostgreSQL
//! behind a proxy that can be cut. This confirms on a real system what the simulator shows for
//! thousands of simulated ones.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Proxy, Server};
use holdfast_tests::{
    Cluster, Pgbench, STEP_TIMEOUT, Shape, adds_up, eventually, server_with_bank, whole_database,
};
use std::time::Duration;

const SOURCE: &str = "shop";
/// The workers' read rate. It is low, so that faults hit mid-job.
const BYTES_PER_SECOND: u64 = 2 << 20;
const LEASE: Duration = Duration::from_secs(2);
const PART: u64 = 128 << 10;
/// The bytes that one stream may repeat: one part, which ends with the first rows that fill it.
const REDONE: u64 = PART + (1 << 20);

/// A cluster, a server under continuous writes, and the proxy between them.
struct ProxiedBank {
    cluster: Cluster,
    server: Server,
    proxy: Proxy,
    bank: String,
    writers: Pgbench,
}

impl ProxiedBank {
    async fn start() -> Self {
        let (server, bank) = server_with_bank(2);
        let shape = Shape {
            coordinators: 3,
            zones: 1,
            workers_per_zone: 2,
            slots: 2,
        };
        let cluster = Cluster::start(shape).await;
        cluster.small_parts(PART, 1 << 20).await;
        let lease = u64::try_from(LEASE.as_millis()).expect("a short lease");
        for (name, value) in [("lease_ttl_ms", lease), ("task_backoff_ms", 100)] {
            let set = cluster.client().set_setting(name, value).await;
            set.expect("a legal setting");
        }
        let proxy = Proxy::start(server.port()).await;
        let direct = format!(":{}/", server.port());
        let through = format!(":{}/", proxy.port());
        let address = server.dsn("postgres").replace(&direct, &through);
        assert!(address.contains(&through), "{address}");
        let member = v1::Member {
            name: "m0".to_owned(),
            locality: "zone=z0".to_owned(),
            address,
            bytes_per_second: Some(BYTES_PER_SECOND),
            ..v1::Member::default()
        };
        let request = v1::RegisterSourceRequest {
            name: SOURCE.to_owned(),
            kind: "postgres".to_owned(),
            members: vec![member],
        };
        let registered = cluster.client().register_source(request).await;
        registered.expect("a new source");
        let writers = Pgbench::start(&server, &bank);
        Self {
            cluster,
            server,
            proxy,
            bank,
            writers,
        }
    }

    async fn backup(&self) -> u64 {
        let request = v1::SubmitBackupRequest {
            source: SOURCE.to_owned(),
            target: Some(whole_database(&self.bank)),
            start_chain: Some(true),
            ..self.cluster.backup_request(false, false)
        };
        let submitted = self.cluster.client().submit_backup(request).await;
        submitted.expect("a backup job").job
    }

    /// Waits for the backup, restores it next to the original, and checks that no transfer is
    /// partial.
    async fn succeeds(self, job: u64) -> v1::Job {
        let done = self.cluster.succeeded(job).await;
        self.writers.stop();
        let request = v1::SubmitRestoreRequest {
            from: self.cluster.collection(),
            subdir: "LATEST".to_owned(),
            target: Some(v1::Target {
                databases: vec![self.bank.clone()],
                tables: Vec::new(),
            }),
            new_db_name: "copy".to_owned(),
            ..v1::SubmitRestoreRequest::default()
        };
        let submitted = self.cluster.client().submit_restore(request).await;
        let restore = submitted.expect("a restore job").job;
        self.cluster.succeeded(restore).await;
        assert!(adds_up(&self.server, "copy"), "a transfer was cut in half");
        let rows = "SELECT count(*) FROM pgbench_accounts";
        assert_eq!(self.server.psql("copy", rows), "200000");
        done
    }
}

/// `zombie`: a worker is frozen for longer than its lease and then resumes. It is fenced, and its
/// objects are swept.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_worker_that_slept_through_its_lease_is_fenced() {
    let system = ProxiedBank::start().await;
    let job = system.backup().await;
    system.cluster.until_fraction(job, 0.2).await;
    system.cluster.workers[0].freeze(true);
    tokio::time::sleep(LEASE * 3).await;
    system.cluster.workers[0].freeze(false);
    let fenced = |log: &str| {
        log.contains("the leader refused a report, dropping its task")
            || log.contains("the leader no longer knows this lease, dropping its task")
    };
    eventually("the zombie finds out", || async {
        fenced(&system.cluster.workers[0].log()).then_some(())
    })
    .await;
    let done = system.succeeds(job).await;
    assert!(done.bytes_redone <= 2 * REDONE, "{}", done.bytes_redone);
}

/// `leader-lost`: the leader dies repeatedly, the last time just before the backup finishes. No
/// work is repeated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_leader_dies_again_and_again_until_the_manifest() {
    let mut system = ProxiedBank::start().await;
    let job = system.backup().await;
    for fraction in [0.2, 0.6, 0.95] {
        system.cluster.until_fraction(job, fraction).await;
        let leader = system.cluster.leader().await;
        system.cluster.coordinators[leader].kill();
        system.cluster.leader().await;
        system.cluster.coordinators[leader].restart();
    }
    let done = system.succeeds(job).await;
    assert_eq!(done.bytes_redone, 0, "workers keep what they hold");
}

/// `rolling-restart`: coordinators are restarted cleanly, one at a time, while a backup runs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn coordinators_are_restarted_in_turn() {
    let mut system = ProxiedBank::start().await;
    let job = system.backup().await;
    system.cluster.until_fraction(job, 0.1).await;
    for node in 0..3 {
        system.cluster.coordinators[node].terminate(STEP_TIMEOUT);
        system.cluster.coordinators[node].restart();
        system.cluster.leader().await;
    }
    let done = system.succeeds(job).await;
    assert_eq!(done.bytes_redone, 0, "workers keep what they hold");
}

/// `pause-storm`: a job is paused and resumed repeatedly, and every pause keeps its guarantees.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_job_is_paused_and_resumed_again_and_again() {
    let system = ProxiedBank::start().await;
    let job = system.backup().await;
    let mut pauses = 0;
    for fraction in [0.1, 0.3, 0.5, 0.7] {
        system.cluster.until_fraction(job, fraction).await;
        // The job may have finished meanwhile.
        if system.cluster.control(job, "pause").await.is_err() {
            break;
        }
        let paused = eventually("it pauses or ends", || async {
            let now = system.cluster.read_job(job).await;
            matches!(now.state.as_str(), "paused" | "succeeded").then_some(now)
        })
        .await;
        if paused.state == "succeeded" {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        let later = system.cluster.read_job(job).await;
        assert_eq!(later.bytes_written, paused.bytes_written, "it rests");
        let resumed = system.cluster.control(job, "resume").await;
        resumed.expect("a paused job can be resumed");
        pauses += 1;
    }
    assert!(pauses > 1, "{pauses}");
    system.succeeds(job).await;
}

/// `fuzzy-base` with the fault class `source-connections`: all connections to the server are cut
/// repeatedly while it is read.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn connections_to_the_source_are_cut_again_and_again() {
    let system = ProxiedBank::start().await;
    let job = system.backup().await;
    let mut cut = 0;
    for fraction in [0.1, 0.2, 0.4, 0.6, 0.8] {
        system.cluster.until_fraction(job, fraction).await;
        cut += system.proxy.cut();
    }
    assert!(cut > 0, "there was nothing to cut");
    let done = system.succeeds(job).await;
    let bound = 5 * 4 * REDONE;
    assert!(done.bytes_redone <= bound, "{}", done.bytes_redone);
}
