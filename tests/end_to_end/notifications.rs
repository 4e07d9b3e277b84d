//! Notifications, from a real cluster to real receivers.

pub(crate) mod receivers;
mod transport;

use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use holdfast_tests::{Accounts, Cluster, Shape, eventually};
use holdfast_types::Millis;
use serde_json::Value;
use std::time::Duration;

use receivers::{Alertmanager, PASSWORD, SECRET, TlsServers, USER, Webhook, write_file};

const SHAPE: Shape = Shape {
    coordinators: 3,
    zones: 1,
    workers_per_zone: 1,
    slots: 2,
};
const LIMIT: Duration = Duration::from_secs(120);
/// Longer than the interval at which the leader looks for problems and messages.
const QUIET: Duration = Duration::from_secs(3);

/// Repeats a command until it exits with `code`. A busy machine may lose its leader at any time.
async fn command(cluster: &Cluster, code: i32, arguments: &[&str]) -> String {
    let output = eventually(&format!("{arguments:?} ends with {code}"), || async {
        Some(cluster.command(arguments)).filter(|output| output.code == code)
    })
    .await;
    assert!(!format!("{output:?}").contains("canary"), "{output:?}");
    output.stdout
}

/// Runs `holdfast notify add --replace` with the words of `line`.
async fn add_channel(cluster: &Cluster, line: &str) {
    let words = ["notify", "add", "--replace"].into_iter();
    command(
        cluster,
        0,
        &words.chain(line.split(' ')).collect::<Vec<_>>(),
    )
    .await;
}

/// Waits until exactly these channels have yet to get the only notification.
async fn until_pending(cluster: &Cluster, is_resolved: bool, channels: &[&str]) {
    eventually(&format!("only {channels:?} are behind"), || async {
        let list = cluster.client().list_channels().await.ok()?;
        let [notification] = list.notifications.as_slice() else {
            return None;
        };
        (notification.resolved.is_empty() != is_resolved
            && notification.pending_channels == channels)
            .then_some(())
    })
    .await;
}

/// Creates a schedule of fulls that is not due during the test, and whose runs give up quickly.
async fn create_schedule(cluster: &Cluster) -> u64 {
    let later = Env::system().clock.now().plus(Millis(180 * 24 * 3_600_000));
    let give_up = v1::JobOption {
        name: "give_up_after".to_owned(),
        values: vec!["3s".to_owned()],
    };
    let request = v1::CreateScheduleRequest {
        label: "<!channel> nightly".to_owned(),
        source: "bank".to_owned(),
        into: cluster.collection(),
        recurring: later.format("0 0 2 %m *"),
        full_backup: "always".to_owned(),
        options: Some(v1::JobOptions {
            given: vec![give_up],
        }),
        ..v1::CreateScheduleRequest::default()
    };
    let created = cluster.client().create_schedule(request).await;
    created.expect("a schedule").schedules[0].id
}

fn logs(cluster: &Cluster) -> String {
    cluster
        .coordinators
        .iter()
        .map(|coordinator| coordinator.log())
        .collect()
}

