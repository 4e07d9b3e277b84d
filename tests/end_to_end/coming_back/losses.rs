//! A source that is emptied or replaced, and a chain that has lost its full.

use holdfast_tests::{ShopServer, TestDirectory, assert_ends, eventually};

use super::{back_up, expect};
use crate::protect::Machine;

const SCHEMA: &str = "CREATE TABLE orders (id int PRIMARY KEY)";
const ROWS: &str = "INSERT INTO orders SELECT generate_series(1, 5000)";

fn start_shop() -> ShopServer {
    ShopServer::new(&format!("{SCHEMA}; {ROWS}"))
}

#[test]
fn the_last_state_before_a_loss_is_kept_until_somebody_confirms_it() {
    let shop = start_shop();
    shop.types("echo a long passphrase > key").assert_ok();
    let key = "--passphrase-file key";
    back_up(&shop, key);
    shop.sql("DELETE FROM orders WHERE id > 4000");
    back_up(&shop, key);
    shop.sql("DELETE FROM orders WHERE id > 10");
    let backup = format!("holdfast backup $SERVER/shop INTO ./c {key}");
    expect(&shop, &backup, 8, "had about 4000 rows");
    expect(&shop, &backup, 8, "holdfast backups confirm");

    let expire = format!("holdfast backups expire ./c --keep-fulls 1 {key}");
    shop.types(&expire).assert_ok();
    let newest = shop.types(&format!("holdfast restore ./c --to $SERVER/newest {key}"));
    assert_ends(&newest, 4, "--accept emptied");
    let output = newest.stdout + &newest.stderr;
    let (_, rest) = output
        .split_once("the last state before is ")
        .expect("both states");
    let options: Vec<&str> = rest.split_whitespace().take(4).collect();
    let before = format!(
        "holdfast restore ./c --to $SERVER/before {} {key}",
        options.join(" ")
    );
    expect(&shop, &before, 0, "4000 rows");

    let chain = options[1];
    expect(
        &shop,
        &format!("holdfast backups pin ./c {chain} --reason audit"),
        0,
        "pinned",
    );
    expect(&shop, "holdfast backups confirm ./nowhere", 3, "nowhere");
    expect(&shop, "holdfast backups confirm ./c", 0, "confirmed: ");
    expect(&shop, "holdfast backups list ./c", 0, "audit");
    expect(&shop, &backup, 0, "succeeded");
    expect(
        &shop,
        &format!("holdfast restore ./c --to $SERVER/confirmed {key}"),
        0,
        "10 rows",
    );
}

#[test]
fn an_incremental_notices_a_truncation() {
    let shop = start_shop();
    back_up(&shop, "--start-chain");
    shop.sql("UPDATE orders SET id = -id");
    back_up(&shop, "--append");
    shop.sql("TRUNCATE orders");
    expect(
        &shop,
        "holdfast backup $SERVER/shop INTO ./c --append",
        8,
        "database shop had about 5000 rows",
    );
}

#[tokio::test]
#[ignore = "long"]
async fn another_database_in_the_place_of_a_protected_one_is_an_alarm() {
    let shop = start_shop();
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let options = "--recovery-point 1s --no-encryption --prove never";
    machine.expect(
        &machine.protect_at(&shop.server.dsn("shop"), options),
        0,
        "shop is protected",
    );
    eventually("the database is dropped", || async {
        let evict = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots";
        shop.server.psql("postgres", evict);
        shop.server
            .try_psql("postgres", "DROP DATABASE shop WITH (FORCE)")
            .ok()
    })
    .await;
    shop.server.psql("postgres", "CREATE DATABASE shop");
    shop.sql(SCHEMA);
    machine.take_full();

    let alarm = "source shop was emptied or replaced";
    machine.expect("holdfast health", 8, alarm);
    let restore = "holdfast restore --database shop --new-db-name back";
    machine.expect(restore, 4, "the last state before is --subdir");
    machine.expect("holdfast backups confirm", 0, "confirmed: ");
    let health = machine.types("holdfast health");
    assert!(!health.stdout.contains(alarm), "{health:?}");
}

#[test]
fn a_chain_without_its_full_is_not_offered_and_expires() {
    let shop = start_shop();
    back_up(&shop, "--start-chain");
    shop.sql("INSERT INTO orders VALUES (0)");
    back_up(&shop, "--append");
    let old = shop.types("cd c; echo 2*/*/*").stdout;
    let old = old.trim();
    back_up(&shop, "");
    shop.types(&format!("find c/{old} -type f -delete"))
        .assert_ok();

    let listed = shop.types("holdfast backups list ./c");
    assert!(
        !listed.stdout.contains(old) && listed.stderr.contains(old),
        "{listed:?}"
    );
    expect(&shop, "holdfast backups expire ./c --keep-fulls 1", 0, old);
    let listed = shop.types("holdfast backups list ./c");
    assert!(!listed.stderr.contains(old), "{listed:?}");
    assert_eq!(shop.types("find c/incrementals -type f").stdout, "");
    expect(
        &shop,
        "holdfast restore ./c --to $SERVER/back",
        0,
        "5001 rows",
    );
}

#[tokio::test]
#[ignore = "long"]
async fn the_last_state_before_a_loss_includes_the_collected_log() {
    let shop = start_shop();
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let server = shop.server.dsn("postgres");
    let options = "--name shop --recovery-point 1s --no-encryption --prove never";
    machine.expect(
        &machine.protect_at(&shop.server.dsn("shop"), options),
        0,
        "shop is protected",
    );
    shop.sql("INSERT INTO orders SELECT generate_series(5001, 8000)");
    machine.expect("holdfast point add filled", 0, "filled");
    let accident = shop.sql("BEGIN; TRUNCATE orders; SELECT pg_current_xact_id(); COMMIT");
    machine.types("holdfast schedule run shop").assert_ok();
    let advice = "restore --as-of before:TRANSACTION";
    eventually(advice, || async {
        machine
            .types("holdfast health")
            .stdout
            .contains(advice)
            .then_some(())
    })
    .await;

    let restore = format!(
        "HOLDFAST_COORDINATOR= holdfast restore $C --to {server} --database shop --new-db-name"
    );
    machine.expect(
        &format!("{restore} before --as-of before:{accident}"),
        0,
        "8000 rows",
    );
    machine.expect(
        &format!("{restore} empty --as-of after:{accident}"),
        0,
        "it follows a loss",
    );
    let chain = &machine.list_chains()[0];
    machine.expect(
        &format!("{restore} after --subdir {chain} --as-of latest"),
        4,
        "nobody has confirmed",
    );
}
