//! The page of notification channels.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::console::fixture::{Node, between};

/// Answers one request with a status.
async fn receive(listener: &TcpListener, status: u16) {
    let mut socket = BufReader::new(listener.accept().await.expect("a connection").0);
    let mut line = String::new();
    let mut length = 0;
    while line != "\r\n" {
        line.clear();
        assert_ne!(socket.read_line(&mut line).await.expect("a header"), 0);
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().expect("a length");
        }
    }
    let mut body = vec![0; length];
    socket.read_exact(&mut body).await.expect("a body");
    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    socket
        .write_all(response.as_bytes())
        .await
        .expect("a write");
}

#[tokio::test]
async fn a_channel_is_added_tested_and_dropped() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let url = format!("http://{address}/canary");
    let fields = [("name", "ops"), ("kind", "slack"), ("url", &url)];
    visitor.act("/notifications/add", &fields).await;
    assert_eq!(
        visitor.post("/notifications/add", &fields).await.status,
        409
    );
    let html = visitor.read("/notifications").await;
    assert!(
        html.contains(&address.to_string()) && !html.contains("canary"),
        "{html}"
    );

    for (status, expected) in [(200, 303), (404, 409)] {
        let testing = visitor.post("/notifications/test?name=ops", &[]);
        let (page, ()) = tokio::join!(testing, receive(&listener, status));
        assert_eq!(page.status, expected, "{page:?}");
        assert!(!page.html.contains("canary"));
    }

    let (_, dialog) = html
        .split_once("/notifications/drop?name=ops")
        .expect("the action");
    node.sql(&between(dialog, "<pre><code>", "</code>"));
    visitor.act("/notifications/add", &fields).await;
    visitor.act("/notifications/drop?name=ops", &[]).await;
    assert!(visitor.read("/notifications").await.contains("No channels"));
}

#[tokio::test]
async fn a_heartbeat_is_offered_added_and_shown() {
    let node = Node::open().await;
    let mut visitor = node.visitor("http");
    let html = visitor.read("/notifications").await;
    assert!(between(&html, "name=\"kind\"", "</select>").contains("value=\"heartbeat\""));

    // The source has no backup, so only the test requests the address.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let url = format!("http://{address}/canary");
    let fields = [("name", "pulse"), ("kind", "heartbeat"), ("url", &url)];
    visitor.act("/notifications/add", &fields).await;
    let testing = visitor.act("/notifications/test?name=pulse", &[]);
    tokio::join!(testing, receive(&listener, 200));
    let html = visitor.read("/notifications").await;
    let line = between(&html, "id=\"channel-pulse\"", "</tr>");
    assert!(line.contains("Each minute, while protected"), "{line}");
    assert!(!html.contains("canary"));
}
