//! A secure cluster in two regions protects a hundred databases through one mishap after another.

use holdfast_postgres_testing::{Options, Server};
use holdfast_test_application::Application;
use holdfast_tests::{assert_ends, within};
use std::time::{Duration, Instant};

use super::{Fleet, start_server};

const REGIONS: [&str; 2] = ["eu", "us"];
/// Each server also has the application's database and `postgres`.
const TENANTS: usize = 48;
const PATIENCE: Duration = Duration::from_secs(600);

/// Commits a row in each tenant's database, and waits until all slots have passed those commits.
async fn store_commits(servers: &[Server; 2], after: &str) {
    let positions = servers.each_ref().map(|server| {
        for tenant in 0..TENANTS {
            server.psql(&format!("tenant{tenant}"), "INSERT INTO t DEFAULT VALUES");
        }
        server.psql("postgres", "SELECT pg_current_wal_lsn()")
    });
    let began = Instant::now();
    for (server, position) in servers.iter().zip(positions) {
        let sql = format!(
            "SELECT count(DISTINCT database) FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{position}'"
        );
        let all = (TENANTS + 2).to_string();
        within(PATIENCE, after, || async {
            // Each question starts two processes, which compete with the followers.
            tokio::time::sleep(Duration::from_secs(1)).await;
            (server.psql("postgres", &sql) == all).then_some(())
        })
        .await;
    }
    println!(
        "after {after}, all slots moved within {:.0?}",
        began.elapsed()
    );
}

async fn wait_for_followers(fleet: &Fleet) {
    within(PATIENCE, "both servers are followed", || async {
        let jobs = fleet.types("sleep 2; holdfast job list").stdout;
        (jobs.matches("running, following").count() == 2).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: 15 min"]
async fn every_acknowledged_commit_outlasts_new_passwords_a_cut_off_worker_and_the_cluster() {
    let mut fleet = Fleet::start(3);
    let mut entries = String::new();
    let servers = REGIONS.map(|region| {
        let server = start_server(Options::default().set("max_replication_slots", "160").set("max_connections", "120"));
        for tenant in 0..TENANTS {
            server.psql("postgres", &format!("CREATE DATABASE tenant{tenant}"));
            server.psql(&format!("tenant{tenant}"), "CREATE TABLE t (id serial PRIMARY KEY)");
        }
        // The application has policies and large objects.
        server.psql("postgres", "ALTER ROLE backup SUPERUSER");
        fleet.set_password(region, &server, "first");
        fleet.add_worker("unshare -m", region);
        entries += &format!("[servers.{region}]\naddress = 'postgres://backup@127.0.0.1:{}'\nlocality = 'region={region}'\n", server.port());
        server
    });
    let mut applications = servers.each_ref().map(Application::start);
    fleet.apply(&entries, "--init --yes").assert_ok();
    wait_for_followers(&fleet).await;

    for (region, server) in REGIONS.iter().zip(&servers) {
        fleet.set_password(region, server, "second");
    }
    fleet.apply(&entries, "--yes").assert_ok();
    store_commits(&servers, "new passwords").await;

    fleet.add_worker("", "eu");
    fleet.make_store_read_only(0);
    store_commits(&servers, "a worker has lost the store").await;

    for coordinator in &mut fleet.coordinators {
        coordinator.kill();
    }
    within(PATIENCE, "the leases end", || async {
        fleet.workers[1]
            .log()
            .contains("all tasks but the followers")
            .then_some(())
    })
    .await;
    let acknowledged = applications.each_ref().map(Application::acknowledged);
    for application in &mut applications {
        application.stop();
        application.assert_undisturbed();
    }
    store_commits(&servers, "the loss of all coordinators").await;

    fleet.write("passphrase", "correct horse");
    for (number, region) in REGIONS.iter().enumerate() {
        let spare = start_server(Options::default());
        spare.psql("postgres", "DROP ROLE backup");
        let collection = format!("store/{region} --passphrase-file passphrase");
        fleet
            .types_alone(&format!("holdfast point add last {collection}"))
            .assert_ok();
        fleet
            .types_alone(&format!(
                "holdfast restore FROM {collection} --as-of last --to postgres://postgres@127.0.0.1:{}",
                spare.port()
            ))
            .assert_ok();
        for tenant in 0..TENANTS {
            assert_eq!(
                spare.psql(&format!("tenant{tenant}"), "SELECT count(*) FROM t"),
                "3"
            );
        }
        applications[number].assert_works(&spare, "shop", &acknowledged[number]);
    }

    fleet.replace_cluster();
    assert_ends(
        &fleet.apply(&entries, "--init --yes"),
        0,
        "takes up 1 chain",
    );
    wait_for_followers(&fleet).await;
    store_commits(&servers, "the return of the cluster").await;
}
