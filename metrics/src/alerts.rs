//! Tests the alert rules of `packaging/prometheus/` against pages of metrics. Each fires for an
//! unhealthy cluster, and none for a healthy one.

use holdfast_client::{Health, v1};
use holdfast_types::Timestamp;
use std::collections::BTreeMap;

use crate::exposition::ScrapeData;

const RULES: &str = include_str!("../../packaging/prometheus/holdfast.rules.yml");
const NOW: &str = "2026-12-23T12:00:00Z";
const BEFORE: &str = "2026-12-23T11:30:00Z";
const LONG_BEFORE: &str = "2026-12-20T12:00:00Z";

/// The rules' names and expressions.
fn rules() -> Vec<(&'static str, &'static str)> {
    let of = |prefix: &'static str| {
        let lines = RULES.lines().map(str::trim);
        lines.filter_map(move |line| line.strip_prefix(prefix))
    };
    of("- alert: ").zip(of("expr: ")).collect()
}

fn now() -> Timestamp {
    NOW.parse().expect("a time")
}

/// One series of a metric: its labels and its value.
type Series<'a> = (BTreeMap<&'a str, &'a str>, f64);

fn series<'a>(page: &'a str, metric: &str) -> Vec<Series<'a>> {
    let lines = page.lines().filter_map(|line| {
        let rest = line.strip_prefix(metric)?;
        let (labels, value) = match rest.strip_prefix('{') {
            Some(rest) => rest.rsplit_once("} ")?,
            None => ("", rest.strip_prefix(' ')?),
        };
        let labels = labels.split("\",").filter_map(|label| {
            let (name, value) = label.split_once("=\"")?;
            Some((name, value.trim_end_matches('"')))
        });
        let labels: BTreeMap<&str, &str> = labels.collect();
        let value: f64 = value.parse().expect("a number");
        Some((labels, value))
    });
    lines.collect()
}

/// Returns whether a rule fires. Supports only the forms that the rules use: `max [by (label, …)
/// ](metric[{label="value"}]) > number`, the same with `time() - max …` or `time() - (max … > 0)`,
/// and `absent(metric)`.
fn fires(expression: &str, page: &str) -> bool {
    if let Some(metric) = expression.strip_prefix("absent(") {
        return series(page, metric.trim_end_matches(')')).is_empty();
    }
    let parts: Vec<&str> = expression.rsplitn(3, ' ').collect();
    let [limit, operator, value] = parts.as_slice() else {
        panic!("{expression}");
    };
    let limit: f64 = limit.parse().expect("a number");
    let age_of = value.strip_prefix("time() - ");
    let value = age_of.unwrap_or(value);
    let positive = value.strip_prefix('(');
    let positive = positive.and_then(|value| value.strip_suffix(" > 0)"));
    let value = positive.unwrap_or(value);
    let (aggregate, selector) = value.rsplit_once('(').expect("an aggregate");
    let selector = selector.trim_end_matches([')', '}']);
    let (metric, matcher) = selector.split_once('{').unwrap_or((selector, ""));
    let by = aggregate.split_once('(').map_or("", |(_, labels)| labels);
    let by: Vec<&str> = by
        .trim_end_matches([')', ' '])
        .split(", ")
        .filter(|label| !label.is_empty())
        .collect();
    let all = series(page, metric);
    assert!(!all.is_empty(), "{expression}: {metric} is not exported");
    let mut groups: BTreeMap<Vec<&str>, f64> = BTreeMap::new();
    for (labels, value) in all {
        let label = |name: &str| {
            let value = labels.get(name).copied();
            value.unwrap_or_else(|| panic!("{expression}: {metric} has no label {name}"))
        };
        if let Some((name, expected)) = matcher.split_once("=\"")
            && label(name) != expected.trim_end_matches('"')
        {
            continue;
        }
        let group = groups.entry(by.iter().map(|name| label(name)).collect());
        let known = group.or_insert(value);
        *known = match aggregate.starts_with("min") {
            true => f64::min(*known, value),
            false => f64::max(*known, value),
        };
    }
    let seconds = now().as_millis() as f64 / 1000.0;
    let mut values = groups.into_values();
    values.any(|value| {
        if positive.is_some() && value <= 0.0 {
            return false;
        }
        let value = if age_of.is_some() {
            seconds - value
        } else {
            value
        };
        match *operator {
            "==" => (value - limit).abs() < f64::EPSILON,
            ">" => value > limit,
            "<" => value < limit,
            other => panic!("{expression}: {other}"),
        }
    })
}

/// Returns the page of a healthy cluster, or of one that triggers every rule.
fn page(is_well: bool) -> String {
    let unless_well = |text: &str| match is_well {
        true => String::new(),
        false => text.to_owned(),
    };
    let health = Health {
        status: v1::ClusterStatusResponse {
            cluster_id: "ab".to_owned(),
            node: 1,
            leader: u64::from(is_well),
            open: !is_well,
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
            ..v1::ClusterStatusResponse::default()
        },
        sources: vec![v1::Source {
            name: "bank".to_owned(),
            protection: vec![v1::Protection {
                until: if is_well { BEFORE } else { LONG_BEFORE }.to_owned(),
                ..v1::Protection::default()
            }],
            ..v1::Source::default()
        }],
        schedules: vec![v1::Schedule {
            id: 7,
            label: "nightly".to_owned(),
            status: "ACTIVE".to_owned(),
            source: "bank".to_owned(),
            overdue_since: unless_well(LONG_BEFORE),
            ..v1::Schedule::default()
        }],
        jobs: Some(vec![v1::Job {
            kind: "BACKUP".to_owned(),
            state: if is_well { "succeeded" } else { "failed" }.to_owned(),
            finished: BEFORE.to_owned(),
            ..v1::Job::default()
        }]),
        unanswered: Vec::new(),
    };
    let now = now();
    ScrapeData { health, now }.text().expect("text")
}

#[test]
fn every_alert_fires_when_something_is_wrong_and_none_when_all_is_well() {
    let (well, ill) = (page(true), page(false));
    assert_eq!(rules().len(), 11);
    for (name, expression) in rules() {
        assert!(!fires(expression, &well), "{name}\n{well}");
        let ill = match expression.starts_with("absent") {
            true => "",
            false => ill.as_str(),
        };
        assert!(fires(expression, ill), "{name}\n{ill}");
    }
}
