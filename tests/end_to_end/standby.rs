//! Standbys, kept and promoted by commands without a cluster.

mod cutover;
mod large_objects;
mod poolers;
mod random;
mod reading_functions;
mod scheduled_jobs;
mod schema_changes;
mod stubborn_changes;

use holdfast_postgres_testing::{Options, Server, connect, run_psql};
use holdfast_tests::{
    Output, Process, ShopServer, assert_ends, eventually, wait_for_sql, within_explained,
};
use holdfast_types::Timestamp;
use std::time::Duration;

use crate::ordinary::compare::differences;

const PATIENCE: Duration = Duration::from_secs(120);

const SHOP: &str = "CREATE ROLE app LOGIN; ALTER DATABASE shop OWNER TO app; SET ROLE app;
    CREATE TABLE orders (id serial PRIMARY KEY, place int UNIQUE, note text);
    ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
    CREATE TABLE lines (id int PRIMARY KEY, order_id int REFERENCES orders ON UPDATE CASCADE ON DELETE CASCADE);
    CREATE TABLE audit (order_id int);
    CREATE FUNCTION add_audit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
        AS $$ BEGIN INSERT INTO audit VALUES (NEW.id); RETURN NULL; END $$;
    CREATE FUNCTION wipe() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM audit';
    CREATE TRIGGER audited AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION add_audit();
    INSERT INTO orders (place, note) SELECT n, repeat(md5(n::text), 200) FROM generate_series(1, 2) n;
    INSERT INTO lines VALUES (1, 1), (2, 2);
    CREATE VIEW places AS SELECT id, place FROM orders GROUP BY id;
    CREATE MATERIALIZED VIEW line_ids AS SELECT id FROM lines";

const ROWS: &str = "SELECT id, place, md5(note) FROM orders ORDER BY 1; TABLE lines ORDER BY 1; TABLE audit ORDER BY 1; TABLE places ORDER BY 1";

/// Waits until a standby has reached a time.
pub(crate) async fn wait_for_time(
    server: &Server,
    standby: &str,
    time: Timestamp,
    keeper: &Process,
) {
    let sql = format!(
        "SELECT (note::json ->> 'time')::int8 >= {} FROM holdfast_standby.marks WHERE mark = 'position'",
        time.as_micros()
    );
    within_explained(PATIENCE, "the standby reaches the time", || async {
        let is_there = server.try_psql(standby, &sql).as_deref() == Ok("t");
        is_there.then_some(()).ok_or_else(|| keeper.log_tail())
    })
    .await;
}

/// Without a cluster, no promotion can close the source, and no cutover can move its backups.
fn list_accepted(verb: &str) -> &'static [&'static str] {
    match verb {
        "promote" => &["--accept", "old-open"],
        "cutover" => &["--accept", "backups"],
        _ => &[],
    }
}

/// A followed database, and the server of its standby. The role there is no superuser.
struct StandbyPair {
    /// Dropped first, so that a failed test can still print its log.
    follower: Process,
    source: ShopServer,
    spare: Server,
}

impl StandbyPair {
    async fn new() -> Self {
        Self::with("").await
    }

    /// The source runs `more` before its first backup.
    async fn with(more: &str) -> Self {
        Self::with_spare(more, Options::default()).await
    }

    async fn with_spare(more: &str, options: Options) -> Self {
        let source = ShopServer::new(&format!("{SHOP}; {more}"));
        let spare = Server::start(options);
        let roles = "CREATE ROLE app LOGIN; CREATE ROLE analyst LOGIN; CREATE ROLE keeper LOGIN CREATEDB IN ROLE app, analyst";
        spare.psql("postgres", roles);
        Self {
            follower: source.follow().await,
            source,
            spare,
        }
    }

    fn keep(&self, options: &[&str]) -> Process {
        self.start("add", options)
    }

    fn start(&self, verb: &str, options: &[&str]) -> Process {
        self.start_as(verb, verb, options)
    }

