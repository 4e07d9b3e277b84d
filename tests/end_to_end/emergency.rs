//! Emergency restores by a user who remembers no details. One command brings back dropped objects
//! and earlier row versions.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Cluster, Output, Shape, eventually, register_servers, type_line};

const SHOP: &str = "CREATE TABLE customers (id int PRIMARY KEY, name text); INSERT INTO customers SELECT n, 'c' || n FROM generate_series(1, 50) AS n;
    CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, status text NOT NULL CHECK (status <> ''));
    CREATE INDEX orders_status ON orders (status); GRANT SELECT ON orders TO app;
    INSERT INTO orders (customer, status) SELECT n, 'paid' FROM generate_series(1, 50) AS n;
    CREATE TABLE lines (id int REFERENCES orders, line int, PRIMARY KEY (id, line)); INSERT INTO lines SELECT n, 1 FROM generate_series(1, 50) AS n;
    CREATE VIEW unpaid AS SELECT * FROM orders WHERE status <> 'paid';
    CREATE SCHEMA audit; GRANT USAGE ON SCHEMA audit TO app; CREATE TABLE audit.log (id int PRIMARY KEY); INSERT INTO audit.log VALUES (1)";

/// Starts a server with the database `shop` and the backup role from docs/reference/POSTGRES.md.
fn shop() -> Server {
    let server = Server::start(Options::default());
    server.psql(
        "postgres",
        "CREATE ROLE app; CREATE ROLE shop_owner; CREATE ROLE backup LOGIN REPLICATION CREATEDB;
         GRANT pg_read_all_data TO backup; GRANT shop_owner TO backup",
    );
    server.psql("postgres", "CREATE DATABASE shop OWNER shop_owner");
    server.psql("postgres", "GRANT CREATE ON DATABASE shop TO backup");
    server.psql("shop", &format!("SET ROLE shop_owner; {SHOP}"));
    server
}

/// Describes everything that belongs to `orders`, and the foreign keys that reference it.
fn orders(server: &Server) -> String {
    server.psql(
        "shop",
        "SELECT conrelid::regclass, conname, pg_get_constraintdef(oid), convalidated FROM pg_constraint
             WHERE 'orders'::regclass IN (conrelid, confrelid) ORDER BY conname;
         SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = 'orders'::regclass ORDER BY 1;
         SELECT relowner::regrole, relacl FROM pg_class WHERE oid = 'orders'::regclass;
         SELECT last_value FROM orders_id_seq; SELECT count(*), min(status), max(status) FROM orders",
    )
}

/// Returns the name under which a table was restored next to the live one.
fn new_name(output: &Output) -> &str {
    let line = output
        .stdout
        .lines()
        .find(|line| line.starts_with("restored:"));
    let (_, name) = line
        .and_then(|line| line.split_once(" as "))
        .expect("a name");
    name.split(':').next().unwrap_or_default()
}

#[test]
fn one_command_without_a_cluster() {
    let server = shop();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let to = server.dsn_as("backup", "shop");
    let types = |line: &str| type_line(directory.path(), line);
    types(&format!("holdfast backup {to} INTO ./shop")).assert_ok();
    let before = orders(&server);
    let restore = format!("holdfast restore ./shop --to {to} --table orders");

    // A dropped table is restored exactly. No live table is changed. Other objects that were
    // dropped with it are reported as statements to run.
    server.psql("shop", "DROP TABLE orders CASCADE");
    let planned = types(&format!("{restore} --dry-run"));
    assert_eq!(
        planned.stdout.matches("is missing too").count(),
        2,
        "{planned:?}"
    );
    let output = types(&restore);
    output.assert_ok();
    let expected = "restored:  shop.public.orders: 50 rows\nas of:     20";
    assert!(output.stdout.contains(expected), "{}", output.stdout);
    let keys =
        "SELECT count(*) FROM pg_constraint WHERE conrelid = 'lines'::regclass AND contype = 'f'";
    assert_eq!(server.psql("shop", keys), "0");
    for object in [
        "foreign key public.lines lines_id_fkey",
        "view public.unpaid",
    ] {
        let named = format!("{object} is also missing; to recreate it: ");
        let (_, rest) = output.stderr.split_once(&named).expect(object);
        server.psql("shop", rest.lines().next().expect("a statement"));
    }
    assert_eq!(orders(&server), before);
    let view = "SELECT count(*) FROM unpaid";
    assert_eq!(server.psql("shop", view), "0");

    // The old rows are restored next to the live ones, and the next statement copies them back.
    server.psql(
        "shop",
        "UPDATE orders SET status = 'lost'; DELETE FROM lines; DELETE FROM orders WHERE id < 9",
    );
    let output = types(&restore);
    output.assert_ok();
    let name = new_name(&output);
    assert!(name.starts_with("shop.public.orders_20"), "{name}");
    let mut lines = output
        .stderr
        .lines()
        .filter(|line| line.starts_with("next: "));
    let copy = lines.find_map(|line| line.find("INSERT INTO ").and_then(|at| line.get(at..)));
    server.psql("shop", copy.expect("a statement"));
    let lost = "SELECT count(*) FROM orders WHERE status = 'lost'";
    assert_eq!(server.psql("shop", lost), "42", "no live row is changed");
    let update = lines.find_map(|line| line.find("UPDATE ").and_then(|at| line.get(at..)));
    server.psql(
        "shop",
        &update
            .expect("a second one")
            .replace("<condition>", "live.status = 'lost'"),
    );
    assert_eq!(orders(&server), before);
    let swap = lines.find_map(|line| line.find("BEGIN; ").and_then(|at| line.get(at..)));
    let last = server.psql("shop", "SELECT nextval('orders_id_seq')");
    server.psql("shop", swap.expect("a third one"));
    let own = "SELECT pg_sequence_last_value(pg_get_serial_sequence('orders', 'id'))";
    assert_eq!(server.psql("shop", own), last, "no id is given out twice");
    let both = "SELECT to_regclass('orders'), to_regclass('orders_replaced')";
    assert_eq!(server.psql("shop", both), "orders|orders_replaced");

    // A taken name is never reused, and scripts can ask for an error instead.
    let output = types(&format!("{restore} --json"));
    output.assert_ok();
    let job: serde_json::Value = serde_json::from_str(&output.stdout).expect("a job");
    let mut typed = job["typed_notes"].as_array().into_iter().flatten();
    assert!(
        typed.any(|note| note["kind"]["name"] == "next_step"),
        "{job}"
    );
    let output = types(&restore);
    output.assert_ok();
    assert!(new_name(&output).ends_with("_2"), "{}", output.stdout);
    for option in ["--fail-if-exists", "--strict"] {
        let output = types(&format!("{restore} {option}"));
        assert_eq!(output.code, 1, "{}", output.stderr);
        assert!(
            output.stderr.contains("of that name already exists"),
            "{}",
            output.stderr
        );
    }
}

