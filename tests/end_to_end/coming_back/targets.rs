//! Restores into a database that exists.

use holdfast_postgres_testing::run_psql;
use holdfast_tests::{ShopServer, assert_ends, wait_until};

use super::{back_up, expect, list_databases};

const WORDS: &str = "CREATE EXTENSION citext;
    CREATE TABLE words (word text PRIMARY KEY, author citext);
    INSERT INTO words VALUES ('a'), ('B'), ('c')";

#[test]
fn a_prepared_database_keeps_its_owner_locale_and_extensions() {
    let shop = ShopServer::new(WORDS);
    back_up(&shop, "");
    shop.sql("CREATE ROLE terraform");
    shop.sql("CREATE DATABASE made OWNER terraform TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en'");
    shop.server
        .psql("made", "CREATE EXTENSION citext; CREATE EXTENSION amcheck");
    let id = "SELECT oid, datdba::regrole FROM pg_database WHERE datname = 'made'";
    let before = shop.sql(id);

    let restore = "holdfast restore ./c --to $SERVER/made";
    expect(&shop, restore, 0, "its collation is en");
    assert_eq!(shop.sql(id), before);
    let sorted = "SELECT string_agg(word, '' ORDER BY word), bt_index_check('words_pkey', true)::text FROM words";
    assert_eq!(shop.server.psql("made", sorted), "aBc|");
    expect(&shop, restore, 4, "database made is not empty");
    assert_eq!(list_databases(&shop), "made shop");
}

#[test]
fn a_failed_restore_leaves_a_prepared_database_as_it_was() {
    let shop = ShopServer::new(WORDS);
    back_up(&shop, "");
    shop.sql("CREATE DATABASE made");
    shop.server
        .psql("made", "CREATE EXTENSION pgcrypto; CREATE SCHEMA reports");
    let contents = "SELECT string_agg(nspname, ' ' ORDER BY nspname), (SELECT count(*) FROM pg_extension),
        (SELECT count(*) FROM pg_class WHERE oid >= 16384) FROM pg_namespace WHERE nspname !~ '^pg_'";
    let before = shop.server.psql("made", contents);
    for part in shop.files("c", ".hfp") {
        std::fs::remove_file(part).expect("a part");
    }
    let failed = shop.types("holdfast restore ./c --to $SERVER/made");
    assert_ne!(failed.code, 0, "{failed:?}");
    assert_eq!(shop.server.psql("made", contents), before);
}

#[test]
fn staging_is_replaced_only_by_a_complete_database() {
    let shop = ShopServer::new(WORDS);
    back_up(&shop, "");
    std::fs::write(
        shop.directory.path("mask"),
        "[words]\nkeep = ['word', 'author']",
    )
    .expect("a file");
    let refresh = "holdfast restore ./c --to $SERVER/staging --replace --mask mask";
    expect(&shop, refresh, 0, "succeeded");
    shop.server.psql("staging", "CREATE TABLE leftover ()");
    shop.sql("INSERT INTO words VALUES ('d')");
    back_up(&shop, "");

    let staging = shop.server.dsn("staging");
    let client = std::thread::spawn(move || run_psql(&staging, "SELECT pg_sleep(600)"));
    let contents = "SELECT count(*), to_regclass('leftover') IS NULL FROM words";
    expect(&shop, refresh, 0, "succeeded");
    assert_eq!(shop.server.psql("staging", contents), "4|t");
    assert_eq!(list_databases(&shop), "shop staging");
    shop.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ~ '^SELECT pg_sleep'",
    );
    client
        .join()
        .expect("a thread")
        .expect_err("the session ends");

    expect(
        &shop,
        &format!("{refresh} --table words"),
        2,
        "only a whole, complete database",
    );
    for part in shop.files("c", ".hfp") {
        std::fs::remove_file(part).expect("a part");
    }
    let failed = shop.types(refresh);
    assert_ne!(failed.code, 0, "{failed:?}");
    assert_eq!(shop.server.psql("staging", contents), "4|t");
    assert_eq!(list_databases(&shop), "shop staging");
}