    /// Starts a command whose log and state have a name of their own.
    fn start_as(&self, name: &str, verb: &str, options: &[&str]) -> Process {
        let directory = &self.source.directory;
        let to = self.spare.dsn_as("keeper", "shop");
        let [from, state] = ["c", name].map(|name| directory.path(name));
        let words = [
            "standby",
            verb,
            "shop",
            "FROM",
            &from,
            "--to",
            &to,
            "--state-dir",
            &state,
        ];
        let words = words.iter().chain(options).chain(list_accepted(verb));
        let words = words.map(ToString::to_string);
        Process::start(name, directory.root(), words.collect())
    }

    fn run(&self, verb: &str, options: &str) -> Output {
        let to = self.spare.dsn_as("keeper", "shop");
        let accepted = list_accepted(verb).join(" ");
        self.source.types(&format!(
            "holdfast standby {verb} shop FROM ./c --to '{to}' {options} {accepted}"
        ))
    }

    /// Gives the standby a key that no rehearsal sees, so that its next schema change fails in the last comparison.
    fn spoil_definitions(&self) {
        let sql =
            "BEGIN READ WRITE; ALTER TABLE lines ADD FOREIGN KEY (id) REFERENCES lines; COMMIT";
        self.spare.psql("shop", sql);
    }

    fn name_point(&self, name: &str) {
        self.source
            .types(&format!("holdfast point add {name} ./c"))
            .assert_ok();
    }

    async fn wait_for_layer(&self) {
        let plan = "holdfast restore FROM ./c --to $SERVER/other --as-of latest --strict --dry-run";
        eventually("the collection has the definitions", || async {
            self.source.wait_for_log().await;
            (self.source.types(plan).code == 0).then_some(())
        })
        .await;
    }

    async fn wait_until_equal(&self, query: &str) {
        let expected = Ok(self.source.sql(query));
        eventually("the standby has the source's rows", || async {
            (self.spare.try_psql("shop", query) == expected).then_some(())
        })
        .await;
    }

    /// Waits until the chain has an incremental.
    async fn wait_for_incremental(&self) {
        eventually("the follower takes an incremental", || async {
            let shown = self.source.types("holdfast backups show ./c --json").json();
            (shown["layers"].as_array()?.len() > 1).then_some(())
        })
        .await;
    }

    async fn wait_for_present(&self, keeper: &Process) {
        wait_for_time(&self.spare, "shop", self.source.now(), keeper).await;
    }

    /// Starts a promotion that waits in its transaction, until the returned reader's transaction ends.
    async fn start_held_promotion(&self) -> (Process, tokio_postgres::Client) {
        let reader = connect(&self.spare, "shop").await;
        reader
            .batch_execute("BEGIN; TABLE lines")
            .await
            .expect("a lock");
        self.name_point("last");
        let promoter = self.start("promote", &["--as-of", "last"]);
        let waiting =
            "count(*) = 1 FROM pg_locks WHERE NOT granted AND mode = 'AccessExclusiveLock'";
        wait_for_sql(&self.spare, "postgres", waiting).await;
        (promoter, reader)
    }

    fn assert_promoted(&self) {
        assert_eq!(
            differences(&self.source.server, &self.spare, "shop"),
            [""; 0]
        );
        self.spare
            .psql("shop", "SET ROLE app; INSERT INTO orders DEFAULT VALUES");
    }
}

