//! Without a cluster and without a follower: encrypted layers with revision history have the changes.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::type_line;

use super::{SHOP, assert_refused, numbered, select_all};

#[test]
fn an_accident_is_found_in_a_layer_and_undone() {
    let server = Server::start(Options::default());
    let database = server.create_database("shop");
    let psql = |sql: &str| server.psql(&database, sql);
    psql(SHOP);
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("key"), "a long passphrase").expect("a file");
    let holdfast = |line: &str| {
        type_line(
            directory.path(),
            &format!("holdfast {line} --passphrase-file key"),
        )
    };
    let to = server.dsn(&database);
    holdfast(&format!("backup {to} INTO ./shop --start-chain")).assert_ok();

    let good = "UPDATE sales SET state = 'paid' WHERE customer = 15";
    let all = select_all(&["customers", "sales"]);
    let expected = psql(&format!("BEGIN; {good}; {all} ROLLBACK"));
    let accident = psql(&numbered(
        "DELETE FROM customers WHERE id <= 10; UPDATE customers SET name = 'x'",
    ));
    psql(good);
    let undo = format!("undo ./shop --transaction {accident} --to {to} --yes");
    assert_refused(&holdfast(&undo), "revision history");
    holdfast(&format!(
        "backup {to} INTO ./shop --append --revision-history"
    ))
    .assert_ok();

    assert_refused(
        &type_line(directory.path(), "holdfast changes ./shop"),
        "encrypted",
    );
    let listed = holdfast("changes ./shop --kind delete --json").json();
    assert_eq!(listed["transactions"][0]["id"], *accident, "{listed}");
    let row = holdfast("changes ./shop --table customers --key id=15");
    assert!(
        row.stdout.contains("name: c15 → x"),
        "{}{}",
        row.stdout,
        row.stderr
    );
    holdfast(&undo).assert_ok();
    assert_eq!(psql(&all), expected);
}
