//! Standbys in the console: their list, their addition and their promotion.

use holdfast_postgres_testing::{Options, Server};
use serde_json::json;

use crate::console::browser::{play, rows, shop};
use crate::console::continuous::commit;
use crate::console::fixture::{Node, between};
use crate::console::pages::shows;

/// Adds the followed and encrypted source `shop`, and the empty source `spare`.
async fn shop_and_spare() -> (Node, Server, Server) {
    let (node, server) = shop("--recovery-point 2s --passphrase-file password").await;
    let spare = Server::start(Options::default());
    node.holdfast(&format!("source add spare {}", spare.dsn("postgres")));
    (node, server, spare)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_is_added_shown_and_promoted_by_those_who_may() {
    let (node, server, spare) = shop_and_spare().await;
    for (user, role) in [("ann", "admin"), ("rita", "restorer"), ("vera", "viewer")] {
        node.add_user(user, role);
    }
    let mut admin = node.log_in("ann").await;
    let mut restorer = node.log_in("rita").await;
    let mut viewer = node.log_in("vera").await;
    assert!(admin.read("/standbys").await.contains("No standbys"));
    let form = admin.read("/standbys/new").await;
    let collection = between(&form, "name=\"collection\"><option value=\"", "\"");
    let fields = |delay| {
        [
            ("collection", collection.as_str()),
            ("database", "shop"),
            ("into_source", "spare"),
            ("name", "<b>copy"),
            ("delay", delay),
            ("request_key", "once"),
        ]
    };
    assert!(!viewer.read("/standbys").await.contains("/standbys/new"));
    assert_eq!(viewer.post("/standbys/new", &fields("")).await.status, 403);
    let refused = admin.post("/standbys/new", &fields("soon")).await;
    assert!(
        refused.status == 400
            && refused.html.contains("is not a delay")
            && refused.html.contains("value=\"soon\""),
        "{refused:?}"
    );
    let job = admin.act("/standbys/new", &fields("")).await;
    assert_eq!(admin.act("/standbys/new", &fields("")).await, job);

    for path in ["/standbys", "/", "/sources/shop", "/sources/spare"] {
        let html = shows(&viewer, path, ">Current<").await;
        let row = between(&html, "id=\"standby-", "</tr>");
        assert!(
            row.contains(" s</td>") && !html.contains("<b>copy"),
            "{row}"
        );
    }
    let promote = format!("{}/promote", job.replace("/jobs/", "/standbys/"));
    assert!(admin.read("/standbys").await.contains(&promote));
    assert!(!restorer.read("/standbys").await.contains(&promote));
    assert_eq!(restorer.post(&promote, &[]).await.status, 403);
    let without_token = admin.form(&promote, &[]);
    assert_eq!(admin.send(without_token).await.status, 403);
    assert_eq!(
        admin
            .post(&promote, &[("as_of", "25:99 or so")])
            .await
            .status,
        400
    );

    commit(&node, &server, "DELETE FROM orders WHERE id = 3").await;
    let promotion = admin.act(&promote, &[]).await;
    shows(&admin, &promotion, "status ok").await;
    let written = "INSERT INTO audit.log VALUES (0); SELECT count(*) FROM orders WHERE id < 5";
    assert_eq!(spare.psql("<b>copy", written), "3");
    assert!(server.try_psql("shop", "SELECT").is_err());
    shows(&admin, "/standbys", "No standbys").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_delayed_standby_is_added_and_promoted_with_the_mouse() {
    let (node, server, spare) = shop_and_spare().await;
    commit(&node, &server, "DELETE FROM orders WHERE id = 3").await;
    play(&node, "addAndPromote", &json!({}));
    assert_eq!(rows(&spare, "orders"), rows(&server, "orders"));
}