#[tokio::test]
async fn a_standby_follows_and_is_promoted_without_its_source() {
    let mut shop = StandbyPair::new().await;
    assert_ends(&shop.run("promote", ""), 1, "no standby shop");
    let mut keeper = shop.keep(&["--reader", "analyst"]);
    shop.wait_until_equal(ROWS).await;
    shop.source.sql(
        "UPDATE orders SET id = id + 10, place = -place; UPDATE orders SET place = 3 + place; INSERT INTO orders DEFAULT VALUES;
         SET ROLE app; SELECT lo_from_bytea(7, 'kept'), lo_from_bytea(8, 'removed')",
    );
    shop.wait_until_equal(ROWS).await;
    assert_eq!(shop.spare.psql("shop", "SELECT length(lo_get(7))"), "4");
    assert_eq!(
        shop.spare
            .psql("shop", &format!("SET ROLE analyst; {ROWS}")),
        shop.source.sql(ROWS)
    );
    for (role, write) in [
        ("app", "DELETE FROM audit"),
        ("analyst", "DELETE FROM audit"),
        ("analyst", "SELECT wipe()"),
    ] {
        let written = shop.spare.try_psql(
            "shop",
            &format!("BEGIN READ WRITE; SET ROLE {role}; {write}"),
        );
        assert!(
            written.is_err_and(|error| error.contains("permission denied")),
            "{role}: {write}"
        );
    }

    keeper.kill();
    shop
        .source
        .sql("INSERT INTO orders DEFAULT VALUES; GRANT SELECT ON lines TO PUBLIC; ALTER TABLE lines ADD amount int NOT NULL DEFAULT 7");
    shop.source
        .sql("SET ROLE app; SELECT lo_put(7, 9000, 'more'), lo_unlink(8), lo_create(9)");
    shop.name_point("last");
    shop.follower.kill();
    shop.source.server.stop();
    assert_ends(&shop.run("promote", "--as-of last"), 0, "promoted:  shop");
    shop.source.server.launch();
    shop.assert_promoted();

    keeper.restart();
    assert_eq!(keeper.wait(PATIENCE), 0, "{}", keeper.log_tail());
    assert_ends(&shop.run("add", ""), 1, "already exists");
    assert_eq!(shop.spare.psql("shop", "SELECT count(*) FROM orders"), "5");
}

#[tokio::test]
async fn a_delayed_standby_stops_before_the_accident() {
    let shop = StandbyPair::new().await;
    let _keeper = shop.keep(&["--delay", "1h"]);
    shop.wait_until_equal(ROWS).await;
    let first = shop.source.sql(ROWS);
    shop.source.sql("INSERT INTO orders DEFAULT VALUES");
    let good = shop.source.sql(ROWS);
    shop.name_point("good");
    shop.source
        .sql("DELETE FROM orders; DROP TABLE lines CASCADE");
    shop.name_point("bad");
    // The job opens a session for each look at the chain, and the test opens none meanwhile.
    let sessions = "sessions FROM pg_stat_database WHERE datname = 'shop'";
    let so_far = shop.spare.psql("postgres", &format!("SELECT {sessions}"));
    let has_looked_again = format!("{so_far} + 4 <= {sessions}");
    wait_for_sql(&shop.spare, "postgres", &has_looked_again).await;
    assert_ends(&shop.run("promote", ""), 1, "needs a time");
    assert_eq!(shop.spare.psql("shop", ROWS), first);
    shop.run("promote", "--as-of good").assert_ok();
    assert_eq!(shop.spare.psql("shop", ROWS), good);
}

#[tokio::test]
async fn one_standby_goes_through_migrations_a_rebuild_and_an_accident() {
    let shop = StandbyPair::with(schema_changes::SHIPMENTS).await;
    let mut keeper = shop.keep(&["--reader", "analyst"]);
    shop.wait_for_present(&keeper).await;
    schema_changes::no_snapshot_shows_a_table_without_its_rows_or_a_column_without_its_values(
        &shop, &keeper,
    )
    .await;
    // This needs a job that has not noted a rebuild yet.
    stubborn_changes::what_the_server_adds_to_a_standby_does_not_rebuild_it(&shop, &keeper).await;
    a_standby_is_rebuilt_and_corrects_itself(&shop, &keeper).await;

    let good_objects = large_objects::change_objects_after_good_point(&shop).await;
    a_standby_can_go_back(&shop, &mut keeper).await;
    large_objects::a_promotion_that_goes_back_compares_all_large_objects(&shop, &good_objects);
}