#[test]
fn the_database_that_was_backed_up_is_kept_when_it_is_replaced() {
    let shop = ShopServer::new(WORDS);
    back_up(&shop, "");
    shop.sql("INSERT INTO words VALUES ('later')");
    expect(
        &shop,
        "holdfast restore ./c --to $SERVER/shop --replace",
        0,
        "kept as shop_before_restore",
    );
    assert_eq!(shop.sql("SELECT count(*) FROM words"), "3");
    assert_eq!(
        shop.server
            .psql("shop_before_restore", "SELECT count(*) FROM words"),
        "4"
    );
    expect(
        &shop,
        "holdfast restore ./c --to $SERVER/shop --replace",
        0,
        "kept as shop_before_restore_2",
    );
}

#[test]
fn a_replacement_drops_only_a_masked_copy_and_spares_other_applications() {
    let shop = ShopServer::new(&format!("{WORDS}; CREATE ROLE stage LOGIN CREATEDB"));
    back_up(&shop, "");
    std::fs::write(
        shop.directory.path("mask"),
        "otherwise = 'scramble'\n[words]\nkeep = 'word'",
    )
    .expect("a file");
    let refresh = |database: &str| {
        let to = shop.server.dsn_as("stage", database);
        format!("holdfast restore ./c --to {to} --replace --no-owner --no-grants --mask mask")
    };
    for _ in 0..2 {
        expect(&shop, &refresh("staging"), 0, "succeeded");
    }
    assert_eq!(list_databases(&shop), "shop staging");

    // A script or a restore may write the comment again, even in a database with the same OID.
    let comment =
        shop.sql("SELECT description FROM pg_shdescription WHERE description ~ '^Holdfast'");
    shop.sql(&format!("COMMENT ON DATABASE staging IS '{comment}'"));
    expect(
        &shop,
        &refresh("staging"),
        0,
        "kept as staging_before_restore,",
    );
    shop.sql("ALTER DATABASE staging RENAME TO live");
    expect(&shop, &refresh("live"), 0, "kept as live_before_restore,");

    shop.sql("CREATE DATABASE billing OWNER stage");
    shop.server
        .psql("billing", "CREATE TABLE invoices AS SELECT 1 AS id");
    let databases = list_databases(&shop);
    let accept = "--accept other-application:billing";
    for option in ["--dry-run", ""] {
        expect(
            &shop,
            &format!("{} {option}", refresh("billing")),
            4,
            accept,
        );
    }
    assert_eq!(list_databases(&shop), databases);
    expect(
        &shop,
        &format!("{} {accept}", refresh("billing")),
        0,
        "kept as billing_before_restore,",
    );
}

#[test]
fn a_result_that_would_lack_rows_is_refused_until_that_is_accepted() {
    let shop = ShopServer::new(
        "CREATE ROLE reader LOGIN; CREATE ROLE gone; CREATE TABLE grants (name regrole); CREATE TABLE secret (id int);
         CREATE VIEW seen AS TABLE secret; INSERT INTO grants VALUES ('reader'), ('gone'); GRANT SELECT ON grants TO reader",
    );
    let backup = format!(
        "holdfast backup {} INTO ./c",
        shop.server.dsn_as("reader", "shop")
    );
    expect(&shop, &backup, 8, "public.secret");
    shop.sql("DROP ROLE gone");
    let restore = "holdfast restore ./c --to $SERVER/copy";
    let export = "holdfast export ./c --local --server $SERVER -o out.sql";
    let query = "holdfast query ./c --local --server $SERVER 'TABLE grants'";
    let assert_refused = |line: &str, table: &str| {
        let refused = shop.types(line);
        assert_ends(&refused, 4, &format!("--accept rows:public.{table}"));
        assert_eq!(list_databases(&shop), "shop");
        assert_eq!(shop.types("ls | grep out").stdout, "");
        refused.stdout
    };
    assert_refused(&format!("{restore} --dry-run"), "secret");
    for command in [restore, export, query] {
        assert_refused(command, "secret");
        // Only the load shows that the server rejects a row.
        let printed = assert_refused(&format!("{command} --accept rows:public.secret"), "grants");
        assert!(!printed.contains("reader"), "{printed}");
    }
    for command in [restore, export, query] {
        expect(
            &shop,
            &format!("{command} --accept rows"),
            0,
            "lacks 1 of its rows",
        );
    }
    assert_eq!(shop.server.psql("copy", "TABLE grants"), "reader");
    let without = "holdfast restore ./c --to $SERVER/less -T secret -T seen -T grants";
    expect(&shop, without, 0, "succeeded");
}

