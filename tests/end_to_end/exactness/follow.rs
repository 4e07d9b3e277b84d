//! Restores from the collected log equal PostgreSQL's own recovery, whatever is killed.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{ColdCopy, Options, Server};
use holdfast_tests::{clock, eventually, run};
use holdfast_types::{Lsn, Millis, SegmentId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::exactness::cluster::{FaultyCluster, SLOT, SOURCE};
use crate::exactness::truth::{Truth, first_commit_after};
use crate::exactness::workload::{self, Pace, Workload};

/// The recovery point of the test that destroys everything. A busy test machine must keep it.
const RECOVERY_POINT: Millis = Millis(10_000);

/// A cluster that follows a database.
pub(crate) struct FollowingCluster {
    pub(crate) system: FaultyCluster,
    pub(crate) job: u64,
}

impl FollowingCluster {
    /// Takes a full backup with a recovery point.
    pub(crate) async fn start(server: &'static Server, database: &str, within: Millis) -> Self {
        Self::start_with(server, database, within, &[]).await
    }

    /// Like [`Self::start`], with more options.
    pub(crate) async fn start_with(
        server: &'static Server,
        database: &str,
        within: Millis,
        more: &[(&str, &str)],
    ) -> Self {
        let system = FaultyCluster::start(server, database).await;
        take_full(&system, within, more).await;
        let client = system.cluster.client();
        let jobs = client.list_jobs(v1::ListJobsRequest::default()).await;
        let mut jobs = jobs.expect("jobs").jobs.into_iter();
        let job = jobs
            .find(|job| job.kind == "FOLLOW")
            .expect("a follower")
            .id;
        Self { system, job }
    }

    /// Takes an incremental.
    pub(crate) async fn append(&self) {
        let cluster = &self.system.cluster;
        let request = v1::SubmitBackupRequest {
            source: SOURCE.to_owned(),
            target: self.system.target(),
            ..cluster.backup_request(true, false)
        };
        let backup = cluster.client().submit_backup(request).await;
        cluster.succeeded(backup.expect("a backup").job).await;
    }

    /// Waits until the database's state satisfies a condition.
    pub(crate) async fn until(
        &self,
        what: &str,
        is_done: impl Fn(&v1::FollowedDatabase) -> bool,
    ) -> v1::FollowedDatabase {
        let is_done = |job: &v1::Job| job.followed.iter().any(&is_done);
        let mut job = self.system.cluster.until(self.job, what, is_done).await;
        job.followed.remove(0)
    }

    /// Waits until the collected log reaches a time.
    pub(crate) async fn reach(&self, time: Timestamp) -> v1::FollowedDatabase {
        let reaches = |database: &v1::FollowedDatabase| {
            let until = database.restorable_until.parse::<Timestamp>();
            !database.position.is_empty() && until.is_ok_and(|until| until >= time)
        };
        self.until("the log is collected", reaches).await
    }

    /// Waits for a complete point whose snapshot was taken after a time, and returns its time.
    pub(crate) async fn reach_point(&self, time: Timestamp) -> Timestamp {
        let mut last = time;
        // The snapshot of the first one may precede the time.
        for _ in 0..2 {
            let point = |database: &v1::FollowedDatabase| database.complete_until.parse().ok();
            let is_later = |database: &v1::FollowedDatabase| point(database) > Some(last);
            last = point(&self.until("a complete point", is_later).await).expect("a time");
        }
        last
    }

    /// Kills and restarts all workers, or the leader.
    pub(crate) async fn kill_something(&mut self, random: &mut StdRng) {
        let cluster = &mut self.system.cluster;
        let leader = cluster.leader().await;
        let processes = if random.random_bool(0.7) {
            &mut cluster.workers[..]
        } else {
            &mut cluster.coordinators[leader..=leader]
        };
        for process in processes {
            process.kill();
            process.restart();
        }
    }
}

/// Takes a full whose log is followed.
pub(crate) async fn take_full(system: &FaultyCluster, within: Millis, more: &[(&str, &str)]) {
    let within = within.in_words();
    let own = [("recovery_point", within.as_str())];
    let given = own.iter().chain(more).map(|&(name, value)| v1::JobOption {
        name: name.to_owned(),
        values: vec![value.to_owned()],
    });
    let request = v1::SubmitBackupRequest {
        source: SOURCE.to_owned(),
        target: system.target(),
        options: Some(v1::JobOptions {
            given: given.collect(),
        }),
        ..system.cluster.backup_request(false, false)
    };
    let client = system.cluster.client();
    let backup = client.submit_backup(request).await.expect("a backup");
    system.cluster.succeeded(backup.job).await;
}

fn start_server(options: Options) -> (&'static Server, String) {
    // Keep the whole WAL, because the reference is recovered from it.
    let options = options.set("wal_keep_size", "16GB");
    let server = Server::start_alike(options).keep_for_test();
    let database = server.create_database("exact");
    workload::create(server, &database);
    (server, database)
}

fn start_writers(server: &'static Server, database: &str, seed: u64) -> Workload {
    let pace = Pace {
        truncates_one_in: 200,
        skips_truncations: Arc::default(),
        is_slow: Arc::default(),
    };
    Workload::start(server, database, seed, 2, &pace)
}

fn lsn(text: &str) -> Lsn {
    text.parse().expect("an LSN")
}

async fn compare_with_recovery(seed: u64, options: Options) {
    let mut random = StdRng::seed_from_u64(seed);
    let (server, database) = start_server(options);
    let cold = ColdCopy::of(server);
    let mut followed = FollowingCluster::start(server, &database, Millis(1000)).await;
    let first = followed.reach(clock(server)).await.position;
    let writers = start_writers(server, &database, seed);

    let mut instants = Vec::new();
    for round in 0..4 {
        followed.reach(clock(server).plus(Millis(500))).await;
        // This instant's commits are read by a follower that is about to die, or by its successor.
        instants.push(clock(server));
        followed.kill_something(&mut random).await;
        let slot = lsn(&server.psql("postgres", SLOT));
        // The collection is the witness, because a coordinator without a leader may show an older position.
        let mut stored = segments_in(&followed.system.cluster.collection());
        let (newest, _) = stored.pop().expect("a segment");
        assert!(slot <= Lsn::at(newest.end), "the slot is ahead");
        followed.until("a coordinator answers", |_| true).await;
        if round == 1 {
            followed.append().await;
        }
    }
    let last = followed.reach(clock(server)).await;
    writers.stop().await;
    let moves =
        || async { (lsn(&server.psql("postgres", SLOT)) >= lsn(&last.position)).then_some(()) };
    eventually("the slot follows the log", moves).await;

    for (number, instant) in instants.into_iter().enumerate() {
        let time = instant.format("%Y-%m-%dT%H:%M:%S");
        let time = format!("{time}.{:06}Z", instant.as_micros() % 1_000_000);
        let end = first_commit_after(server, &first, &time);
        // Both ways to name the point give the same state.
        let as_of = if number % 2 == 0 { &time } else { &end };
        let name = format!("then_{number}");
        let missing = followed.system.restore(as_of, &name, &mut random).await;
        assert!(missing.is_empty(), "as of {as_of}: {missing:?}");
        let want = Truth::read(&cold.recovered_to(server, &end), &database);
        want.assert_is(&Truth::read(server, &name), &format!("as of {as_of}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn points_in_the_streamed_log_are_exact_whatever_is_killed() {
    compare_with_recovery(1, Options::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn points_are_exact_without_a_spare_wal_sender() {
    compare_with_recovery(2, Options::default().set("max_wal_senders", "3")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_collection_alone_has_all_but_the_last_seconds() {
    let (server, database) = start_server(Options::default());
    let cold = ColdCopy::of(server);
    let mut followed = FollowingCluster::start(server, &database, RECOVERY_POINT).await;
    let first = followed.reach(clock(server)).await.position;
    let writers = start_writers(server, &database, 3);
    followed.reach(clock(server).plus(RECOVERY_POINT)).await;

    // The cluster dies in mid-load. From now on the server is only the witness.
    let cluster = &mut followed.system.cluster;
    for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
        process.kill();
    }
    let disaster = clock(server);
    writers.stop().await;
    // The reference needs a commit after the restored time.
    server.psql("postgres", "CREATE TABLE afterwards ()");
    server.stop();

    let other = Server::start_alike(Options::default());
    let from = cluster.collection();
    let to = other.dsn("postgres");
    let arguments = ["--database", &database, "--as-of", "latest", "--to", &to];
    let output = run(&[&["restore", "FROM", &from], &arguments[..]].concat());
    assert_eq!(output.code, 0, "{}", output.stderr);
    let (_, rest) = (output.stderr.split_once("restoring as of ")).expect("the time");
    let restored = rest.split_whitespace().next().expect("the time");
    let restored: Timestamp = restored.parse().expect("a time");
    let lost = disaster.since(restored);
    assert!(lost <= RECOVERY_POINT, "{lost:?} are missing");

    server.launch();
    let time = restored.format("%Y-%m-%dT%H:%M:%S");
    let time = format!("{time}.{:06}Z", restored.as_micros() % 1_000_000);
    let end = first_commit_after(server, &first, &time);
    // A commit that was under way at that very time may follow the last segment.
    let collected = Lsn::at(segments_in(&from).pop().expect("a segment").0.end);
    let end = lsn(&end).min(collected).to_string();
    let want = Truth::read(&cold.recovered_to(server, &end), &database);
    want.assert_is(&Truth::read(&other, &database), "as of the latest time");
}

/// Returns the segments in a collection of one database, in order, with their files.
pub(crate) fn segments_in(collection: &str) -> Vec<(SegmentId, PathBuf)> {
    let root = collection.strip_prefix("file://").expect("a directory");
    let mut pending = vec![Path::new(root).join("log")];
    let mut segments = Vec::new();
    while let Some(path) = pending.pop() {
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(Ok(segment)) = name.map(str::parse::<SegmentId>) {
            segments.push((segment, path));
        } else if let Ok(entries) = path.read_dir() {
            pending.extend(entries.map(|entry| entry.expect("an entry").path()));
        }
    }
    segments.sort();
    segments
}
