//! Moves a live database to its standby.

use holdfast_postgres_testing::connect;
use holdfast_tests::{Process, assert_ends, wait_for_sql};
use std::process::{Command, Stdio};

use super::{PATIENCE, StandbyPair};
use crate::ordinary::compare::differences;

const WRITE: &str = "INSERT INTO orders DEFAULT VALUES";
const REOPEN: &str = "ALTER DATABASE shop ALLOW_CONNECTIONS true; COMMENT ON DATABASE shop IS NULL";

impl StandbyPair {
    fn start_cutover(&self) -> Process {
        self.start(
            "cutover",
            &["--yes", "--old", &self.source.server.dsn_as("app", "shop")],
        )
    }

    /// Starts a cutover that has its fence, and cannot go on while the follower is frozen.
    async fn start_fenced(&self) -> Process {
        let writer = connect(&self.source.server, "shop").await;
        writer
            .batch_execute("BEGIN; LOCK orders IN ROW EXCLUSIVE MODE")
            .await
            .expect("a lock");
        let cutover = self.start_cutover();
        self.wait_for_session("wait_event = 'relation' AND query ~ 'SHARE ROW EXCLUSIVE'")
            .await;
        self.follower.freeze(true);
        writer.batch_execute("COMMIT").await.expect("a commit");
        self.wait_for_session("state = 'idle in transaction' AND query ~ 'may_lock'")
            .await;
        cutover
    }

    /// It looks from another database, because a superuser's session in the old one stops a cutover.
    async fn wait_for_session(&self, condition: &str) {
        let has_one = format!("count(*) = 1 FROM pg_stat_activity WHERE {condition}");
        wait_for_sql(&self.source.server, "postgres", &has_one).await;
    }
}

/// What makes the last steps hard once the tables have their owners, and what takes long to finish.
const GUARDED_TABLES: &str = "SET ROLE app;
    CREATE TABLE ledger (id serial PRIMARY KEY, note text, place int UNIQUE DEFERRABLE);
    REVOKE UPDATE, DELETE, TRIGGER ON ledger FROM app;
    CREATE TABLE tenants (id int PRIMARY KEY, is_visible bool) PARTITION BY HASH (id);
    CREATE TABLE tenants_all PARTITION OF tenants FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    INSERT INTO tenants VALUES (1, true), (2, false);
    CREATE TABLE events (id int PRIMARY KEY, tenant int REFERENCES tenants, line int REFERENCES lines) PARTITION BY RANGE (id);
    CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10);
    CREATE TABLE events_2 PARTITION OF events DEFAULT;
    COMMENT ON CONSTRAINT events_line_fkey ON events IS 'its line';
    INSERT INTO events VALUES (1, 1, 1), (11, 2, 2);
    CREATE TABLE secrets (id int PRIMARY KEY);
    INSERT INTO secrets VALUES (1), (2);
    ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY odd ON secrets USING (id % 2 = 1);
    CREATE TRIGGER changed AFTER UPDATE ON orders FOR EACH ROW WHEN (OLD.place IS DISTINCT FROM NEW.place) EXECUTE FUNCTION add_audit();
    CREATE MATERIALIZED VIEW visible_secrets AS TABLE secrets;
    CREATE MATERIALIZED VIEW slow AS SELECT count(*) FROM lines, pg_sleep(1)";

#[tokio::test]
#[ignore = "long"]
async fn a_cutover_takes_the_last_rows_into_tables_that_have_their_owners_and_policies() {
    let shop = StandbyPair::new().await;
    shop.source.sql(GUARDED_TABLES);
    shop.source
        .sql("INSERT INTO ledger (place) VALUES (1), (2)");
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    shop.source
        .sql("ALTER DATABASE shop SET default_transaction_read_only = on");
    let last_writes =
        "BEGIN READ WRITE; UPDATE ledger SET place = 3 - place; INSERT INTO ledger DEFAULT VALUES;
        INSERT INTO secrets VALUES (3), (4); INSERT INTO orders DEFAULT VALUES; COMMIT";
    std::fs::write(shop.source.directory.path("last.sql"), last_writes).expect("a file");
    let psql = shop.source.server.binaries().join("psql");
    let options = format!(
        "--old '{}' --yes --pause-command '{} -XqAt {} -f last.sql; kill -HUP $PPID' --resume-command true --switch-command 'echo port $NEW_PORT'",
        shop.source.server.dsn_as("app", "shop"),
        psql.display(),
        shop.source.server.dsn("shop")
    );
    let moved = shop.run("cutover", &options);
    let switched = format!("port {}", shop.spare.port());
    for expected in [
        "public.slow",
        "default_transaction_read_only of database shop stays behind",
        &switched,
    ] {
        assert_ends(&moved, 0, expected);
    }
    // On a busy machine even this view may be too slow for the pause. It must then be named.
    let is_named = moved.stderr.contains("public.visible_secrets");
    let views = shop
        .spare
        .psql("shop", "TABLE visible_secrets ORDER BY 1; TABLE slow");
    assert_eq!(views, if is_named { "1\n2" } else { "1\n3\n2" });
    shop.spare
        .psql("shop", "REFRESH MATERIALIZED VIEW visible_secrets");
    shop.source.server.psql(
        "postgres",
        &format!("{REOPEN}; ALTER DATABASE shop RESET ALL"),
    );
    shop.source
        .sql("SET row_security = on; REFRESH MATERIALIZED VIEW visible_secrets");
    shop.assert_promoted();
}

