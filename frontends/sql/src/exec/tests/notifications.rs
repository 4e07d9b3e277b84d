//! Notification channels.

use super::Scene;
use crate::exec::fake::FakeCluster;
use crate::rows::Value;

const CREATE: &str = "CREATE OR REPLACE NOTIFICATION CHANNEL dba AS 'smtp://canary@h' WITH \
    kind = 'mail', secret = 'canary', source = 'shop', mail_from = 'a@h', mail_to = ('b@h', 'c@h')";

#[tokio::test]
async fn a_channel_is_requested_as_written_and_explained_without_secrets() {
    let scene = Scene::new(FakeCluster::new());
    let asked = scene.asks(CREATE).await;
    for part in [
        r#"name: "dba", kind: "mail", mail_from: "a@h", mail_to: ["b@h", "c@h"]"#,
        r#"source: "shop", replace: true"#,
        r#""smtp://canary@h", "canary""#,
    ] {
        assert!(asked.contains(part), "{part}: {asked}");
    }
    let explained = format!("{:?}", scene.rows(&format!("EXPLAIN {CREATE}")).await);
    assert!(explained.contains("dba") && !explained.contains("canary"));
}

#[tokio::test]
async fn channels_are_tested_shown_and_dropped() {
    let scene = Scene::new(FakeCluster::new());
    for sql in [
        "TEST NOTIFICATION CHANNEL ops",
        "DROP NOTIFICATION CHANNEL ops",
        "DROP NOTIFICATION CHANNEL IF EXISTS other",
    ] {
        assert!(sql.starts_with(&scene.done(sql).await), "{sql}");
    }
    let error = scene.error("TEST NOTIFICATION CHANNEL dead").await;
    assert!(error.message.ends_with("not delivered: refused"));
    let error = scene.error("DROP NOTIFICATION CHANNEL other").await;
    assert_eq!(error.state, "42704");
    for (sql, value) in [
        (
            "SELECT name FROM [SHOW NOTIFICATION CHANNELS] WHERE last_error IS NULL",
            Value::text("ops"),
        ),
        (
            "SELECT pending_channels FROM [SHOW NOTIFICATIONS]",
            Value::TextArray(vec!["dead".to_owned()]),
        ),
    ] {
        assert_eq!(scene.rows(sql).await.rows, [[value]], "{sql}");
    }
}
