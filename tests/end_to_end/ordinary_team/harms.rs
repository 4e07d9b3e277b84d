//! Holdfast's sessions must not reach the application: not through its pooler, not with an idle snapshot,
//! and not after their machine is gone.

use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Pooler, Server, connect};
use holdfast_test_application::Application;
use holdfast_tests::{
    Cluster, Process, SMALL, STEP_TIMEOUT, Shape, assert_ends, eventually, wait_for_sql,
};

use super::{Terminal, start_server};

/// Rows that take long to read at 1 MiB a second. They share one page, so one statement reads them all.
pub(super) const LARGE_TABLE: &str = "CREATE TABLE archive (id int PRIMARY KEY, body text);
    ALTER TABLE archive ALTER body SET STORAGE EXTERNAL;
    INSERT INTO archive SELECT n, repeat(md5(n::text), 5200) FROM generate_series(1, 140) n";

/// Whether a `COPY` has that table locked.
const IS_COPYING: &str = "count(*) > 0 FROM pg_stat_progress_copy WHERE relid = 'shop.archive'::regclass AND tuples_processed > 0";

/// Starts a backup that reads 1 MiB a second, and waits until it copies the large table. Returns the job.
pub(super) async fn start_slow_backup(cluster: &Cluster, server: &Server) -> u64 {
    let member = format!("main={}", server.dsn("postgres"));
    let add = [
        "source",
        "add",
        "shop",
        "--member",
        &member,
        "--max-rate-mib",
        "1",
    ];
    cluster.command(&add).assert_ok();
    let request = v1::SubmitBackupRequest {
        source: "shop".to_owned(),
        target: None,
        start_chain: Some(true),
        ..cluster.backup_request(false, false)
    };
    let submitted = cluster.client().submit_backup(request).await;
    let job = submitted.expect("a backup job").job;
    wait_for_sql(server, "shop", IS_COPYING).await;
    job
}

/// Waits until a job says that it has given way.
pub(super) async fn wait_for_yield(cluster: &Cluster, job: u64) {
    let has_yielded = |job: &v1::Job| format!("{job:?}").contains("gave way to the application");
    cluster
        .until(job, "the backup gives way", has_yielded)
        .await;
}

#[test]
fn no_command_leaves_anything_on_a_pooled_connection() {
    let server = start_server();
    let application = Application::start(&server);
    let terminal = Terminal::open();
    let backup = format!("backup {} INTO ./c", server.dsn("shop"));
    terminal.run(&backup).assert_ok();
    let pooled = application.pooled_dsn();
    for line in [
        format!("backup {pooled} INTO ./other"),
        format!("restore ./c --to {pooled} --table shop.tags --dry-run"),
        format!("undo ./c --transaction 1000 --to {pooled}"),
        format!("query ./c --server {pooled} 'SELECT 1'"),
        format!("standby add shop FROM ./c --to {pooled}"),
    ] {
        let output = terminal.run(&line);
        assert_ends(&output, 4, "a pooler that shares server connections");
    }
    application.assert_unharmed();
}

#[tokio::test]
async fn a_concurrent_index_build_does_not_wait_for_the_follower() {
    let server = start_server();
    let mut application = Application::start(&server);
    let terminal = Terminal::open();
    let follower = terminal.follow(&server).await;
    // The transaction that locks the database has run a query, and will last for many seconds.
    let is_guarding = "count(*) > 0 FROM pg_stat_activity a JOIN pg_locks l USING (pid)
        WHERE l.classid = 'pg_database'::regclass AND a.state = 'idle in transaction'
          AND a.state_change > a.xact_start + '0.9 s' AND clock_timestamp() < a.xact_start + '5 s'";
    wait_for_sql(&server, "shop", is_guarding).await;
    application.deploy();
    drop(follower);
    application.assert_unharmed();
}

/// An index build that sees the follower's transaction during one of its queries waits for the transaction's
/// end. This many builds meet several queries.
#[tokio::test]
#[ignore = "long: 2 min"]
async fn index_builds_that_meet_a_query_of_the_follower_do_not_wait_for_its_transaction() {
    let server = start_server();
    let application = Application::start(&server);
    let terminal = Terminal::open();
    let follower = terminal.follow(&server).await;
    let build =
        "CREATE INDEX CONCURRENTLY by_name ON tags (name); DROP INDEX CONCURRENTLY by_name;";
    application.migrate(&build.repeat(5000));
    drop(follower);
    application.assert_unharmed();
}

/// A complete point has a snapshot, and shares its thread with the reader of the log.
#[tokio::test]
#[ignore = "long"]
async fn index_builds_pass_a_follower_that_reads_a_large_transaction() {
    let server = start_server();
    let application = Application::start(&server);
    application.migrate("CREATE TABLE events (id int PRIMARY KEY, body text)");
    let terminal = Terminal::open();
    let follower = terminal.follow(&server).await;
    application
        .migrate("INSERT INTO events SELECT n, md5(n::text) FROM generate_series(1, 400000) n");
    let build = "SELECT pg_sleep(0.5); CREATE INDEX CONCURRENTLY ON tags (name);";
    application.migrate(&build.repeat(10));
    drop(follower);
    application.assert_unharmed();
}

