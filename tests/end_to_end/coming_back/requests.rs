//! Restores of less than a database, side by side, and after a kill.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, ShopServer, eventually};

use super::{back_up, expect};

const EVENTS: &str = "CREATE TABLE users (id int PRIMARY KEY);
    CREATE TABLE events (id serial, month int, author int REFERENCES users, PRIMARY KEY (id, month)) PARTITION BY LIST (month);
    CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1);
    CREATE TABLE events_2 PARTITION OF events FOR VALUES IN (2);
    INSERT INTO users VALUES (1);
    INSERT INTO events (month, author) SELECT 1 + n % 2, 1 FROM generate_series(1, 10) n";

const COUNTS: &str = "SELECT count(*), (SELECT count(*) FROM events) FROM users";

#[test]
fn a_table_keeps_its_definition_without_its_rows() {
    let shop = ShopServer::new(EVENTS);
    back_up(&shop, "");
    expect(
        &shop,
        "holdfast restore ./c --to $SERVER/light --exclude-table-data events",
        0,
        "succeeded",
    );
    assert_eq!(shop.server.psql("light", COUNTS), "1|0");

    let backup = "holdfast backup $SERVER/shop INTO ./light";
    expect(
        &shop,
        &format!("{backup} --start-chain --exclude-table-data events"),
        0,
        "succeeded",
    );
    shop.sql("INSERT INTO users VALUES (2); INSERT INTO events (month) VALUES (1)");
    expect(&shop, &format!("{backup} --append"), 0, "succeeded");
    expect(
        &shop,
        "holdfast restore ./light --to $SERVER/later",
        0,
        "succeeded",
    );
    assert_eq!(shop.server.psql("later", COUNTS), "2|0");
    let next = "INSERT INTO events (month) VALUES (2) RETURNING id";
    assert_eq!(shop.server.psql("later", next), "12");
}

#[test]
fn a_dropped_partition_comes_back_by_its_name() {
    let shop = ShopServer::new(EVENTS);
    back_up(&shop, "");
    shop.sql("DROP TABLE events_1");
    let restore = "holdfast restore ./c --to $SERVER/shop --table events_1";
    expect(&shop, restore, 0, "attached to its partitioned table again");
    assert_eq!(shop.sql(COUNTS), "1|10");

    shop.sql("DROP TABLE events_1; CREATE TABLE successor PARTITION OF events FOR VALUES IN (1)");
    expect(
        &shop,
        restore,
        8,
        "is not attached to its partitioned table",
    );
    assert_eq!(shop.sql("SELECT count(*) FROM events_1"), "5");
}

#[test]
#[ignore = "long"]
fn restores_that_need_the_same_role_run_side_by_side() {
    let shop = ShopServer::new(&format!(
        "{EVENTS}; CREATE ROLE app; ALTER TABLE users OWNER TO app"
    ));
    back_up(&shop, "");
    let spare = Server::start(Options::default());
    let restore = format!("$HOLDFAST_BIN restore ./c --to {}", spare.dsn("copy_{}"));
    expect(
        &shop,
        &format!("seq 4 | xargs -P 4 -I{{}} {restore}"),
        0,
        "succeeded",
    );
    assert_eq!(spare.psql("copy_4", COUNTS), "1|10");
}

#[tokio::test]
#[ignore = "long"]
async fn a_killed_restore_of_the_newest_backup_does_not_continue_with_an_older_one() {
    let shop = ShopServer::new(
        "CREATE TABLE slow (id int);
         CREATE FUNCTION wait_in_copy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
             WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(600); END LOOP;
             RETURN $1;
         END $$;
         CREATE INDEX ON slow (wait_in_copy(id));
         INSERT INTO slow VALUES (1)",
    );
    back_up(&shop, "");
    shop.sql("CREATE ROLE barrier");
    let (collection, state) = (shop.directory.path("c"), shop.directory.path("state"));
    let line = format!(
        "restore {collection} --to {} --state-dir {state}",
        shop.server.dsn("copy")
    );
    let words = line.split(' ').map(str::to_owned).collect();
    let mut restore = Process::start("restore", shop.directory.root(), words);
    let sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    eventually("the restore builds the index", || async {
        (shop.sql(&format!("SELECT count(*) {sleeping}")) == "1").then_some(())
    })
    .await;
    restore.kill();
    shop.sql(&format!(
        "DROP ROLE barrier; SELECT pg_terminate_backend(pid) {sleeping}"
    ));

    shop.sql("INSERT INTO slow VALUES (2)");
    back_up(&shop, "");
    expect(
        &shop,
        &format!("holdfast {line}"),
        0,
        "rolling back the unfinished job",
    );
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM slow"), "2");
}
