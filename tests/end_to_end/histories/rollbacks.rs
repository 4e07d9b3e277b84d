//! A disk that goes back to a snapshot ends the chain, and a crash does not.

use holdfast_postgres_testing::{Options, Proxy, Server, connect};
use holdfast_tests::{
    Output, Process, ShopServer, assert_ends, eventually, wait_for_sql, wait_until,
};

use super::ORDERS;

const APPEND: &str = "holdfast backup $SERVER/shop INTO ./c --append";
const WENT_BACK: &str = "the server went back in time";
const USE_IDS: &str =
    "DO $$ BEGIN FOR n IN 1..50 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";

/// Runs a shell line while the server is stopped. `$DATA` is its directory.
fn run_while_stopped(shop: &ShopServer, line: &str) {
    shop.server.stop();
    let data = shop.server.data();
    shop.types(&format!("DATA={}; {line}", data.display()))
        .assert_ok();
    shop.server.launch();
}

fn take_snapshot(shop: &ShopServer) {
    run_while_stopped(shop, "cp -a $DATA snapshot");
}

/// Runs a shell line while all processes of the server stand still. `$CHILDREN` are those beside the postmaster.
fn run_while_frozen(shop: &ShopServer, line: &str) {
    let data = shop.server.data();
    let frozen = format!(
        "DATA={}; POSTMASTER=$(head -1 $DATA/postmaster.pid)
        kill -STOP $POSTMASTER; CHILDREN=$(cat /proc/$POSTMASTER/task/*/children)
        kill -STOP $CHILDREN
        {line}; STATUS=$?
        kill -CONT $CHILDREN $POSTMASTER; exit $STATUS",
        data.display()
    );
    shop.types(&frozen).assert_ok();
}

/// Takes a snapshot as a provider does, without stopping the server.
fn take_running_snapshot(shop: &ShopServer) {
    run_while_frozen(shop, "cp -a $DATA snapshot && rm snapshot/postmaster.pid");
}

/// Returns to the snapshot under the same postmaster, whose start time stays as in a virtual machine's memory.
fn roll_back_with_memory(shop: &ShopServer) {
    let reached = shop.sql("SELECT pg_current_wal_insert_lsn()");
    let started_at = shop.sql("SELECT pg_postmaster_start_time()");
    let swap = "kill -KILL $CHILDREN
        find $DATA -mindepth 1 ! -name postmaster.pid -delete && cp -a snapshot/. $DATA";
    run_while_frozen(shop, swap);
    let ask = "SELECT pg_postmaster_start_time()";
    wait_until("the server is back", || {
        shop.server.try_psql("shop", ask).as_ref() == Ok(&started_at)
    });
    write_beyond(&shop.server, &reached);
}

/// Returns to the snapshot, runs `sql`, and writes WAL beyond every position that the server had reached.
fn roll_back(shop: &ShopServer, sql: &str) {
    let reached = shop.sql("SELECT pg_current_wal_insert_lsn()");
    run_while_stopped(shop, "rm -r $DATA && cp -a snapshot $DATA");
    shop.sql(sql);
    write_beyond(&shop.server, &reached);
}

fn write_beyond(server: &Server, reached: &str) {
    let is_beyond = format!("SELECT pg_current_wal_insert_lsn() > '{reached}'");
    while server.psql("postgres", &is_beyond) != "t" {
        let fill = "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()";
        server.psql("postgres", fill);
    }
}

/// Kills the server, and sets its slots back as far as a crash can.
fn crash(shop: &ShopServer) {
    shop.server.kill();
    let data = shop.server.data();
    let line = format!("cp -a snapshot/pg_replslot {}", data.display());
    shop.types(&line).assert_ok();
    shop.server.launch();
}

fn start_chain(options: &str) -> ShopServer {
    let shop = ShopServer::new(ORDERS);
    let full = format!("holdfast backup $SERVER/shop INTO ./c --start-chain {options}");
    shop.types(&full).assert_ok();
    take_snapshot(&shop);
    shop
}

/// Returns the arguments of a backup that has the same state in a shell and in a process of its own.
fn make_backup_line(shop: &ShopServer) -> String {
    let server = shop.server.dsn("shop");
    let into = shop.directory.path("c");
    let state = shop.directory.path("state");
    format!("backup {server} INTO {into} --state-dir {state}")
}

fn start_command(shop: &ShopServer, line: &str) -> Process {
    let words = line.split(' ').map(String::from).collect();
    Process::start("backup", shop.directory.root(), words)
}

fn assert_restores(shop: &ShopServer, name: &str, rows: &str) {
    let restore = format!("holdfast restore ./c --to $SERVER/{name} --as-of latest");
    assert_ends(&shop.types(&restore), 0, rows);
}

fn check_incrementals(options: &str) {
    let shop = start_chain(options);
    shop.sql("DELETE FROM orders WHERE id <= 10");
    shop.types(APPEND).assert_ok();
    crash(&shop);
    shop.types(APPEND).assert_ok();

    // The new history has no commit in this database.
    roll_back(&shop, "SELECT");
    let refused = shop.types(APPEND);
    assert_ends(&refused, 4, WENT_BACK);
    assert_ends(&refused, 4, "--start-chain");
    assert_restores(&shop, "before", "90 rows");
}

#[test]
fn an_incremental_tells_a_rollback_from_a_crash() {
    check_incrementals("");
}

#[test]
#[ignore = "long"]
fn an_incremental_with_a_publication_tells_a_rollback_from_a_crash() {
    check_incrementals("--publication");
}

#[test]
#[ignore = "long"]
fn an_incremental_does_not_skip_the_first_commits_after_a_rollback() {
    let shop = start_chain("");
    shop.server.psql(
        "postgres",
        "CREATE TABLE elsewhere AS SELECT generate_series(1, 10000)",
    );
    shop.types(APPEND).assert_ok();
    roll_back(&shop, "DELETE FROM orders WHERE id <= 10");
    assert_ends(&shop.types(APPEND), 4, WENT_BACK);
}

#[test]
fn an_incremental_notices_a_rollback_without_a_restart() {
    let shop = ShopServer::new(ORDERS);
    shop.types("holdfast backup $SERVER/shop INTO ./c --start-chain")
        .assert_ok();
    take_running_snapshot(&shop);
    shop.sql("DELETE FROM orders WHERE id <= 10");
    let deleted_at = shop.sql("SELECT pg_current_wal_insert_lsn()");
    shop.types(APPEND).assert_ok();
    let has_moved =
        format!("SELECT confirmed_flush_lsn >= '{deleted_at}' FROM pg_replication_slots");
    assert_eq!(shop.sql(&has_moved), "t");
    roll_back_with_memory(&shop);
    assert_ends(&shop.types(APPEND), 4, WENT_BACK);
}

#[test]
fn an_undo_refuses_a_transaction_that_the_server_has_lost() {
    let shop = start_chain("");
    let commit = |sql: &str| {
        shop.sql(&format!(
            "BEGIN; {sql}; SELECT pg_current_xact_id(); COMMIT"
        ))
    };
    let kept = commit("DELETE FROM orders WHERE id = 100");
    shop.types("rm -r snapshot").assert_ok();
    take_snapshot(&shop);
    shop.sql("SELECT pg_switch_wal()");
    let insertion = "INSERT INTO orders VALUES (0)";
    let lost = commit(insertion);
    shop.types(&format!("{APPEND} --revision-history"))
        .assert_ok();
    run_while_stopped(&shop, "rm -r $DATA && cp -a snapshot $DATA");
    // The undo allows for a second's difference between a commit's time and its position.
    shop.sql("SELECT pg_sleep(1)");
    shop.types("holdfast backup $SERVER/shop INTO ./c --start-chain")
        .assert_ok();
    commit(insertion);

    let undo = "holdfast undo ./c --to $SERVER/shop --yes --transaction";
    assert_ends(&shop.types(&format!("{undo} {lost}")), 4, WENT_BACK);
    let unsure = shop.types(&format!("{undo} {kept}"));
    assert_ends(&unsure, 4, "may have lost these changes");
    shop.types(&format!("{undo} {kept} --other-database"))
        .assert_ok();
    assert_eq!(shop.sql("SELECT count(*) FROM orders"), "101");
}

#[tokio::test]
#[ignore = "long: a rare corner"]
async fn an_incremental_without_a_cluster_notices_that_the_collected_log_was_undone() {
    let shop = ShopServer::new(ORDERS);
    let line = make_backup_line(&shop);
    shop.types(&format!("holdfast {line} --start-chain"))
        .assert_ok();
    take_snapshot(&shop);
    let mut follower = start_command(&shop, &format!("{line} --append --follow"));
    shop.wait_for_log().await;
    shop.sql("DELETE FROM orders WHERE id <= 10");
    shop.wait_for_log().await;
    follower.kill();
    roll_back(&shop, "SELECT");
    assert_ends(
        &shop.types(&format!("holdfast {line} --append")),
        4,
        WENT_BACK,
    );
}

#[test]
fn a_rollback_that_a_publication_does_not_show_is_refused_or_backed_up_exactly() {
    let shop = ShopServer::new(&format!("{ORDERS}; SELECT lo_from_bytea(7000, 'first')"));
    shop.types("holdfast backup $SERVER/shop INTO ./c --start-chain --publication")
        .assert_ok();
    take_snapshot(&shop);
    shop.sql(USE_IDS);
    shop.sql("SELECT lo_put(7000, 0, 'undone')");
    shop.types(APPEND).assert_ok();
    roll_back(&shop, "SELECT lo_put(7000, 0, 'newest')");
    shop.sql(USE_IDS);
    shop.sql(USE_IDS);
    shop.types(APPEND).assert_ok();
    assert_restores(&shop, "after", "100 rows");
    let restored = shop
        .server
        .psql("after", "SELECT encode(lo_get(7000), 'escape')");
    assert_eq!(restored, "newest");

    shop.types("rm -r snapshot").assert_ok();
    take_running_snapshot(&shop);
    shop.sql("SELECT lo_put(7000, 0, 'undone')");
    shop.types(APPEND).assert_ok();
    roll_back(&shop, "SELECT");
    assert_ends(&shop.types(APPEND), 4, WENT_BACK);
}

/// Starts a full, takes a snapshot, and kills the full when it has stored rows that are newer.
async fn outrun_snapshot() -> ShopServer {
    let shop = ShopServer::new(
        "CREATE TABLE orders (id int PRIMARY KEY, note text);
        INSERT INTO orders SELECT generate_series(1, 2000), repeat('x', 1000)",
    );
    // An open transaction holds the backup up: first at its slot, and then at its final snapshot.
    let open = connect(&shop.server, "shop").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    open.batch_execute(begin).await.expect("a transaction");
    let mut backup = start_command(&shop, &make_backup_line(&shop));
    let slot = "FROM pg_replication_slots WHERE NOT temporary";
    wait_for_sql(&shop.server, "shop", &format!("count(*) = 1 {slot}")).await;
    backup.freeze(true);
    open.batch_execute("COMMIT").await.expect("a commit");
    wait_for_sql(&shop.server, "shop", &format!("NOT active {slot}")).await;

    take_running_snapshot(&shop);
    shop.sql("DELETE FROM orders WHERE id <= 10");
    open.batch_execute(begin).await.expect("a transaction");
    backup.freeze(false);
    wait_until("the rows are stored", || {
        !shop.files("c", ".hft").is_empty()
    });
    backup.kill();
    shop
}

/// Uses up the transaction ids that the server has lost, and goes on with the killed full.
fn resume_full(shop: &ShopServer) -> Output {
    shop.sql(USE_IDS);
    shop.types(&format!("holdfast {}", make_backup_line(shop)))
}

#[tokio::test]
async fn a_full_refuses_rows_that_a_rollback_has_undone() {
    let shop = outrun_snapshot().await;
    roll_back(&shop, "SELECT");
    // After a clean restart, the server no longer knows where its recovery ended.
    run_while_stopped(&shop, "true");
    assert_ends(&resume_full(&shop), 4, WENT_BACK);
}

#[tokio::test]
async fn a_full_notices_a_rollback_without_a_restart() {
    let shop = outrun_snapshot().await;
    roll_back_with_memory(&shop);
    assert_ends(&resume_full(&shop), 4, WENT_BACK);
}

#[test]
#[ignore = "long: a rare corner"]
fn a_backup_does_not_take_its_databases_from_two_histories() {
    let shop = ShopServer::new(ORDERS);
    shop.server.psql("postgres", "CREATE DATABASE crm");
    let line = make_backup_line(&shop).replace("/shop ", " ");
    shop.types(&format!("holdfast {line} --start-chain"))
        .assert_ok();
    shop.server.psql("crm", ORDERS);
    take_snapshot(&shop);
    shop.sql("DELETE FROM orders WHERE id <= 10");

    // Only the changed definitions of `crm` need a dump in the last step, and that one never ends.
    let programs = shop.server.binaries().display().to_string();
    let stall = format!(
        r#"mkdir tools; ln -s {programs}/pg_restore {programs}/pg_dumpall tools
        printf '%s\n' '#!/bin/sh' 'case "$*" in *--snapshot*) exec sleep 180;; esac' \
            'exec {programs}/pg_dump "$@"' >tools/pg_dump; chmod +x tools/pg_dump"#
    );
    shop.types(&stall).assert_ok();
    let tools = shop.directory.path("tools");
    let mut backup = start_command(&shop, &format!("{line} --append --pg-tools {tools}"));
    wait_until("`shop` is finished", || {
        let marks = shop.types("find c -path '*read-marks*' -type f").stdout;
        !marks.is_empty()
    });
    backup.kill();
    roll_back(&shop, USE_IDS);
    let resumed = shop.types(&format!("holdfast {line} --append"));
    assert_ends(&resumed, 4, "went back in time during this backup");
}

#[tokio::test]
#[ignore = "long: a rare corner"]
async fn a_full_takes_no_crash_for_a_rollback() {
    let shop = outrun_snapshot().await;
    crash(&shop);
    resume_full(&shop).assert_ok();
    assert_restores(&shop, "after", "1990 rows");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_ran_beside_the_server_does_not_continue_its_chain() {
    let shop = ShopServer::new(ORDERS);
    let address = Proxy::start(shop.server.port()).await;
    let port = address.port();
    let backup = format!("holdfast backup postgres://postgres@127.0.0.1:{port}/shop INTO ./c");
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    take_snapshot(&shop);
    let copy = Server::start(Options::default());
    copy.stop();
    let data = copy.data().display().to_string();
    let own_settings = format!("cp -a {data}/postgresql.auto.conf snapshot");
    shop.types(&format!(
        "{own_settings} && rm -r {data} && cp -a snapshot {data}"
    ))
    .assert_ok();
    copy.launch();

    shop.sql("DELETE FROM orders WHERE id <= 10");
    let append = format!("{backup} --append");
    shop.types(&append).assert_ok();
    write_beyond(&copy, &shop.sql("SELECT pg_current_wal_insert_lsn()"));
    address.lead_to(copy.port());
    assert_ends(&shop.types(&append), 4, WENT_BACK);
}

#[tokio::test]
#[ignore = "long: a rare corner"]
async fn a_follower_goes_on_after_a_crash_and_starts_a_new_chain_after_a_rollback() {
    let shop = ShopServer::new(ORDERS);
    let follower = shop.follow().await;
    take_snapshot(&shop);
    shop.sql("DELETE FROM orders WHERE id <= 10");
    shop.wait_for_log().await;
    crash(&shop);
    shop.wait_for_log().await;
    assert!(!follower.log().contains("new chain"), "{}", follower.log());

    follower.freeze(true);
    roll_back(&shop, "INSERT INTO orders VALUES (0)");
    follower.freeze(false);
    eventually("a second chain is followed", || async {
        (follower.log().matches("following the log:").count() == 2).then_some(())
    })
    .await;
    assert!(follower.log().contains(WENT_BACK), "{}", follower.log());
    assert_restores(&shop, "after", "101 rows");
    let oldest = "$(cd c; ls -d 2*/*/* | head -1)";
    assert_restores(&shop, &format!("before --subdir {oldest}"), "90 rows");
}

#[tokio::test]
async fn a_follower_notices_a_rollback_without_a_restart() {
    let shop = ShopServer::new(ORDERS);
    let follower = shop.follow().await;
    take_running_snapshot(&shop);
    shop.sql("DELETE FROM orders WHERE id <= 10");
    shop.wait_for_log().await;
    follower.freeze(true);
    roll_back_with_memory(&shop);
    follower.freeze(false);
    wait_until("a second chain is followed", || {
        follower.log().matches("following the log:").count() == 2
    });
    assert!(follower.log().contains(WENT_BACK), "{}", follower.log());
    assert_restores(&shop, "after", "100 rows");
}
