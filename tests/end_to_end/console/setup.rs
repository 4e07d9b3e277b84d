//! From an empty cluster to a protected server, and the forms that change it afterwards.

use holdfast_postgres_testing::{Options, Server};
use holdfast_store_testing::Seaweed;
use serde_json::json;

use crate::console::browser::play;
use crate::console::fixture::{Node, PASSWORD, between};
use crate::console::pages::shows;
use crate::notifications::receivers::Webhook;

async fn empty_cluster() -> (Node, Server) {
    let node = Node::empty().await;
    let server = Server::start(Options::default());
    node.add_user("ann", "admin");
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql(
        "shop",
        "CREATE TABLE orders AS SELECT generate_series(1, 500) AS id; CREATE ROLE backup LOGIN",
    );
    (node, server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_mouse_leads_from_an_empty_cluster_to_a_passed_restore_test() {
    let ((node, server), weed) = (empty_cluster().await, Seaweed::shared());
    let arguments = json!({ "password": PASSWORD, "port": server.port().to_string(), "store": weed.uri(&weed.bucket(), "") });
    let passphrase = play(&node, "fromNothing", &arguments);
    // The passphrase that the page has shown opens the backup.
    let passphrase = passphrase.as_str().expect("a passphrase");
    node.holdfast(&format!(
        "verify external://shop --passphrase-of-environment {passphrase}"
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_set_up_and_changed_without_a_secret_coming_back() {
    let (node, server) = empty_cluster().await;
    let mut ann = node.log_in("ann").await;
    let port = server.port().to_string();
    let fields = |role| {
        [
            ("name", "shop"),
            ("host", "127.0.0.1"),
            ("port", port.as_str()),
            ("role", role),
            ("password", PASSWORD),
        ]
    };
    let refused = ann.post("/setup", &fields("nobody")).await;
    assert!(
        refused.status >= 400
            && refused.html.contains("nobody")
            && !refused.html.contains(PASSWORD),
        "{refused:?}"
    );
    let unlimited = "ALTER SYSTEM SET max_slot_wal_keep_size = -1";
    server.psql("postgres", unlimited);
    server.psql("postgres", "SELECT pg_reload_conf()");
    let check = ann.act("/setup", &fields("backup")).await;
    let missing = ann.read(&check).await;
    for text in ["pg_read_all_data", "REPLICATION;", "CREATEDB;"] {
        assert!(missing.contains(text), "{text}: {missing}");
    }
    let other_role = server.dsn("postgres");
    let mut change = vec![
        ("member", "main"),
        ("address", &other_role),
        ("budget", "3"),
    ];
    let refused = ann.post("/sources/shop/servers", &change).await;
    assert!(
        refused.html.contains("Remove the stored password"),
        "{refused:?}"
    );
    change.push(("clear_password", "1"));
    let nobody = server.dsn_as("nobody", "postgres");
    let mistyped = [&[("address", nobody.as_str())], &change[..]].concat();
    let refused = ann.post("/sources/shop/servers", &mistyped).await;
    assert!(
        refused.status >= 400 && refused.html.contains("nobody"),
        "{refused:?}"
    );
    ann.act("/sources/shop/servers", &change).await;
    let servers = ann.read("/sources/shop/servers").await;
    assert!(
        servers.contains("Nothing is missing") && servers.contains("public.orders"),
        "{servers}"
    );
    assert!(ann.read(&check).await.contains("Accept unlimited WAL"));
    let accepted = ann.read(&format!("{check}?accept=unlimited-wal")).await;
    assert!(accepted.contains("Nothing is missing"), "{accepted}");
    let store = "/setup/shop/store?accept=unlimited-wal";
    assert!(accepted.contains(store), "{accepted}");

    let elsewhere = tempfile::tempdir().expect("a directory");
    let outside = ann
        .post(
            "/setup/shop/store",
            &[
                ("store", "directory"),
                ("directory", &elsewhere.path().to_string_lossy()),
            ],
        )
        .await;
    assert!(
        outside.status >= 400 && outside.html.contains("external-io-allow-dir"),
        "{outside:?}"
    );
    let into = node.collection("shop");
    let schedule = ann.act(store, &[("store", "uri"), ("uri", &into)]).await;
    assert!(ann.read(&schedule).await.contains("The last 10s"));
    let passphrase = between(
        &ann.read(&schedule).await,
        "name=\"passphrase\" value=\"",
        "\"",
    );
    let first = ann
        .act(
            &schedule,
            &[
                ("passphrase", &passphrase),
                ("saved", "1"),
                ("keep", "7d"),
                ("recovery_point", "10s"),
            ],
        )
        .await;
    shows(&ann, &first, "shop is protected").await;
    assert!(
        ann.read("/sources/shop/trends")
            .await
            .contains("Stored bytes over time")
    );
    assert!(!ann.read(&schedule).await.contains(&passphrase));

    // An admin opens the chain with the schedule's keys, and a restorer with the passphrase.
    let chains = ann.read(&format!("/collections/chains?uri={into}")).await;
    let layers = format!(
        "/collections/layers{}",
        between(&chains, "href=\"/collections/layers", "\"")
    );
    let verification = ann.act(&layers.replace("layers", "verify"), &[]).await;
    shows(&ann, &verification, "Succeeded").await;
    node.add_user("bob", "restorer");
    let mut bob = node.log_in("bob").await;
    assert!(bob.read(&layers).await.contains("Open the chain"));
    assert!(bob.post(&layers, &[("passphrase", "wrong")]).await.status >= 400);
    let opened = bob.post(&layers, &[("passphrase", &passphrase)]).await.html;
    assert!(
        opened.contains("Verify the chain") && !opened.contains(&passphrase),
        "{opened}"
    );
    assert_eq!(bob.get("/setup").await.status, 403);

    let edit = format!(
        "/schedules/{}/edit",
        between(&ann.read("/schedules").await, "id=\"schedule-", "\"")
    );
    assert_eq!(
        ann.post(&edit, &[("label", "other"), ("keep", "soon")])
            .await
            .status,
        400
    );
    ann.act(&edit, &[("yearly", "7"), ("zone", "Europe/Berlin")])
        .await;
    let shown = node.holdfast("schedule show shop");
    assert!(
        shown.contains("7d, 6 monthly and 7 yearly") && shown.contains("Europe/Berlin"),
        "{shown}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn chosen_databases_get_a_heartbeat_and_their_old_backups_are_taken_up() {
    let (node, server) = empty_cluster().await;
    let mut ann = node.log_in("ann").await;
    let port = server.port().to_string();
    let login = [("name", "shop"), ("host", "127.0.0.1"), ("port", &port)];
    let into = node.collection("shop");
    let store = [("store", "uri"), ("uri", &into)];
    let monitor = Webhook::start(200);
    let url = monitor.url();

    let check = ann.act("/setup", &login).await;
    let chosen = ann.read(&format!("{check}?database=shop")).await;
    assert!(
        chosen.contains("/setup/shop/store?database=shop"),
        "{chosen}"
    );
    let schedule = ann.act("/setup/shop/store?database=shop", &store).await;
    let passphrase = between(
        &ann.read(&schedule).await,
        "name=\"passphrase\" value=\"",
        "\"",
    );
    let key = [("passphrase", passphrase.as_str()), ("saved", "1")];
    let choices = [("keep", "90d"), ("heartbeat", url.as_str())];
    let first = ann.act(&schedule, &[key, choices].concat()).await;
    shows(&ann, &first, "shop is protected").await;
    assert!(node.holdfast("notify list").contains("shop-heartbeat"));
    node.holdfast("schedule update shop --keep 30d");
    node.holdfast("unprotect shop --yes");
    assert!(!node.holdfast("notify list").contains("shop-heartbeat"));

    ann.act("/setup", &login).await;
    let schedule = ann.act("/setup/shop/store?database=shop", &store).await;
    assert!(ann.read(&schedule).await.contains("Their passphrase"));
    let wrong = ann
        .post(&schedule, &[("passphrase", "wrong"), ("saved", "1")])
        .await;
    assert!(wrong.html.contains("does not open them"), "{wrong:?}");
    ann.act(&schedule, &key).await;
    let shown = node.holdfast("schedule show shop");
    assert!(shown.contains("30d and 6 monthly"), "{shown}");
}

#[tokio::test]
async fn a_warning_is_acknowledged_until_a_date() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let page = visitor.read("/sources/bank").await;
    let path = format!(
        "/acknowledge{}",
        between(&page, "action=\"/acknowledge", "\"")
    );
    assert_eq!(
        visitor.post(&path, &[("until", "2001-01-01")]).await.status,
        400
    );
    visitor
        .act(
            &path,
            &[("until", &between(&page, "name=\"until\" value=\"", "\""))],
        )
        .await;
    assert!(visitor.read("/").await.contains("Withdraw"));
    assert!(node.holdfast("health").contains("acknowledged until"));
    let id = path.rsplit('=').next().expect("an id");
    node.holdfast(&format!("health --acknowledge {id} --until now"));
    assert!(!visitor.read("/").await.contains("Withdraw"));
}