async fn a_standby_is_rebuilt_and_corrects_itself(shop: &StandbyPair, keeper: &Process) {
    shop.spoil_definitions();
    shop.source
        .sql("ALTER TABLE lines ADD discount int DEFAULT 7");
    shop.wait_until_equal(ROWS).await;
    assert!(
        keeper.log().contains("cannot be changed in place"),
        "{}",
        keeper.log()
    );
    shop.spare.psql(
        "shop",
        "BEGIN READ WRITE; UPDATE orders SET note = 'drift'; COMMIT",
    );
    eventually("the drift is reported", || async {
        shop.source.sql("UPDATE lines SET discount = discount + 1");
        keeper
            .log()
            .contains("public.orders of the standby differed")
            .then_some(())
    })
    .await;
    shop.wait_until_equal(ROWS).await;
}

/// The source must still have the rows of the point `good`.
async fn a_standby_can_go_back(shop: &StandbyPair, keeper: &mut Process) {
    let good = shop.source.sql(ROWS);
    shop.source.sql("DELETE FROM orders");
    shop.wait_until_equal(ROWS).await;
    shop.run("promote", "--as-of good").assert_ok();
    assert_eq!(shop.spare.psql("shop", ROWS), good);
    assert_eq!(keeper.wait(PATIENCE), 0, "{}", keeper.log_tail());
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_has_the_latest_roles_and_outlasts_the_settings_of_its_database() {
    let shop = StandbyPair::new().await;
    shop.spare.psql("postgres", "ALTER ROLE keeper CREATEROLE");
    // With keys everywhere, the log needs no complete point.
    shop.source.sql(
        "ALTER TABLE audit ADD PRIMARY KEY (order_id); CREATE ROLE web; GRANT SELECT ON lines TO web;
         ALTER ROLE postgres SET role = postgres; ALTER DATABASE shop SET role = app; ALTER DATABASE shop CONNECTION LIMIT 0",
    );
    shop.wait_for_layer().await;
    let _keeper = shop.keep(&[]);
    shop.wait_until_equal(ROWS).await;
    shop.source.sql("ALTER ROLE web CONNECTION LIMIT 7");
    shop.name_point("last");
    shop.run("promote", "").assert_ok();
    let limits = "SELECT rolconnlimit, datconnlimit, (SELECT count(*) FROM line_ids) FROM pg_roles, pg_database
        WHERE rolname = 'web' AND datname = 'shop'";
    assert_eq!(shop.spare.psql("shop", limits), "7|0|2");
}

#[tokio::test]
#[ignore = "long"]
async fn a_source_that_was_set_back_does_not_mix_two_histories() {
    let mut shop = StandbyPair::new().await;
    let server = &shop.source.server;
    let copy_while_stopped = |line: &str| {
        server.stop();
        shop.source
            .types(&line.replace("$DATA", &server.data().display().to_string()))
            .assert_ok();
        server.launch();
    };
    let insert = |ids: &str| {
        shop.source
            .sql(&format!("INSERT INTO lines SELECT generate_series({ids})"))
    };
    let counts = "SELECT count(*), sum(id) FROM lines";
    copy_while_stopped("cp -a $DATA snapshot");
    let keeper = shop.keep(&[]);
    insert("10, 5000");
    shop.wait_until_equal(counts).await;
    drop(keeper);
    shop.follower.kill();
    copy_while_stopped("rm -r $DATA follower && cp -a snapshot $DATA");

    let _follower = shop.source.follow().await;
    insert("5001, 5100");
    insert("10000, 30000");
    shop.name_point("last");
    shop.run("promote", "").assert_ok();
    assert_eq!(shop.spare.psql("shop", counts), shop.source.sql(counts));
}

#[tokio::test]
async fn an_interrupted_promotion_is_completed_only_with_its_own_state() {
    let shop = StandbyPair::new().await;
    // The view's refresh waits for the test.
    shop.source.sql(
        "DROP TRIGGER audited ON orders; ALTER TABLE audit ADD PRIMARY KEY (order_id); SET ROLE app;
         CREATE FUNCTION wait() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
             WHILE pg_has_role('app', 'pg_monitor', 'member') LOOP PERFORM pg_sleep(0.1); END LOOP; RETURN 1; END $$;
         CREATE MATERIALIZED VIEW slow AS SELECT wait()",
    );
    shop.wait_for_layer().await;
    shop.spare.psql("postgres", "GRANT pg_monitor TO app");
    let keeper = shop.keep(&[]);
    shop.wait_until_equal(ROWS).await;
    drop(keeper);
    let insert =
        "WITH new AS (INSERT INTO orders DEFAULT VALUES) SELECT 'after:' || txid_current()";
    let [first, second] = [insert; 2].map(|sql| shop.source.sql(sql));
    shop.name_point("last");

    let promoter = shop.start("promote", &["--as-of", &second]);
    eventually("the database opens", || async {
        promoter.log().contains("can be used").then_some(())
    })
    .await;
    drop(promoter);
    let release = "REVOKE pg_monitor FROM app; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'shop'";
    shop.spare.psql("postgres", release);
    for other in [String::new(), format!("--as-of {first}")] {
        assert_ends(&shop.run("promote", &other), 1, "begun with another state");
    }
    shop.run("promote", &format!("--as-of {second}"))
        .assert_ok();
    assert_eq!(shop.spare.psql("shop", ROWS), shop.source.sql(ROWS));
    shop.spare
        .psql("shop", "TABLE slow; INSERT INTO orders DEFAULT VALUES");
}

#[tokio::test]
#[ignore = "long"]
async fn a_standby_outlives_its_dropped_database() {
    let mut shop = StandbyPair::new().await;
    let mut keeper = shop.keep(&[]);
    shop.source.sql("INSERT INTO orders DEFAULT VALUES");
    shop.wait_until_equal(ROWS).await;
    let last = shop.source.sql(ROWS);
    shop.follower.kill();
    shop.source
        .server
        .psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    shop.source
        .types("holdfast backup $SERVER/postgres INTO ./c")
        .assert_ok();
    shop.run("promote", "").assert_ok();
    assert_eq!(shop.spare.psql("shop", ROWS), last);
    assert_eq!(keeper.wait(PATIENCE), 0, "{}", keeper.log_tail());
}

#[tokio::test]
async fn a_rejected_row_stops_a_promotion_until_it_is_accepted() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    shop.source.sql(
        "CREATE ROLE early; CREATE ROLE never; SET ROLE app; CREATE TABLE roles (name regrole);
         INSERT INTO roles VALUES ('app'), ('early'), ('never'); INSERT INTO orders DEFAULT VALUES",
    );
    shop.wait_until_equal(ROWS).await;
    eventually("the status names the table", || async {
        keeper
            .log()
            .contains("rejects rows of table public.roles")
            .then_some(())
    })
    .await;
    shop.spare.psql("postgres", "CREATE ROLE early");
    assert_ends(&shop.run("promote", ""), 4, "--accept rows:public.roles");
    let write = run_psql(&shop.spare.dsn("shop"), "INSERT INTO orders DEFAULT VALUES");
    write.expect_err("it is still a standby");
    assert_ends(
        &shop.run("promote", "--accept rows:public.roles"),
        0,
        "public.roles lacks 1 of its rows",
    );
    assert_eq!(
        shop.spare
            .psql("shop", "SELECT name::text FROM roles ORDER BY 1"),
        "app\nearly"
    );
}

