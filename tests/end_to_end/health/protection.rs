//! "All is well" is proved by a recent restorable time, and protection comes back by itself.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{ShopServer, TestDirectory, assert_ends, eventually, wait_for_sql};
use serde_json::Value;
use std::time::Duration;

use crate::fake_clock::FakeClock;
use crate::protect::Machine;

const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY);
    INSERT INTO orders SELECT generate_series(-2000, -1)";

async fn wait_until_well(machine: &Machine<'_>) {
    eventually("all is well", || async {
        (machine.types("holdfast health").code == 0).then_some(())
    })
    .await;
}

/// Waits for a problem with this text, and returns its remedy.
async fn wait_for_problem(machine: &Machine<'_>, text: &str) -> String {
    eventually(text, || async {
        let health = machine.types("holdfast health --json");
        let health: Value = serde_json::from_str(&health.stdout).ok()?;
        let mut problems = health["problems"].as_array()?.iter();
        let problem = problems.find(|problem| problem["what"].to_string().contains(text))?;
        problem["remedy"].as_str().map(str::to_owned)
    })
    .await
}

/// Runs the command with which a remedy ends.
fn run_remedy(machine: &Machine<'_>, remedy: &str) {
    let start = remedy.rfind("holdfast ").expect("a command");
    machine.types(&remedy[start..]).assert_ok();
}

/// Drops the replication slots, as a failover does that does not keep them.
async fn drop_slots(shop: &ShopServer) {
    eventually("the slots are dropped", || async {
        let drop = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots;
            SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
        shop.server.try_psql("shop", drop).ok()
    })
    .await;
}

#[tokio::test]
async fn protection_comes_back_after_each_mishap_and_is_not_claimed_before() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let options = "--recovery-point 3s --no-encryption --prove never";
    let protect = machine.protect_at(&shop.server.dsn("shop"), options);
    machine.expect(&protect, 0, "shop is protected");
    machine.expect("holdfast sql 'SHOW HEALTH'", 0, "all is well");

    // Each front end shows a missed recovery point, and the remedy works.
    let follower = "$(holdfast job list | awk '$2 == \"FOLLOW\" { print $1 }')";
    let pause = format!("holdfast job pause {follower}");
    machine.types(&pause).assert_ok();
    let remedy = wait_for_problem(&machine, "are not backed up").await;
    let exposed = "SELECT database_name FROM [SHOW PROTECTION] WHERE state <> 'protected'";
    machine.expect(&format!("holdfast sql \"{exposed}\""), 0, "shop");
    run_remedy(&machine, &remedy);
    wait_until_well(&machine).await;

    // An address without a database keeps the stored one, so the next backups work.
    let server = format!("postgres://postgres@127.0.0.1:{}", shop.server.port());
    let update = format!("holdfast source update shop {server}");
    machine.types(&update).assert_ok();
    machine.expect("holdfast source list", 0, &format!("{server}/shop"));

    // The second loss of the slots comes before the new chain has an incremental.
    for _ in 0..2 {
        let chains = machine.list_chains().len();
        drop_slots(&shop).await;
        shop.sql("INSERT INTO orders DEFAULT VALUES");
        eventually("there is a new chain", || async {
            (machine.list_chains().len() > chains).then_some(())
        })
        .await;
        wait_until_well(&machine).await;
    }

    // A database that is dropped and restored needs no confirmation.
    eventually("the database is dropped", || async {
        let drop = "DROP DATABASE shop WITH (FORCE)";
        shop.server.try_psql("postgres", drop).ok()
    })
    .await;
    let restore = "holdfast restore --database shop --as-of latest";
    machine.types(restore).assert_ok();
    assert_eq!(shop.sql("SELECT count(*) FROM orders"), "2002");
    shop.sql("INSERT INTO orders DEFAULT VALUES");
    let written = shop.now();
    eventually("the restored database is protected", || async {
        let health = machine.types("holdfast health --json");
        let view: Value = serde_json::from_str(&health.stdout).ok()?;
        let until = view["databases"][0]["restorable_until"].as_str()?;
        (health.code == 0 && written < until.parse().ok()?).then_some(())
    })
    .await;
    let copy = format!("{restore} --new-db-name copy");
    machine.types(&copy).assert_ok();
    let rows = shop.server.psql("copy", "SELECT count(*) FROM orders");
    assert_eq!(rows, "2003");
}

