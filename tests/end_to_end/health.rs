//! One command shows what has failed, since when, and the remedy. The logs report each event once.

mod protection;

use holdfast_client::{ControlApi, v1};
use holdfast_tests::{Accounts, Cluster, Output, Shape, eventually};
use serde_json::Value;
use std::time::Duration;

const SHAPE: Shape = Shape {
    coordinators: 3,
    zones: 1,
    workers_per_zone: 2,
    slots: 2,
};

/// Starts a cluster with a source that has no backup yet.
async fn start() -> Cluster {
    let cluster = Cluster::start(SHAPE).await;
    Accounts::create(cluster.member_addresses(), "bank", 100, 100).await;
    cluster
}

/// Repeats a command until it exits with `code`. A busy machine may lose its leader at any time.
async fn ends_with(cluster: &Cluster, code: i32, arguments: &[&str]) -> Output {
    eventually(&format!("{arguments:?} ends with {code}"), || async {
        let output = cluster.command(arguments);
        (output.code == code).then_some(output)
    })
    .await
}

/// Waits until `holdfast health` exits with `code`.
async fn health(cluster: &Cluster, code: i32) -> Output {
    ends_with(cluster, code, &["--json", "health"]).await
}

/// Returns the problem that mentions `what`.
fn problem<'a>(health: &'a Value, what: &str) -> Option<&'a Value> {
    let problems = health["problems"].as_array()?;
    let names = |problem: &&Value| {
        problem["what"]
            .as_str()
            .is_some_and(|text| text.contains(what))
    };
    problems.iter().find(names)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_what_is_dead_until_it_is_back_or_removed() {
    let mut cluster = start().await;
    // This lease time detects a dead worker quickly without mistaking a slow one for dead.
    let set = cluster.client().set_setting("lease_ttl_ms", 4_000).await;
    set.expect("a legal setting");
    let unprotected = health(&cluster, 8).await.json();
    assert!(problem(&unprotected, "source bank has no backup").is_some());
    let job = cluster.backup(false, false).await;
    cluster.succeeded(job).await;
    let well = health(&cluster, 0).await.json();
    assert!(well["sources"][0]["protected_until"].is_string(), "{well}");

    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    let alive = (leader + 2) % 3;
    cluster.coordinators[dead].kill();
    cluster.workers[1].kill();
    let names = [
        format!("coordinator {} at", dead + 1),
        "worker w0-1 is missing".to_owned(),
    ];
    let ill = eventually("both are named", || async {
        let health = health(&cluster, 8).await.json();
        let is_named = |name: &String| problem(&health, name).is_some();
        names.iter().all(is_named).then_some(health)
    })
    .await;
    for name in &names {
        let problem = problem(&ill, name).expect("is named");
        let since = problem["since"].as_str().expect("a time");
        assert!(since.starts_with("20"), "{problem}");
    }
    let plugin = ends_with(&cluster, 1, &["health", "--nagios"]).await;
    assert!(
        plugin.stdout.starts_with("HOLDFAST WARNING - "),
        "{}",
        plugin.stdout
    );
    let status = cluster.command(&["status"]).stdout;
    for words in ["silent since 20", "missing since 20", "protected until"] {
        let found = status.to_lowercase().contains(words);
        assert!(found, "{words}: {status}");
    }

    // Prometheus sees it too. The series remain, with the value 0.
    let zeros = [
        format!("holdfast_coordinator_up{{node=\"{}\"", dead + 1),
        "holdfast_worker_connected{worker=\"w0-1\"".to_owned(),
    ];
    eventually("both series are 0", || async {
        let metrics = cluster.metrics(leader)?;
        let is_zero = |series: &String| {
            let mut lines = metrics.lines();
            lines.any(|line| line.starts_with(series) && line.ends_with(" 0.0"))
        };
        zeros.iter().all(is_zero).then_some(())
    })
    .await;

    // Removing either of the other two would stop the cluster.
    let node = (alive + 1).to_string();
    let refused = ends_with(&cluster, 4, &["member", "remove", &node]).await;
    let named = format!("node {} at", dead + 1);
    assert!(refused.stderr.contains(&named), "{}", refused.stderr);

    cluster.coordinators[dead].restart();
    let removed = cluster.command(&["worker", "remove", "w0-1"]);
    assert_eq!(removed.code, 0, "{}", removed.stderr);
    health(&cluster, 0).await;
    cluster.workers[1].restart();
    eventually("it is listed again", || async {
        let workers = cluster.client().cluster_status().await.ok()?.workers;
        let is_back = |worker: &v1::Worker| worker.id == "w0-1" && worker.connected;
        workers.iter().any(is_back).then_some(())
    })
    .await;
}

/// Returns the log lines of all coordinators and workers.
fn lines(cluster: &Cluster) -> Vec<String> {
    let processes = cluster.coordinators.iter().chain(&cluster.workers);
    let logs = processes.map(|process| process.log());
    let lines = logs.flat_map(|log| log.lines().map(str::to_owned).collect::<Vec<_>>());
    lines.collect()
}

/// Longer than the interval of any periodic activity in an idle cluster.
const QUIET: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_has_a_line_for_each_event_and_none_for_an_idle_cluster() {
    let cluster = start().await;
    let set = cluster.client().set_setting("max_jobs", 900).await;
    set.expect("a legal setting");
    let job = cluster.backup(false, false).await;
    cluster.succeeded(job).await;
    let count = |text: &str| {
        let lines = lines(&cluster);
        lines.iter().filter(|line| line.contains(text)).count()
    };
    let end = format!("job {job} succeeded");
    eventually("its end is told", || async {
        (count(&end) > 0).then_some(())
    })
    .await;
    assert_eq!(count(&format!("job {job} submitted")), 1);
    // A new leader may log it once more.
    assert!(count(&end) <= count("leader term started"));
    let all = lines(&cluster);
    let change = all.iter().find(|line| line.contains("max_jobs set to 900"));
    let change = change.expect("the change is told");
    assert!(change.contains("request{by=127.0.0.1:"), "{change}");

    // Clean-up after a job, and elections on a busy machine, may still log events. But periodic
    // messages would never stop.
    eventually("nothing is told any more", || async {
        let before = lines(&cluster).len();
        tokio::time::sleep(QUIET).await;
        (lines(&cluster).len() == before).then_some(())
    })
    .await;
}
