//! Changed settings of a schedule. A restore test shows that the log has no gap afterwards.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Cluster, assert_ends, eventually, register_servers};
use holdfast_types::JobKind;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{cluster, create, holdfast, prove, schedule};

async fn find_follower(cluster: &Cluster) -> Option<v1::Job> {
    let listing = cluster.client().list_jobs(v1::ListJobsRequest::default());
    let mut jobs = listing.await.expect("the jobs").jobs.into_iter();
    let job = jobs.find(|job| job.kind() == Some(JobKind::Follow) && !job.has_ended())?;
    cluster.client().get_job(job.id).await.ok()
}

fn update(cluster: &Cluster, options: &str) -> String {
    let line = format!("schedule update shop {options}");
    let output = cluster.command(&line.split(' ').collect::<Vec<_>>());
    output.assert_ok();
    output.stderr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_setting_takes_effect_at_once_or_its_command_says_when() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    let schema =
        "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE carts (id int PRIMARY KEY)";
    server.psql("shop", schema);
    let cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    create(&cluster, "shop", "--database shop").await;

    let notes = update(&cluster, "--recovery-point 2s");
    assert!(
        notes.contains("from the next backup, which starts now"),
        "{notes}"
    );
    let follower = eventually("a follower starts", || find_follower(&cluster)).await;

    assert_eq!(update(&cluster, "--alert-rows 50 --recovery-point 1s"), "");
    let orders = AtomicU64::new(0);
    let job = eventually("a large deletion is reported", || async {
        orders.fetch_add(1, Ordering::Relaxed);
        let work = "INSERT INTO orders DEFAULT VALUES; INSERT INTO carts SELECT generate_series(1, 60); DELETE FROM carts";
        server.psql("shop", work);
        let job = find_follower(&cluster).await?;
        let is_reported = job.followed.iter().any(|database| !database.large_changes.is_empty());
        is_reported.then_some(job)
    })
    .await;
    assert_eq!(job.id, follower.id);
    holdfast(&cluster, "point add changed");
    let result = prove(&cluster, "shop").await;
    assert!(result.passed, "{result:?}");
    assert_eq!(result.rows, orders.into_inner());

    let full = schedule(&cluster, "shop", "FULL").await;
    let delay = format!(
        "takes effect from the next full backup, at {}",
        full.next_run
    );
    let notes = update(&cluster, "--exclude-table carts");
    let expected = format!(
        "the change of exclude_tables {delay}; to start it now: holdfast schedule run {}",
        full.id
    );
    assert_eq!(notes.trim(), expected);
    let statement = "ALTER BACKUP SCHEDULE 'shop' SET WITH exclude_schemas = ('old')";
    assert_ends(&cluster.command(&["sql", statement]), 0, &delay);

    assert_eq!(update(&cluster, "--alert-rows= --recovery-point none"), "");
    assert_eq!(find_follower(&cluster).await, None);
    // The warning outlasts the follower that raised it.
    assert_ends(&cluster.command(&["health"]), 8, "holdfast changes shop");
}
