//! A newcomer's day: an address as a framework prints it, the source's name in every command, and the removal.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{ShopServer, TestDirectory, assert_ends, wait_until};

use super::machine::Machine;

const ORDERS: &str = "CREATE TABLE orders AS SELECT generate_series(1, 100) AS id;
    ALTER TABLE orders ADD PRIMARY KEY (id)";

fn list_leftovers(server: &Server) -> String {
    let names =
        "SELECT slot_name FROM pg_replication_slots UNION ALL SELECT pubname FROM pg_publication";
    server.psql("shop", names)
}

fn protect(machine: &Machine<'_>, shop: &ShopServer) {
    let port = shop.server.port();
    let address =
        format!("'jdbc:postgresql://127.0.0.1:{port}/shop?user=postgres&currentSchema=x'");
    let line = machine.protect_at(&address, "--name prod --recovery-point 1s --prove never");
    machine.expect(&line, 0, "prod is protected");
}

#[test]
fn the_name_of_a_source_stands_for_its_collection() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/prod");
    let machine = Machine::new(&home, &collection);
    protect(&machine, &shop);
    let accident = shop.sql("WITH gone AS (DELETE FROM orders WHERE id < 9) SELECT txid_current()");
    let server = format!(
        "postgresql+psycopg2://postgres@127.0.0.1:{}",
        shop.server.port()
    );

    // An application's repository has folders that are named like its source and its database.
    machine.types("mkdir -p prod/metadata shop").assert_ok();
    for (line, expected) in [
        ("point add deleted prod", "deleted"),
        ("point list prod", "deleted"),
        ("backups list prod", "CHAIN"),
        ("backups show prod", "shop.public.orders"),
        ("backups pin prod LATEST --reason audit", "pinned"),
        ("backups expire prod --keep-fulls 1 --dry-run", "0 chains"),
        ("keys show prod", "passphrase"),
        ("verify prod", "succeeded"),
        ("copy prod ./backups/second", "succeeded"),
        (
            &format!("restore prod --to {server}/copy"),
            "shop as copy: 92 rows",
        ),
        (
            &format!("restore shop --as-of latest --to {server}/by_database"),
            "shop as by_database: 92 rows",
        ),
        (
            &format!("undo prod --transaction {accident} --to {server}/shop --sql -"),
            "INSERT",
        ),
        (
            &format!("undo prod --transaction {accident} --yes"),
            "8 rows written",
        ),
        ("job list", " UNDO "),
        ("restore prod --table orders", "100 rows"),
    ] {
        machine.expect(&format!("holdfast {line}"), 0, expected);
    }
    machine.expect("holdfast verify staging", 2, "holdfast source list");
    let schedules = machine.types("holdfast schedule list").stdout;
    assert_eq!(schedules.matches(" ACTIVE ").count(), 1, "{schedules}");
    let full = "$(holdfast schedule list | awk '/FULL/ { print $1 }')";
    let pause = format!("holdfast schedule pause {full}");
    machine.expect(&pause, 0, "holdfast schedule pause prod");
    machine.expect("holdfast schedule list", 0, "PAUSED/ACTIVE");
}

