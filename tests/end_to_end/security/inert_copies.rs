//! A restore beside a living original starts no job and has no slot. A recovery brings both back.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Output, ShopServer, assert_ends};

const JOBS: &str = "CREATE EXTENSION pg_cron; SELECT cron.schedule('charge', '0 0 1 1 *', 'SELECT 1');
    SELECT cron.schedule('paused', '0 0 1 1 *', 'SELECT 2'); SELECT cron.alter_job(2, active := false)";

const SUBSCRIPTION: &str = "CREATE SUBSCRIPTION prices CONNECTION 'host=/nowhere' PUBLICATION p
    WITH (connect = false, slot_name = 'of_prices')";

const ACTIVE_JOBS: &str = "SELECT string_agg(jobname || ' ' || (nodeport = inet_server_port()), ',') FROM cron.job WHERE active";

const SLOT: &str = "SELECT subslotname FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
    WHERE datname = current_database()";

fn with_cron() -> Options {
    Options::default()
        .set("shared_preload_libraries", "pg_cron")
        .set("cron.database_name", "shop")
}

fn restore_onto(shop: &ShopServer, server: &Server) -> Output {
    shop.types(&format!("holdfast restore ./c --to {}", server.dsn("shop")))
}

#[test]
fn a_copy_is_inert_and_a_recovery_is_not() {
    let shop = ShopServer::with(with_cron(), JOBS);
    shop.sql(SUBSCRIPTION);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let read_state = |server: &Server| [ACTIVE_JOBS, SLOT].map(|sql| server.psql("shop", sql));

    let trial = Server::start(with_cron());
    let restored = restore_onto(&shop, &trial);
    assert_ends(&restored, 0, "pg_cron does not run 1 job");
    assert_eq!(read_state(&trial), ["", ""]);
    let notes = restored.stderr.lines();
    for (_, statements) in notes.filter_map(|note| note.split_once("takes its place: ")) {
        // The further statements need the publisher.
        trial.psql("shop", statements.split(';').next().expect("a statement"));
    }
    assert_eq!(read_state(&trial), ["charge true", "of_prices"]);

    shop.server.kill();
    let successor = Server::start(with_cron());
    restore_onto(&shop, &successor).assert_ok();
    assert_eq!(read_state(&successor), ["charge true", "of_prices"]);
}

#[test]
fn only_the_database_that_replaces_the_original_gets_its_slot() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.sql(SUBSCRIPTION);
    shop.types("holdfast backup $SERVER/shop INTO ./c && holdfast restore ./c --to $SERVER/copy")
        .assert_ok();
    // With a slot, this would need the publisher.
    shop.server.psql("copy", "DROP SUBSCRIPTION prices");
    let script =
        "holdfast export ./c --output shop.sql && grep 'CREATE SUBSCRIPTION' shop.sql || true";
    let archive = "holdfast export ./c --output shop.dump >&2 && pg_restore -s -f - shop.dump | grep 'CREATE SUBSCRIPTION'";
    assert!(!shop.types(script).stdout.contains("of_prices"));
    assert!(shop.types(archive).stdout.contains("slot_name = NONE"));
    shop.types("holdfast restore ./c --to $SERVER/shop --replace")
        .assert_ok();
    assert_eq!(shop.sql(SLOT), "of_prices");
}

#[tokio::test]
async fn a_growing_log_shows_that_the_original_lives() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.sql(SUBSCRIPTION);
    let _follower = shop.follow().await;
    let trial = Server::start(Options::default());
    assert_ends(&restore_onto(&shop, &trial), 0, "still being backed up");
    assert_eq!(trial.psql("shop", SLOT), "");
}
