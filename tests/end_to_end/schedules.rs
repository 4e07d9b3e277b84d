//! Scheduled backups with real processes: a schedule pair from its first full, its runs when the
//! leader is killed, and what happens when a chain ends.

use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Accounts, Cluster, Shape, eventually, register_servers, whole_database};
use holdfast_types::Millis;

const DAY: u64 = 24 * 3_600_000;
const ACCOUNTS: u64 = 500;
const ROW: usize = 100;

struct ScheduledBank {
    cluster: Cluster,
    accounts: Accounts,
}

impl ScheduledBank {
    async fn start() -> Self {
        let cluster = Cluster::start(Shape::default()).await;
        let accounts = Accounts::create(cluster.member_addresses(), "bank", ACCOUNTS, ROW).await;
        Self { cluster, accounts }
    }

    fn request(&self) -> v1::CreateScheduleRequest {
        v1::CreateScheduleRequest {
            label: "nightly".to_owned(),
            source: "bank".to_owned(),
            into: self.cluster.collection(),
            revision_history: true,
            recurring: "@hourly".to_owned(),
            ..v1::CreateScheduleRequest::default()
        }
    }

    /// Returns a schedule request with no scheduled time during the test. The next full is due long
    /// after the next incremental, which would otherwise wait for it.
    fn seldom(&self) -> v1::CreateScheduleRequest {
        let later = Env::system().clock.now().plus(Millis(180 * DAY));
        v1::CreateScheduleRequest {
            recurring: "@monthly".to_owned(),
            full_backup: later.format("0 0 2 %m *"),
            first_run: "now".to_owned(),
            ..self.request()
        }
    }

    /// Creates a schedule pair. Returns the ids of the incremental and the full schedule.
    async fn create(&self, request: v1::CreateScheduleRequest) -> (u64, u64) {
        let client = self.cluster.client();
        let made = client.create_schedule(request).await.expect("a schedule");
        let [incremental, full] = made.schedules.as_slice() else {
            panic!("a pair: {made:#?}");
        };
        assert_eq!(full.partner, incremental.id);
        assert_eq!(
            (full.backup_type.as_str(), incremental.backup_type.as_str()),
            ("FULL", "INCREMENTAL")
        );
        assert_eq!(incremental.status, "PAUSED");
        assert_eq!(incremental.state, "Waiting for initial backup to complete");
        (incremental.id, full.id)
    }

    async fn schedule(&self, id: u64) -> Option<v1::Schedule> {
        let listed = self.cluster.client().list_schedules().await.ok()?;
        listed
            .schedules
            .into_iter()
            .find(|schedule| schedule.id == id)
    }

    async fn control(&self, schedule: u64, verb: &str) -> v1::ControlScheduleResponse {
        let request = v1::ControlScheduleRequest {
            schedule,
            verb: verb.to_owned(),
        };
        let answer = self.cluster.client().control_schedule(request).await;
        answer.unwrap_or_else(|fault| panic!("{verb}: {fault}"))
    }

    /// Returns a schedule's jobs, newest first.
    async fn runs(&self, schedule: u64) -> Vec<v1::Job> {
        let request = v1::ListJobsRequest {
            all: true,
            schedules: vec![schedule],
            ..v1::ListJobsRequest::default()
        };
        let listed = self.cluster.client().list_jobs(request).await;
        listed.map(|listed| listed.jobs).unwrap_or_default()
    }

    /// Waits until a schedule has run `times` times and its last run has succeeded.
    async fn ran(&self, schedule: u64, times: usize) -> v1::Job {
        let what = format!("run {times} of schedule {schedule}");
        let job = eventually(&what, || async {
            let runs = self.runs(schedule).await;
            (runs.len() >= times).then(|| runs[0].id)
        })
        .await;
        self.cluster.succeeded(job).await
    }