#[test]
fn commands_collect_the_commits_from_just_before_them() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let line = machine.protect_at(
        &shop.server.dsn("shop"),
        "--recovery-point 1min --prove never",
    );
    machine.expect(&line, 0, "shop is protected");

    shop.sql("ALTER TABLE orders ADD note text DEFAULT 'new'; DELETE FROM orders WHERE id > 7");
    let restore = format!("holdfast restore shop --to {}", shop.server.dsn("copy"));
    machine.expect(&restore, 0, "shop as copy: 7 rows");
    assert_eq!(
        shop.server.psql("copy", "SELECT max(note) FROM orders"),
        "new"
    );

    shop.sql("UPDATE orders SET note = 'wrong'");
    machine.expect("holdfast changes shop --kind update", 0, "public.orders");
    machine.expect("holdfast changes shop", 0, "has the changes until");
    shop.sql("UPDATE orders SET note = 'worse' WHERE id = 1");
    machine.expect(
        "holdfast changes shop --table orders --key id=1",
        0,
        "worse",
    );
    let accident = shop.sql("WITH gone AS (DELETE FROM orders WHERE id = 2) SELECT txid_current()");
    let undo = format!("holdfast undo shop --transaction {accident} --yes");
    machine.expect(&undo, 0, "1 row put back");
    machine.expect("holdfast changes shop --for orders=1", 0, "other customers");

    shop.server.stop();
    let export = "holdfast export shop -o shop.dump";
    machine.expect(export, 0, "the server does not answer");
    machine.expect(
        "holdfast unprotect shop --yes --data-dir one",
        4,
        "--server-is-lost",
    );
    shop.server.launch();
    wait_until("the follower is back", || {
        machine.types("holdfast point add back").code == 0
    });

    shop.sql("CREATE TABLE coupons (id int PRIMARY KEY); INSERT INTO coupons VALUES (1)");
    machine.expect("holdfast point add created", 0, "");
    shop.sql("INSERT INTO coupons VALUES (4711)");
    machine.expect("holdfast point add written", 0, "");

    // The restore runs outside the cluster, which alone knows that its follower is paused.
    let follower = "$(holdfast job list | awk '$2 == \"FOLLOW\" { print $1 }')";
    machine.expect(
        &format!("holdfast job pause --wait {follower}"),
        0,
        "paused",
    );
    // The server's log shows no row of a migration.
    shop.sql("ALTER TABLE orders ADD stage text DEFAULT 'migrated'");
    let migrated = "holdfast query shop --table orders 'SELECT max(stage) FROM orders'";
    machine.expect(migrated, 0, "migrated");
    shop.sql("DROP TABLE coupons");
    let dropped = "holdfast query shop --table coupons 'SELECT max(id) FROM coupons'";
    machine.expect(dropped, 0, "4711");
    shop.sql("DELETE FROM orders WHERE id > 3");
    let restore = format!("holdfast restore shop --to {}", shop.server.dsn("stale"));
    for line in [
        restore.as_str(),
        "holdfast unprotect --all --yes --data-dir one",
    ] {
        machine.expect(line, 4, "holdfast job resume");
    }
    machine.expect(&format!("holdfast job resume {follower}"), 0, "");
    let key = "--passphrase-file ";
    machine.expect("holdfast unprotect --all --yes --data-dir one", 0, key);
    let restore = format!(
        "holdfast restore $C --to {} {key} holdfast-shop.passphrase",
        shop.server.dsn("last")
    );
    machine.expect(&restore, 0, "shop as last: 3 rows");
}

#[test]
#[ignore = "long: a rare corner"]
fn the_commits_of_a_restored_database_are_not_taken_for_those_of_the_dropped_one() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let line = machine.protect_at(&shop.server.dsn("shop"), "--prove never");
    machine.expect(&line, 0, "shop is protected");
    shop.server.psql("postgres", "DROP DATABASE shop (FORCE)");
    machine.expect("holdfast restore --database shop", 0, "100 rows");
    shop.sql("INSERT INTO orders VALUES (777)");

    // An automatic backup may have the new database already.
    let query = machine.types("holdfast query shop 'SELECT max(id) FROM orders'");
    let is_refused = query.code == 4 && query.stderr.contains("no backup has yet");
    assert!(is_refused || query.stdout.contains("777"), "{query:?}");

    machine.expect("holdfast unprotect --all --yes --data-dir one", 0, "");
    let restore = format!(
        "holdfast restore $C --to {} --passphrase-file holdfast-shop.passphrase",
        shop.server.dsn("last")
    );
    machine.expect(&restore, 0, "shop as last: 101 rows");
}

#[test]
fn a_restore_elsewhere_starts_the_stopped_cluster_and_a_replacement_is_the_newest_state() {
    let [shop, spare] = [(); 2].map(|()| ShopServer::new(ORDERS));
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let address = shop.server.dsn("shop");
    let line = machine.protect_at(&address, "--no-encryption --prove never");
    machine.expect(&line, 0, "shop is protected");
    machine.lose_power();
    shop.sql("INSERT INTO orders VALUES (777)");
    let restore = format!("holdfast restore $C --to {}", spare.server.dsn("copy"));
    machine.expect(&restore, 0, "101 rows");

    let replace = format!("holdfast restore $C --to {address} --replace");
    machine.expect(&replace, 0, "101 rows");
    machine.take_full();
    machine.expect("holdfast health", 8, "emptied or replaced");
    machine.expect("holdfast export shop -o shop.dump", 0, "exported");

    // Another server takes the source's place. An automatic backup may have it already.
    spare.sql("INSERT INTO orders VALUES (888)");
    let update = format!("holdfast source update shop {}", spare.server.dsn("shop"));
    machine.types(&update).assert_ok();
    let query = machine.types("holdfast query shop 'SELECT max(id) FROM orders'");
    assert!(query.code == 4 || query.stdout.contains("888"), "{query:?}");
}

