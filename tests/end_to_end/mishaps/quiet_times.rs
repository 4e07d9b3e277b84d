//! Nothing happens for a while, so the follower closes its streams and stores next to nothing.

use holdfast_tests::{Process, eventually, holdfast_binary};
use std::path::Path;

use super::scene::{Scene, assert_ends};

const TABLES: &str =
    "ALTER SYSTEM SET autovacuum = off; SELECT pg_reload_conf(); CREATE DATABASE other;
    CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE visits (n int)";

/// `postgres`, `shop` and `other`.
const DATABASES: usize = 3;

impl Scene {
    /// Follows the whole server, which counts as idle after a second.
    async fn follow_hastily(&self) -> Process {
        let line = format!(
            "HOLDFAST_FOLLOWER_DELAY_SECONDS=1 {} backup postgres://postgres@127.0.0.1:{} INTO {} --recovery-point 2s --point-budget 100% --state-dir {}",
            holdfast_binary().display(),
            self.server.port(),
            self.directory.path("c"),
            self.directory.path("follower")
        );
        let words = line.split(' ').map(String::from).collect();
        let follower =
            Process::start_binary(Path::new("env"), "follower", self.directory.root(), words);
        self.wait_for_logs(DATABASES).await;
        follower
    }

    /// Waits until each database has one connection, and its log advances without an object of its own.
    async fn wait_until_idle(&self) {
        let connections =
            "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'holdfast%'";
        eventually("the follower is idle", || async {
            let own = self.segments();
            self.wait_for_logs(DATABASES).await;
            (self.segments() == own && self.sql(connections) == DATABASES.to_string()).then_some(())
        })
        .await;
    }

    /// Restores `shop`, and returns its rows and its sequence.
    fn read_restored(&self, collection: &str, options: &str) -> String {
        self.sql("DROP DATABASE IF EXISTS copy");
        let line =
            format!("holdfast restore {collection} --database shop --to $SERVER/copy {options}");
        self.types(&line).assert_ok();
        let sql = "SELECT (SELECT count(*) FROM orders), (SELECT sum(n) FROM visits), last_value FROM orders_id_seq";
        self.server.psql("copy", sql)
    }
}

#[tokio::test]
#[ignore = "long"]
async fn every_quiet_time_restores_and_the_next_change_is_not_missed() {
    let scene = Scene::new(TABLES);
    let mut follower = scene.follow_hastily().await;
    scene.sql(
        "INSERT INTO orders DEFAULT VALUES; INSERT INTO visits VALUES (1); UPDATE visits SET n = 2",
    );
    scene.wait_until_idle().await;
    // The last point that stays is now further back than the recovery point.
    for _ in 0..3 {
        scene.wait_for_logs(DATABASES).await;
    }
    let quiet = scene.now();
    scene.wait_until_idle().await;

    // Only the shared pack reaches that time, and the next follower must keep its proof.
    follower.kill();
    scene.types("holdfast copy ./c ./early").assert_ok();
    scene.sql("UPDATE visits SET n = 3; INSERT INTO orders DEFAULT VALUES");
    follower.restart();
    scene.wait_until_idle().await;

    // This writes no WAL.
    scene.sql("SELECT nextval('orders_id_seq')");
    scene.wait_until_idle().await;
    follower.kill();
    scene
        .types("holdfast verify ./c && holdfast verify ./early")
        .assert_ok();
    for collection in ["./c", "./early"] {
        assert_eq!(
            scene.read_restored(collection, &format!("--as-of '{quiet}'")),
            "1|2|1"
        );
    }
    assert_eq!(scene.read_restored("./c", "--as-of latest"), "2|3|3");
}

#[tokio::test]
#[ignore = "long"]
async fn an_idle_follower_yields_and_its_quiet_time_does_not_widen_an_undo() {
    let scene = Scene::new(TABLES);
    let _follower = scene.follow_hastily().await;
    scene.sql("INSERT INTO visits VALUES (1), (2); DELETE FROM visits WHERE n = 2");
    scene.wait_until_idle().await;
    let since = scene.now();
    scene.wait_until_idle().await;
    scene.sql("UPDATE visits SET n = 0");
    scene.wait_until_idle().await;
    let until = scene.now();
    scene.wait_until_idle().await;
    let undo = format!(
        "holdfast undo ./c --database shop --table visits --since '{since}' --until '{until}' --to $SERVER/shop --yes"
    );
    let undone = scene.types(&undo);
    assert_ends(&undone, 0, "1 row put back");
    assert!(!undone.stderr.contains("all their changes"), "{undone:?}");
    assert_eq!(scene.sql("TABLE visits"), "1");
    scene.wait_until_idle().await;
    scene.types("holdfast point add calm ./c").assert_ok();
    scene.wait_until_idle().await;
    let plan = scene
        .types("unset HOLDFAST_COORDINATOR; holdfast protect $SERVER/shop INTO ./other --dry-run");
    assert_ends(&plan, 0, "requests in a month");
    assert!(
        !plan.stderr.contains("pg_drop_replication_slot"),
        "{plan:?}"
    );
    scene.sql("DROP DATABASE other");
}
