//! The limits of `holdfast protect`, and the samples that it tests of a large database.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{TestDirectory, wait_until};

use super::Machine;

const SHOP: &str = "CREATE TABLE orders (id int PRIMARY KEY, note text) PARTITION BY RANGE (id);
    CREATE TABLE all_orders PARTITION OF orders DEFAULT;
    CREATE TABLE refunds (id int PRIMARY KEY REFERENCES orders)";

/// Adds 1.3 MiB, and a reference to the last row.
const GROWTH: &str = "INSERT INTO orders
        SELECT n + (SELECT count(*) FROM orders), repeat(md5(n::text), 10) FROM generate_series(1, 4000) n;
    INSERT INTO refunds SELECT max(id) FROM orders";

const NOW: &str = r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;

#[test]
#[ignore = "long"]
fn a_database_that_outgrows_the_limit_is_tested_in_rotating_samples() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", SHOP);
    server.psql("shop", GROWTH);
    let home = TestDirectory::create();
    let store = TestDirectory::create();
    let collection = store.path("shop");
    let machine = Machine::new(&home, &collection);
    let protect = |options: &str| {
        machine.protect_at(&server.dsn("shop"), &format!("--no-encryption {options}"))
    };

    let first = machine.types(&protect(
        "--max-rate-mib 50 --wal-budget-gib 2 --prove-limit-mib 2",
    ));
    first.assert_ok();
    for text in [
        "first full",
        "two free cores",
        "50.0 MiB a second",
        "exceed 2.0 MiB",
    ] {
        assert!(first.stderr.contains(text), "{text}: {first:?}");
    }
    assert!(!first.stderr.contains("only a sample"), "{first:?}");
    machine.expect(
        &protect("--max-rate-mib 60"),
        0,
        "changes to --max-rate-mib 60",
    );
    machine.expect(
        &protect("--max-rate-mib 60 --wal-budget-gib 2"),
        0,
        "nothing was changed",
    );

    server.psql("shop", GROWTH);
    let grown_at = server.psql("shop", NOW);
    let read_schedule = |kind: &str| {
        let list = machine.types("holdfast schedule list --json").json();
        let mut schedules = list["schedules"].as_array().into_iter().flatten();
        schedules
            .find(|schedule| schedule["backup_type"] == kind)
            .expect("a schedule")
            .clone()
    };
    let incremental = &read_schedule("INCREMENTAL")["id"];
    machine
        .types(&format!("holdfast schedule run {incremental}"))
        .assert_ok();
    wait_until("a backup has the new rows", || {
        read_schedule("INCREMENTAL")["newest_backup"].as_str() > Some(grown_at.as_str())
    });

    let read_result = || read_schedule("FULL")["restore_test"]["last"].clone();
    let prove = || {
        let before = read_result();
        machine.types("holdfast schedule prove shop").assert_ok();
        wait_until("the test has ended", || read_result() != before);
        let result = read_result();
        assert_eq!(result["passed"], true, "{result}");
        result
    };
    let mut rows = 0;
    for result in [prove(), prove()] {
        let contents =
            "of 2 tests; 1 table whole, 1 in part, 0 without rows; 1 foreign key left out";
        assert!(result["sample"].to_string().contains(contents), "{result}");
        assert!(result["bytes"].as_u64() <= Some(2 << 20), "{result}");
        rows += result["rows"].as_u64().expect("a number");
    }
    assert_eq!(rows, 8004, "each order once, and each refund twice");
    machine.expect("holdfast schedule show shop", 0, "only a sample");

    machine.expect(
        &protect("--prove-limit-mib 0"),
        0,
        "changes to --prove-limit-mib 0",
    );
    let whole = prove();
    assert!(
        whole["sample"].is_null() && whole["rows"] == 8002,
        "{whole}"
    );
}
