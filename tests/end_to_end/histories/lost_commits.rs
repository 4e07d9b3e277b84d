//! After a failover or a restore to an earlier time, `health` says which commits only the collection has.

use holdfast_postgres_testing::{ColdCopy, Options, Proxy, Server, Version};
use holdfast_tests::{ShopServer, TestDirectory, eventually, wait_for_replay};
use serde_json::Value;
use std::collections::BTreeSet;

use super::{ORDERS, newest_tools, protect_through, wait_for_point, wait_for_text};
use crate::protect::Machine;

const LOST: &str = "has lost commits";

/// Inserts an order, and returns the id of that transaction.
fn insert(server: &Server, id: u32) -> String {
    let sql = format!("WITH new AS (INSERT INTO orders VALUES ({id})) SELECT txid_current()");
    server.psql("shop", &sql)
}

fn promote(standby: &Server, address: &Proxy) {
    assert_eq!(standby.psql("postgres", "SELECT pg_promote()"), "t");
    address.lead_to(standby.port());
    address.cut();
}

/// Waits for the warning, and returns it.
async fn wait_for_warning(machine: &Machine<'_>) -> Value {
    let health = wait_for_text(machine, "holdfast health --json", LOST).await;
    let health: Value = serde_json::from_str(&health).expect("JSON");
    let mut problems = health["problems"].as_array().into_iter().flatten();
    let warning = problems.find(|problem| problem.to_string().contains(LOST));
    warning.expect("the warning").clone()
}

/// Runs the command that a warning prints, and returns the ids of the transactions that it lists.
fn list_lost(machine: &Machine<'_>, warning: &Value) -> BTreeSet<String> {
    let command = warning["remedy"].as_str().expect("a command");
    let listed = machine.types(&format!("{command} --json")).json();
    let transactions = listed["transactions"].as_array().into_iter().flatten();
    let ids = transactions.filter_map(|transaction| transaction["id"].as_str());
    ids.map(str::to_owned).collect()
}

/// Has a standby miss two commits that the collection gets, and promotes it. Returns their ids.
async fn lose_commits(
    machine: &Machine<'_>,
    primary: &Server,
    standby: &Server,
    address: &Proxy,
) -> BTreeSet<String> {
    insert(primary, 101);
    wait_for_replay(primary, standby).await;
    standby.stop();
    let lost = [102, 103].map(|id| insert(primary, id));
    wait_for_point(machine).await;
    primary.kill();
    standby.launch();
    promote(standby, address);
    insert(standby, 104);
    lost.into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: a rare corner"]
async fn the_commits_that_a_promoted_standby_lacks_are_listed() {
    let shop = ShopServer::new(ORDERS);
    let standby = Server::standby_of(&shop.server);
    let address = Proxy::start(shop.server.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, "");

    let lost = lose_commits(&machine, &shop.server, &standby, &address).await;
    let warning = wait_for_warning(&machine).await;
    assert_eq!(list_lost(&machine, &warning), lost);
    let numbers = lost.into_iter().collect::<Vec<_>>().join(",");
    let undo = format!("holdfast undo '{collection}' --transaction {numbers} --yes");
    machine.expect(&undo, 4, "has lost the commits from");
    let id = warning["id"].as_str().expect("an id");
    let acknowledge = format!("holdfast health --acknowledge {id} --until 1d");
    machine.expect(&acknowledge, 0, LOST);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_failover_that_loses_nothing_has_no_such_warning() {
    let shop = ShopServer::new(ORDERS);
    let standby = Server::standby_of(&shop.server);
    let address = Proxy::start(shop.server.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, "");
    insert(&shop.server, 101);
    wait_for_replay(&shop.server, &standby).await;

    // The collection has WAL that the standby lacks, but none of this database.
    standby.stop();
    shop.server.psql("postgres", "CREATE TABLE elsewhere ()");
    wait_for_point(&machine).await;
    shop.server.kill();
    standby.launch();
    promote(&standby, &address);
    eventually("there is a new chain", || async {
        (machine.list_chains().len() == 2).then_some(())
    })
    .await;
    wait_for_text(&machine, "holdfast health", "all is well").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn lost_commits_are_listed_although_the_chain_continues() {
    let primary = ShopServer::with(Options::of(Version::V17), ORDERS).server;
    let slot = "SELECT pg_create_physical_replication_slot('standby', true)";
    primary.psql("postgres", slot);
    let options = Options::of(Version::V17)
        .set("primary_conninfo", &primary.dsn("postgres"))
        .set("primary_slot_name", "standby")
        .set("hot_standby_feedback", "on")
        .set("sync_replication_slots", "on");
    let standby = Server::copied_standby(&primary, options);
    let address = Proxy::start(primary.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, &newest_tools());
    // The standby keeps its copy once the slot has passed the standby's own oldest position.
    eventually("the standby has the slot", || async {
        let advance = "SELECT pg_current_xact_id(), pg_log_standby_snapshot()";
        primary.psql("postgres", advance);
        // A reload ends the pause of the process that synchronises.
        standby.psql("postgres", "SELECT pg_reload_conf()");
        let copies = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary";
        (standby.psql("postgres", copies) == "1").then_some(())
    })
    .await;

    let lost = lose_commits(&machine, &primary, &standby, &address).await;
    let warning = wait_for_warning(&machine).await;
    wait_for_point(&machine).await;
    assert_eq!(machine.list_chains().len(), 1);
    assert_eq!(list_lost(&machine, &warning), lost);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_restore_to_an_earlier_time_is_named_as_the_cause_of_a_loss() {
    let shop = ShopServer::with(Options::default().set("wal_keep_size", "1GB"), ORDERS);
    let base = ColdCopy::of(&shop.server);
    let address = Proxy::start(shop.server.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, "");
    insert(&shop.server, 101);
    let earlier = shop.sql("SELECT pg_current_wal_insert_lsn()");
    let many = shop.sql(
        "WITH new AS (INSERT INTO orders SELECT generate_series(1000, 6000)) SELECT txid_current()",
    );
    machine.types("holdfast schedule run shop").assert_ok();
    wait_for_text(&machine, "holdfast backups show $C", "incremental").await;
    let last = insert(&shop.server, 102);
    wait_for_point(&machine).await;

    let restored = base.recovered_to(&shop.server, &earlier);
    address.lead_to(restored.port());
    address.cut();
    let warning = wait_for_warning(&machine).await;
    assert_eq!(list_lost(&machine, &warning), [many, last].into());
    let cause = "the server went back to an earlier time; the last state before is ";
    let health = wait_for_text(&machine, "holdfast health", cause).await;
    let (_, advice) = health.split_once(cause).expect("the cause");
    let options: Vec<&str> = advice.split_whitespace().take(4).collect();
    let restore = format!(
        "holdfast restore --database shop --new-db-name back {}",
        options.join(" ")
    );
    machine.types(&restore);
    assert_eq!(restored.psql("back", "SELECT count(*) FROM orders"), "5103");
}