#[tokio::test]
#[ignore = "long: a rare corner"]
async fn a_new_chain_starts_when_the_servers_clock_is_set_back() {
    let home = TestDirectory::create();
    let clock = FakeClock::create(home.root().join("clock"));
    clock.set_offset(Duration::from_secs(3600));
    let server_options = Options {
        environment: clock.list_variables(),
        ..Options::default()
    };
    let shop = ShopServer::with(server_options, ORDERS);
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let options = "--recovery-point 3s --no-encryption --prove never";
    let protect = machine.protect_at(&shop.server.dsn("shop"), options);
    machine.expect(&protect, 0, "shop is protected");

    clock.set_offset(Duration::ZERO);
    eventually("there is a new chain", || async {
        (machine.list_chains().len() > 1).then_some(())
    })
    .await;
    shop.sql("INSERT INTO orders DEFAULT VALUES");
    let written = shop.now();
    eventually("the new row is protected", || async {
        let health = machine.types("holdfast health --json");
        let view: Value = serde_json::from_str(&health.stdout).ok()?;
        let until = view["databases"][0]["restorable_until"].as_str()?;
        let until = until.parse().ok()?;
        (health.code == 0 && written < until && until < shop.now()).then_some(())
    })
    .await;
    let restore = "holdfast restore --database shop --as-of latest --new-db-name copy";
    machine.types(restore).assert_ok();
    let rows = shop.server.psql("copy", "SELECT count(*) FROM orders");
    assert_eq!(rows, "2001");
}

#[tokio::test]
async fn a_standby_that_lags_is_a_warning_until_it_has_caught_up() {
    // The source and the cluster share a clock, so that minutes can pass at once.
    let home = TestDirectory::create();
    let clock = FakeClock::create(home.root().join("clock"));
    let server_options = Options {
        environment: clock.list_variables(),
        ..Options::default()
    };
    let shop = ShopServer::with(server_options, ORDERS);
    let spare = Server::start(Options::default());
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    machine.set_variables(&clock.list_variables());
    let options = format!(
        "--recovery-point 2s --no-encryption --prove never --standby {}",
        spare.dsn("shop")
    );
    let protect = machine.protect_at(&shop.server.dsn("shop"), &options);
    machine.types(&protect).assert_ok();
    shop.sql("INSERT INTO orders VALUES (1)");
    wait_for_sql(&spare, "shop", "max(id) = 1 FROM orders").await;

    let follower = "$(holdfast job list | awk '$2 == \"FOLLOW\" { print $1 }')";
    let pause = format!("holdfast job pause {follower}");
    machine.types(&pause).assert_ok();
    eventually("the follower is paused", || async {
        let jobs = machine.types("holdfast job list").stdout;
        jobs.contains("paused").then_some(())
    })
    .await;
    clock.set_offset(Duration::from_secs(300));
    shop.sql("INSERT INTO orders VALUES (2)");
    let is_behind = || {
        let health = machine.types("holdfast health --json");
        let view: Value = serde_json::from_str(&health.stdout).ok()?;
        let mut problems = view["problems"].as_array().into_iter().flatten();
        Some(problems.any(|problem| {
            let what = problem["what"].to_string();
            what.contains("standby shop on source shop_standby is ") && what.contains(" s behind")
        }))
    };
    eventually("the lag is reported", || async {
        is_behind()?.then_some(())
    })
    .await;

    let resume = format!("holdfast job resume {follower}");
    machine.types(&resume).assert_ok();
    wait_for_sql(&spare, "shop", "max(id) = 2 FROM orders").await;
    eventually("the warning has ended", || async {
        shop.sql("UPDATE orders SET id = id WHERE id = 2");
        (!is_behind()?).then_some(())
    })
    .await;
}

#[test]
fn a_backup_after_one_with_a_wrong_date_is_the_newest() {
    let shop = ShopServer::new(ORDERS);
    let a_day_ahead = "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=+1d \
        FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 \"$HOLDFAST_BIN\"";
    let backup = "backup $SERVER/shop INTO ./c";
    shop.types(&format!("{a_day_ahead} {backup}")).assert_ok();
    shop.sql("INSERT INTO orders DEFAULT VALUES");
    let second = shop.types(&format!("holdfast {backup}"));
    assert_ends(&second, 0, "a clock that was ahead");
    for (name, as_of) in [("newest", ""), ("latest", "--as-of latest")] {
        let restore = format!("holdfast restore ./c --to $SERVER/{name} {as_of}");
        shop.types(&restore).assert_ok();
        let rows = shop.server.psql(name, "SELECT count(*) FROM orders");
        assert_eq!(rows, "2001", "{name}");
    }
}
