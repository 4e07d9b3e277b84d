//! Backups of a read replica.

use holdfast_postgres_testing::{Options, Release, Server, connect};
use holdfast_test_application::{Application, require_passwords};
use holdfast_tests::{Cluster, SMALL, assert_ends, wait_for_replay, wait_for_sql};
use tokio_postgres::Client;

use super::harms::{LARGE_TABLE, start_slow_backup, wait_for_yield};
use super::{Terminal, start_server};
use crate::exactness::followed_database::FrozenBackend;

/// An import job: one transaction, with a savepoint for each row.
const IMPORT: &str = "BEGIN; DO $$ BEGIN FOR n IN 1..100 LOOP
    BEGIN INSERT INTO shop.products (name, price) VALUES ('imported', n); EXCEPTION WHEN unique_violation THEN NULL; END;
    END LOOP; END $$";

const COUNT: &str = "SELECT count(*) FROM shop.products";

pub(super) fn describe_primary(options: Options) -> Options {
    require_passwords(options).set("hot_standby_feedback", "on")
}

/// Begins the import, and leaves it open until the replica knows of it and of a later commit.
pub(super) async fn begin_import(
    application: &Application<'_>,
    primary: &Server,
    replica: &Server,
) -> Client {
    let import = connect(primary, "shop").await;
    let sql = format!("SET application_name = import; {IMPORT}");
    import.batch_execute(&sql).await.expect("an import");
    application.assert_undisturbed();
    wait_for_replay(primary, replica).await;
    import
}

/// This release damages a replica that imports its own snapshot (`tests/upstream/standby_snapshot.sql`).
#[tokio::test]
async fn a_backup_beside_an_open_import_is_exact_and_leaves_the_replica_intact() {
    let release = Release::install("17.4").expect("PostgreSQL 17.4");
    let options = describe_primary(Options::of_release(release));
    let primary = Server::start(options.clone());
    let application = Application::start(&primary);
    let replica = Server::standby_of(&primary);
    let acknowledged = application.acknowledged();
    let import = begin_import(&application, &primary, &replica).await;
    let terminal = Terminal::open();
    let tools = format!("--pg-tools {}", primary.binaries().display());
    let backup = terminal.run(&format!("backup {} INTO ./c {tools}", replica.dsn("shop")));

    import.batch_execute("COMMIT").await.expect("a commit");
    wait_for_replay(&primary, &replica).await;
    assert_eq!(replica.psql("shop", COUNT), "300");
    assert_ends(&backup, 0, "one session reads all tables");
    application.assert_unharmed();

    let spare = Server::start(options);
    let restore = format!("restore ./c --to {} {tools}", spare.dsn("shop"));
    let restored = terminal.run(&restore);
    restored.assert_ok();
    // The search for a quiet snapshot takes a second, and the time must be read after it.
    let stated = restored
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("as of:"));
    let stated = stated.expect("a time").trim();
    let later = format!("SELECT max(placed_at) < '{stated}'::timestamptz + '1 s' FROM shop.orders");
    assert_eq!(spare.psql("shop", &later), "t");
    assert_eq!(spare.psql("shop", COUNT), "200");
    application.assert_works(&spare, "shop", &acknowledged);
}

#[tokio::test]
async fn a_backup_does_not_hold_up_the_replay_of_a_migration() {
    // Without this limit, only Holdfast can end the wait.
    let options = describe_primary(Options::default()).set("max_standby_streaming_delay", "-1");
    let primary = Server::start(options);
    let application = Application::start(&primary);
    application.migrate(LARGE_TABLE);
    let replica = Server::standby_of(&primary);
    let _import = begin_import(&application, &primary, &replica).await;
    let cluster = Cluster::start(SMALL).await;
    let job = start_slow_backup(&cluster, &replica).await;
    application.migrate("ALTER TABLE archive ADD note text");
    wait_for_replay(&primary, &replica).await;
    wait_for_yield(&cluster, job).await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_backup_of_a_replica_that_lags_states_the_time_of_its_rows() {
    let primary = Server::start(describe_primary(Options::default()));
    let application = Application::start(&primary);
    let replica = Server::standby_of(&primary);
    let acknowledged = application.acknowledged();
    wait_for_replay(&primary, &replica).await;
    // The stream stalls: the replica stays connected, and has replayed all that it has received.
    let _stalled = FrozenBackend::find(
        &primary,
        "SELECT pid FROM pg_stat_replication WHERE application_name = 'walreceiver'",
    )
    .await;
    let is_behind = "pg_last_xact_replay_timestamp() < now() - interval '2 s'";
    wait_for_sql(&replica, "postgres", is_behind).await;
    let replayed = replica.psql(
        "postgres",
        r#"SELECT to_char(pg_last_xact_replay_timestamp(), 'YYYY-MM-DD"T"HH24:MI:SS')"#,
    );
    application.assert_undisturbed();
    let terminal = Terminal::open();
    let backup = terminal.run(&format!("backup {} INTO ./c", replica.dsn("shop")));
    assert_ends(&backup, 0, "the standby lags");

    let spare = start_server();
    let restore = terminal.run(&format!("restore ./c --to {}", spare.dsn("shop")));
    assert_ends(&restore, 0, &replayed);
    application.assert_works(&spare, "shop", &acknowledged);
}
