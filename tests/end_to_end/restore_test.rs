//! Restore tests with real processes. Whatever happens to a test, it leaves nothing on the server.

mod private_server;
mod report;
mod settings;

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{
    Accounts, Cluster, Shape, assert_ends, databases, eventually, list_files, register_servers,
};
use std::path::{Path, PathBuf};

/// A table with an index whose build stalls in a scratch database while the file `gate` exists.
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, note text);
    INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 5000) AS n;
    CREATE FUNCTION waits(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        WHILE $1 = 1 AND current_database() ~ '^holdfast' AND (pg_stat_file('gate', true)).size IS NOT NULL
            LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN $1; END $$;
    CREATE INDEX ON orders (waits(id))";

/// Everything that a restore test could leave on a server.
const GLOBALS: &str =
    "SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles ORDER BY 1";

async fn cluster(coordinators: usize) -> Cluster {
    let shape = Shape {
        coordinators,
        zones: 1,
        workers_per_zone: 1,
        slots: 2,
    };
    Cluster::start(shape).await
}

fn holdfast(cluster: &Cluster, line: &str) -> String {
    let output = cluster.command(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.code, 0, "{line}: {}", output.stderr);
    output.stdout
}

/// Writes a passphrase file, and returns its path.
fn passphrase_file(cluster: &Cluster, name: &str) -> String {
    let path = cluster.directory().join(name);
    std::fs::write(&path, format!("the passphrase called {name}")).expect("written");
    path.display().to_string()
}

/// Returns the schedule with this label and backup type.
async fn schedule(cluster: &Cluster, label: &str, backup_type: &str) -> v1::Schedule {
    eventually("the schedule is listed", || async {
        let mut all = cluster.client().list_schedules().await.ok()?.schedules;
        all.retain(|schedule| schedule.label == label && schedule.backup_type == backup_type);
        all.pop()
    })
    .await
}

/// Creates a pair that is labelled like its source, and waits for its first full.
async fn create(cluster: &Cluster, source: &str, options: &str) {
    let into = format!("{}/{source}", cluster.collection());
    holdfast(
        cluster,
        &format!(
            "schedule add {source} INTO {into} --label {source} --recurring @monthly \
             --full-backup @yearly --first-run now --prove yearly {options}"
        ),
    );
    eventually("the first full is taken", || async {
        (schedule(cluster, source, "INCREMENTAL").await.status == "ACTIVE").then_some(())
    })
    .await;
}

async fn restore_test(cluster: &Cluster, label: &str) -> v1::RestoreTest {
    let full = schedule(cluster, label, "FULL").await;
    full.restore_test.expect("a restore test")
}

/// Waits for a result other than `before`.
async fn next_result(
    cluster: &Cluster,
    label: &str,
    before: Option<&v1::RestoreTestResult>,
) -> v1::RestoreTestResult {
    eventually("the restore test ends", || async {
        let last = restore_test(cluster, label).await.last;
        last.filter(|last| Some(last) != before)
    })
    .await
}

async fn prove(cluster: &Cluster, label: &str) -> v1::RestoreTestResult {
    let before = restore_test(cluster, label).await.last;
    holdfast(cluster, &format!("schedule prove {label}"));
    next_result(cluster, label, before.as_ref()).await
}

/// Names a point of the source `shop`.
async fn add_point(cluster: &Cluster, name: &str) {
    let request = v1::CreatePointRequest {
        name: name.to_owned(),
        source: "shop".to_owned(),
        ..v1::CreatePointRequest::default()
    };
    cluster
        .client()
        .create_point(request)
        .await
        .expect("a point");
}

/// Waits until a restore test of `shop` stands at the gate, and returns its job.
async fn stalled(cluster: &Cluster, server: &Server) -> u64 {
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    eventually("an index is being built", || async {
        let job = restore_test(cluster, "shop").await.running;
        (job != 0 && server.psql("postgres", waiting) != "0").then_some(job)
    })
    .await
}

fn files_of(cluster: &Cluster, source: &str) -> Vec<PathBuf> {
    let collection = cluster.collection();
    list_files(Path::new(collection.trim_start_matches("file://")).join(source))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_whole_server_is_tested_on_itself_through_kills_and_damage() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop; CREATE DATABASE crm");
    server.psql("shop", ORDERS);
    server.psql("crm", "CREATE TABLE people AS SELECT 1 AS id");
    let before = server.psql("postgres", GLOBALS);
    let mut cluster = cluster(3).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    let file = passphrase_file(&cluster, "first");
    let options = format!("--passphrase-file {file} --kdf pbkdf2-sha256 --prove-into shop");
    create(&cluster, "shop", &options).await;

    let passed = prove(&cluster, "shop").await;
    assert!(passed.passed && passed.duration_seconds > 0.0, "{passed:?}");
    assert_eq!(passed.rows, 5001);
    let full = schedule(&cluster, "shop", "FULL").await;
    assert_eq!(passed.backup_end, full.newest_backup);
    let job = cluster.succeeded(passed.job).await;
    assert_eq!(job.restore_test_of, full.id);
    assert_eq!(server.psql("postgres", GLOBALS), before);
    assert!(holdfast(&cluster, "schedule show shop").contains("passed at"));

    // A backup during a test skips the scratch databases.
    let gate = server.data().join("gate");
    std::fs::write(&gate, "").expect("written");
    holdfast(&cluster, "schedule prove shop");
    let job = stalled(&cluster, &server).await;
    cluster.control(job, "pause").await.expect("it runs");
    cluster.until_over(job, "paused").await;
    server.psql("crm", "INSERT INTO people VALUES (2)");
    let incremental = schedule(&cluster, "shop", "INCREMENTAL").await.id;
    let limit = std::time::Duration::from_secs(60);
    let backup = cluster.run_schedule(incremental, limit).await;
    assert_eq!(cluster.succeeded(backup).await.problems, [""; 0]);
    cluster.control(job, "cancel").await.expect("it is paused");
    let cancelled = next_result(&cluster, "shop", Some(&passed)).await;
    assert!(!cancelled.passed, "{cancelled:?}");
    assert_eq!(server.psql("postgres", GLOBALS), before);

    holdfast(&cluster, "schedule prove shop");
    stalled(&cluster, &server).await;
    let leader = cluster.leader().await;
    cluster.workers[0].kill();
    cluster.coordinators[leader].kill();
    std::fs::remove_file(&gate).expect("removed");
    cluster.workers[0].restart();
    cluster.coordinators[leader].restart();
    let survived = next_result(&cluster, "shop", Some(&cancelled)).await;
    assert!(survived.passed, "{survived:?}");
    assert_eq!(survived.rows, 5002, "the incremental has one more row");
    assert_eq!(server.psql("postgres", GLOBALS), before);

    let length = |path: &PathBuf| std::fs::metadata(path).expect("a file").len();
    let largest = files_of(&cluster, "shop").into_iter().max_by_key(length);
    let largest = largest.expect("an object");
    let mut bytes = std::fs::read(&largest).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&largest, bytes).expect("written");
    let failed = prove(&cluster, "shop").await;
    let code = failed.error.as_ref().map(|error| error.code.as_str());
    assert_eq!(code, Some("corrupted"), "{failed:?}");
    assert_eq!(
        restore_test(&cluster, "shop").await.last_pass,
        Some(survived)
    );
    assert_eq!(server.psql("postgres", GLOBALS), before);
    let health = cluster.command(&["health"]);
    assert_eq!(health.code, 8);
    let problem = "the restore test of source shop failed";
    assert!(health.stdout.contains(problem), "{}", health.stdout);
    eventually("the metrics show the failure", || async {
        let page = cluster.metrics(0)?;
        let mut lines = page.lines();
        let line = lines.find(|line| line.starts_with("holdfast_restore_test_passed{"))?;
        line.ends_with(" 0.0").then_some(())
    })
    .await;
    let outcomes = ["passed", "cancelled", "passed", "failed"];
    report::wait_for_outcomes(&cluster, "shop", &outcomes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn tables_of_two_members_are_tested_on_one_scratch_server() {
    let start = || Server::start(Options::default());
    let first = start();
    let second = start();
    let scratch = start();
    for server in [&first, &second] {
        server.psql(
            "postgres",
            "CREATE ROLE app; CREATE DATABASE shop OWNER app",
        );
        server.psql(
            "shop",
            "CREATE TABLE people (id int PRIMARY KEY); INSERT INTO people VALUES (1);
             CREATE TABLE orders (id serial PRIMARY KEY, buyer int REFERENCES people);
             INSERT INTO orders (buyer) VALUES (1), (1); ALTER TABLE orders OWNER TO app",
        );
    }
    scratch.psql("postgres", "CREATE DATABASE shop");
    let before = scratch.psql("postgres", GLOBALS);
    let cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("a", &first, 0), ("b", &second, 0)]).await;
    register_servers(&cluster, "spare", &[("a", &scratch, 0), ("b", &scratch, 0)]).await;
    let options = "--table shop.public.orders --prove-into spare";
    create(&cluster, "shop", options).await;
    let result = prove(&cluster, "shop").await;
    assert!(result.passed && result.rows == 4, "{result:?}");
    assert_eq!(cluster.succeeded(result.job).await.source, "spare");
    assert_eq!(scratch.psql("postgres", GLOBALS), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_embedded_store_is_tested_with_former_keys_and_never_on_an_older_backup() {
    let cluster = cluster(1).await;
    let member = &cluster.member_addresses()[0];
    Accounts::create(cluster.member_addresses(), "bank", 500, 100).await;
    let before = databases(member).await;
    let file = passphrase_file(&cluster, "first");
    let options = format!("--passphrase-file {file} --kdf pbkdf2-sha256");
    create(&cluster, "bank", &options).await;
    let file = passphrase_file(&cluster, "second");
    let keys = format!("--new-passphrase-file {file} --new-kdf pbkdf2-sha256");
    holdfast(&cluster, &format!("schedule update bank {keys}"));
    let result = prove(&cluster, "bank").await;
    assert!(result.passed && result.rows >= 500, "{result:?}");
    assert_eq!(databases(member).await, before);

    let of_full = files_of(&cluster, "bank");
    let incremental = schedule(&cluster, "bank", "INCREMENTAL").await.id;
    let limit = std::time::Duration::from_secs(60);
    let backup = cluster.run_schedule(incremental, limit).await;
    cluster.succeeded(backup).await;
    for file in files_of(&cluster, "bank") {
        if !of_full.contains(&file) {
            std::fs::remove_file(file).expect("removed");
        }
    }
    let result = prove(&cluster, "bank").await;
    assert!(!result.passed && result.job == 0, "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_of_a_followed_chain_restores_its_newest_complete_point() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    let schema = "CREATE DOMAIN given AS int NOT NULL;
        CREATE TABLE orders (id int PRIMARY KEY, amount given DEFAULT 1); CREATE TABLE notes (line text)";
    server.psql("shop", schema);
    let cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    create(&cluster, "shop", "--recovery-point 1s").await;
    server.psql(
        "shop",
        "INSERT INTO orders VALUES (1), (2); INSERT INTO notes VALUES ('x')",
    );
    add_point(&cluster, "filled").await;

    let result = prove(&cluster, "shop").await;
    assert!(result.passed, "{result:?}");
    assert_eq!(result.rows, 3);

    // A subquery without rows gets a null past the domain's `NOT NULL`. No restore can load that row.
    server.psql(
        "shop",
        "INSERT INTO orders VALUES (3, (SELECT amount FROM orders WHERE false))",
    );
    add_point(&cluster, "spoilt").await;
    let failed = prove(&cluster, "shop").await;
    assert!(!failed.passed && failed.job != 0, "{failed:?}");
    let problem = "the restore test of source shop failed";
    assert_ends(&cluster.command(&["health"]), 8, problem);
}
