//! Logging in and out, and what each role is offered.

use holdfast_tests::eventually;
use reqwest::Method;

use crate::console::fixture::{Node, PASSWORD, Visitor, between};

const SESSION: &str = "__Host-holdfast_session";

/// Waits until the console asks this visitor to log in.
async fn is_logged_out(visitor: &Visitor) {
    eventually("the session ends", || async {
        let page = visitor.clone().get("/jobs").await;
        page.header("location").starts_with("/login").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_session_lasts_through_a_restart_and_ends_with_its_token() {
    let mut node = Node::secure().await;
    node.add_user("ann", "admin");
    let mut visitor = node.visitor("https");
    let page = visitor.get("/jobs?state=failed").await;
    assert_eq!(
        page.header("location"),
        "/login?next=%2Fjobs%3Fstate%3Dfailed"
    );
    assert_eq!(
        visitor
            .post("/users/drop", &[("user", "ann")])
            .await
            .header("location"),
        "/login"
    );

    let page = visitor
        .post("/login", &[("user", "ann"), ("password", "canary-wrong")])
        .await;
    assert_eq!(page.status, 403);
    assert!(!page.html.contains("canary") && !visitor.cookies.contains_key(SESSION));

    let fields = [
        ("user", "ann"),
        ("password", PASSWORD),
        ("next", "//other.example"),
    ];
    let page = visitor.post("/login", &fields).await;
    assert_eq!(page.header("location"), "/");
    let cookie = page.header("set-cookie");
    assert!(cookie.starts_with(SESSION), "{cookie}");
    assert!(
        cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure"),
        "{cookie}"
    );
    let log = visitor.read("/audit?result=unauthenticated").await;
    assert!(!log.contains(&visitor.cookies[SESSION]));

    node.process.kill();
    node.process.restart();
    node.await_starts(2).await;
    eventually("the session works again", || async {
        (visitor.clone().get("/users").await.status == 200).then_some(())
    })
    .await;

    let copy = visitor.clone();
    assert_eq!(visitor.act("/logout", &[]).await, "/login");
    assert!(!visitor.cookies.contains_key(SESSION));
    is_logged_out(&copy).await;

    let visitor = node.log_in("ann").await;
    node.holdfast("user remove ann");
    is_logged_out(&visitor).await;
    assert!(!node.process.log().contains("canary"));
}

#[tokio::test]
async fn another_name_needs_tls() {
    let node = Node::secure().await;
    for (scheme, status) in [("http", 403), ("https", 200)] {
        let mut visitor = node.visitor(scheme);
        let request = visitor
            .request(Method::GET, "/login")
            .header("host", "backup.example");
        assert_eq!(visitor.send(request).await.status, status, "{scheme}");
    }
}

#[tokio::test]
async fn a_token_is_shown_once_logs_in_and_outlives_the_logout() {
    let node = Node::secure().await;
    node.add_user("ann", "admin");
    let mut admin = node.log_in("ann").await;
    let csrf = admin.form_token().await;
    let fields = [
        ("name", "wall"),
        ("role", "viewer"),
        ("lifetime", "1d"),
        ("csrf", &csrf),
    ];
    let request = admin
        .form("/tokens/create", &fields)
        .header("accept-encoding", "gzip");
    let page = admin.send(request).await;
    assert_eq!(page.header("content-encoding"), "");
    let secret = between(&page.html, "<pre><code>", "</code>");
    assert!(!admin.read("/tokens").await.contains(&secret));

    let mut wall = node.visitor("https");
    for _ in 0..2 {
        wall.act("/login", &[("password", &secret)]).await;
        assert!(wall.read("/jobs").await.contains("token:wall"));
        wall.act("/logout", &[]).await;
    }
    wall.act("/login", &[("password", &secret)]).await;
    admin.act("/tokens/revoke?name=wall", &[]).await;
    is_logged_out(&wall).await;
}

#[tokio::test]
async fn a_viewer_is_offered_no_change_and_is_refused_one() {
    let node = Node::secure().await;
    node.add_user("ann", "admin");
    node.add_user("vera", "viewer");
    let mut admin = node.log_in("ann").await;
    let mut viewer = node.log_in("vera").await;
    let into = node.collection("backups");
    let fields = [
        ("source", "bank"),
        ("into", &into),
        ("recurring", "@yearly"),
    ];
    let schedule = admin.act("/schedules/new", &fields).await;
    let pause = format!("{schedule}/pause");

    for (path, offer) in [
        ("/schedules", "/schedules/new"),
        ("/schedules", "Run now"),
        (&schedule, &pause),
        ("/collections", "/collections/chains"),
        ("/users", "/users/"),
        ("/tokens", "/tokens/create"),
        ("/workers", "/audit"),
        ("/workers", "/notifications"),
        ("/jobs", "/restore"),
    ] {
        assert!(admin.read(path).await.contains(offer), "{path} {offer}");
        assert!(!viewer.read(path).await.contains(offer), "{path} {offer}");
    }
    assert_eq!(viewer.get("/audit").await.status, 403);
    assert_eq!(viewer.post(&pause, &[]).await.status, 403);
    let grant = [("user", "vera"), ("role", "operator"), ("source", "bank")];
    assert_eq!(viewer.post("/users/grant", &grant).await.status, 403);
    eventually("the refusal is in the audit log", || async {
        let log = admin.clone().read("/audit?result=denied&user=vera").await;
        (log.contains("ControlSchedule") && log.contains("· http ·")).then_some(())
    })
    .await;

    admin.act("/users/grant", &grant).await;
    assert!(viewer.read(&schedule).await.contains(&pause));
    viewer.act(&pause, &[]).await;
    admin.act("/users/revoke", &grant).await;
    assert!(!viewer.read(&schedule).await.contains("/resume"));
}
