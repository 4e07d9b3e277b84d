//! Nothing is lost and little is repeated, whichever process gets `kill -9` at any time.

use holdfast_client::{ControlApi, v1};
use holdfast_tests::{
    Accounts, Cluster, Pgbench, Process, Shape, content, create_database, eventually, list_files,
    record, server_with_bank,
};
use std::time::{Duration, Instant};

const PART: u64 = 256 << 10;
const SPAN: u64 = 2 << 20;
/// The rows per member. With the row size below, each member has about 12 MB.
const ACCOUNTS: u64 = 12_000;
const ROW: usize = 1_000;

struct BankCluster {
    cluster: Cluster,
    accounts: Accounts,
}

impl BankCluster {
    async fn start(shape: Shape) -> Self {
        let cluster = Cluster::start(shape).await;
        cluster.small_parts(PART, SPAN).await;
        let accounts = Accounts::create(cluster.member_addresses(), "bank", ACCOUNTS, ROW).await;
        Self { cluster, accounts }
    }

    /// Asserts that at most one part per lost stream was read twice, according to both the job and
    /// the members' served bytes.
    fn assert_redo(&self, job: &v1::Job, lost_streams: u64, served: u64) {
        // A part ends with the first batch of rows that fills it.
        let part = PART + (1 << 20);
        let bound = lost_streams * part;
        assert!(
            job.bytes_redone <= bound,
            "{} redone, bound {bound}",
            job.bytes_redone
        );
        let needed = 3 * ACCOUNTS * ROW as u64;
        let twice = served.saturating_sub(needed + needed / 20);
        assert!(twice <= bound, "{twice} bytes served twice, bound {bound}");
    }

