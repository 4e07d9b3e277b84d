//! Replaces the processes of one release with those of another while jobs run.
//!
//! `cargo xtask upgrade` starts the cluster with a release, whose binary is in
//! `HOLDFAST_RELEASED_BIN`. Without that variable, every process uses the current build and is only
//! restarted.

use holdfast_client::{ClientOptions, ControlApi, GrpcClient, v1};
use holdfast_env::Env;
use holdfast_postgres_testing::Server;
use holdfast_proto::v1::raft_transport_client::RaftTransportClient;
use holdfast_proto::v1::worker_link_client::WorkerLinkClient;
use holdfast_proto::{ChannelOptions, channel};
use holdfast_tests::{
    Cluster, Pgbench, Shape, ShopServer, Truth, content, eventually, holdfast_binary, record,
    server_with_bank, whole_database,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SHAPE: Shape = Shape {
    coordinators: 3,
    zones: 1,
    workers_per_zone: 2,
    slots: 2,
};
/// The timeout for a process to stop or a schedule to run.
const PATIENCE: Duration = Duration::from_secs(120);
/// The read rate of the archive's source, in bytes per second. It makes that backup last while most
/// processes are replaced.
const ARCHIVE_RATE: u64 = 150 << 10;
/// The read rate in CI, which has less time.
const ARCHIVE_RATE_IN_CI: u64 = 768 << 10;
/// The number of transfers written between two backups.
const TRANSFERS: u64 = 100;
/// The number of log entries by which a coordinator may lag behind the leader.
const MAX_LOG_LAG: u64 = 100;

struct UpgradedCluster {
    cluster: Cluster,
    server: Server,
    bank: String,
    /// The schedule of incrementals.
    schedule: u64,
    /// The state before each of the schedule's backups.
    truths: Vec<Truth>,
}

impl UpgradedCluster {
    /// Starts a cluster from `binary`, with a schedule that has taken its first full. The archive's
    /// source is read at `archive_rate`.
    async fn start(binary: &Path, archive_rate: u64) -> Self {
        let cluster = Cluster::start_binary(binary, SHAPE, |_| {}).await;
        let client = cluster.client();
        client.drop_source("bank").await.expect("nobody needs it");
        cluster.small_parts(256 << 10, 1 << 20).await;
        let (server, bank) = server_with_bank(1);
        for (name, rate) in [("shop", None), ("archive", Some(archive_rate))] {
            let member = v1::Member {
                name: "m0".to_owned(),
                locality: "zone=z0".to_owned(),
                address: server.dsn("postgres"),
                bytes_per_second: rate,
                ..v1::Member::default()
            };
            let request = v1::RegisterSourceRequest {
                name: name.to_owned(),
                kind: "postgres".to_owned(),
                members: vec![member],
            };
            let registered = client.register_source(request).await;
            registered.expect("a new source");
        }
        let request = v1::CreateScheduleRequest {
            source: "shop".to_owned(),
            target: Some(whole_database(&bank)),
            into: cluster.collection(),
            revision_history: true,
            recurring: "@hourly".to_owned(),
            first_run: "now".to_owned(),
            ..v1::CreateScheduleRequest::default()
        };
        let made = client.create_schedule(request).await.expect("a schedule");
        let schedule = made.schedules[0].id;
        eventually("the first full is there", || async {
            let listed = cluster.client().list_schedules().await.ok()?;
            let mut schedules = listed.schedules.iter();
            let found = schedules.find(|candidate| candidate.id == schedule)?;
            (found.status == "ACTIVE").then_some(())
        })
        .await;
        Self {
            cluster,
            server,
            bank,
            schedule,
            truths: Vec::new(),
        }
    }

    /// Starts a long-running backup.
    async fn begin_archive(&self) -> u64 {
        let directory = self.cluster.directory().join("archive");
        let request = v1::SubmitBackupRequest {
            source: "archive".to_owned(),
            target: Some(whole_database(&self.bank)),
            into: format!("file://{}", directory.display()),
            start_chain: Some(false),
            ..self.cluster.backup_request(false, false)
        };
        let submitted = self.cluster.client().submit_backup(request).await;
        submitted.expect("a backup job").job
    }

    /// Lets the application write, then runs the schedule's incremental.
    async fn write_and_back_up(&mut self) {
        let transfers = || -> u64 {
            let count = "SELECT count(*) FROM pgbench_history";
            let count = self.server.psql(&self.bank, count);
            count.parse().expect("a number")
        };
        let before = transfers();
        let writers = Pgbench::start(&self.server, &self.bank);
        eventually("the application writes", || async {
            (transfers() >= before + TRANSFERS).then_some(())
        })
        .await;
        writers.stop();
        let truth = record(&self.server, &self.bank).await;
        self.truths.push(truth);
        let job = self.cluster.run_schedule(self.schedule, PATIENCE).await;
        self.cluster.succeeded(job).await;
    }

    /// Restarts a coordinator from `binary`, and waits until it is safe to restart the next one.
    async fn replace_coordinator(&mut self, index: usize, binary: &Path) {
        self.cluster.coordinators[index].replace_binary(binary, PATIENCE);
        let client = self.client_of(index);
        eventually("a coordinator has caught up", || async {
            let status = client.cluster_status().await.ok()?;
            let leader = status
                .coordinators
                .iter()
                .find(|coordinator| coordinator.leader)?;
            // The leader's index is unknown until the leader responds.
            let index = leader.matched_index;
            (index > 0 && status.applied_index + MAX_LOG_LAG >= index).then_some(())
        })
        .await;
    }

    /// Returns a client for one coordinator.
    fn client_of(&self, index: usize) -> GrpcClient {
        let addresses = &self.cluster.coordinator_addresses()[index..=index];
        GrpcClient::new(Env::system(), addresses, ClientOptions::default()).expect("an address")
    }

    /// The last coordinator still runs the release, and would stop at this command.
    async fn assert_newest_command_is_refused(&self) {
        let request = v1::ControlScheduleRequest {
            schedule: self.schedule,
            verb: "pause-for-upgrade".to_owned(),
        };
        let answer = self.client_of(0).control_schedule(request).await;
        answer.expect_err("coordinator 3 does not know it");
    }

    /// Whether a coordinator refuses both raft and the worker link without TLS.
    async fn refuses_plaintext(&self, index: usize) -> bool {
        let address = &self.cluster.coordinator_addresses()[index];
        let plain = channel(Env::system().net, address, ChannelOptions::default());
        let plain = plain.expect("an address");
        let mut raft = RaftTransportClient::new(plain.clone());
        let vote = raft.vote(v1::RaftMessage::default()).await;
        let mut link = WorkerLinkClient::new(plain);
        let session = link.session(futures::stream::pending()).await;
        let is_refusal = |status: tonic::Status| status.code() == tonic::Code::Unauthenticated;
        vote.is_err_and(is_refusal) && session.is_err_and(is_refusal)
    }

    /// Returns a request to change the schedule's execution locality.
    fn new_change(&self) -> v1::AlterScheduleRequest {
        v1::AlterScheduleRequest {
            schedule: self.schedule,
            execution_locality: Some("zone=z0".to_owned()),
            ..v1::AlterScheduleRequest::default()
        }
    }

    async fn assert_restored(&self) {
        let mut restores = Vec::new();
        for (number, truth) in self.truths.iter().enumerate() {
            let name = format!("then_{number}");
            let request = v1::SubmitRestoreRequest {
                target: Some(whole_database(&self.bank)),
                ..self.cluster.restore_request(&truth.at, &name)
            };
            let submitted = self.cluster.client().submit_restore(request).await;
            restores.push((submitted.expect("a restore job").job, name, truth));
        }
        for (job, name, truth) in restores {
            self.cluster.succeeded(job).await;
            let restored = content(&self.server, &name);
            assert_eq!(restored, truth.content, "{name}: as of {}", truth.at);
        }
    }
}

fn read_version(binary: &Path) -> String {
    let output = std::process::Command::new(binary).arg("--version").output();
    String::from_utf8_lossy(&output.expect("the binary runs").stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_go_on_while_every_process_is_replaced() {
    let today = holdfast_binary();
    let released = std::env::var_os("HOLDFAST_RELEASED_BIN").map(PathBuf::from);
    let is_upgrade = released.is_some();
    let before = released.unwrap_or_else(|| today.clone());
    let lacks_upgrade_pause =
        (1..6).any(|minor| read_version(&before).contains(&format!("0.{minor}.0")));
    let rate = if is_upgrade {
        ARCHIVE_RATE
    } else {
        ARCHIVE_RATE_IN_CI
    };
    let mut system = UpgradedCluster::start(&before, rate).await;
    system.write_and_back_up().await;
    let archive = system.begin_archive().await;

    if is_upgrade {
        // A rollback is possible until the last coordinator is replaced.
        system.replace_coordinator(0, &today).await;
        system.replace_coordinator(0, &before).await;
    }
    for index in 0..SHAPE.coordinators {
        system.replace_coordinator(index, &today).await;
        if is_upgrade {
            system.write_and_back_up().await;
        }
        if index == 1 && lacks_upgrade_pause {
            system.assert_newest_command_is_refused().await;
        }
    }
    // A build has the number of the last release until the next one is made.
    if read_version(&before) != read_version(&today) {
        eventually(
            "it is told that the workers are of another release",
            || async {
                let health = system.cluster.command(&["health"]).stdout;
                health
                    .contains("processes run different releases")
                    .then_some(())
            },
        )
        .await;
    }

    // Replace all workers of a zone at once. Jobs wait for them.
    for worker in &mut system.cluster.workers {
        worker.terminate(PATIENCE);
    }
    for worker in &mut system.cluster.workers {
        worker.replace_binary(&today, PATIENCE);
    }
    system.write_and_back_up().await;
    eventually("what is new can be used", || async {
        let client = system.cluster.client();
        client.alter_schedule(system.new_change()).await.ok()
    })
    .await;
    system.cluster.succeeded(archive).await;
    system.assert_restored().await;
    eventually("all is well", || async {
        (system.cluster.command(&["health"]).code == 0).then_some(())
    })
    .await;
    assert!(system.refuses_plaintext(0).await);
}

#[tokio::test]
#[ignore = "long"]
async fn a_followed_chain_continues() {
    let today = holdfast_binary();
    let before = std::env::var_os("HOLDFAST_RELEASED_BIN").map_or(today.clone(), PathBuf::from);
    if read_version(&before).contains("0.2.0") {
        // It has no complete points.
        return;
    }
    let shop = ShopServer::new(
        "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE visits (id serial)",
    );
    let write = || shop.sql("INSERT INTO orders DEFAULT VALUES; INSERT INTO visits DEFAULT VALUES");
    let mut follower = shop.start_follower_of(&before, &shop.directory.path("c"));
    shop.wait_for_log().await;
    write();
    shop.types("holdfast point add released ./c").assert_ok();
    follower.replace_binary(&today, PATIENCE);
    write();
    shop.types("holdfast point add upgraded ./c").assert_ok();
    assert_eq!(shop.files("c", "MANIFEST").len(), 1, "no new full");
    shop.sql("ALTER TABLE orders ADD note text");
    eventually("an incremental reads the log of both", || async {
        (shop.files("c", "MANIFEST").len() > 1).then_some(())
    })
    .await;
    write();
    shop.types("holdfast point add appended ./c").assert_ok();

    let counts = "SELECT (SELECT count(*) FROM orders), count(*) FROM visits";
    for (point, rows) in [
        ("released", "1|1"),
        ("upgraded", "2|2"),
        ("appended", "3|3"),
    ] {
        let restore = format!(
            "holdfast restore FROM ./c --to $SERVER/postgres --database shop --new-db-name {point} --as-of {point}"
        );
        shop.types(&restore).assert_ok();
        assert_eq!(shop.server.psql(point, counts), rows);
    }
}