#[tokio::test]
async fn a_restore_into_the_live_database_gives_way_to_an_index_build() {
    let server = start_server();
    let application = Application::start(&server);
    // The check holds the restore's load up, until the test lets it pass.
    application.migrate(
        "CREATE FUNCTION pass() RETURNS bool LANGUAGE sql AS 'SELECT true FROM pg_advisory_xact_lock_shared(1)';
         CREATE TABLE invoices (id int PRIMARY KEY CHECK (shop.pass())); INSERT INTO invoices VALUES (1)",
    );
    let terminal = Terminal::open();
    let address = server.dsn("shop");
    terminal
        .run(&format!("backup {address} INTO ./c"))
        .assert_ok();
    application.migrate("DROP TABLE invoices");
    let gate = connect(&server, "shop").await;
    gate.batch_execute("SET application_name = gate; SELECT pg_advisory_lock(1)")
        .await
        .expect("a lock");
    let line = format!("restore ./c --table shop.shop.invoices --to {address}");
    let mut restore = terminal.start("restore", &line);
    let is_loading = "count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    wait_for_sql(&server, "shop", is_loading).await;
    application.migrate("CREATE INDEX CONCURRENTLY ON tags (name)");
    gate.batch_execute("SELECT pg_advisory_unlock(1)")
        .await
        .expect("the lock is released");
    assert_eq!(restore.wait(STEP_TIMEOUT), 0, "{}", restore.log());
    assert_eq!(application.migrate("TABLE invoices"), "1");
    application.assert_unharmed();
}

#[tokio::test]
async fn an_undo_gives_way_to_a_deploy() {
    let server = start_server();
    let mut application = Application::start(&server);
    // The trigger holds the undo's writes up, until the test lets them pass.
    application.migrate(
        "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
             AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
         CREATE TRIGGER pass BEFORE INSERT ON products FOR EACH ROW EXECUTE FUNCTION pass()",
    );
    let terminal = Terminal::open();
    let follower = terminal.follow(&server).await;
    let accident =
        application.migrate("BEGIN; DELETE FROM products; SELECT pg_current_xact_id(); COMMIT");
    terminal.run("point add accident ./c").assert_ok();
    drop(follower);
    let gate = connect(&server, "shop").await;
    let lock = "SET application_name = gate; SELECT pg_advisory_lock(1)";
    gate.batch_execute(lock).await.expect("a lock");
    let address = server.dsn("shop");
    let line = format!("undo ./c --transaction {accident} --to {address} --fire-triggers --yes");
    let words = line.replace("./c", &terminal.0.path("c"));
    let words = words.split(' ').map(str::to_owned).collect();
    let mut undo = Process::start("undo", terminal.0.root(), words);
    let is_writing = "count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    wait_for_sql(&server, "shop", is_writing).await;
    application.deploy();
    gate.batch_execute("SELECT pg_advisory_unlock(1)")
        .await
        .expect("the lock is released");
    assert_eq!(undo.wait(STEP_TIMEOUT), 0, "{}", undo.log());
    assert_eq!(application.migrate("SELECT count(*) FROM products"), "200");
    application.assert_unharmed();
}

#[test]
fn a_session_pooler_serves_a_backup_and_its_restore_and_keeps_out_of_template1() {
    let server = start_server();
    let application = Application::start(&server);
    let pooler = Pooler::of_sessions(&server);
    let terminal = Terminal::open();
    let acknowledged = application.acknowledged();
    terminal
        .run(&format!("backup {} INTO ./c", pooler.dsn("shop")))
        .assert_ok();
    server.psql("postgres", "CREATE DATABASE ci");
    terminal
        .run(&format!("restore ./c --to {}", pooler.dsn("copy")))
        .assert_ok();
    application.assert_works(&server, "copy", &acknowledged);
}

#[tokio::test]
async fn a_backup_gives_way_to_a_deploy() {
    let server = start_server();
    let mut application = Application::start(&server);
    application.migrate(LARGE_TABLE);
    let cluster = Cluster::start(SMALL).await;
    let job = start_slow_backup(&cluster, &server).await;
    application.deploy();
    wait_for_yield(&cluster, job).await;
    drop(cluster);
    application.assert_unharmed();
}

/// A frozen process looks like a machine that is lost behind a proxy: its connections stay open, and
/// nothing arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_sessions_of_a_lost_worker_end_and_those_of_a_live_one_stay() {
    let server = start_server();
    let application = Application::start(&server);
    application.migrate(LARGE_TABLE);
    let live = open_idle_transaction(&server).await;
    let shape = Shape {
        workers_per_zone: 2,
        ..SMALL
    };
    let mut cluster = Cluster::start(shape).await;
    cluster.workers[1].kill();
    let job = start_slow_backup(&cluster, &server).await;
    cluster.workers[0].freeze(true);
    let reader = server.psql("shop", "SELECT pid FROM pg_stat_progress_copy");
    cluster.workers[1].restart();
    let ended_by_lease =
        format!("[{reader}] FATAL:  terminating connection due to administrator command");
    eventually("the new lease ends the old one's session", || async {
        server.log().contains(&ended_by_lease).then_some(())
    })
    .await;
    application.migrate("CREATE INDEX CONCURRENTLY ON customers (region)");
    cluster.succeeded(job).await;

    // The frozen worker's other sessions belong to no lease, so the server's timeout ends them.
    application.assert_unharmed();
    let watcher = connect(&server, "postgres").await;
    let is_old = "SELECT pg_sleep_until(backend_start + '62 s') FROM pg_stat_activity WHERE application_name = 'live'";
    watcher.batch_execute(is_old).await.expect("a wait");
    let settings =
        "SELECT current_setting('tcp_keepalives_idle'), current_setting('tcp_user_timeout')";
    let row = live
        .query_one(settings, &[])
        .await
        .expect("heartbeats have kept the session");
    assert_eq!((row.get(0), row.get(1)), ("15", "45000"));
}

async fn open_idle_transaction(server: &Server) -> Session {
    let dsn = format!("{}?application_name=live", server.dsn("postgres"));
    let dsn = dsn.parse().expect("an address");
    let session = Session::connect(&Env::system(), &dsn, Purpose::Control).await;
    let session = session.expect("a session");
    session.execute("BEGIN").await.expect("a transaction");
    session
}
