//! The settings that Debian's PgBouncer lacks. No step installs a newer one.

use holdfast_tests::assert_ends;

use super::PASSWORD;
use crate::standby::StandbyPair;

#[tokio::test]
#[ignore = "needs PgBouncer 1.20 or later in HOLDFAST_TEST_PGBOUNCER"]
async fn a_database_for_passwords_that_stays_behind_stops_a_cutover() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    for (server, code, expected) in [
        (&shop.source.server, 4, "--accept auth-database"),
        (&shop.spare, 0, "the move can go ahead"),
    ] {
        let settings = format!(
            "auth_dbname = logins\n[databases]\nlogins = host=127.0.0.1 port={} dbname=postgres",
            server.port()
        );
        let pooler = shop.start_pooler(("app", PASSWORD), &settings);
        let planned = shop.cut_over(&[&pooler], "--dry-run");
        assert_ends(&planned, code, expected);
    }
}

#[tokio::test]
#[ignore = "needs PgBouncer 1.20 or later in HOLDFAST_TEST_PGBOUNCER"]
async fn a_read_only_database_stops_a_cutover_if_the_pooler_remembers_that() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let tracking = "track_extra_parameters = default_transaction_read_only";
    let pooler = shop.start_pooler(("app", PASSWORD), tracking);
    for (value, code, expected) in [
        ("on", 4, "--accept read-only"),
        ("off", 0, "the move can go ahead"),
    ] {
        let setting = format!("ALTER DATABASE shop SET default_transaction_read_only = {value}");
        shop.source.server.psql("postgres", &setting);
        assert_ends(&shop.cut_over(&[&pooler], "--dry-run"), code, expected);
    }
}
