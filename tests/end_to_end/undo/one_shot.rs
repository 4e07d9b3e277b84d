//! Without a cluster and without a follower: encrypted layers with revision history have the changes.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{ShopServer, assert_ends, type_line};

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

#[test]
fn an_undo_without_a_superuser_says_what_it_cannot_check_or_record() {
    let shop = ShopServer::new(
        "CREATE TABLE seeded (id serial PRIMARY KEY, amount int);
         INSERT INTO seeded (amount) SELECT 1 FROM generate_series(1, 5);
         DELETE FROM seeded WHERE id > 3;
         CREATE ROLE mender LOGIN;
         GRANT ALL ON seeded TO mender",
    );
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    let accident = shop.sql(&numbered(
        "DELETE FROM seeded WHERE id > 1; UPDATE seeded SET amount = 0",
    ));
    shop.sql("ALTER SEQUENCE seeded_id_seq RESTART");
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();
    let to = shop.server.dsn_as("mender", "shop");
    let plan = format!("holdfast undo ./c --transaction {accident} --to {to}");
    assert_ends(
        &shop.types(&plan),
        4,
        "sequence public.seeded_id_seq may be behind",
    );
    shop.sql("GRANT SELECT ON seeded_id_seq TO mender");
    assert_ends(
        &shop.types(&plan),
        4,
        "sequence public.seeded_id_seq stays behind",
    );
    shop.sql("GRANT USAGE ON seeded_id_seq TO mender");

    // A file in the place of the records' directory keeps even root from writing one.
    let records = shop.directory.path("c/metadata/undos");
    std::fs::write(&records, "").expect("a file");
    let undo = format!("{plan} --yes");
    assert_ends(&shop.types(&undo), 0, "has no record of this undo");
    assert_eq!(shop.sql("SELECT nextval('seeded_id_seq')"), "6");
    assert_ends(&shop.types(&undo), 4, "--accept conflicts:public.seeded");
    std::fs::remove_file(records).expect("the file is removed");
    shop.types(&format!("{undo} --on-conflict overwrite"))
        .assert_ok();
    assert_ends(&shop.types(&undo), 0, "nothing to undo");
}

#[test]
#[ignore = "long: 25 s"]
fn a_list_of_changes_gives_up_on_a_silent_store() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("an address");
    let uri = format!(
        "s3://shop/c?AWS_ACCESS_KEY_ID=k&AWS_SECRET_ACCESS_KEY=s&AWS_ENDPOINT=http://{address}"
    );
    let listed = ShopServer::new("SELECT").types(&format!("holdfast changes '{uri}'"));
    assert!(
        listed.code != 0 && listed.stderr.contains("did not answer"),
        "{listed:?}"
    );
}
