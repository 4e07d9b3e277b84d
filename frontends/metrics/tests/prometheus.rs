//! Has `promtool` evaluate the alert rules and the dashboard of `packaging/` against the metrics
//! that this crate exports. `cargo xtask servers` installs it.

use holdfast_client::{Health, v1};
use holdfast_metrics::ScrapeData;
use serde_json::{Value, json};
use std::io::Write;
use std::process::Command;

const RULES_PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../packaging/prometheus/holdfast.rules.yml"
);
const RULES: &str = include_str!("../../../packaging/prometheus/holdfast.rules.yml");
const DASHBOARD: &str = include_str!("../../../packaging/grafana/holdfast.json");

/// The clock of `promtool` starts in 1970, and its tests end after three days.
const NOW: &str = "1970-01-04T00:00:00Z";
const BEFORE: &str = "1970-01-03T23:30:00Z";
const LONG_BEFORE: &str = "1970-01-01T01:00:00Z";

const FIRING: &str = r#"group by (alertname) (ALERTS{alertstate="firing"})"#;

fn promtool(arguments: &[&str]) {
    let output = Command::new("promtool").args(arguments).output();
    let output = output.expect("promtool is installed: run `cargo xtask servers`");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
}

/// Builds the check that a query returns the value 1 for exactly these sets of labels.
fn returns(query: &str, labels: impl IntoIterator<Item = String>) -> Value {
    let samples = labels.into_iter();
    let samples: Vec<_> = samples
        .map(|labels| json!({ "labels": labels, "value": 1 }))
        .collect();
    json!({ "expr": query, "eval_time": "3d", "exp_samples": samples })
}

/// Runs checks against a Prometheus that has scraped the same page for the last two hours.
fn evaluate(page: &str, checks: &[Value]) {
    let lines = page.lines().filter(|line| !line.starts_with('#'));
    let series = lines.map(|line| {
        let (series, value) = line.rsplit_once(' ').expect(line);
        json!({ "series": series, "values": format!("_x840 {value}+0x25") })
    });
    let test = json!({
        "rule_files": [RULES_PATH],
        "evaluation_interval": "5m",
        "tests": [{
            "interval": "5m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": checks,
        }],
    });
    // JSON is also YAML.
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    write!(file, "{test}").expect("written");
    promtool(&["test", "rules", &file.path().to_string_lossy()]);
}

/// Returns the page of a healthy cluster, or of one that triggers every rule.
fn page(is_well: bool) -> String {
    let unless_well = |text: &str| {
        if is_well {
            String::new()
        } else {
            text.to_owned()
        }
    };
    let test_result = |passed| v1::RestoreTestResult {
        passed,
        finished: BEFORE.to_owned(),
        ..v1::RestoreTestResult::default()
    };
    let health = Health {
        status: v1::ClusterStatusResponse {
            cluster_id: "ab".to_owned(),
            node: 1,
            leader: u64::from(is_well),
            coordinators: vec![v1::Coordinator {
                node: 1,
                address: "c1:1".to_owned(),
                voter: true,
                silent_since: unless_well(BEFORE),
                storage_full: !is_well,
                ..v1::Coordinator::default()
            }],
            workers: vec![v1::Worker {
                id: "w1".to_owned(),
                connected: is_well,
                missing_since: unless_well(BEFORE),
                ..v1::Worker::default()
            }],
            holds: vec![v1::Hold {
                source: "bank".to_owned(),
                standings: vec![v1::HoldStanding {
                    member: "m".to_owned(),
                    wal_retained_bytes: if is_well { 70 } else { 90 },
                    wal_budget_bytes: 100,
                    ..v1::HoldStanding::default()
                }],
                ..v1::Hold::default()
            }],
            notification_channels: vec![v1::NotificationChannel {
                name: "ops".to_owned(),
                failing_since: unless_well(BEFORE),
                ..v1::NotificationChannel::default()
            }],
            ..v1::ClusterStatusResponse::default()
        },
        sources: vec![v1::Source {
            name: "bank".to_owned(),
            protection: vec![v1::Protection {
                until: if is_well { BEFORE } else { LONG_BEFORE }.to_owned(),
                ..v1::Protection::default()
            }],
            databases: vec![v1::DatabaseProtection {
                state: if is_well { "protected" } else { "unprotected" }.to_owned(),
                ..v1::DatabaseProtection::default()
            }],
            ..v1::Source::default()
        }],
        schedules: vec![v1::Schedule {
            id: 7,
            label: "nightly".to_owned(),
            status: "ACTIVE".to_owned(),
            source: "bank".to_owned(),
            overdue_since: unless_well(LONG_BEFORE),
            newest_backup: BEFORE.to_owned(),
            restore_test: Some(v1::RestoreTest {
                overdue_since: unless_well(LONG_BEFORE),
                last: Some(test_result(is_well)),
                last_pass: Some(test_result(true)),
                ..v1::RestoreTest::default()
            }),
            ..v1::Schedule::default()
        }],
        jobs: Some(vec![
            v1::Job {
                kind: "FOLLOW".to_owned(),
                state: "running".to_owned(),
                source: "bank".to_owned(),
                followed: vec![v1::FollowedDatabase {
                    lag_seconds: if is_well { 39.0 } else { 41.0 },
                    recovery_point_seconds: 10.0,
                    ..v1::FollowedDatabase::default()
                }],
                ..v1::Job::default()
            },
            v1::Job {
                kind: "BACKUP".to_owned(),
                state: "running".to_owned(),
                ..v1::Job::default()
            },
            v1::Job {
                kind: "BACKUP".to_owned(),
                state: if is_well { "succeeded" } else { "failed" }.to_owned(),
                finished: BEFORE.to_owned(),
                ..v1::Job::default()
            },
        ]),
        unanswered: Vec::new(),
    };
    let now = NOW.parse().expect("a time");
    ScrapeData { health, now }.text().expect("text")
}

#[test]
fn every_alert_fires_when_something_is_wrong_and_none_when_all_is_well() {
    promtool(&["check", "rules", "--lint=all", "--lint-fatal", RULES_PATH]);
    let names = RULES
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let (silent, others): (Vec<_>, Vec<_>) = names
        .map(|name| format!("{{alertname=\"{name}\"}}"))
        .partition(|labels| labels.contains("HoldfastSilent"));
    assert!(others.len() > 10, "{others:?}");
    evaluate(&page(true), &[returns(FIRING, [])]);
    evaluate(&page(false), &[returns(FIRING, others)]);
    evaluate("", &[returns(FIRING, silent)]);
}

#[test]
fn every_query_of_the_dashboard_returns_data() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let checks: Vec<_> = targets
        .map(|target| {
            let query = target["expr"].as_str().expect("a query");
            let query = query.replace("$job", ".*").replace("$source", "bank");
            returns(&format!("group({query})"), ["{}".to_owned()])
        })
        .collect();
    assert!(checks.len() > 10, "{checks:?}");
    evaluate(&page(false), &checks);
}

#[test]
fn the_rules_and_the_dashboard_use_only_exported_metrics() {
    let page = page(false);
    for text in [RULES, DASHBOARD] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for metric in words.filter(|word| word.starts_with("holdfast_")) {
            assert!(page.contains(&format!("# TYPE {metric} ")), "{metric}");
        }
    }
}
