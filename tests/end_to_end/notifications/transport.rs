//! Single deliveries to real receivers.

use holdfast_env::{AddressPolicy, Env};
use holdfast_notify::{ChannelSettings, Destination, Message, NetworkTransport, Transport};
use holdfast_types::{ChannelKind, ClusterId, Fault, Secret};
use serde_json::json;

use crate::notifications::receivers::{PASSWORD, SECRET, TlsServers, USER, Webhook};

/// Sends a test message. Checks that an error holds no secret.
async fn send(env: &Env, url: &str, secret: &str, authority: &str) -> Result<(), Fault> {
    let mut settings = ChannelSettings {
        url: Secret::new(url),
        secret: Secret::new(secret),
        mail_from: String::new(),
        mail_to: Vec::new(),
        ca_certificates: authority.to_owned(),
    };
    let mut kind = ChannelKind::Webhook;
    if url.starts_with("smtp") {
        kind = ChannelKind::Mail;
        settings.mail_from = "Zoë <holdfast@example.com>".to_owned();
        settings.mail_to = vec!["a@example.com".to_owned(), "b@example.com".to_owned()];
    }
    let destination = Destination::new(kind, &settings).expect(url);
    let mut message = Message::test(ClusterId::default(), 1, env.clock.now());
    message.notification.summary = ".ü\r\n.\r\nRCPT TO:<c@example.com>".to_owned();
    let transport = NetworkTransport::new(env.clone());
    let result = transport.send(&destination, &[message]).await;
    assert!(!format!("{result:?}").contains("canary"), "{result:?}");
    result
}

#[tokio::test]
async fn mail_and_webhooks_go_only_to_a_verified_server() {
    let env = Env::system();
    let servers = TlsServers::start().await;
    let ca = servers.authority.as_str();
    let starttls = format!("smtp://{USER}@localhost:{}", servers.starttls);
    let implicit = format!("smtps://{USER}@localhost:{}", servers.implicit);
    let https = format!("https://localhost:{}/canary", servers.https);

    for (url, secret) in [
        (&starttls, PASSWORD),
        (&implicit, PASSWORD),
        (&https, SECRET),
    ] {
        let other_name = url.replace("localhost", "127.0.0.1");
        for (url, authority) in [(url, ""), (&other_name, ca)] {
            let fault = send(&env, url, secret, authority).await.expect_err(url);
            assert!(fault.message.contains("certificate"), "{url}: {fault}");
        }
    }
    let without_tls = format!("smtp://{USER}@localhost:{}", servers.plain);
    for (url, password, reason) in [
        (&without_tls, PASSWORD, "STARTTLS failed"),
        (&starttls, "canary guess", "at the login"),
    ] {
        let fault = send(&env, url, password, ca).await.expect_err(reason);
        assert!(fault.message.contains(reason), "{fault}");
    }
    assert_eq!(servers.mails().len(), 0);

    let plain = format!("smtp+plain://localhost:{}", servers.plain);
    for (url, password) in [(&plain, ""), (&starttls, PASSWORD), (&implicit, PASSWORD)] {
        send(&env, url, password, ca).await.expect(url);
        let mail = servers.mails().pop().expect("a mail");
        let is_secure = !password.is_empty();
        assert!(
            mail["tls"] == is_secure && mail["login"] == is_secure,
            "{mail}"
        );
        assert_eq!(mail["to"], json!(["a@example.com", "b@example.com"]));
        assert_eq!(mail["subject"], "[Holdfast] Test message");
        let body = mail["body"].as_str().expect("a body");
        assert!(body.starts_with(r".ü\r\n.\r\nRCPT TO:"), "{body}");
    }
    assert_eq!(servers.mails().len(), 3);
    send(&env, &https, SECRET, ca).await.expect("HTTPS");
}

#[tokio::test]
async fn only_a_success_status_counts_and_redirects_are_not_followed() {
    let env = Env::system();
    let hook = Webhook::start(200);
    for (status, is_retryable) in [(503, true), (429, true), (404, false), (307, false)] {
        hook.respond_with(status);
        let fault = send(&env, &hook.url(), SECRET, "")
            .await
            .expect_err("an error");
        assert!(fault.message.contains(&status.to_string()), "{fault}");
        assert_eq!(fault.is_retryable(), is_retryable, "{fault}");
    }
    assert_eq!(hook.requests().len(), 4);
}

/// The policy refuses loopback here, so that the test's own server stands for a refused address.
#[tokio::test]
async fn the_address_policy_applies_to_every_protocol() {
    let loopback = ["127.0.0.0/8", "::1"].map(|range| range.parse().expect(range));
    let env = Env {
        addresses: AddressPolicy::refusing(loopback),
        ..Env::system()
    };
    let hook = Webhook::start(200);
    for host in ["127.0.0.1", "localhost"] {
        for (scheme, secret) in [("http", SECRET), ("smtp+plain", "")] {
            let url = format!("{scheme}://{host}:{}", hook.port);
            let fault = send(&env, &url, secret, "").await.expect_err(&url);
            let hint = fault.hint.unwrap_or_default();
            assert!(hint.contains("--external-io-allow-address"), "{url}");
        }
    }
    assert_eq!(hook.requests().len(), 0);
}

#[tokio::test]
async fn a_receiver_that_is_gone_gets_nothing_but_a_test() {
    let env = Env::system();
    let hook = Webhook::start(410);
    let settings = ChannelSettings {
        url: Secret::new(hook.url()),
        secret: Secret::new(SECRET),
        mail_from: String::new(),
        mail_to: Vec::new(),
        ca_certificates: String::new(),
    };
    let to = Destination::new(ChannelKind::Webhook, &settings).expect("a destination");
    let test = Message::test(ClusterId::default(), 1, env.clock.now());
    let firing = Message {
        status: holdfast_notify::Status::Firing,
        ..test.clone()
    };
    let transport = NetworkTransport::new(env);
    for (message, requests) in [(firing.clone(), 1), (firing, 1), (test, 2)] {
        let fault = transport.send(&to, &[message]).await.expect_err("gone");
        assert!(fault.message.contains("410"), "{fault}");
        assert_eq!(hook.requests().len(), requests);
    }
}