/// Waits until `times` backups have succeeded.
async fn backed_up(cluster: &Cluster, times: usize) {
    eventually("a backup has succeeded", || async {
        let request = v1::ListJobsRequest {
            all: true,
            ..v1::ListJobsRequest::default()
        };
        let jobs = cluster.client().list_jobs(request).await.ok()?.jobs;
        let done = |job: &&v1::Job| job.kind == "BACKUP" && job.state == "succeeded";
        (jobs.iter().filter(done).count() >= times).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_with_a_cluster_that_has_a_schedule() {
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 2,
    })
    .await;
    let server = shop();
    register_servers(&cluster, "fleet", &[("m0", &server, 0)]).await;
    let into = cluster.collection();
    let schedule = [
        "schedule",
        "add",
        "fleet",
        "INTO",
        &into,
        "--label",
        "nightly",
        "--recurring",
        "@monthly",
        "--full-backup",
        "@yearly",
        "--first-run",
        "now",
        "--revision-history",
    ];
    cluster.command(&schedule).assert_ok();
    backed_up(&cluster, 1).await;
    let now =
        r#"SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;
    let good = server.psql("shop", now);
    server.psql("shop", "UPDATE orders SET status = 'lost'");
    server.psql("shop", "DROP TABLE lines; DROP SCHEMA audit CASCADE");
    eventually("incrementals are taken", || async {
        let listed = cluster.client().list_schedules().await.ok()?.schedules;
        let is_ready = |schedule: &v1::Schedule| {
            schedule.backup_type == "INCREMENTAL" && schedule.status == "ACTIVE"
        };
        listed.iter().any(is_ready).then_some(())
    })
    .await;
    cluster.command(&["schedule", "run", "nightly"]).assert_ok();
    backed_up(&cluster, 2).await;

    // Restore rows as of an instant from the schedule's collection.
    let output = cluster.command(&["restore", "--table", "orders", "--as-of", &good]);
    output.assert_ok();
    assert!(
        output.stderr.contains("schedule nightly"),
        "{}",
        output.stderr
    );
    let name = new_name(&output).trim_start_matches("shop.");
    let statuses = format!("SELECT DISTINCT status FROM {name}");
    assert_eq!(server.psql("shop", &statuses), "paid");

    // Restore a table that the newest backup no longer contains.
    let output = cluster.command(&["backups", "show"]);
    output.assert_ok();
    let gone = "not in the newest backup: shop.public.lines, last as of 20";
    assert!(output.stdout.contains(gone), "{}", output.stdout);
    let output = cluster.command(&["restore", "--table", "lines"]);
    output.assert_ok();
    assert!(
        output.stderr.contains("is restored as of 20"),
        "{}",
        output.stderr
    );
    let keys = "SELECT count(*), (SELECT confrelid::regclass FROM pg_constraint WHERE conrelid = 'lines'::regclass AND contype = 'f') FROM lines";
    assert_eq!(server.psql("shop", keys), "50|orders");
    cluster
        .command(&["restore", "--table", "audit.*"])
        .assert_ok();
    let log = "SELECT count(*), has_schema_privilege('app', 'audit', 'USAGE'), (SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'audit') FROM audit.log";
    assert_eq!(server.psql("shop", log), "1|t|shop_owner");

    // An impossible request is rejected with the available alternatives.
    let output = cluster.command(&["restore", "--table", "shop.public.order"]);
    assert_eq!(output.code, 3, "{}", output.stderr);
    assert!(
        output.stderr.contains("similar names: shop.public.orders"),
        "{}",
        output.stderr
    );
    let output = cluster.command(&["restore", "--table", "orders", "--as-of", "2001-01-01"]);
    assert_eq!(output.code, 4, "{}", output.stderr);
    assert!(
        output.stderr.contains("nearest backup time is 20"),
        "{}",
        output.stderr
    );

    // Restore a whole database. Dropping it also drops its slot, unless the slot is in use.
    eventually("nobody is in the database", || async {
        let dropped = server.try_psql("postgres", "DROP DATABASE shop WITH (FORCE)");
        dropped.ok()
    })
    .await;
    cluster
        .command(&["restore", "--database", "shop"])
        .assert_ok();
    assert_eq!(server.psql("shop", "SELECT count(*) FROM orders"), "50");
}