    async fn restore_and_compare(&self, backup: &v1::Job, name: &str) {
        let job = self.cluster.restore(&backup.as_of, name).await;
        self.cluster.succeeded(job).await;
        self.accounts.assert_restored(name, &backup.as_of).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_worker_is_killed_in_the_middle_of_a_backup_and_of_a_restore() {
    let mut bank = BankCluster::start(Shape::default()).await;
    // Start no writers yet, because their reads would count as served bytes.
    let before = bank.accounts.bytes_served().await;
    let job = bank.cluster.backup(false, false).await;
    bank.cluster.until_fraction(job, 0.2).await;
    bank.cluster.workers[0].kill();
    let backup = bank.cluster.succeeded(job).await;
    let served = bank.accounts.bytes_served().await - before;
    bank.assert_redo(&backup, 2, served);
    bank.cluster.workers[0].restart();
    let writers = bank.accounts.start_writers(ROW);

    let restore = bank.cluster.restore(&backup.as_of, "copy").await;
    bank.cluster.until_fraction(restore, 0.2).await;
    bank.cluster.workers[3].kill();
    let restored = bank.cluster.succeeded(restore).await;
    assert!(
        restored.bytes_redone <= 2 * (PART + (1 << 20)),
        "{}",
        restored.bytes_redone
    );
    assert!(writers.stop().await > 0);
    bank.accounts.assert_restored("copy", &backup.as_of).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_killed_and_nothing_is_done_again() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let before = bank.accounts.bytes_served().await;
    let job = bank.cluster.backup(false, false).await;
    bank.cluster.until_fraction(job, 0.2).await;
    let leader = bank.cluster.leader().await;
    bank.cluster.coordinators[leader].kill();
    let killed = Instant::now();
    let client = bank.cluster.client().clone();
    let first = eventually("somebody answers again", || async {
        client.get_job(job).await.ok()
    })
    .await;
    eventually("the job moves under a new leader", || async {
        let now = client.get_job(job).await.ok()?;
        (now.bytes_written > first.bytes_written || now.state == "succeeded").then_some(())
    })
    .await;
    eprintln!(
        "leader failover: the job moved again after {:?}",
        killed.elapsed()
    );
    let backup = bank.cluster.succeeded(job).await;
    let served = bank.accounts.bytes_served().await - before;
    assert_eq!(
        backup.bytes_redone, 0,
        "workers keep what they hold when the leader dies"
    );
    bank.assert_redo(&backup, 0, served);
    bank.cluster.coordinators[leader].restart();
    bank.restore_and_compare(&backup, "copy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_is_killed_and_nobody_notices() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let job = bank.cluster.backup(false, false).await;
    bank.cluster.until_fraction(job, 0.1).await;
    let follower = (bank.cluster.leader().await + 1) % 3;
    bank.cluster.coordinators[follower].kill();
    let backup = bank.cluster.succeeded(job).await;
    assert_eq!(backup.bytes_redone, 0);
    bank.cluster.coordinators[follower].restart();
    bank.restore_and_compare(&backup, "copy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn every_process_is_killed_at_once_and_the_job_goes_on() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let before = bank.accounts.bytes_served().await;
    let job = bank.cluster.backup(false, false).await;
    let stopped = bank.cluster.until_fraction(job, 0.3).await;
    for process in &mut bank.cluster.workers {
        process.kill();
    }
    for process in &mut bank.cluster.coordinators {
        process.kill();
    }
    let served_until_kill = bank.accounts.bytes_served().await - before;
    for process in &mut bank.cluster.members {
        process.kill();
        process.restart();
    }
    for process in &mut bank.cluster.coordinators {
        process.restart();
    }
    for process in &mut bank.cluster.workers {
        process.restart();
    }
    let backup = bank.cluster.succeeded(job).await;
    assert!(
        backup.done_weight >= stopped.done_weight,
        "progress never goes back"
    );
    // The members' counters restart from zero.
    let served = served_until_kill + bank.accounts.bytes_served().await;
    bank.assert_redo(&backup, 12, served);
    bank.restore_and_compare(&backup, "copy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn twenty_kills_at_random_instants_in_one_run() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let writers = bank.accounts.start_writers(ROW);
    let mut state = 0x5DEE_CE66_D1CE_4E5B_u64;
    let mut draw = move |below: u64| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state % below
    };
    let mut backups = Vec::new();
    let mut kills = 0;
    let mut lost_streams = 0;
    let mut redone = 0;
    while kills < 20 {
        let job = bank.cluster.backup(!backups.is_empty(), true).await;
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(200 + draw(1_300))).await;
            let victim = draw(9) as usize;
            let process = match victim {
                0..3 => &mut bank.cluster.coordinators[victim],
                _ => {
                    lost_streams += 2;
                    &mut bank.cluster.workers[victim - 3]
                }
            };
            process.kill();
            kills += 1;
            tokio::time::sleep(Duration::from_millis(draw(500))).await;
            process.restart();
        }
        let backup = bank.cluster.succeeded(job).await;
        redone += backup.bytes_redone;
        backups.push(backup);
    }
    let transfers = writers.stop().await;
    let bound = lost_streams * (PART + (1 << 20));
    eprintln!(
        "{kills} kills, {} jobs, {transfers} transfers, {redone} bytes redone, bound {bound}",
        backups.len()
    );
    assert!(redone <= bound, "{redone} redone, bound {bound}");
    for (index, backup) in backups.iter().enumerate() {
        bank.restore_and_compare(backup, &format!("copy{index}"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn pause_while_a_worker_is_being_killed() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let job = bank.cluster.backup(false, false).await;
    bank.cluster.until_fraction(job, 0.2).await;
    bank.cluster
        .control(job, "pause")
        .await
        .expect("a running job can be paused");
    bank.cluster.workers[1].kill();
    let paused = bank
        .cluster
        .until(job, "paused", |job| job.state == "paused")
        .await;
    let served = bank.accounts.bytes_served().await;
    let objects = count_objects(bank.cluster.directory());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        bank.accounts.bytes_served().await,
        served,
        "no worker reads while paused"
    );
    assert_eq!(
        count_objects(bank.cluster.directory()),
        objects,
        "no worker writes while paused"
    );
    assert!(paused.hold != 0, "a paused job keeps its hold");
    bank.cluster
        .control(job, "resume")
        .await
        .expect("a paused job can be resumed");
    let backup = bank.cluster.succeeded(job).await;
    bank.restore_and_compare(&backup, "copy").await;
}

fn count_objects(directory: &std::path::Path) -> usize {
    list_files(directory.join("backups")).len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_followed_store_is_restored_exactly_although_its_workers_are_killed() {
    let mut bank = BankCluster::start(Shape::default()).await;
    let recovery_point = v1::JobOption {
        name: "recovery_point".to_owned(),
        values: vec!["2s".to_owned()],
    };
    let request = v1::SubmitBackupRequest {
        options: Some(v1::JobOptions {
            given: vec![recovery_point],
        }),
        ..bank.cluster.backup_request(false, false)
    };
    let client = bank.cluster.client().clone();
    let backup = client.submit_backup(request).await.expect("a backup");
    bank.cluster.succeeded(backup.job).await;
    let jobs = client.list_jobs(v1::ListJobsRequest::default()).await;
    let mut jobs = jobs.expect("jobs").jobs.into_iter();
    let follower = jobs.find(|job| job.kind == "FOLLOW").expect("a follower");

    let writers = bank.accounts.start_writers(ROW);
    let mut instants = Vec::new();
    for round in 1..=3 {
        let transferred = || async { (writers.transfers() >= 50 * round).then_some(()) };
        eventually("the writers make progress", transferred).await;
        instants.push(bank.accounts.now().await);
        for worker in &mut bank.cluster.workers {
            worker.kill();
            worker.restart();
        }
    }
    writers.stop().await;
    // Positions have the same number of digits, so they compare as text.
    let end = bank.accounts.now().await;
    let has_end = |job: &v1::Job| job.followed.iter().all(|database| database.position > end);
    let what = "the log has every transfer";
    bank.cluster.until(follower.id, what, has_end).await;
    for (number, at) in instants.iter().enumerate() {
        let name = format!("copy{number}");
        let job = bank.cluster.restore(at, &name).await;
        bank.cluster.succeeded(job).await;
        bank.accounts.assert_restored(&name, at).await;
    }

    // The log does not cover a new database, so a layer is taken.
    create_database(&bank.cluster.member_addresses()[0], "later").await;
    eventually("an automatic incremental succeeds", || async {
        let request = v1::ListJobsRequest {
            all: true,
            ..v1::ListJobsRequest::default()
        };
        let mut jobs = client.list_jobs(request).await.ok()?.jobs.into_iter();
        jobs.find(|job| job.kind == "BACKUP" && job.id != backup.job && job.state == "succeeded")
    })
    .await;
}

/// Registers a server as the source `shop`, with a limit on the rate. The limit makes parts small,
/// so that a span has several checkpoints.
async fn register_slow_shop(cluster: &Cluster, address: String) {
    let request = v1::RegisterSourceRequest {
        name: "shop".to_owned(),
        kind: "postgres".to_owned(),
        members: vec![v1::Member {
            name: "m0".to_owned(),
            locality: "zone=z0".to_owned(),
            address,
            bytes_per_second: Some(16 << 20),
            ..v1::Member::default()
        }],
    };
    let registered = cluster.client().register_source(request).await;
    registered.expect("a new source");
}

/// Starts a backup of pgbench's tables, and kills the worker that reads the accounts after a
/// checkpoint in the middle of their span. Returns the job and the worker's index.
///
/// The accounts are a single span, because they exceed a quarter of `shared_buffers`. On a loaded
/// machine the span can end before the kill, and then another backup is started.
async fn kill_inside_a_span(
    cluster: &mut Cluster,
    request: &v1::SubmitBackupRequest,
) -> (u64, usize) {
    let client = cluster.client().clone();
    let spans_done = |job: &v1::Job| job.members.first().map(|member| member.tasks_done);
    for _ in 0..5 {
        let submitted = client.submit_backup(request.clone()).await;
        let job = submitted.expect("a full backup").job;
        // The other tables are far too small for this fraction.
        let before = eventually("the accounts have a checkpoint", || async {
            let now = client.get_job(job).await.ok()?;
            assert_ne!(now.state, "failed", "{now:?}");
            (now.fraction_completed >= 0.05).then_some(now)
        })
        .await;
        let mut running = before.members.iter().flat_map(|member| &member.running);
        if let Some(task) = running.find(|task| task.relation.contains("pgbench_accounts")) {
            let mut names = cluster.workers.iter().map(Process::name);
            let reader = names.position(|name| name == task.worker);
            let reader = reader.expect("a worker of the cluster");
            cluster.workers[reader].kill();
            let after = cluster.until(job, "any state", |_| true).await;
            if spans_done(&after) == spans_done(&before) {
                return (job, reader);
            }
            cluster.workers[reader].restart();
        }
        cluster.succeeded(job).await;
    }
    panic!("no worker was killed in the middle of a span");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_postgres_database_comes_back_although_a_worker_and_the_leader_are_killed() {
    let (server, bank) = server_with_bank(4);
    let shape = Shape {
        zones: 1,
        workers_per_zone: 2,
        ..Shape::default()
    };
    let mut cluster = Cluster::start(shape).await;
    cluster.small_parts(PART, SPAN).await;
    register_slow_shop(&cluster, server.dsn("postgres")).await;
    let target = Some(v1::Target {
        databases: vec![bank.clone()],
        tables: Vec::new(),
    });
    let backup = |cluster: &Cluster, append: bool| v1::SubmitBackupRequest {
        source: "shop".to_owned(),
        target: target.clone(),
        start_chain: (!append).then_some(true),
        ..cluster.backup_request(append, false)
    };

    let writers = Pgbench::start(&server, &bank);
    let full = backup(&cluster, false);
    let (job, killed) = kill_inside_a_span(&mut cluster, &full).await;
    cluster.until_fraction(job, 0.3).await;
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    cluster.succeeded(job).await;
    cluster.workers[killed].restart();
    cluster.coordinators[leader].restart();
    writers.stop();
    let truth = record(&server, &bank).await;
    let submitted = cluster.client().submit_backup(backup(&cluster, true));
    let job = submitted.await.expect("an incremental").job;
    cluster.succeeded(job).await;

    let request = v1::SubmitRestoreRequest {
        from: cluster.collection(),
        subdir: "LATEST".to_owned(),
        target,
        new_db_name: "copy".to_owned(),
        ..v1::SubmitRestoreRequest::default()
    };
    let submitted = cluster.client().submit_restore(request);
    let job = submitted.await.expect("a restore").job;
    cluster.until_fraction(job, 0.1).await;
    cluster.workers[1].kill();
    cluster.succeeded(job).await;
    assert_eq!(content(&server, "copy"), truth.content);
}