#[tokio::test]
async fn one_promotion_computes_columns_creates_roles_and_keeps_writers_out() {
    let tables = [
        large_objects::SHARED_OBJECT,
        reading_functions::TAXED_TABLES,
        reading_functions::READING_TABLES,
    ];
    let shop = StandbyPair::with(&tables.join(";")).await;
    let keeper = shop.keep(&[]);
    reading_functions::compute_columns_again(&shop).await;
    shop.wait_for_present(&keeper).await;
    let old = shop.source.server.dsn_as("app", "shop");
    let plan = shop.run("cutover", &format!("--old '{old}' --dry-run"));
    reading_functions::add_rows_that_read_a_table(&shop).await;
    shop.spare.psql("postgres", "ALTER ROLE keeper CREATEROLE");

    nobody_writes_during_a_promotion_even_as_the_standbys_own_role(&shop).await;
    reading_functions::columns_and_indexes_that_read_a_table_see_its_rows(&shop);
    reading_functions::a_column_that_the_source_has_computed_again_is_not_stale(&shop, &plan);
    large_objects::a_role_that_only_a_large_object_names_is_created_or_named(&shop, &plan);
    shop.assert_promoted();
}

/// Promotes the standby to the present.
async fn nobody_writes_during_a_promotion_even_as_the_standbys_own_role(shop: &StandbyPair) {
    let (mut promoter, reader) = shop.start_held_promotion().await;
    let early = shop.spare.dsn_as("keeper", "shop");
    let writing = std::thread::spawn(move || {
        run_psql(
            &early,
            "BEGIN READ WRITE; INSERT INTO orders (id) VALUES (99); COMMIT",
        )
    });
    let waiting = "count(*) = 1 FROM pg_locks WHERE NOT granted AND mode = 'RowExclusiveLock'";
    wait_for_sql(&shop.spare, "postgres", waiting).await;
    reader
        .batch_execute("ROLLBACK")
        .await
        .expect("the lock is released");
    assert_eq!(promoter.wait(PATIENCE), 0, "{}", promoter.log());
    assert!(writing.join().expect("psql ends").is_err());
    assert!(
        promoter.log().contains("open: database shop can be used\n"),
        "{}",
        promoter.log()
    );
}