/// Checks that a webhook has accepted one firing and one resolved message of the same notification.
fn assert_told_once(hook: &Webhook, key: &str) {
    let mut accepted = hook.accepted();
    // A message is repeated if the leader changes just after the receiver has accepted it.
    accepted.dedup_by_key(|body| (body["type"].clone(), body["data"]["id"].clone()));
    let types: Vec<_> = accepted.iter().map(|body| body["type"].clone()).collect();
    assert_eq!(types, ["notification.firing", "notification.resolved"]);
    let firing = &accepted[0]["data"];
    let resolved = &accepted[1]["data"];
    assert!(
        firing["key"] == key && firing["source"] == "bank",
        "{firing}"
    );
    assert_eq!(firing["id"], resolved["id"]);
    assert!(firing["resolved"].is_null() && resolved["resolved"].is_string());
    assert!(hook.requests().iter().all(|request| request.is_signed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_failed_schedule_fires_once_and_resolves_once_across_a_change_of_leader() {
    let mut alertmanager = Alertmanager::start().await;
    let mail = TlsServers::start().await;
    let [hook, dead, chat, elsewhere] = [200, 503, 200, 200].map(Webhook::start);
    let mut cluster = Cluster::start(SHAPE).await;
    Accounts::create(cluster.member_addresses(), "bank", 10, 10).await;
    cluster.register("other").await;
    let schedule = create_schedule(&cluster).await;
    let key = format!("failed/schedule/{schedule}");

    let file = |name, text| write_file(&cluster.directory(), name, text);
    let signed = format!("--secret-file {}", file("secret", SECRET));
    let login = format!(
        "--secret-file {} --receiver-ca {} --from hf@example.com --to dba@example.com",
        file("password", PASSWORD),
        file("ca.crt", &mail.authority),
    );
    for line in [
        format!("hook webhook {} {signed} --source bank", hook.url()),
        format!("dead webhook {} {signed}", dead.url()),
        format!("other webhook {} {signed} --source other", elsewhere.url()),
        format!("alerts alertmanager {}", alertmanager.url),
        format!("dba mail smtp://{USER}@localhost:{} {login}", mail.starttls),
    ] {
        add_channel(&cluster, &line).await;
    }
    let create = format!(
        "CREATE OR REPLACE NOTIFICATION CHANNEL chat AS '{}' WITH kind = 'slack'",
        chat.url()
    );
    command(&cluster, 0, &["sql", &create]).await;
    // Every coordinator takes a test, and the leader sends it.
    for address in cluster.coordinator_addresses() {
        eventually("a test is delivered", || async {
            let test = ["--coordinator", address, "notify", "test", "hook"];
            (holdfast_tests::run(&test).code == 0).then_some(())
        })
        .await;
    }
    assert!(hook.requests().len() >= 3);
    let failed = command(&cluster, 1, &["notify", "test", "dead"]).await;
    assert!(failed.contains("503"), "{failed}");

    // A run fails. One receiver fails too, and holds up no other.
    cluster.members[0].kill();
    let job = cluster.run_schedule(schedule, LIMIT).await;
    cluster.until_over(job, "failed").await;
    until_pending(&cluster, false, &["dead"]).await;
    let labels = &alertmanager.until_active(1).await[0]["labels"];
    assert!(labels["alertname"] == "HoldfastFailed" && labels["key"] == key.as_str());
    eventually("the message is retried under the same id", || async {
        let firing = dead.requests().into_iter();
        let firing: Vec<_> = firing
            .filter(|request| request.body["type"] == "notification.firing")
            .collect();
        (firing.len() > 1).then(|| assert_eq!(firing[0].id, firing[1].id))
    })
    .await;
    let leader = cluster.leader().await;
    let down = "holdfast_notification_channel_up{channel=\"dead\",kind=\"webhook\"} 0";
    eventually("health, the list and the metrics show it", || async {
        let health = command(&cluster, 8, &["health"]).await;
        let list = command(&cluster, 0, &["notify", "list"]).await;
        let is_shown = health.contains("notification channel dead fails: ")
            && list.contains("responded with 503")
            && cluster.metrics(leader)?.contains(down);
        is_shown.then_some(())
    })
    .await;

    // Neither an open notification nor the retries write anything.
    eventually("the cluster is idle", || async {
        let activity = || async {
            let status = cluster.client().cluster_status().await.ok()?;
            Some((status.applied_index, logs(&cluster).len()))
        };
        let before = activity().await?;
        tokio::time::sleep(QUIET).await;
        (activity().await? == before).then_some(())
    })
    .await;

    // Alertmanager forgets its alerts when it restarts. The next leader sends them again.
    alertmanager.process.kill();
    alertmanager.process.restart();
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    alertmanager.until_active(1).await;

    // A second failure is the same problem. A backup ends it.
    let job = cluster.run_schedule(schedule, LIMIT).await;
    cluster.until_over(job, "failed").await;
    cluster.members[0].restart();
    eventually("a run succeeds", || async {
        let job = cluster.run_schedule(schedule, LIMIT).await;
        let ended = cluster.until(job, "its end", |job| !job.finished.is_empty());
        (ended.await.state == "succeeded").then_some(())
    })
    .await;
    until_pending(&cluster, true, &["dead"]).await;
    alertmanager.until_active(0).await;

    // The repaired receiver gets what it has missed. A test ends its backoff.
    dead.respond_with(200);
    command(&cluster, 0, &["sql", "TEST NOTIFICATION CHANNEL dead"]).await;
    eventually("every queue is empty", || async {
        let list = cluster.client().list_channels().await.ok()?;
        list.notifications.is_empty().then_some(())
    })
    .await;

    assert_told_once(&hook, &key);
    assert_told_once(&dead, &key);
    assert_eq!(elsewhere.requests().len(), 0);
    let field = |all: Vec<Value>, name| {
        all.iter()
            .map(|body| body[name].to_string())
            .collect::<Vec<_>>()
    };
    for mut texts in [
        field(mail.mails(), "subject"),
        field(chat.accepted(), "text"),
    ] {
        texts.dedup();
        let [firing, resolved] = texts.as_slice() else {
            panic!("{texts:?}");
        };
        assert!(firing.contains("WARNING: failed (source bank)"), "{firing}");
        assert!(resolved.contains("RESOLVED: failed"), "{resolved}");
        assert!(!firing.contains("<!channel>"), "{firing}");
    }

    command(&cluster, 0, &["notify", "remove", "dead"]).await;
    command(&cluster, 3, &["notify", "test", "dead"]).await;
    command(&cluster, 0, &["--json", "notify", "list"]).await;
    let audit = command(&cluster, 0, &["audit"]).await;
    for call in ["PutChannel", "TestChannel", "DropChannel"] {
        assert!(audit.contains(call), "{call}: {audit}");
    }
    assert!(!logs(&cluster).contains("canary"));
    let data = ["c1", "c2", "c3"].map(|name| cluster.directory().join(name));
    let mut search = std::process::Command::new("grep");
    let found = search.args(["-rq", "canary"]).args(data).status();
    assert_eq!(
        found.expect("grep").code(),
        Some(1),
        "a secret is stored in clear"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_is_sent_only_for_what_is_protected() {
    let [of_bank, of_all] = [200, 200].map(Webhook::start);
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        ..SHAPE
    })
    .await;
    Accounts::create(cluster.member_addresses(), "bank", 10, 10).await;
    cluster.register("other").await;
    let schedule = create_schedule(&cluster).await;
    add_channel(&cluster, &format!("all heartbeat {}", of_all.url())).await;
    add_channel(
        &cluster,
        &format!("bank heartbeat {} --source bank", of_bank.url()),
    )
    .await;
    tokio::time::sleep(QUIET).await;
    assert!(of_bank.requests().is_empty());
    command(&cluster, 0, &["schedule", "run", &schedule.to_string()]).await;
    eventually("the first beat", || async { of_bank.requests().pop() }).await;
    tokio::time::sleep(QUIET).await;
    assert!(of_all.requests().is_empty());
}
