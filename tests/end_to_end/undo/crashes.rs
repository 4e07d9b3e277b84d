//! An undo is all or nothing, whichever process is killed, and it yields to the application.

use holdfast_postgres_testing::connect;
use holdfast_tests::{Process, eventually};

use super::SHOP;
use crate::exactness::followed_database::FollowedDatabase;

/// Each sale that comes back waits for a lock, so that the undo can be stopped in the middle of its writes.
const GATE: &str = "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
    AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END $$;
    CREATE TRIGGER pass BEFORE INSERT ON sales FOR EACH ROW EXECUTE FUNCTION pass()";

const WAITING: &str =
    "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted";

const BOTH: [&str; 2] = ["customers", "sales"];

impl FollowedDatabase {
    async fn wait_at_gate(&self) -> String {
        let waiting = || async { Some(self.psql(WAITING)).filter(|pid| !pid.is_empty()) };
        eventually("the undo is writing", waiting).await
    }

    fn submit_undo(&self, transaction: &str) -> u64 {
        let submitted = self.undo(
            transaction,
            &["--yes", "--fire-triggers", "--detach", "--json"],
        );
        submitted.assert_ok();
        submitted.json()["job"]
            .as_str()
            .and_then(|id| id.parse().ok())
            .expect("a job")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_is_all_or_nothing_whatever_is_killed() {
    let mut shop = FollowedDatabase::new(&format!("{SHOP}; {GATE}")).await;
    let before = shop.rows(&BOTH);
    let keeper = connect(shop.server, &shop.database).await;
    for victim in ["workers", "leader", "backend", "command"] {
        let accident = shop.commit("DELETE FROM customers WHERE id <= 10").await;
        let damaged = shop.rows(&BOTH);
        keeper
            .batch_execute("SELECT pg_advisory_lock(1)")
            .await
            .expect("the lock");
        let job = (victim != "command").then(|| shop.submit_undo(&accident));
        let to = shop.server.dsn(&shop.database);
        let own = ["--yes", "--fire-triggers", "--member", "m0", "--to", &to];
        let mut command = job.is_none().then(|| {
            let cluster = &shop.followed.system.cluster;
            let collection = cluster.collection();
            let line = ["undo", &collection, "--transaction", &accident]
                .into_iter()
                .chain(own);
            Process::start(
                "undo",
                cluster.directory(),
                line.map(str::to_owned).collect(),
            )
        });
        let backend = shop.wait_at_gate().await;
        let cluster = &mut shop.followed.system.cluster;
        let leader = cluster.leader().await;
        let restarted = match victim {
            "workers" => &mut cluster.workers[..],
            "leader" => &mut cluster.coordinators[leader..=leader],
            _ => &mut [],
        };
        for process in restarted {
            process.kill();
            process.restart();
        }
        command.iter_mut().for_each(Process::kill);
        if victim == "backend" {
            shop.psql(&format!("SELECT pg_terminate_backend({backend})"));
        }
        assert_eq!(shop.rows(&BOTH), damaged, "{victim}");
        keeper
            .batch_execute("SELECT pg_advisory_unlock(1)")
            .await
            .expect("no lock");
        match job {
            Some(job) => drop(shop.followed.system.cluster.succeeded(job).await),
            None => shop.undo(&accident, &own).assert_ok(),
        }
        assert_eq!(shop.rows(&BOTH), before, "{victim}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_the_application_changes_meanwhile_is_a_conflict() {
    let shop = FollowedDatabase::new(SHOP).await;
    let accident = shop.commit("UPDATE sales SET total = 0").await;
    let application = connect(shop.server, &shop.database).await;
    application
        .batch_execute("BEGIN; UPDATE sales SET total = 5 WHERE id = 200")
        .await
        .expect("a lock");
    let job = shop.submit_undo(&accident);
    let waits = "SELECT 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted";
    eventually("the undo waits", || async {
        (shop.psql(waits) == "1").then_some(())
    })
    .await;
    // The undo has locked this row, and must let go of it.
    application
        .batch_execute("UPDATE sales SET state = 'paid' WHERE id = 1; COMMIT")
        .await
        .expect("no deadlock");
    let failed = shop.followed.system.cluster.until_over(job, "failed").await;
    let error = failed.error.expect("an error").message;
    assert!(error.contains("later values of total"), "{error}");
    assert_eq!(shop.psql("SELECT sum(total) FROM sales"), "5");
}
