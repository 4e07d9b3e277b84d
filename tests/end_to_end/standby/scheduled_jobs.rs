//! The jobs of pg_cron do not run in a standby, and do run once it is promoted.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{ShopServer, assert_ends, eventually};

use super::{ROWS, SHOP, StandbyPair};

const JOBS: &str = "RESET ROLE; CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO app;
    CREATE TABLE ticks (port int DEFAULT inet_server_port()); ALTER TABLE ticks OWNER TO app;
    CREATE VIEW failed_jobs AS SELECT jobid FROM cron.job_run_details WHERE status = 'failed';
    ALTER VIEW failed_jobs OWNER TO app;
    SELECT cron.schedule_in_database('tick', '* * * * *', 'INSERT INTO ticks DEFAULT VALUES', 'shop', 'app');
    SELECT cron.schedule_in_database('elsewhere', '0 0 1 1 *', 'SELECT 1', 'postgres')";

const LAUNCHER: &str =
    "SELECT pid FROM pg_stat_activity WHERE backend_type = 'pg_cron launcher' AND datname = 'shop'";

fn with_cron(database: &str) -> Options {
    Options::default()
        .set("shared_preload_libraries", "pg_cron")
        .set("cron.database_name", database)
}

impl StandbyPair {
    /// The standby's role is a superuser, and its server has pg_cron for `database`.
    async fn with_jobs(database: &str) -> Self {
        let source = ShopServer::with(with_cron("shop"), &format!("{SHOP}; {JOBS}"));
        let spare = Server::start(with_cron(database));
        spare.psql(
            "postgres",
            "CREATE ROLE app LOGIN; CREATE ROLE keeper LOGIN CREATEDB SUPERUSER IN ROLE app",
        );
        Self {
            follower: source.follow().await,
            source,
            spare,
        }
    }

    async fn wait_for_launcher(&self) -> String {
        eventually("the launcher connects", || async {
            Some(self.spare.psql("postgres", LAUNCHER)).filter(|pid| !pid.is_empty())
        })
        .await
    }
}

#[tokio::test]
async fn a_promotion_brings_the_jobs_and_the_launcher_outlasts_all_changes() {
    let shop = StandbyPair::with_jobs("shop").await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let launcher = shop.wait_for_launcher().await;
    shop.source
        .sql("ALTER TABLE lines ADD amount int DEFAULT 7");
    shop.wait_for_present(&keeper).await;
    assert!(!keeper.log().contains("in place"), "{}", keeper.log());
    // This would rebuild any other standby.
    shop.spoil_definitions();
    shop.source.sql("ALTER TABLE lines ADD note text");
    shop.wait_for_present(&keeper).await;
    assert_eq!(shop.spare.psql("shop", ROWS), shop.source.sql(ROWS));
    eventually("the job notes the slow way", || async {
        keeper.log().contains("as long as a restore").then_some(())
    })
    .await;
    assert_eq!(
        shop.spare
            .psql("shop", "SELECT to_regnamespace('cron') IS NULL"),
        "t"
    );

    shop.source
        .sql("SELECT cron.schedule('late', '0 0 1 1 *', 'SELECT 2')");
    shop.name_point("last");
    assert_ends(
        &shop.run("promote", "--as-of last"),
        0,
        "job 2 of pg_cron is inactive",
    );
    let jobs = "SELECT jobname, database, username, active, nodeport = inet_server_port() FROM cron.job ORDER BY jobid";
    assert_eq!(
        shop.spare.psql("shop", jobs),
        "tick|shop|app|t|t\nelsewhere|postgres|postgres|f|t\nlate|shop|postgres|t|t"
    );
    shop.spare.psql(
        "shop",
        "SET ROLE app; TABLE failed_jobs; SELECT cron.schedule('new', '0 0 1 1 *', 'SELECT 3')",
    );
    assert_eq!(shop.spare.psql("postgres", LAUNCHER), launcher);
}

#[tokio::test]
#[ignore = "long"]
async fn the_jobs_of_a_promoted_standby_run_on_its_own_server() {
    let shop = StandbyPair::with_jobs("shop").await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let launcher = shop.wait_for_launcher().await;
    shop.run("promote", "").assert_ok();
    // The job runs once a minute.
    let own = "SELECT pg_sleep(1); SELECT 'ran' FROM ticks WHERE port = inet_server_port()";
    assert!(
        (0..180).any(|_| shop.spare.psql("shop", own).contains("ran")),
        "{}",
        shop.spare.log()
    );
    assert_eq!(shop.spare.psql("postgres", LAUNCHER), launcher);
}

#[tokio::test]
async fn a_server_that_could_not_run_the_jobs_gets_no_standby() {
    let shop = StandbyPair::with_jobs("other").await;
    assert_ends(&shop.run("add", ""), 1, "set cron.database_name = 'shop'");

    shop.spare.psql("postgres", "ALTER ROLE keeper NOSUPERUSER");
    assert_ends(&shop.run("add", ""), 1, "a role that may create pg_cron");

    shop.spare
        .psql("postgres", "ALTER SYSTEM SET cron.database_name = 'shop'");
    shop.spare
        .psql("postgres", "CREATE DATABASE shop OWNER keeper");
    shop.spare.stop();
    shop.spare.launch();
    shop.wait_for_launcher().await;
    assert_ends(
        &shop.run("add", ""),
        1,
        "the launcher of pg_cron is connected",
    );
}

#[tokio::test]
#[ignore = "long"]
async fn after_a_cutover_the_jobs_run_only_on_the_new_server() {
    let shop = StandbyPair::with_jobs("shop").await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    shop.wait_for_launcher().await;
    let old = &shop.source.server;
    let launcher = old.psql("postgres", LAUNCHER);
    let moved = shop.run("cutover", &format!("--old '{}' --yes", old.dsn("shop")));
    assert_ends(&moved, 0, "job 2 of pg_cron is inactive");
    let jobs = "SELECT jobname, nodeport = inet_server_port(), has_schema_privilege('app', 'cron', 'USAGE') FROM cron.job WHERE active";
    assert_eq!(shop.spare.psql("shop", jobs), "tick|t|t");
    // The old launcher goes on for the other database, and no job of it can enter this one.
    assert_eq!(old.psql("postgres", LAUNCHER), launcher);
    assert!(old.try_psql("shop", "SELECT").is_err());
}
