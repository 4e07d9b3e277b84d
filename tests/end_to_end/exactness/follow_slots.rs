//! Following with the slot features of PostgreSQL 17 and 18: failover, and the idle timeout.

use holdfast_postgres_testing::{Options, Proxy, Server, Version, client_tools_18};
use holdfast_tests::{Process, TestDirectory, eventually, run, wait_for_replay, wait_for_sql};
use std::cell::RefCell;

use crate::exactness::cluster::SLOT;
use crate::exactness::follow_limits::{NOTES, TABLE};

/// A command that backs up a database and follows it.
struct FollowCommand {
    process: Process,
    directory: TestDirectory,
}

impl FollowCommand {
    async fn start(dsn: &str) -> Self {
        let directory = TestDirectory::create();
        let into = directory.path("backups");
        let state = directory.path("state");
        let tools = tools();
        let options = ["--recovery-point", "1s", "--state-dir", &state, &tools];
        let arguments = [&["backup", dsn, "INTO", &into], &options[..]].concat();
        let arguments = arguments.into_iter().map(str::to_owned).collect();
        let process = Process::start("follow", directory.root(), arguments);
        let is_following = || async { process.log().contains("following the log:").then_some(()) };
        eventually("the command follows", is_following).await;
        Self { process, directory }
    }
}

fn tools() -> String {
    format!("--pg-tools={}", client_tools_18().display())
}

/// Waits until the collection covers the current time.
async fn catch_up(server: &Server) {
    // A round reads the clock before the position, so only the second one is surely later.
    for _ in 0..2 {
        let sql = "SELECT pg_logical_emit_message(true, 'test', '')";
        let end = server.psql("postgres", sql);
        let is_released = format!("({SLOT})::pg_lsn > '{end}'");
        wait_for_sql(server, "postgres", &is_released).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_that_synchronises_slots_continues_the_chain() {
    let primary = Server::start_alike(Options::of(Version::V17));
    let database = primary.create_database("shop");
    primary.psql(&database, TABLE);
    let slot = "SELECT pg_create_physical_replication_slot('standby', true)";
    primary.psql("postgres", slot);
    let options = Options::of(Version::V17)
        .set("primary_conninfo", &primary.dsn("postgres"))
        .set("primary_slot_name", "standby")
        .set("hot_standby_feedback", "on")
        .set("sync_replication_slots", "on");
    let standby = Server::copied_standby(&primary, options);
    let wait = "ALTER SYSTEM SET synchronized_standby_slots = 'standby'; SELECT pg_reload_conf()";
    primary.psql("postgres", wait);

    let address = Proxy::start(primary.port()).await;
    let port = address.port();
    let dsn = format!("postgres://postgres@127.0.0.1:{port}/{database}");
    let mut command = FollowCommand::start(&dsn).await;
    let insert = |server: &Server, id: u32| {
        server.psql(&database, &format!("INSERT INTO notes VALUES ({id})"));
    };
    // The standby keeps its copy once the slot has passed the standby's own oldest position.
    eventually("the standby has the slot", || async {
        primary.psql(
            "postgres",
            "SELECT pg_current_xact_id(), pg_log_standby_snapshot()",
        );
        // A reload ends the pause of the process that synchronises.
        standby.psql("postgres", "SELECT pg_reload_conf()");
        let copy = standby.psql("postgres", &format!("{SLOT} AND synced"));
        (!copy.is_empty()).then_some(())
    })
    .await;
    insert(&primary, 1);
    catch_up(&primary).await;

    // The standby has this commit, and the collection does not.
    command.process.freeze(true);
    insert(&primary, 2);
    wait_for_replay(&primary, &standby).await;
    primary.kill();
    address.lead_to(standby.port());
    command.process.freeze(false);
    assert_eq!(standby.psql("postgres", "SELECT pg_promote()"), "t");
    insert(&standby, 3);
    catch_up(&standby).await;
    // No backup has this one.
    insert(&standby, 4);
    catch_up(&standby).await;
    assert!(command.process.is_running(), "{}", command.process.log());
    command.process.kill();

    let from = command.directory.path("backups");
    let chains = run(&["backups", "list", &from, "--local", "--json"]).json();
    assert_eq!(
        chains["chains"].as_array().map(Vec::len),
        Some(1),
        "{chains}"
    );
    let to = standby.dsn("postgres");
    let restore = ["restore", "FROM", &from, "--as-of", "latest", "--to", &to];
    let names = ["--database", &database, "--new-db-name", "copy", &tools()];
    let output = run(&[&restore[..], &names[..]].concat());
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(standby.psql("copy", NOTES), "1||\n2||\n3||\n4||");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_slot_that_is_read_through_sql_is_not_idle_on_an_idle_server() {
    let options = Options::of(Version::V18)
        .set("max_wal_senders", "3")
        .set("idle_replication_slot_timeout", "1h");
    let server = Server::start_alike(options);
    let database = server.create_database("shop");
    server.psql(&database, TABLE);
    let _command = FollowCommand::start(&server.dsn(&database)).await;

    // The server measures idleness from this time. It must move while the position does not.
    let sql = "SELECT confirmed_flush_lsn, inactive_since FROM pg_replication_slots
               WHERE NOT active AND confirmed_flush_lsn = pg_current_wal_insert_lsn()";
    let samples = RefCell::new(Vec::<String>::new());
    eventually("the slot is used although nothing changes", || async {
        let sample = server.psql("postgres", sql);
        let (position, _) = sample.split_once('|')?;
        let mut samples = samples.borrow_mut();
        samples.retain(|earlier| earlier.starts_with(position) && *earlier != sample);
        samples.push(sample.clone());
        (samples.len() > 3).then_some(())
    })
    .await;
}