    /// Waits until the incremental schedule has its first scheduled time.
    async fn until_active(&self, schedule: u64) -> v1::Schedule {
        eventually("incrementals are taken", || async {
            let found = self.schedule(schedule).await?;
            let is_active = found.status == "ACTIVE" && !found.next_run.is_empty();
            is_active.then_some(found)
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pair_takes_a_full_first_and_then_incrementals_on_it() {
    let bank = ScheduledBank::start().await;
    let (incremental, full) = bank.create(bank.request()).await;
    // The cluster chose the cadence of fulls, so the first one is taken immediately.
    let first = bank.ran(full, 1).await;
    assert_eq!(first.schedule, full);
    let found = bank.until_active(incremental).await;
    assert!(found.next_run.ends_with(":00:00Z"), "{}", found.next_run);
    assert_eq!(found.state, "");

    let writers = bank.accounts.start_writers(ROW);
    bank.control(incremental, "run").await;
    let second = bank.ran(incremental, 1).await;
    assert!(writers.stop().await > 0);
    assert!(
        second
            .path
            .starts_with(&format!("incrementals/{}", first.path)),
        "{}",
        second.path
    );
    let restore = bank.cluster.restore(&second.as_of, "copy").await;
    bank.cluster.succeeded(restore).await;
    bank.accounts.assert_restored("copy", &second.as_of).await;

    let paused = bank.control(incremental, "pause").await;
    assert_eq!(paused.schedule.expect("a view").status, "PAUSED");
    assert!(bank.control(incremental, "pause").await.no_op);
    let request = v1::ControlScheduleRequest {
        schedule: incremental,
        verb: "run".to_owned(),
    };
    let fault = bank
        .cluster
        .client()
        .control_schedule(request)
        .await
        .expect_err("it is paused");
    assert!(fault.message.contains("paused"), "{fault}");
    bank.control(full, "drop").await;
    assert!(bank.schedule(full).await.is_none());
    assert!(bank.schedule(incremental).await.is_none());

    // The collection has backups now.
    let client = bank.cluster.client();
    let fault = client.create_schedule(bank.request()).await;
    let fault = fault.expect_err("backups are there");
    assert!(fault.message.contains("already"), "{fault}");
    let again = v1::CreateScheduleRequest {
        ignore_existing_backups: true,
        full_backup: "ALWAYS".to_owned(),
        ..bank.request()
    };
    let made = client.create_schedule(again).await.expect("a schedule");
    assert_eq!(made.schedules.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_is_made_once_whoever_leads() {
    let mut bank = ScheduledBank::start().await;
    let (incremental, full) = bank.create(bank.seldom()).await;
    bank.ran(full, 1).await;
    bank.until_active(incremental).await;
    for round in 1..=3 {
        bank.control(incremental, "run").await;
        // Kill the leader at an arbitrary point of the run.
        let leader = bank.cluster.leader().await;
        bank.cluster.coordinators[leader].kill();
        bank.ran(incremental, round).await;
        bank.cluster.coordinators[leader].restart();
    }
    let runs = bank.runs(incremental).await;
    assert_eq!(runs.len(), 3);
    let dues: std::collections::BTreeSet<_> = runs.iter().map(|job| &job.schedule_due).collect();
    assert_eq!(dues.len(), 3);
}

/// A server with a one-row table in database `app`, and its pair of full and incremental schedules.
struct ScheduledServer {
    bank: ScheduledBank,
    server: Server,
    incremental: u64,
    full: u64,
}

impl ScheduledServer {
    async fn start() -> Self {
        let bank = ScheduledBank::start().await;
        let server = Server::start(Options::default());
        server.psql("postgres", "CREATE DATABASE app TEMPLATE template0");
        server.psql("app", "CREATE TABLE t (id int PRIMARY KEY)");
        server.psql("app", "INSERT INTO t VALUES (1)");
        register_servers(&bank.cluster, "shop", &[("m0", &server, 0)]).await;
        let request = v1::CreateScheduleRequest {
            source: "shop".to_owned(),
            target: Some(whole_database("app")),
            ..bank.seldom()
        };
        let (incremental, full) = bank.create(request).await;
        bank.ran(full, 1).await;
        bank.until_active(incremental).await;
        bank.control(incremental, "run").await;
        bank.ran(incremental, 1).await;
        Self {
            bank,
            server,
            incremental,
            full,
        }
    }

    /// Runs an incremental that finds no log. Checks that a full follows immediately and that the
    /// next incremental builds on it.
    async fn goes_on_with_another_chain(&self) {
        let bank = &self.bank;
        bank.control(self.incremental, "run").await;
        let full = bank.ran(self.full, 2).await;
        bank.control(self.incremental, "run").await;
        let chain = format!("incrementals/{}", full.path);
        eventually("an incremental goes on with it", || async {
            let runs = bank.runs(self.incremental).await;
            let newest = runs.first()?;
            (newest.state == "succeeded" && newest.path.starts_with(&chain)).then_some(())
        })
        .await;
        let found = bank.schedule(self.incremental).await;
        assert_eq!(found.expect("it is there").state, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follows_when_a_slot_was_dropped_by_hand() {
    let shop = ScheduledServer::start().await;
    let forget = "SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE database = 'app'";
    eventually("nobody reads the slot", || async {
        let dropped = shop.server.try_psql("app", forget).ok()?;
        (dropped == "1").then_some(())
    })
    .await;
    shop.goes_on_with_another_chain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_full_follows_when_a_standby_was_promoted() {
    let shop = ScheduledServer::start().await;
    let standby = Server::standby_of(&shop.server);
    standby.psql("postgres", "SELECT pg_promote()");
    shop.server.stop();
    let member = v1::Member {
        name: "m0".to_owned(),
        locality: "zone=z0".to_owned(),
        address: standby.dsn("postgres"),
        ..v1::Member::default()
    };
    let moved = v1::RegisterSourceRequest {
        name: "shop".to_owned(),
        kind: "postgres".to_owned(),
        members: vec![member],
    };
    let updated = shop.bank.cluster.client().update_source(moved).await;
    updated.expect("members may move at any time");
    shop.goes_on_with_another_chain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_instant_between_two_chains_is_restored() {
    let shop = ScheduledServer::start().await;
    let bank = &shop.bank;
    let server = &shop.server;
    server.psql("app", "INSERT INTO t VALUES (2)");
    let now =
        r#"SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;
    let instant = server.psql("app", now);
    server.psql("app", "INSERT INTO t VALUES (3)");
    bank.control(shop.full, "run").await;
    bank.ran(shop.full, 2).await;
    let restore = v1::SubmitRestoreRequest {
        target: Some(whole_database("app")),
        ..bank.cluster.restore_request(&instant, "copy")
    };
    let submitted = eventually("the older chain has its last incremental", || async {
        let client = bank.cluster.client();
        client.submit_restore(restore.clone()).await.ok()
    })
    .await;
    let notes = submitted.notes.join("; ");
    assert!(notes.contains("restored from the chain"), "{notes}");
    bank.cluster.succeeded(submitted.job).await;
    assert_eq!(server.psql("copy", "SELECT max(id) FROM t"), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_schedule_cannot_be_is_refused_by_name() {
    let bank = ScheduledBank::start().await;
    type Change = fn(&mut v1::CreateScheduleRequest);
    let cases: [(Change, &str); 6] = [
        (|request| request.source = "nowhere".into(), "nowhere"),
        (|request| request.recurring = "0 0 * *".into(), "4 fields"),
        (
            |request| request.full_backup = "* * * * *".into(),
            "leaves no time for incrementals",
        ),
        (|request| request.first_run = "soon".into(), "soon"),
        (
            |request| request.on_execution_failure = "hope".into(),
            "on_execution_failure",
        ),
        // Text that is not a URI may still contain a secret, so the error does not repeat it.
        (|request| request.into = "nonsense".into(), "not a URI"),
    ];
    for (change, text) in cases {
        let mut request = bank.request();
        change(&mut request);
        let fault = bank.cluster.client().create_schedule(request).await;
        let fault = fault.expect_err(text);
        assert!(fault.message.contains(text), "{text}: {fault}");
    }
    let listed = bank.cluster.client().list_schedules().await;
    assert_eq!(listed.expect("a list").schedules, []);
}
