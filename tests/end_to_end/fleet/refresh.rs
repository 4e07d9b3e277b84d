//! A masked staging database that the cluster refreshes.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{assert_ends, wait_explained};

use super::{Fleet, start_shop, store_commit, wait_for_follower};

fn wait_for(fleet: &Fleet, command: &str, words: &str) {
    wait_explained(words, || {
        let output = fleet.types(command).stdout;
        output.contains(words).then_some(()).ok_or(output)
    });
}

#[tokio::test]
async fn staging_is_refreshed_and_a_stale_mask_touches_neither_it_nor_the_tests() {
    let (fleet, server, shop) = start_shop();
    server.psql("shop", "CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'Ada Lovelace'), (3, 'Bob')");
    server.psql("shop", "CREATE ROLE app; ALTER TABLE users OWNER TO app; ALTER TABLE t OWNER TO app; ALTER DATABASE shop OWNER TO app");
    let staging = Server::start(Options::default().set("log_statement", "ddl"));
    staging.psql("postgres", "CREATE ROLE tester LOGIN CREATEDB");
    staging.psql("postgres", "CREATE DATABASE nightly OWNER tester");
    let entries = |into: &str| {
        format!(
            "{shop}prove = 'daily'\n{into}\nrefresh = {{ database = 'nightly', mask = 'mask.toml', sql = 'own.sql' }}\n\
             [servers.staging]\naddress = '{}'\npassword = false\nprotect = false\n",
            staging.dsn_as("tester", "postgres")
        )
    };
    let rules = "[t]\nkeep = 'id'\n[users]\nkeep = 'id'\n";
    fleet.write("mask.toml", &format!("{rules}scramble = 'name'"));
    fleet.write("own.sql", "INSERT INTO users VALUES (2, 'Tester')");
    let alone = fleet.apply(&entries(""), "--init --yes");
    assert!(
        alone.code != 0 && alone.stderr.contains("on another source"),
        "{alone:?}"
    );
    let entries = entries("prove_into = 'staging'");
    fleet.apply(&entries, "--yes").assert_ok();
    fleet.apply(&entries, "--check").assert_ok();
    wait_for(&fleet, "holdfast schedule show shop", "staging as of");
    let names = "SELECT string_agg(length(name) || ' ' || (name ~ 'Lovelace'), ', ' ORDER BY id) FROM users";
    assert_eq!(staging.psql("nightly", names), "12 false, 6 false, 3 false");
    assert_ends(
        &fleet.types("holdfast schedule update shop --prove-into ''"),
        2,
        "on another source",
    );

    fleet.write("mask.toml", rules);
    assert_ends(&fleet.apply(&entries, "--yes"), 0, "refresh_mask");
    wait_for(
        &fleet,
        "holdfast health",
        "the refresh of database nightly on source staging failed",
    );
    let health = fleet.types("holdfast health");
    for words in ["no rule for 1 column: public.users.name", "--mask FILE"] {
        assert_ends(&health, 8, words);
    }
    assert!(!health.stdout.contains("critical"), "{health:?}");
    assert_ends(&fleet.types("holdfast health --json"), 8, "refresh shop;");
    assert_eq!(staging.psql("nightly", names), "12 false, 6 false, 3 false");

    // The test has unmasked rows, and so stays away from staging.
    wait_for_follower(&fleet).await;
    store_commit(&server).await;
    fleet.types("holdfast schedule prove shop");
    wait_for(&fleet, "holdfast schedule show shop", "passed");
    assert!(!staging.log().contains("_test"), "{}", staging.log());
    assert!(
        !fleet
            .types("holdfast backups report shop --json")
            .stdout
            .contains("\"failed\"")
    );

    let refresh = "holdfast refresh shop --mask mask.toml";
    assert_ends(
        &fleet.types(&format!("{refresh} >>mask.toml")),
        4,
        "public.users.name",
    );
    let address = staging.dsn_as("tester", "demo");
    let narrowed = format!(
        "{refresh} --to {address} --for users=1 --link '?t=' --accept links --exclude-table-data t --run-sql '' --same-masks"
    );
    assert_ends(&fleet.types(&narrowed), 0, "no longer to nightly");
    let name = staging.psql("demo", "SELECT name FROM users");
    assert_eq!(name.len(), "Ada Lovelace".len());
    let production = format!("holdfast refresh shop --to {}", server.dsn("shop"));
    assert_eq!(fleet.types(&production).code, 4);
    fleet.types("holdfast refresh shop").assert_ok();
    assert_eq!(staging.psql("demo", "SELECT name FROM users"), name);
    assert!(!fleet.types("holdfast health").stdout.contains("refresh"));
    for command in ["source remove", "unprotect --yes"] {
        let removal = fleet.types(&format!("holdfast {command} shop-staging"));
        assert_ends(&removal, 4, "refreshes a database");
    }
    fleet.types("holdfast refresh shop --remove").assert_ok();
    assert!(
        !fleet
            .types("holdfast source list")
            .stdout
            .contains("shop-staging")
    );
    assert_eq!(
        staging.psql("postgres", "SELECT count(*) FROM pg_database"),
        "5"
    );
}
