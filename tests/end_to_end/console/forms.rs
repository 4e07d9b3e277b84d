//! Forms in Chromium: typed keys, channels, and mistakes.

use holdfast_client::ControlApi;
use holdfast_keys_testing::Bao;
use holdfast_postgres_testing::{Options, Server};
use holdfast_store_testing::Seaweed;
use holdfast_tests::{TestDirectory, clock, eventually, wait_until};
use serde_json::json;

use crate::console::browser::{client, jobs, play, rows, shop};
use crate::console::fixture::{Node, PASSWORD, distant_cadence};
use crate::notifications::receivers::{Alertmanager, TlsServers, Webhook};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_typed_kms_key_restores_and_undoes_from_a_bucket() {
    let node = Node::empty().await;
    let server = Server::start(Options::default());
    let store = Seaweed::shared();
    let bao = Bao::start();
    let files = TestDirectory::create();
    for database in ["shop", "old"] {
        server.psql("postgres", &format!("CREATE DATABASE {database}"));
        server.psql(
            database,
            "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 30)",
        );
    }
    let kms = bao.key("backup");
    std::fs::write(files.path("kms"), &kms).expect("a file");
    node.holdfast(&format!(
        "protect {} INTO '{}' --name shop --kms-file {} --recovery-point 2s --prove never --yes",
        server.dsn(""),
        store.uri(&store.bucket(), ""),
        files.path("kms")
    ));
    node.add_user("ann", "restorer");
    node.holdfast("role grant undoer ann");
    let (key, _) = kms.split_once("&VAULT_TOKEN").expect("a token");
    node.holdfast(&format!("store allow '{key}' --source shop"));
    let time = clock(&server);
    let before = rows(&server, "orders");
    for id in 1..=25 {
        server.psql("shop", &format!("DELETE FROM orders WHERE id = {id}"));
    }
    server.psql("postgres", "DROP DATABASE old WITH (FORCE)");
    node.holdfast("changes shop --database shop");

    let arguments = json!({ "password": PASSWORD, "kms": kms, "time": time.to_string() });
    play(&node, "withKmsKey", &arguments);
    assert_eq!(server.psql("seventh", "TABLE orders"), "7");
    assert_eq!(rows(&server, "orders"), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_channel_of_each_kind_is_added_and_reaches_its_receiver() {
    let node = Node::open().await;
    let [webhook, slack, heartbeat] = [200; 3].map(Webhook::start);
    let alertmanager = Alertmanager::start().await;
    let mail = TlsServers::start().await;
    let smtp = format!("smtp+plain://localhost:{}", mail.plain);
    let channels = json!([
        { "name": "hook", "kind": "webhook", "url": webhook.url(), "secret": format!("whsec_{}", "A".repeat(32)) },
        { "name": "chat", "kind": "slack", "url": slack.url() },
        { "name": "beat", "kind": "heartbeat", "url": heartbeat.url() },
        { "name": "pager", "kind": "alertmanager", "url": alertmanager.url },
        { "name": "dba", "kind": "mail", "url": smtp, "from": "holdfast@shop.example", "to": "dba@shop.example" },
    ]);
    play(&node, "addChannels", &channels);
    for receiver in [webhook, slack, heartbeat] {
        assert_ne!(receiver.requests().len(), 0);
    }
    wait_until("the mail has arrived", || !mail.mails().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistake_or_a_second_click_loses_nothing() {
    let (node, server) = shop("--time-zone Europe/Berlin").await;
    let pair = client(&node)
        .list_schedules()
        .await
        .expect("a list")
        .schedules;
    let full = pair.last().expect("the full schedule").id;
    node.holdfast(&format!("schedule run {full}"));
    await_backups(&node, 2).await;
    let refused = node.try_holdfast("schedule update nightly --keep-fulls 1");
    assert!(
        refused.stderr.contains("--accept removed-backups"),
        "{refused:?}"
    );
    node.holdfast("schedule update nightly --keep-fulls 2");

    let cadence = distant_cadence("1,2,3");
    let arguments = json!({ "schedule": full.to_string(), "cadence": cadence });
    let secret = play(&node, "mistakes", &arguments);
    let caller = node.holdfast(&format!(
        "whoami --token {}",
        secret.as_str().expect("a secret")
    ));
    assert!(caller.contains("night"), "{caller}");
    let shown = node.holdfast("schedule show nightly");
    assert!(shown.contains(&format!("Asia/Tokyo {cadence}")), "{shown}");

    let name = "x".repeat(64);
    let long = node.try_holdfast(&format!(
        "restore shop --table shop.public.orders --new-table-name {name} --dry-run"
    ));
    assert!(long.stderr.contains("more than 63 bytes"), "{long:?}");

    let files = TestDirectory::create();
    std::fs::write(files.path("mask"), "otherwise = 'scramble'").expect("a file");
    node.holdfast(&format!(
        "schedule add shop INTO {} --database shop --label one --recurring '{}' --first-run now",
        node.collection("one"),
        distant_cadence("1")
    ));
    await_backups(&node, 3).await;
    node.holdfast(&format!(
        "refresh one --to {} --mask {}",
        server.dsn("staging"),
        files.path("mask")
    ));
    let all = client(&node)
        .list_schedules()
        .await
        .expect("a list")
        .schedules;
    let own = all
        .iter()
        .find(|own| own.refresh.is_some())
        .expect("a refresh");
    let path = format!("/schedules/{}", own.id);
    eventually("the card of the refresh has its result", || async {
        let page = node.visitor("http").read(&path).await;
        let (_, card) = page.split_once("Masked copy")?;
        (card.contains("Passed") && card.contains("shop-staging")).then_some(())
    })
    .await;
    node.visitor("http")
        .act(&format!("{path}/refresh"), &[])
        .await;
    eventually("the button refreshes again", || async {
        (jobs(&node, "RESTORE").await.len() == 2).then_some(())
    })
    .await;
}

async fn await_backups(node: &Node, count: usize) {
    eventually("a backup succeeds", || async {
        let backups = jobs(node, "BACKUP").await;
        let succeeded = backups.iter().filter(|job| job.state == "succeeded");
        (succeeded.count() == count).then_some(())
    })
    .await;
}
