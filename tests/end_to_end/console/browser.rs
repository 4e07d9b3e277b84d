//! The console in Chromium. Each test prepares a cluster, plays scenes of `browser/` on it, and
//! checks what they did to the data.

use holdfast_client::{ClientOptions, ControlApi, GrpcClient, is_terminal, v1};
use holdfast_env::Env;
use holdfast_postgres_testing::{Options, Server};
use holdfast_store_testing::Seaweed;
use holdfast_tests::{clock, eventually, workspace_path};
use holdfast_types::Timestamp;
use serde_json::{Value, json};
use std::process::Command;

use crate::console::fixture::{Node, PASSWORD, distant_cadence};

/// A table whose name needs quoting in HTML, in SQL and in the shell.
const ODD_NAME: &str = "it's <b>$odd";
const SHOP: &str = r#"
    CREATE TABLE orders (id serial PRIMARY KEY, status text NOT NULL);
    INSERT INTO orders (status) SELECT 'paid ' || n FROM generate_series(1, 500) AS n;
    CREATE SCHEMA audit; CREATE TABLE audit.log (id int PRIMARY KEY, line text);
    INSERT INTO audit.log SELECT n, 'line ' || n FROM generate_series(1, 50) AS n;
    CREATE TABLE "it's <b>$odd" (id int PRIMARY KEY, note text);
    INSERT INTO "it's <b>$odd" VALUES (1, 'first'), (2, 'second')"#;

const WITH_HISTORY: &str = "--revision-history --passphrase-file password";

/// Tables that are just large enough for a span each, so that a backup progresses in many steps.
const ARCHIVE: &str = "DO $$ BEGIN FOR n IN 1..60 LOOP
    EXECUTE format('CREATE TABLE page_%s (id int PRIMARY KEY, body text)', n);
    EXECUTE format('INSERT INTO page_%s SELECT generate_series(1, 1000), repeat(''x'', 1100)', n);
    END LOOP; END $$";

/// Plays a scene, and returns its result.
pub(crate) fn play(node: &Node, scene: &str, arguments: &Value) -> Value {
    let packages = workspace_path("target/servers/browser");
    assert!(
        packages.join("node_modules").exists(),
        "the browser's driver is not installed: run `cargo xtask servers`"
    );
    let output = Command::new("node")
        .arg(workspace_path("tests/end_to_end/console/browser/play.mjs"))
        .arg(packages)
        .args([
            &format!("http://{}", node.console),
            scene,
            &arguments.to_string(),
        ])
        .output()
        .expect("Node.js starts: run `cargo xtask servers`");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "scene {scene}:\n{errors}");
    serde_json::from_slice(&output.stdout).expect("the scene's result")
}

pub(crate) fn client(node: &Node) -> GrpcClient {
    let addresses = std::slice::from_ref(&node.listen);
    GrpcClient::new(Env::system(), addresses, ClientOptions::default()).expect("a client")
}

pub(crate) async fn jobs(node: &Node, kind: &str) -> Vec<v1::Job> {
    let listed = client(node).list_jobs(v1::ListJobsRequest::default()).await;
    let mut jobs = listed.expect("the jobs").jobs;
    jobs.retain(|job| job.kind == kind);
    jobs
}

/// Waits until `count` backups have succeeded, and the schedule can take an incremental.
async fn backed_up(node: &Node, count: usize) {
    eventually("a backup succeeds", || async {
        let mut ended = jobs(node, "BACKUP").await;
        ended.retain(|job| is_terminal(&job.state));
        assert!(
            ended.iter().all(|job| job.state == "succeeded"),
            "{ended:#?}"
        );
        let schedules = client(node).list_schedules().await.ok()?.schedules;
        let is_ready =
            |schedule: &v1::Schedule| schedule.status == "ACTIVE" && schedule.running.is_empty();
        (ended.len() == count && schedules.iter().all(is_ready)).then_some(())
    })
    .await;
}

/// Adds the PostgreSQL source `shop`. Its schedule has these options, writes through a connection,
/// and has taken its full backup.
pub(crate) async fn shop(options: &str) -> (Node, Server) {
    let node = Node::open().await;
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", SHOP);
    node.holdfast(&format!(
        "source add shop --member 'main={}'",
        server.dsn("postgres")
    ));
    node.holdfast(&format!(
        "connection add vault {}",
        node.collection("vault")
    ));
    node.holdfast(&format!(
        "schedule add shop INTO external://vault/shop --label nightly --recurring '{}' \
         --full-backup '{}' --first-run now {options}",
        distant_cadence("1,2"),
        distant_cadence("1"),
    ));
    backed_up(&node, 1).await;
    (node, server)
}

pub(crate) fn rows(server: &Server, table: &str) -> String {
    server.psql("shop", &format!("SELECT * FROM {table} ORDER BY id"))
}

