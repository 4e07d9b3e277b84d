//! A masked staging database that the cluster refreshes.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{assert_ends, eventually};

use super::{Fleet, start_shop, store_commit, wait_for_follower};

async fn refresh_until(fleet: &Fleet, command: &str, words: &str) {
    fleet.types("holdfast schedule prove shop").assert_ok();
    eventually(words, || async {
        fleet.types(command).stdout.contains(words).then_some(())
    })
    .await;
}

#[tokio::test]
async fn staging_is_refreshed_by_the_restore_test_and_a_failure_leaves_it() {
    let (fleet, server, shop) = start_shop();
    server.psql("shop", "CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'Ada Lovelace')");
    server.psql("shop", "CREATE ROLE app; ALTER TABLE users OWNER TO app; ALTER TABLE t OWNER TO app; ALTER DATABASE shop OWNER TO app");
    let staging = Server::start(Options::default());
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
    wait_for_follower(&fleet).await;
    store_commit(&server).await;

    refresh_until(&fleet, "holdfast schedule show shop", "passed").await;
    let names = "SELECT string_agg(length(name) || ' ' || (name ~ 'Lovelace'), ', ' ORDER BY id) FROM users";
    assert_eq!(staging.psql("nightly", names), "12 false, 6 false");

    assert_ends(
        &fleet.types("holdfast schedule update shop --prove-into ''"),
        2,
        "on another source",
    );
    fleet.write("mask.toml", rules);
    assert_ends(&fleet.apply(&entries, "--yes"), 0, "refresh_mask");
    refresh_until(
        &fleet,
        "holdfast health",
        "the refresh of database nightly on source staging failed",
    )
    .await;
    assert_ends(
        &fleet.types("holdfast health"),
        8,
        "no rule for 1 column: public.users.name",
    );
    assert_eq!(staging.psql("nightly", names), "12 false, 6 false");
    assert_eq!(
        staging.psql("postgres", "SELECT count(*) FROM pg_database"),
        "4"
    );
}