#[tokio::test]
#[ignore = "long"]
async fn a_crash_in_a_promotion_loses_no_row_of_an_unlogged_table() {
    let shop = StandbyPair::new().await;
    shop.source
        .sql("SET ROLE app; CREATE UNLOGGED TABLE carts AS SELECT 1");
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    let (promoter, _reader) = shop.start_held_promotion().await;
    drop(promoter);
    shop.spare.psql("postgres", "CHECKPOINT");
    shop.spare.kill();
    shop.spare.launch();
    shop.run("promote", "--as-of last").assert_ok();
    shop.assert_promoted();
}

#[tokio::test]
#[ignore = "long: 2 min"]
async fn a_promotion_that_needs_more_locks_than_the_server_has_goes_on_in_parts() {
    let shop = StandbyPair::new().await;
    for _ in 0..12 {
        shop.source
            .sql("SET ROLE app; SELECT lo_create(0) FROM generate_series(1, 5000)");
    }
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let old = shop.source.server.dsn("shop");
    let refused = shop.run("cutover", &format!("--old '{old}' --yes"));
    assert_ends(&refused, 4, "max_locks_per_transaction");
    shop.run("promote", "").assert_ok();
    shop.assert_promoted();
}

#[tokio::test]
#[ignore = "long"]
async fn a_standby_goes_on_from_an_lsn_after_the_full_of_an_idle_server() {
    let shop = StandbyPair::new().await;
    shop.source.sql("ALTER SYSTEM SET autovacuum = off");
    shop.source.sql("SELECT pg_reload_conf()");
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    // The chain before a full may leave a standby there, if the server writes WAL between their ends.
    shop.source.sql("CHECKPOINT");
    let lsn = shop.source.sql("SELECT pg_current_wal_lsn() - '0/0'");
    let sql = format!(
        "BEGIN READ WRITE; UPDATE holdfast_standby.marks SET note = jsonb_set(note::jsonb, '{{commits,end}}', '{lsn}')
         WHERE mark = 'position'; COMMIT"
    );
    shop.spare.psql("shop", &sql);
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    shop.source.sql("INSERT INTO orders DEFAULT VALUES");
    shop.wait_until_equal(ROWS).await;
    assert!(!keeper.log().contains("differed"), "{}", keeper.log());
}
