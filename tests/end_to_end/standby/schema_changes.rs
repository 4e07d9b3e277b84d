//! A standby follows changes of definitions in place.

use holdfast_postgres_testing::{connect, run_psql};
use holdfast_tests::{Process, eventually};
use std::collections::BTreeMap;

use super::{PATIENCE, ROWS, StandbyPair};

/// Each paragraph is one step. A comment names the tables that it may write anew.
const STEPS: &str = include_str!("schema_changes.sql");

/// Sums all tables and views. It prefers indexes, so that a stale one shows.
const ALL_ROWS: &str = r#"SET enable_seqscan = off;
    SELECT oid::regclass::text COLLATE "C", md5(query_to_xml(format('SELECT sum(hashtext(to_jsonb(t)::text)) FROM %s t', oid::regclass), true, true, '')::text)
    FROM pg_class WHERE relkind IN ('r', 'v') AND oid >= 16384 AND relnamespace::regnamespace::text !~ '^(pg_|holdfast)' ORDER BY 1"#;

const DATABASES: &str = "SELECT array_agg(oid ORDER BY oid) FROM pg_database";

impl StandbyPair {
    /// Returns each table's name and its file in the standby, by its OID at the source.
    fn list_files(&self) -> BTreeMap<String, (String, String)> {
        let select = |column| {
            format!("SELECT relname, {column} FROM pg_class WHERE relkind = 'r' AND oid >= 16384")
        };
        let oids = self.source.sql(&select("oid"));
        let files = self.spare.psql("shop", &select("relfilenode"));
        let files: BTreeMap<_, _> = files
            .lines()
            .filter_map(|line| line.split_once('|'))
            .collect();
        let tables = oids.lines().filter_map(|line| line.split_once('|'));
        tables
            .map(|(name, oid)| (oid.to_owned(), (name.to_owned(), files[name].to_owned())))
            .collect()
    }
}

#[tokio::test]
#[ignore = "long: 4 min"]
async fn odd_changes_reload_only_the_tables_that_they_must() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&["--reader", "analyst"]);
    shop.wait_until_equal(ROWS).await;
    let databases = shop.spare.psql("postgres", DATABASES);
    let mut before = shop.list_files();
    let mut needless = Vec::new();
    for step in STEPS.split("\n\n") {
        let role = if step.starts_with("VACUUM") {
            ""
        } else {
            "SET ROLE app;"
        };
        shop.source.sql(&format!("{role}{step}"));
        shop.wait_for_present(&keeper).await;
        assert_eq!(
            shop.spare
                .psql("shop", &format!("SET ROLE analyst; {ALL_ROWS}")),
            shop.source.sql(ALL_ROWS),
            "{step}"
        );
        assert_eq!(
            shop.spare.psql("postgres", DATABASES),
            databases,
            "{step}\n{}",
            keeper.log_tail()
        );
        let after = shop.list_files();
        for (oid, (name, file)) in &after {
            if before.get(oid).is_some_and(|(_, old)| old != file)
                && !step.starts_with(&format!("-- reloads: {name}\n"))
            {
                needless.push(format!("{name}: {step}"));
            }
        }
        before = after;
    }
    assert_eq!(needless, [""; 0]);
    assert!(!keeper.log().contains("differed"), "{}", keeper.log());
    shop.name_point("last");
    shop.run("promote", "--as-of last").assert_ok();
    shop.assert_promoted();
}

#[tokio::test]
#[ignore = "long"]
async fn a_large_table_gets_a_column_without_a_write_and_a_reader_cannot_prevent_it() {
    let shop = StandbyPair::new().await;
    shop.source.sql("SET ROLE app; CREATE TABLE large (id int PRIMARY KEY, filler char(1000)); INSERT INTO large SELECT generate_series(1, 20000), ''");
    shop.wait_for_incremental().await;
    let keeper = shop.keep(&["--reader", "analyst"]);
    shop.wait_for_present(&keeper).await;
    let version = "SELECT xmin FROM large WHERE id = 9";
    let loaded = shop.spare.psql("shop", version);
    let reader = connect(&shop.spare, "shop").await;
    shop.spare.psql("postgres", "ALTER ROLE keeper SUPERUSER");
    reader
        .batch_execute("BEGIN; TABLE large LIMIT 1")
        .await
        .expect("a lock");
    shop.source.sql(
        "UPDATE large SET filler = 'before' WHERE id = 1; ALTER TABLE large ADD born timestamptz NOT NULL DEFAULT now();
         ALTER TABLE large ALTER born DROP DEFAULT; UPDATE large SET born = 'epoch' WHERE id = 2",
    );
    shop.wait_for_present(&keeper).await;
    assert!(reader.batch_execute("COMMIT").await.is_err());
    assert_eq!(shop.spare.psql("shop", ALL_ROWS), shop.source.sql(ALL_ROWS));
    assert_eq!(shop.spare.psql("shop", version), loaded);
}

