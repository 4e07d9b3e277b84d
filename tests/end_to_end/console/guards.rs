//! What the console refuses, and the headers of its responses.

use flate2::read::GzDecoder;
use holdfast_tests::run;
use reqwest::Method;
use std::io::Read;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::console::fixture::{Node, between};

const NEW_USER: [(&str, &str); 2] = [("user", "mallory"), ("password", "a long password")];

#[tokio::test]
async fn a_change_needs_this_browsers_form_token_and_this_origin() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let mut other = node.visitor("http");
    let token = visitor.form_token().await;
    let foreign = other.form_token().await;
    assert_ne!(token, visitor.form_token().await);
    let form = |token| visitor.form("/users/add", &[NEW_USER[0], NEW_USER[1], ("csrf", token)]);
    for request in [
        form(""),
        form(&foreign),
        form(&token[..token.len() - 1]),
        form(&token).header("origin", "http://other.example"),
        form(&token).header("sec-fetch-site", "same-site"),
    ] {
        assert_eq!(other.send(request).await.status, 403);
    }
    let by_link = visitor.request(Method::GET, "/users/add?user=mallory&password=secret");
    assert_eq!(other.send(by_link).await.status, 404);
    assert!(!node.holdfast("user list").contains("mallory"));

    let request = form(&token).header("origin", format!("http://{}", node.console));
    assert_eq!(other.send(request).await.status, 303);
    assert!(node.holdfast("user list").contains("mallory"));
}

#[tokio::test]
async fn an_open_cluster_answers_only_as_localhost_and_confirms_foreign_links() {
    let node = Node::open().await;
    for scheme in ["http", "https"] {
        let mut visitor = node.visitor(scheme);
        for (host, status) in [("localhost:1", 200), ("rebound.example", 403)] {
            let request = visitor
                .request(Method::GET, "/workers")
                .header("host", host);
            let page = visitor.send(request).await;
            assert_eq!(page.status, status, "{scheme} {host}");
            assert_eq!(page.html.contains("--secure"), status == 403);
        }
    }
    let mut visitor = node.visitor("http");
    for (path, is_confirmed) in [("/jobs", false), ("/collections/chains?uri=x", true)] {
        let request = visitor.request(Method::GET, path);
        let page = visitor
            .send(request.header("sec-fetch-site", "cross-site"))
            .await;
        assert_eq!(
            page.html.contains("Open this link?"),
            is_confirmed,
            "{path}"
        );
    }
}

#[tokio::test]
async fn responses_are_locked_down_and_only_assets_are_cached() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let html = visitor.read("/jobs").await;
    let style = between(&html, "rel=\"stylesheet\" href=\"", "\"");
    for (path, status, caching) in [
        ("/jobs", 200, "no-store"),
        ("/nowhere", 404, "no-store"),
        ("/jobs/x", 404, "no-store"),
        ("/jobs/7", 404, "no-store"),
        ("/jobs?state=none", 400, "no-store"),
        ("/assets/other/console.css", 200, "no-store"),
        (&style, 200, "public, max-age=31536000, immutable"),
    ] {
        let page = visitor.get(path).await;
        assert_eq!(
            (page.status, page.header("cache-control")),
            (status, caching),
            "{path}"
        );
        let policy = page.header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
        assert!(!policy.contains("unsafe"));
        assert_eq!(page.header("x-content-type-options"), "nosniff");
    }

    let mut transferred = 0;
    let assets = html.split('"').filter(|part| part.starts_with("/assets/"));
    for path in assets.chain(["/"]) {
        let request = visitor
            .request(Method::GET, path)
            .header("accept-encoding", "gzip");
        let response = request.send().await.expect("a response");
        assert_eq!(response.status(), 200, "{path}");
        let body = response.bytes().await.expect("a body");
        transferred += body.len();
        if path == style {
            let mut text = String::new();
            GzDecoder::new(&body[..])
                .read_to_string(&mut text)
                .expect("gzip");
            assert_eq!(text, visitor.read(path).await);
        }
    }
    assert!(transferred < 100_000, "{transferred}");
}

#[tokio::test]
async fn oversized_and_unfinished_requests_end() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let page = visitor
        .post("/users/add", &[("user", &"x".repeat(64 << 10))])
        .await;
    assert_eq!(page.status, 413);

    let stalled = async |start: &str| {
        let mut socket = TcpStream::connect(&node.console)
            .await
            .expect("a connection");
        socket.write_all(start.as_bytes()).await.expect("a write");
        let mut response = String::new();
        socket.read_to_string(&mut response).await.expect("an end");
        response
    };
    let (head, body) = tokio::join!(
        stalled("GET / HTTP/1.1\r\nhost: localhost\r\n"),
        stalled("POST /login HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nuser"),
    );
    assert!(!head.contains("200 OK"), "{head}");
    assert!(body.starts_with("HTTP/1.1 408"), "{body}");
}

#[test]
fn a_worker_has_no_console() {
    let output = run(&[
        "start",
        "--role=worker",
        "--worker-id=w",
        "--http-addr=127.0.0.1:0",
    ]);
    assert_ne!(output.code, 0);
    assert!(
        output.stderr.contains("a worker has no console"),
        "{output:?}"
    );
}