#[test]
fn the_leader_tells_its_follower_of_a_request_for_a_point() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let variable = ["HOLDFAST_FAIL_POINT", "looks-only-when-told"].map(String::from);
    machine.set_variables(&[variable.into()]);
    machine.protect_quickly(&shop.server, "");
    // The first may be found when the follower hears of its layer.
    for name in ["first", "second", "third"] {
        machine.expect(&format!("holdfast point add {name}"), 0, name);
    }
}

#[test]
fn after_a_change_of_keys_no_message_names_a_passphrase_that_does_not_open() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    let longer = machine.protect_at(&shop.server.dsn("shop"), "--keep 30d --dry-run");
    machine.expect(&longer, 0, "would change to --keep 30d");
    let removal = "holdfast unprotect shop --dry-run --data-dir one";
    machine.expect(removal, 0, "holdfast-shop.passphrase");

    let first = machine.list_chains().remove(0);
    let update = "echo 'a quite different one' >new; holdfast schedule update shop --new-passphrase-file new";
    machine.types(update).assert_ok();
    machine.take_full();
    machine.expect(removal, 0, "your passphrase or key");
    // The cluster forgets the earlier keys after the new chain's first incremental.
    machine.types("holdfast schedule run shop").assert_ok();
    let show = format!("holdfast backups show shop {first} 2>&1");
    machine.wait_for_text(&show, "may have changed since this chain began");
}

#[test]
#[ignore = "long: a rare corner"]
fn without_complete_points_the_newest_state_and_a_removal_take_a_backup() {
    let shop = ShopServer::new(&format!(
        "CREATE ROLE owner LOGIN CREATEDB REPLICATION; ALTER DATABASE shop OWNER TO owner;
        SET ROLE owner; {ORDERS}; SELECT lo_from_bytea(7000, 'old')"
    ));
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    // The role may not read pg_largeobject.
    let line = machine.protect_at(&shop.server.dsn_as("owner", "shop"), "--prove never");
    machine.expect(&line, 0, "shop is protected");
    shop.sql("SELECT lo_put(7000, 0, 'odd')");
    let query = "holdfast query shop \"SELECT encode(lo_get(7000), 'escape')\"";
    machine.expect(query, 0, "odd");

    shop.sql("SELECT lo_put(7000, 0, 'new')");
    machine.expect("holdfast unprotect --all --yes --data-dir one", 0, "");
    let restore = format!(
        "holdfast restore $C --to {} --passphrase-file holdfast-shop.passphrase",
        shop.server.dsn("last")
    );
    machine.expect(&restore, 0, "100 rows");
    let contents = "SELECT encode(lo_get(7000), 'escape')";
    assert_eq!(shop.server.psql("last", contents), "new");
}

#[test]
fn a_promotion_has_the_last_commit_and_a_standby_does_not_stop_a_removal() {
    let [shop, spare] = [(); 2].map(|()| ShopServer::new(ORDERS));
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let address = shop.server.dsn("shop");
    let line = machine.protect_at(&address, "--recovery-point 1min --prove never");
    machine.expect(&line, 0, "shop is protected");
    let elsewhere = line.replace("$C", "./elsewhere --name other");
    machine.expect(&elsewhere, 4, "external-io-allow-dir in ");

    let add = format!("holdfast source add spare {}", spare.server.dsn("postgres"));
    machine.types(&add).assert_ok();
    let standby = |verb: &str, name: &str| {
        let line = format!("holdfast standby {verb} shop --into-source spare --new-db-name {name}");
        machine.types(&line).assert_ok();
    };
    standby("add", "promoted");
    standby("add", "kept");
    shop.sql("DELETE FROM orders WHERE id > 7");
    standby("promote", "promoted --accept old-open");
    let count = "SELECT count(*) FROM orders";
    assert_eq!(spare.server.psql("promoted", count), "7");

    let removal = "holdfast unprotect --all --yes --data-dir one";
    machine.expect(removal, 0, "the standby kept on the server of spare");
    assert_eq!(list_leftovers(&shop.server), "");
}