#[tokio::test]
#[ignore = "long"]
async fn a_killed_rehearsal_leaves_nothing_and_a_promotion_goes_back_before_a_migration() {
    let shop = StandbyPair::new().await;
    let mut keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let databases = shop.spare.psql("postgres", DATABASES);
    let good = shop.source.sql(ALL_ROWS);
    shop.name_point("good");
    shop
        .source
        .sql("DROP TABLE lines CASCADE; ALTER TABLE orders DROP place CASCADE; CREATE TABLE idle (n int) PARTITION BY LIST (n)");
    shop.wait_for_present(&keeper).await;
    // This holds up the standby's dump.
    let reader = connect(&shop.spare, "shop").await;
    reader
        .batch_execute("BEGIN READ WRITE; LOCK idle")
        .await
        .expect("a lock");
    shop.source.sql("CREATE TABLE more ()");
    eventually("a rehearsal is under way", || async {
        (shop.spare.psql("postgres", DATABASES) != databases).then_some(())
    })
    .await;
    keeper.kill();
    reader
        .batch_execute("ROLLBACK")
        .await
        .expect("the lock is released");
    shop.run("promote", "--as-of good").assert_ok();
    assert_eq!(shop.spare.psql("shop", ALL_ROWS), good);
    assert_eq!(shop.spare.psql("postgres", DATABASES), databases);
}

pub(super) const SHIPMENTS: &str =
    "SET ROLE app; CREATE TABLE shipments (id int PRIMARY KEY, order_id int);
    INSERT INTO shipments VALUES (1, 1), (2, 2)";

pub(super) async fn no_snapshot_shows_a_table_without_its_rows_or_a_column_without_its_values(
    shop: &StandbyPair,
    keeper: &Process,
) {
    let reader = shop.spare.dsn_as("analyst", "shop");
    let sql = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep(0.1);
        DO $$ BEGIN ASSERT (SELECT count(*) FROM shipments WHERE shipments IS NOT NULL) = 2; END $$; COMMIT";
    run_psql(&reader, sql).expect("the reader sees the rows");
    let reading = async {
        loop {
            if let Err(error) = run_psql(&reader, sql) {
                assert!(!error.contains("assertion"), "{error}");
            }
            tokio::task::yield_now().await;
        }
    };
    let migrating = async {
        for action in [
            "ADD is_open bool NOT NULL DEFAULT true",
            "ALTER order_id TYPE bigint",
        ] {
            shop.source.sql(&format!("ALTER TABLE shipments {action}"));
            shop.wait_for_present(keeper).await;
        }
    };
    tokio::select! {
        () = reading => {}
        () = migrating => {}
    }
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_goes_on_if_a_rehearsal_drops_its_own_databases_meanwhile() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    let run = |sql: &str| shop.spare.psql("postgres", sql);
    let oid = run("SELECT oid FROM pg_database WHERE datname = 'shop'");
    let [model, twin] =
        ["a", "b"].map(|digit| format!("holdfast_restore_1_0000000{digit}_for{oid}"));
    for name in [&model, &twin] {
        run(&format!("CREATE DATABASE {name} OWNER keeper"));
    }
    let holder = connect(&shop.spare, "postgres").await;
    let lock = format!("BEGIN; COMMENT ON DATABASE {model} IS 'in the way'");
    holder.batch_execute(&lock).await.expect("a lock");
    let mut promoter = shop.start("promote", &[]);
    eventually("the promotion has listed both", || async {
        (run("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1").then_some(())
    })
    .await;
    run(&format!("DROP DATABASE {twin}"));
    holder
        .batch_execute("ROLLBACK")
        .await
        .expect("the lock is released");
    assert_eq!(promoter.wait(PATIENCE), 0, "{}", promoter.log());
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_rehearses_again_after_its_sessions_were_ended() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    shop.source.sql("ALTER TABLE lines ADD note text");
    shop.name_point("last");
    // The dump of the standby waits for this.
    let holder = connect(&shop.spare, "shop").await;
    holder
        .batch_execute("BEGIN READ WRITE; LOCK lines")
        .await
        .expect("a lock");
    let mut promoter = shop.start("promote", &["--as-of", "last"]);
    let end_sessions = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = 'keeper'
        AND EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'relation' AND query ~ '^LOCK TABLE')";
    eventually("the dump is ended", || async {
        (shop.spare.psql("postgres", end_sessions) != "0").then_some(())
    })
    .await;
    holder
        .batch_execute("ROLLBACK")
        .await
        .expect("the lock is released");
    assert_eq!(promoter.wait(PATIENCE), 0, "{}", promoter.log());
    shop.assert_promoted();
}