#[tokio::test]
#[ignore = "long"]
async fn a_cutover_under_pgbench_loses_no_acknowledged_commit() {
    let shop = StandbyPair::new().await;
    let server = &shop.source.server;
    let pgbench = |options: &[&str]| {
        let mut command = Command::new(server.binaries().join("pgbench"));
        command
            .args(options)
            .arg(server.dsn_as("app", "shop"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().expect("pgbench starts")
    };
    assert!(pgbench(&["-iq"]).wait().expect("pgbench ends").success());
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let load = pgbench(&["-n", "-c", "8", "-R", "300", "-T", "300"]);
    let mut cutover = shop.start_cutover();
    assert_eq!(cutover.wait(PATIENCE), 0, "{}", cutover.log());

    let output = load.wait_with_output().expect("pgbench ends");
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let count = report
        .lines()
        .find_map(|line| line.strip_prefix("number of transactions actually processed: "));
    let acknowledged: u64 = count.expect(&report).parse().expect("a number");
    assert!(acknowledged > 0 && !report.contains("deadlock"), "{report}");
    assert_eq!(
        shop.spare
            .psql("shop", "SELECT count(*) FROM pgbench_history"),
        acknowledged.to_string()
    );
    assert!(server.try_psql("shop", WRITE).is_err());
    server.psql("postgres", REOPEN);
    shop.assert_promoted();
}

#[tokio::test]
#[ignore = "long: 1 min"]
async fn the_old_database_goes_on_after_whatever_stops_a_cutover() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    assert_ends(&shop.run("cutover", "--old $SERVER"), 4, "add --yes");
    assert_ends(
        &shop.run(
            "cutover",
            &format!("--old '{}'", shop.spare.dsn("postgres")),
        ),
        4,
        "the old server",
    );

    drop(shop.start_fenced().await);
    shop.follower.freeze(false);
    shop.source.sql(WRITE);
    for (sql, cause) in [
        (
            "SET ROLE app; CREATE TABLE late AS SELECT 1",
            "a definition",
        ),
        (
            "SET ROLE app; SELECT lo_from_bytea(0, 'late')",
            "a large object",
        ),
    ] {
        let mut cutover = shop.start_fenced().await;
        shop.source.sql(sql);
        shop.follower.freeze(false);
        assert_eq!(cutover.wait(PATIENCE), 4, "{}", cutover.log());
        assert!(cutover.log().contains(cause), "{}", cutover.log());
        shop.source.sql(WRITE);
    }

    // No lock stops a sequence.
    let mut cutover = shop.start_fenced().await;
    shop.source.sql("SELECT nextval('orders_id_seq')");
    shop.follower.freeze(false);
    assert_eq!(cutover.wait(PATIENCE), 0, "{}", cutover.log());
    shop.source.server.psql("postgres", REOPEN);
    assert_eq!(
        differences(&shop.source.server, &shop.spare, "shop"),
        [""; 0]
    );
}

#[tokio::test]
#[ignore = "long"]
async fn what_the_roles_cannot_lock_or_end_stops_a_cutover() {
    let shop = StandbyPair::new().await;
    shop.spare.psql("postgres", "ALTER ROLE keeper SUPERUSER");
    shop.source.sql("CREATE EXTENSION postgis");
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let mut cutover = shop.start_fenced().await;
    shop.source
        .sql("INSERT INTO spatial_ref_sys (srid) VALUES (990001)");
    shop.follower.freeze(false);
    assert_eq!(cutover.wait(PATIENCE), 4);
    assert!(
        cutover.log().contains("an extension's table"),
        "{}",
        cutover.log()
    );

    shop.spare.psql(
        "postgres",
        "ALTER ROLE keeper NOSUPERUSER; REVOKE analyst FROM keeper",
    );
    let reader = connect(&shop.spare, "shop").await;
    reader
        .batch_execute("SET application_name = report; COMMIT; BEGIN; TABLE orders")
        .await
        .expect("a lock");
    assert_ends(
        &shop.run("cutover", "--old $SERVER --dry-run"),
        4,
        "has locks in the standby",
    );
    assert_ends(
        &shop.run("add", "--reader analyst"),
        1,
        "may not disconnect",
    );
}

#[tokio::test]
#[ignore = "long"]
async fn a_large_object_stops_a_cutover_if_it_is_written_or_too_long_for_the_pause() {
    let shop = StandbyPair::new().await;
    shop.source
        .sql("SET ROLE app; SELECT lo_put(lo_create(7), 3000000, 'end')");
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let mut cutover = shop.start_fenced().await;
    shop.source.sql("SELECT lo_put(7, 2000000, 'middle')");
    shop.follower.freeze(false);
    assert_eq!(cutover.wait(PATIENCE), 4);
    assert!(
        cutover.log().contains("a large object"),
        "{}",
        cutover.log()
    );
    shop.source.sql(WRITE);

    // This object is a hole of a terabyte, which no point should copy.
    shop.follower.freeze(true);
    shop.source
        .sql("SET ROLE app; SELECT lo_put(lo_create(0), 1e12::int8, 'end')");
    let old = shop.source.server.dsn_as("app", "shop");
    let options = format!("--old '{old}' --max-pause 2s --dry-run");
    assert_ends(
        &shop.run("cutover", &options),
        4,
        "large objects cannot be read twice",
    );
}
