//! The store loses objects. Protection heals by itself, and the report keeps the loss.

use holdfast_tests::{ShopServer, TestDirectory, list_files, wait_until};
use std::path::PathBuf;
use std::time::Duration;

use super::machine::Machine;
use crate::fake_clock::FakeClock;

const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY, note text);
    INSERT INTO orders (note) SELECT md5(n::text) FROM generate_series(1, 20000) n";

/// The segment of these rows is too large for a pack.
const MORE_ORDERS: &str =
    "INSERT INTO orders (note) SELECT md5(random()::text) FROM generate_series(1, 20000)";

/// Returns the largest object of a chain that has an ending.
fn find_largest(collection: &str, chain: &str, ending: &str) -> PathBuf {
    let is_meant = |file: &PathBuf| {
        let name = file.to_string_lossy();
        name.contains(chain.trim_matches('"')) && name.ends_with(ending)
    };
    let files = list_files(collection).into_iter().filter(is_meant);
    files
        .max_by_key(|file| file.metadata().map(|meta| meta.len()).ok())
        .expect("an object")
}

fn wait_for_new_chain(machine: &Machine<'_>, chains: usize) {
    wait_until("a full follows", || machine.list_chains().len() == chains);
    machine.wait_until_well();
}

#[test]
fn a_lost_or_truncated_segment_starts_a_new_chain() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    for chains in 1..=2 {
        shop.sql(MORE_ORDERS);
        machine
            .types(&format!("holdfast point add p{chains}"))
            .assert_ok();
        let segment = find_largest(&collection, &machine.list_chains()[chains - 1], ".hfl");
        match chains {
            1 => std::fs::remove_file(segment),
            _ => std::fs::write(segment, "cut"),
        }
        .expect("the damage");
        shop.sql("INSERT INTO orders DEFAULT VALUES");
        let rows = shop.sql("SELECT count(*) FROM orders");
        // Until the loss is mended, the answer is right or is refused.
        let early = machine.query_newest("SELECT count(*) FROM orders");
        assert!(
            early.stdout.trim() == rows || early.stdout.is_empty(),
            "{early:?}"
        );
        wait_for_new_chain(&machine, chains + 1);
        assert_eq!(
            machine
                .query_newest("SELECT count(*) FROM orders")
                .stdout
                .trim(),
            rows
        );
    }
    wait_until("the report has both losses", || {
        machine
            .types("holdfast backups report shop")
            .stdout
            .matches("lost objects:")
            .count()
            == 2
    });
}

#[test]
#[ignore = "long: a rare corner"]
fn a_lost_segment_of_a_database_that_has_not_changed_starts_a_new_chain() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    // Another database makes the server's log advance.
    let advance = |name: &str| {
        shop.server
            .psql("postgres", &format!("CREATE TABLE {name} ()"));
        machine
            .types(&format!("holdfast point add {name}"))
            .assert_ok();
    };
    advance("one");
    let mut early = list_files(&collection);
    early.retain(|file| file.extension().is_some_and(|ending| ending == "hfl"));
    for name in ["two", "three", "four"] {
        advance(name);
    }
    for segment in early {
        std::fs::remove_file(segment).expect("the damage");
    }
    wait_for_new_chain(&machine, 2);
}

#[test]
#[ignore = "long: a rare corner"]
fn a_loss_that_a_follower_or_a_restore_test_meets_starts_a_new_chain() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let line = machine.protect_at(&shop.server.dsn("shop"), "--recovery-point 1s");
    machine.expect(&line, 0, "shop is protected");
    // An earlier verification says nothing about a later loss.
    machine.types("holdfast verify shop").assert_ok();
    machine
        .types("holdfast backup shop INTO $C --append && rm -r $C/incrementals")
        .assert_ok();
    machine.lose_power();
    machine.types("holdfast protect --data-dir one").assert_ok();
    wait_for_new_chain(&machine, 2);

    std::fs::remove_file(find_largest(&collection, &machine.list_chains()[1], ".hft"))
        .expect("the damage");
    let alone = format!(
        "HOLDFAST_COORDINATOR= holdfast restore $C --passphrase-file holdfast-shop.passphrase --to {}",
        shop.server.dsn("copy")
    );
    machine.expect(&alone, 6, "`holdfast verify` finds all damaged objects");
    machine.types("holdfast schedule prove shop");
    wait_until("a full follows", || machine.list_chains().len() == 3);

    // A follower that starts reads the newest layer's catalog.
    wait_until("the new chain is followed", || {
        machine.types("holdfast point add third").code == 0
    });
    let third = machine.list_chains()[2].replace('"', "");
    machine.lose_power();
    let cut = format!("find $C -path '*{third}*' -name '*.hfc' -exec truncate -s 50 {{}} +");
    machine.types(&format!("{cut} && holdfast protect --data-dir one"));
    wait_until("a full follows", || machine.list_chains().len() == 4);
    wait_until("the report has all losses", || {
        let report = machine.types("holdfast backups report shop").stdout;
        report.matches("lost objects:").count() == 3
    });
}

#[test]
fn a_lost_object_of_the_full_is_found_within_a_day() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let clock = FakeClock::create(home.path("clock").into());
    machine.set_variables(&clock.list_variables());
    let line = machine.protect_at(
        &shop.server.dsn("shop"),
        "--recovery-point none --prove never",
    );
    machine.expect(&line, 0, "shop is protected");
    machine
        .types("holdfast schedule update shop --recurring @yearly")
        .assert_ok();
    std::fs::remove_file(find_largest(&collection, &machine.list_chains()[0], ""))
        .expect("the damage");

    clock.set_offset(Duration::from_hours(13));
    wait_until("a full follows", || machine.list_chains().len() == 2);
    let jobs = machine.types("holdfast job list --all").stdout;
    assert!(
        jobs.lines()
            .any(|job| job.contains("VERIFY") && job.contains("failed")),
        "{jobs}"
    );
    wait_until("the rows are back", || {
        machine
            .query_newest("SELECT count(*) FROM orders")
            .stdout
            .trim()
            == "20000"
    });
}

#[test]
fn the_report_has_the_promise_each_outage_and_each_reader() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    machine.expect(
        "holdfast backups report shop",
        0,
        "database shop of source shop",
    );
    wait_until("the promise is recorded", || {
        machine
            .types("holdfast backups report shop")
            .stdout
            .contains("no miss is recorded")
    });
    machine.query_newest("TABLE orders").assert_ok();
    machine
        .types(&format!(
            "USER=ada holdfast restore shop --to {}",
            shop.server.dsn("copy")
        ))
        .assert_ok();

    machine.lose_power();
    // Longer than the recovery point and its grace.
    std::thread::sleep(Duration::from_secs(33));
    machine.types("holdfast protect --data-dir one").assert_ok();
    wait_until("the outage is recorded", || {
        machine
            .types("holdfast backups report shop")
            .stdout
            .contains("missed in 1 period")
    });

    machine.lose_power();
    let alone = "HOLDFAST_COORDINATOR= holdfast backups report $C --local";
    machine.expect(alone, 0, "the names are encrypted");
    let report = machine.types(&format!(
        "{alone} --passphrase-file holdfast-shop.passphrase"
    ));
    for fact in [
        "database shop of source shop",
        "AES-256-GCM, for all backups",
        "a recovery point of 1 s",
        "retention 14d and 6 monthly",
        "unprotected:   from ",
        " export ",
        " restore ",
    ] {
        assert!(report.stdout.contains(fact), "{fact}: {report:?}");
    }
    assert_eq!(
        machine.types("grep -rl shop $C/metadata/protection").stdout,
        ""
    );
}
