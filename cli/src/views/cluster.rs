//! The cluster.

use holdfast_client::{Health, v1};
use holdfast_types::Timestamp;
use serde::Serialize;
use std::collections::BTreeMap;

use super::health::{ProblemView, ProtectionView};
use super::hold::holds_table;
use super::values::{nonzero, sheet};
use crate::output::Table;

const HOLDS: &str = "Each hold keeps a server's WAL for the next backup, with replication slots:";

fn coordinator_state(coordinator: &v1::Coordinator) -> String {
    match coordinator.silent_since.as_str() {
        "" if coordinator.catching_up => "catching up".to_owned(),
        "" if coordinator.storage_full => "disk full".to_owned(),
        "" => "up".to_owned(),
        since => format!("silent since {since}"),
    }
}

fn coordinators_table(coordinators: &[v1::Coordinator]) -> Table {
    let mut table = Table::new(&["coordinator", "address", "role", "state", "log", "version"]);
    for coordinator in coordinators {
        let role = match (coordinator.leader, coordinator.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        table.row([
            coordinator.node.to_string(),
            coordinator.address.clone(),
            role.to_owned(),
            coordinator_state(coordinator),
            nonzero(coordinator.matched_index),
            coordinator.version.clone(),
        ]);
    }
    table
}

/// The coordinators.
#[derive(Debug, Serialize)]
pub(crate) struct MembersView {
    coordinators: Vec<v1::Coordinator>,
}

impl From<Vec<v1::Coordinator>> for MembersView {
    fn from(coordinators: Vec<v1::Coordinator>) -> Self {
        Self { coordinators }
    }
}

impl MembersView {
    pub(crate) fn text(&self) -> String {
        coordinators_table(&self.coordinators).to_string()
    }
}

/// The settings.
#[derive(Debug, Serialize)]
pub(crate) struct SettingsView {
    settings: BTreeMap<String, u64>,
}

impl SettingsView {
    pub(crate) fn new(settings: impl IntoIterator<Item = (String, u64)>) -> Self {
        Self {
            settings: settings.into_iter().collect(),
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["setting", "value"]);
        for (name, value) in &self.settings {
            table.row([name.clone(), value.to_string()]);
        }
        table.to_string()
    }
}

fn workers_table(workers: &[v1::Worker]) -> Table {
    let header = [
        "worker",
        "locality",
        "leases",
        "slots",
        "connected",
        "version",
    ];
    let mut table = Table::new(&header);
    for worker in workers {
        table.row([
            worker.id.clone(),
            worker.locality.clone(),
            worker.leases.to_string(),
            worker.slots.to_string(),
            match worker.missing_since.as_str() {
                "" if worker.connected => "yes".to_owned(),
                "" => "no".to_owned(),
                since => format!("missing since {since}"),
            },
            worker.version.clone(),
        ]);
    }
    table
}

/// The workers.
#[derive(Debug, Serialize)]
pub(crate) struct WorkersView {
    workers: Vec<v1::Worker>,
}

impl From<Vec<v1::Worker>> for WorkersView {
    fn from(workers: Vec<v1::Worker>) -> Self {
        Self { workers }
    }
}

impl WorkersView {
    pub(crate) fn text(&self) -> String {
        workers_table(&self.workers).to_string()
    }
}

/// The complete status of the cluster.
#[derive(Debug, Serialize)]
pub(crate) struct StatusView {
    #[serde(flatten)]
    status: v1::ClusterStatusResponse,
    sources: Vec<ProtectionView>,
    problems: Vec<ProblemView>,
}

impl StatusView {
    pub(crate) fn new(health: Health, now: Timestamp, has_labels: bool) -> Self {
        let mut problems = health.problems(now, None);
        if has_labels {
            health.show_labels(&mut problems);
        }
        Self {
            sources: ProtectionView::of(&health.sources, now),
            problems: problems.into_iter().map(ProblemView::from).collect(),
            status: health.status,
        }
    }

    fn commits_text(&self) -> String {
        if self.status.proposals == 0 {
            return String::new();
        }
        format!(
            "{}, p50 {:.1} ms, p99 {:.1} ms",
            self.status.proposals,
            self.status.propose_p50_us as f64 / 1000.0,
            self.status.propose_p99_us as f64 / 1000.0
        )
    }

    pub(crate) fn text(&self) -> String {
        let status = &self.status;
        let leader = match (status.leader, status.leader_address.as_str()) {
            (0, _) => "none known".to_owned(),
            (node, "") => node.to_string(),
            (node, address) => format!("{node} at {address}"),
        };
        let cluster = match status.cluster_id.as_str() {
            "" if status.starting => "starting: try again in a moment".to_owned(),
            "" => "not initialised: run `holdfast init`".to_owned(),
            id => id.to_owned(),
        };
        let mut text = sheet([
            ("cluster", cluster),
            ("leader", leader),
            ("answered by", status.node.to_string()),
            ("term", status.term.to_string()),
            ("applied", status.applied_index.to_string()),
            (
                "jobs",
                format!(
                    "{} running, {} paused",
                    status.jobs_running, status.jobs_paused
                ),
            ),
            ("commits", self.commits_text()),
            (
                "disk",
                if status.storage_full {
                    "nearly full: as the leader, this coordinator accepts no new work"
                } else {
                    ""
                }
                .to_owned(),
            ),
            ("version", status.version.clone()),
            (
                "access",
                if status.authentication_required {
                    "authentication is required"
                } else {
                    "every user of the coordinator's machine is an admin"
                }
                .to_owned(),
            ),
        ]);
        let holds = holds_table(&status.holds);
        let tables = [
            ProtectionView::table(&self.sources),
            coordinators_table(&status.coordinators),
            workers_table(&status.workers),
        ];
        for table in tables {
            if !table.is_empty() {
                text.push_str(&format!("\n{table}\n"));
            }
        }
        if !holds.is_empty() {
            text.push_str(&format!("\n{HOLDS}\n{holds}\n"));
        }
        if !self.problems.is_empty() {
            text.push_str(&format!("\n{}", ProblemView::list(&self.problems)));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_names_leader_workers_and_what_needs_a_person() {
        let status = v1::ClusterStatusResponse {
            cluster_id: "ab".into(),
            node: 2,
            leader: 1,
            leader_address: "a:1".into(),
            coordinators: vec![v1::Coordinator {
                node: 1,
                address: "a:1".into(),
                voter: true,
                leader: true,
                matched_index: 9,
                version: "0.1.0".into(),
                ..v1::Coordinator::default()
            }],
            workers: vec![
                v1::Worker {
                    id: "w1".into(),
                    slots: 4,
                    connected: true,
                    version: "0.1.0".into(),
                    ..v1::Worker::default()
                },
                v1::Worker {
                    id: "w2".into(),
                    slots: 4,
                    missing_since: "2026-12-23T11:00:00Z".into(),
                    version: "0.1.0".into(),
                    ..v1::Worker::default()
                },
            ],
            version: "0.1.0".into(),
            authentication_required: true,
            ..v1::ClusterStatusResponse::default()
        };
        let health = Health {
            status,
            ..Health::default()
        };
        let now = "2026-12-23T12:00:00Z".parse().expect("a time");
        assert_eq!(
            StatusView::new(health, now, true).text(),
            "\
cluster:      ab
leader:       1 at a:1
answered by:  2
term:         0
applied:      0
jobs:         0 running, 0 paused
version:      0.1.0
access:       authentication is required

COORDINATOR  ADDRESS  ROLE    STATE  LOG  VERSION
1            a:1      leader  up     9    0.1.0

WORKER  LOCALITY  LEASES  SLOTS  CONNECTED                           VERSION
w1      -         0       4      yes                                 0.1.0
w2      -         0       4      missing since 2026-12-23T11:00:00Z  0.1.0

warning: worker w2 is missing, since 2026-12-23T11:00:00Z
  start the worker; if the worker is gone for good: holdfast worker remove w2
"
        );
    }

    #[test]
    fn a_node_that_founds_its_cluster_needs_no_init() {
        for (starting, expected) in [(true, "starting"), (false, "run `holdfast init`")] {
            let mut health = Health::default();
            health.status.starting = starting;
            let text = StatusView::new(health, Timestamp::from_micros(0), true).text();
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.contains("init"), !starting, "{text}");
        }
    }
}