#[test]
#[ignore = "long: a rare corner"]
fn what_was_lost_before_a_promotion_comes_back_after_it() {
    let shop = ShopServer::new(&format!(
        "{ORDERS}; CREATE TABLE reviews AS SELECT 1 AS id; CREATE TABLE schema_migrations (version text PRIMARY KEY);
        CREATE TABLE visits (id int PRIMARY KEY); INSERT INTO visits VALUES (1);
        CREATE TABLE events (id int PRIMARY KEY); INSERT INTO events SELECT generate_series(1, 2000)"
    ));
    let spare = Server::start(Options::default());
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let line = machine.protect_at(&shop.server.dsn("shop"), "--prove never");
    machine.expect(&line, 0, "shop is protected");
    let add = format!("holdfast source add spare {}", spare.dsn("postgres"));
    machine.types(&add).assert_ok();
    machine.expect("holdfast standby add shop --into-source spare", 0, "");
    let replace = "holdfast restore --database shop --into-source spare --replace";
    machine.expect(replace, 1, "it is a standby");

    // An emptied database stops the promotion before the application notices anything.
    let standby = "$(holdfast job list | awk '$2 == \"STANDBY\" { print $1 }')";
    machine.expect(&format!("holdfast job pause --wait {standby}"), 0, "paused");
    shop.sql("DELETE FROM events");
    let refused = machine.types("holdfast standby promote shop --into-source spare");
    assert_ends(&refused, 4, "--accept emptied");
    assert!(!refused.stderr.contains("open again"), "{refused:?}");
    shop.sql("INSERT INTO events SELECT generate_series(1, 2000)");

    // The new server will reach the number of the accident.
    use_numbers(&shop.server, 3000);
    let accident = shop.sql("WITH gone AS (DELETE FROM orders WHERE id < 5) SELECT txid_current()");
    shop.sql("DROP TABLE reviews");
    machine.expect("holdfast point add last", 0, "last");

    // An ORM resets the database. The application would go on in the new one.
    shop.server.psql("postgres", "DROP DATABASE shop (FORCE)");
    shop.server.psql("postgres", "CREATE DATABASE shop");
    let promote = format!(
        "holdfast standby promote shop --into-source spare --subdir {} --as-of last",
        machine.list_chains()[0]
    );
    machine.expect(&promote, 4, "another database named shop");
    shop.server.psql("postgres", "DROP DATABASE shop (FORCE)");
    machine.expect(&promote, 0, "promoted");
    wait_until("the new server is followed", || {
        machine.types("holdfast point add moved").code == 0
    });

    machine.expect("holdfast restore --table shop.public.reviews", 0, "1 row");
    spare.psql(
        "shop",
        "UPDATE orders SET id = -id; INSERT INTO schema_migrations VALUES ('1')",
    );
    use_numbers(&spare, accident.parse::<u32>().expect("a number") + 1);
    machine.expect("holdfast point add later", 0, "later");
    let undo = |id: &str| format!("holdfast undo shop --transaction {id} --other-database --yes");
    let refusal = machine.types(&undo(&accident));
    let (_, commits) = refusal
        .stderr
        .split_once(&format!("{accident}: "))
        .expect("two commits");
    let (former, _) = commits.split_once(' ').expect("a commit");
    machine.expect(&undo(former), 4, "--accept migration:");
}

/// Writes one row in each transaction, until the server has used a number.
fn use_numbers(server: &Server, last: u32) {
    let sql = format!(
        "DO 'BEGIN WHILE txid_current() < {last} LOOP
            SET LOCAL synchronous_commit = off; UPDATE visits SET id = id; COMMIT;
        END LOOP; END'"
    );
    server.psql("shop", &sql);
}

#[test]
fn unprotecting_all_cleans_each_server_or_says_how() {
    let [shop, lost] = [(); 2].map(|()| ShopServer::new(ORDERS));
    let home = TestDirectory::create();
    let collection = home.path("backups/prod");
    let machine = Machine::new(&home, &collection);
    protect(&machine, &shop);
    let address = lost.server.dsn("shop");
    for line in [
        format!("source add lost {address}"),
        "backup lost INTO ./backups/lost --database shop --publication --start-chain".to_owned(),
        "schedule update prod --prove @yearly --prove-into lost".to_owned(),
    ] {
        machine.types(&format!("holdfast {line}")).assert_ok();
    }
    machine.expect("holdfast unprotect --all --dry-run", 0, "the source lost");
    machine.expect("holdfast unprotect --all", 4, "nothing was changed");
    assert_ne!(list_leftovers(&shop.server), "");

    lost.server.stop();
    let removal = machine.types("holdfast unprotect --all --yes --server-is-lost");
    assert_eq!(removal.code, 8, "{removal:?}");
    assert_eq!(list_leftovers(&shop.server), "");

    lost.server.launch();
    assert_ne!(list_leftovers(&lost.server), "");
    let statements = removal
        .stdout
        .lines()
        .filter(|line| line.starts_with("    "));
    let cleanup = statements.collect::<Vec<_>>().join("\n");
    std::fs::write(home.path("cleanup.sql"), cleanup).expect("a file");
    machine
        .types(&format!("psql {address} -f cleanup.sql"))
        .assert_ok();
    assert_eq!(list_leftovers(&lost.server), "");
}