/// The server's time, in microseconds.
pub(crate) fn now(server: &Server) -> u64 {
    clock(server).as_micros()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_overview_shows_the_true_state_and_every_page_is_accessible() {
    let (node, server) = shop(WITH_HISTORY).await;
    node.holdfast(&format!("backup bank INTO {}", node.collection("bank")));
    node.add_user("ann", "viewer");
    let cadence = distant_cadence("1");
    node.holdfast(&format!("schedule update nightly --prove '{cadence}'"));
    node.holdfast("schedule prove nightly");
    eventually("the restore test passes", || async {
        let schedules = client(&node).list_schedules().await.ok()?.schedules;
        let test = schedules
            .into_iter()
            .find_map(|schedule| schedule.restore_test)?;
        test.last_pass.filter(|_| test.running == 0)
    })
    .await;

    // The first backup of a third source reads so slowly that it outlasts the first scene.
    server.psql("postgres", "CREATE DATABASE archive");
    server.psql("archive", ARCHIVE);
    let request = v1::RegisterSourceRequest {
        name: "archive".to_owned(),
        kind: "postgres".to_owned(),
        members: vec![v1::Member {
            name: "main".to_owned(),
            address: server.dsn("postgres"),
            streams: Some(1),
            bytes_per_second: Some(500_000),
            ..v1::Member::default()
        }],
    };
    client(&node)
        .register_source(request)
        .await
        .expect("a source");
    let into = node.collection("archive");
    node.holdfast(&format!(
        "backup archive INTO {into} --database archive --detach"
    ));

    play(&node, "morning", &json!({}));
    let visited = play(&node, "everyPage", &json!({}));
    assert!(
        visited.as_array().is_some_and(|pages| pages.len() >= 14),
        "{visited}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_console_restores_a_dropped_table_and_overwritten_rows() {
    let (node, server) = shop(WITH_HISTORY).await;
    server.psql("shop", "UPDATE orders SET status = 'packed' WHERE id > 100");
    let packed = rows(&server, "orders");
    let packed_from = now(&server);

    // No backup has seen this drop. The scene clicks twice on its last button.
    let log = rows(&server, "audit.log");
    server.psql("shop", "DROP TABLE audit.log");
    play(&node, "justDropped", &json!({ "table": "shop.audit.log" }));
    assert_eq!(rows(&server, "audit.log"), log);
    assert_eq!(jobs(&node, "RESTORE").await.len(), 1);

    // The packed orders exist at the end of no backup, and the newest backup lacks their table.
    let packed_at = packed_from.midpoint(now(&server));
    for (count, mistake) in [
        (2, "UPDATE orders SET status = 'lost'"),
        (3, "DROP TABLE orders"),
    ] {
        server.psql("shop", mistake);
        node.holdfast("schedule run nightly");
        backed_up(&node, count).await;
    }
    let arguments = json!({ "table": "shop.public.orders", "time": packed_at });
    play(&node, "droppedEarlier", &arguments);
    assert_eq!(rows(&server, "orders"), packed);

    // These rows are newer than the newest backup.
    let odd = format!("\"{ODD_NAME}\"");
    server.psql("shop", &format!("INSERT INTO {odd} VALUES (3, 'third')"));
    let good = rows(&server, &odd);
    let time = Timestamp::from_micros(now(&server));
    server.psql("shop", &format!("DELETE FROM {odd}"));
    let arguments = json!({ "table": format!("shop.public.{ODD_NAME}"), "time": time.to_string() });
    let shown = play(&node, "wrongDelete", &arguments);
    let text = |name: &str| shown[name].as_str().expect(name);
    // The statement and the command do the same, each under the next free name.
    node.sql(text("sql"));
    node.holdfast(
        text("command")
            .strip_prefix("holdfast ")
            .expect("a command"),
    );
    assert!(
        text("name").starts_with(&format!("{ODD_NAME}_20")),
        "{shown}"
    );
    let copies = "SELECT quote_ident(tablename) FROM pg_tables WHERE tablename LIKE '%odd\\_20%'";
    let copies = server.psql("shop", copies);
    assert!(
        copies.contains(&format!("\"{}\"", text("name"))),
        "{copies}"
    );
    let restored: Vec<String> = copies.lines().map(|copy| rows(&server, copy)).collect();
    assert_eq!(restored, [good.as_str(); 3]);
    assert_eq!(rows(&server, &odd), "", "the live table is unchanged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_encrypted_backup_without_a_schedule_is_restored_from_a_store_with_secrets() {
    let node = Node::open().await;
    let store = Seaweed::shared();
    let uri = store.uri(&store.bucket(), "");
    let backup = format!("backup bank INTO '{uri}' --passphrase-file password");
    node.holdfast(&backup);
    node.holdfast(&format!("{backup} --append"));
    let arguments = json!({ "passphrase": PASSWORD, "secrets": [PASSWORD, store.secret()] });
    let shown = play(&node, "passphrase", &arguments);

    let backups = jobs(&node, "BACKUP").await;
    let restores = jobs(&node, "RESTORE").await;
    let restore = client(&node)
        .get_job(restores[0].id)
        .await
        .expect("the job");
    let full = backups.last().expect("the full backup");
    assert_eq!((&restore.as_of, restore.rows), (&full.as_of, full.rows));
    assert_eq!(shown["name"], restore.restored[0].new_name);
}

#[tokio::test]
#[ignore = "long"]
async fn the_statements_that_dialogs_build_are_valid() {
    let node = Node::open().await;
    node.add_user("ann", "viewer");
    let receiver = format!("http://{}/it's", node.console);
    let dialogs = json!([
        ["/users", "Grant", {"role": "restorer", "source": "bank"}],
        ["/users", "Add user", {"user": "Bob \"B\""}],
        ["/tokens", "Create token", {"name": "night-1", "role": "operator"}],
        ["/notifications", "Add channel", {"name": "ops", "kind": "slack", "url": receiver}],
    ]);
    let statements = play(&node, "statements", &dialogs);
    for statement in statements.as_array().expect("a list") {
        let statement = statement.as_str().expect("a text");
        node.sql(&statement.replace(":'password'", &format!("'{PASSWORD}'")));
    }
    let mut visitor = node.visitor("http");
    for (path, text) in [
        ("/users", "restorer on source bank"),
        ("/users", "Bob &quot;B&quot;"),
        ("/tokens?q=night-1", "operator on the cluster"),
        ("/notifications", "channel-ops"),
    ] {
        assert!(visitor.read(path).await.contains(text), "{text}");
    }
}