#[test]
#[ignore = "long"]
fn a_replacement_takes_no_database_from_its_owner_and_yields_to_a_session_that_it_cannot_end() {
    let shop = ShopServer::new(WORDS);
    back_up(&shop, "");
    shop.sql("CREATE ROLE stage LOGIN CREATEDB; CREATE ROLE viewer LOGIN");
    shop.sql("CREATE DATABASE staging OWNER stage");
    shop.server.psql("staging", "CREATE TABLE words ()");
    let refresh = |role| {
        format!(
            "holdfast restore ./c --to {} --replace --no-owner --no-grants",
            shop.server.dsn_as(role, "staging")
        )
    };
    expect(&shop, &refresh("postgres"), 1, "restore as role stage");

    let viewer = shop.server.dsn_as("viewer", "staging");
    let server = shop.server.dsn("postgres");
    let client = std::thread::spawn(move || {
        let hidden = "SELECT 1 / count(*) FROM pg_database WHERE datname LIKE 'holdfast_restore_%'";
        wait_until("the restore has begun", || {
            run_psql(&server, hidden).is_ok()
        });
        run_psql(&viewer, "SELECT pg_sleep(600)")
    });
    let wait =
        "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename = 'viewer')
        LOOP PERFORM pg_sleep(0.1), pg_stat_clear_snapshot(); END LOOP; END $$";
    std::fs::write(shop.directory.path("wait.sql"), wait).expect("a file");
    let late = format!("{} --run-sql wait.sql", refresh("stage"));
    expect(&shop, &late, 1, "role viewer is connected to it");
    // A session that is there from the start is found before anything is loaded.
    let early = format!("{} --dry-run", refresh("stage"));
    expect(&shop, &early, 4, "role viewer is connected to it");
    assert!(
        !shop
            .server
            .log()
            .contains("is being accessed by other users")
    );
    shop.sql("GRANT pg_signal_backend TO stage");
    expect(&shop, &refresh("stage"), 0, "succeeded");
    client
        .join()
        .expect("a thread")
        .expect_err("the session ends");
}

#[test]
#[ignore = "long"]
fn staging_with_a_role_of_its_own_stays_closed_to_others_and_open_to_that_role() {
    let shop = ShopServer::new(&format!(
        "{WORDS}; CREATE ROLE app; ALTER ROLE app IN DATABASE shop SET statement_timeout = '5s';
         CREATE ROLE stage LOGIN CREATEDB"
    ));
    back_up(&shop, "");
    shop.sql("CREATE DATABASE staging OWNER stage");
    shop.server.psql(
        "staging",
        "CREATE TABLE words (); REVOKE ALL ON DATABASE staging FROM PUBLIC",
    );
    let refresh = format!(
        "holdfast restore ./c --to {} --replace --no-owner --no-grants",
        shop.server.dsn_as("stage", "staging")
    );
    expect(&shop, &refresh, 0, "succeeded");
    let may_connect = "SELECT has_database_privilege('app', 'staging', 'CONNECT'), has_database_privilege('stage', 'staging', 'CREATE')";
    assert_eq!(shop.sql(may_connect), "f|t");

    shop.sql("ALTER TABLE words ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY own ON words TO app USING (true)");
    back_up(&shop, "");
    expect(&shop, &refresh, 8, "each policy is for other roles");
}

#[test]
fn forced_row_security_does_not_keep_an_owner_from_validating_foreign_keys() {
    let shop = ShopServer::new(
        "CREATE ROLE stage LOGIN CREATEDB;
         CREATE TABLE teams (id int PRIMARY KEY); CREATE TABLE notes (team int REFERENCES teams);
         INSERT INTO teams VALUES (1); INSERT INTO notes VALUES (1);
         ALTER TABLE teams ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         CREATE POLICY own ON teams USING (id = current_setting('app.team')::int);
         CREATE POLICY own ON notes USING (team = current_setting('app.team')::int)",
    );
    back_up(&shop, "");
    let target = shop.server.dsn_as("stage", "staging");
    let restore = format!("holdfast restore ./c --to {target} --no-owner");
    expect(&shop, &restore, 0, "succeeded");
    let facts = "SELECT convalidated, relrowsecurity, relforcerowsecurity
        FROM pg_constraint JOIN pg_class ON pg_class.oid = conrelid WHERE contype = 'f'";
    assert_eq!(shop.server.psql("staging", facts), "t|t|t");
}
