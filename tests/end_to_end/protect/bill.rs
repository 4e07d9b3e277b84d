//! The bill in the plan of `protect`, against a store that counts its requests. With `--nocapture`, the tests
//! print the figures of the manual.

use holdfast_client::setup::StoreRequests;
use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_store_testing::{Act, Behaviour, Proxy, Seaweed};
use holdfast_test_ports::free_port;
use holdfast_tests::{TestDirectory, type_line};
use holdfast_types::{FollowCadence, Millis};
use http::Method;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use super::Background;

/// The time that is counted. It is enough for a server to become idle again after a backup.
const WINDOW: Duration = Duration::from_secs(120);

const SCHEMA: &str =
    "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE keyless AS SELECT 1 AS n";

#[derive(Debug, Default)]
struct RequestCounter(Mutex<StoreRequests>);

impl Behaviour for RequestCounter {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let is_listing = request
            .uri
            .query()
            .is_some_and(|query| query.contains("list-type"));
        let mut counted = self.0.lock();
        match request.method {
            Method::DELETE => {}
            Method::GET | Method::HEAD if !is_listing => counted.reads += 1.0,
            _ => counted.writes += 1.0,
        }
        Act::Pass
    }
}

impl RequestCounter {
    /// Counts the requests from now until a window after `action`.
    async fn count(&self, action: impl FnOnce()) -> StoreRequests {
        *self.0.lock() = StoreRequests::default();
        action();
        sleep(WINDOW).await;
        *self.0.lock()
    }
}

#[track_caller]
fn assert_near(what: &str, counted: StoreRequests, estimated: StoreRequests) {
    println!("{what}: counted {counted:.0?}, estimated {estimated:.0?}");
    let ratio = counted.dollars() / estimated.dollars();
    assert!((0.6..1.4).contains(&ratio), "{what}: {ratio}");
}

async fn check_bill(changing: u32, quiet: u32) {
    let server = Server::start(Options::default());
    // Its writes would end the idle time.
    server.psql("postgres", "ALTER SYSTEM SET autovacuum = off; ALTER SYSTEM SET checkpoint_timeout = '1h'; SELECT pg_reload_conf()");
    server.psql("postgres", SCHEMA);
    for _ in 1..changing + quiet {
        server.psql(&server.create_database("shop"), SCHEMA);
    }
    let weed = Seaweed::shared();
    let counter = Arc::<RequestCounter>::default();
    let proxy = Proxy::start(weed.port(), counter.clone()).await;
    let place = TestDirectory::create();
    let _background = Background(&place);
    let run = |line: &str| {
        let output = type_line(
            place.root(),
            &format!("unset HOLDFAST_COORDINATOR; holdfast {line}"),
        );
        output.assert_ok();
        output
    };
    let [listen, console] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let plan = run(&format!(
        "protect {} INTO '{}' --name shop --prove never --data-dir one --listen {listen} --http-addr {console} --yes",
        server.dsn("postgres"),
        weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")
    ));
    assert!(plan.stderr.contains("requests in a month"));
    run("schedule update shop --recurring @monthly --full-backup @yearly");
    let schedules = run("schedule list --json").json();
    let mut schedules = schedules["schedules"].as_array().into_iter().flatten();
    let incremental = schedules.find(|schedule| schedule["recurrence"] == "@monthly");
    let incremental = &incremental.expect("a schedule")["id"];
    let client = connect(&server, "postgres").await;
    let writer = tokio::spawn(async move {
        while changing > 0
            && client
                .batch_execute("INSERT INTO orders DEFAULT VALUES")
                .await
                .is_ok()
        {
            sleep(Duration::from_millis(200)).await;
        }
    });
    let ask = |sql| {
        server
            .psql("template1", sql)
            .parse::<f64>()
            .expect("a number")
    };
    let transactions = "SELECT sum(xact_commit + xact_rollback) FROM pg_stat_database";
    let connections =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'holdfast%'";
    ask(transactions);
    sleep(WINDOW).await;

    let before = ask(transactions);
    let of_log = counter.count(|| {}).await;
    let rate = (ask(transactions) - before) / WINDOW.as_secs_f64();
    println!(
        "{rate:.1} transactions a second, {} connections",
        ask(connections)
    );
    let with_backup = counter
        .count(|| drop(run(&format!("schedule run {incremental}"))))
        .await;
    writer.abort();
    let of_backup = with_backup + of_log * -1.0;
    let of_log = of_log * StoreRequests::MONTH.div_duration_f64(WINDOW);
    println!("a month: {}", of_log + of_backup * 720.0);
    let cadence = FollowCadence::of(Millis(10_000));
    assert_near(
        "the log",
        of_log,
        StoreRequests::of_log(cadence, changing, quiet),
    );
    assert_near(
        "a backup",
        of_backup,
        StoreRequests::of_backup(changing + quiet),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 2 min"]
async fn an_idle_server_costs_what_the_plan_says() {
    check_bill(0, 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 2 min"]
async fn a_busy_database_costs_what_the_plan_says() {
    check_bill(1, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 2 min"]
async fn quiet_databases_beside_a_busy_one_cost_what_the_plan_says() {
    check_bill(1, 2).await;
}
