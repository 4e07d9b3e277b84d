//! The problems of coordinators and workers.

use holdfast_types::{ErrorCode, Locality, name_server};
use std::collections::BTreeMap;

use super::{Health, Level, Problems};

/// The remedy for a cluster with mixed releases.
const FINISH_UPGRADE: &str = "finish the upgrade: coordinators first, then workers";

impl Health {
    pub(super) fn check_coordinators(&self, found: &mut Problems) {
        let status = &self.status;
        if status.starting {
            let what = format!("coordinator {} is starting", status.node);
            found.warning(what, "try again in a moment");
            return;
        }
        if status.cluster_id.is_empty() {
            let what = format!("coordinator {} belongs to no cluster yet", status.node);
            found.warning(what, "holdfast init, or holdfast member add");
            return;
        }
        if status.leader == 0 {
            found.critical(
                "the cluster has no leader, so no backups run",
                "start the coordinators that do not answer: more than half of all coordinators must be running",
            );
        }
        if status.leader != 0 && status.leader_unheard {
            found.critical(
                format!(
                    "coordinator {} has no answer from the leader, so it cannot tell what is protected",
                    status.node
                ),
                "try again, or ask another coordinator with --coordinator",
            );
        }
        for fault in &self.unanswered {
            let what = format!("part of the cluster's status is unavailable: {fault}");
            match fault.code {
                ErrorCode::Unsupported => found.warning(what, FINISH_UPGRADE),
                _ => found.critical(what, "try again, or see `holdfast status`"),
            }
        }
        let voters = status
            .coordinators
            .iter()
            .filter(|coordinator| coordinator.voter);
        let (voting, absent): (Vec<_>, Vec<_>) =
            voters.partition(|voter| voter.silent_since.is_empty() && !voter.catching_up);
        let needed = (voting.len() + absent.len()) / 2 + 1;
        for coordinator in absent {
            let node = coordinator.node;
            let next = if voting.len() == needed {
                "if one more is lost, the cluster halts; "
            } else {
                ""
            };
            if coordinator.silent_since.is_empty() {
                let what = format!(
                    "coordinator {node} has lost its log, and does not vote until it has caught up"
                );
                found.warning(what, format!("{next}see `holdfast status`"));
                continue;
            }
            let what = format!(
                "coordinator {node} at {} does not answer",
                coordinator.address
            );
            let remedy = format!(
                "{next}start it, or replace it: holdfast member add ID=HOST:PORT --replace {node}"
            );
            found.add(Level::Warning, what, &coordinator.silent_since, remedy);
        }
        for coordinator in status
            .coordinators
            .iter()
            .filter(|coordinator| coordinator.storage_full)
        {
            let node = coordinator.node;
            let remedy = "free space on the disk of its data directory";
            // A leader with a full disk would have handed over if any other coordinator had free
            // space.
            if coordinator.leader {
                found.critical(
                    format!("coordinator {node} accepts no new work: its disk is nearly full"),
                    remedy,
                )
            } else {
                found.warning(
                    format!("coordinator {node} cannot lead: its disk is nearly full"),
                    remedy,
                )
            }
        }
        self.check_releases(found);
    }

    /// Reports processes of different releases, which indicate an unfinished upgrade.
    fn check_releases(&self, found: &mut Problems) {
        let mut releases: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let coordinators = self.status.coordinators.iter();
        let coordinators = coordinators.map(|coordinator| {
            (
                &coordinator.version,
                format!("coordinator {}", coordinator.node),
            )
        });
        let workers = self.status.workers.iter();
        let workers = workers
            .filter(|worker| worker.missing_since.is_empty())
            .map(|worker| (&worker.version, format!("worker {}", worker.id)));
        for (version, name) in coordinators.chain(workers) {
            if !version.is_empty() {
                releases.entry(version).or_default().push(name);
            }
        }
        if releases.len() > 1 {
            let lists = releases
                .iter()
                .map(|(version, names)| format!("{version} on {}", names.join(", ")));
            let lists: Vec<String> = lists.collect();
            found.warning(
                format!("processes run different releases: {}", lists.join("; ")),
                FINISH_UPGRADE,
            );
        }
    }

    pub(super) fn check_workers(&self, found: &mut Problems) {
        let (missing, present): (Vec<_>, Vec<_>) = self
            .status
            .workers
            .iter()
            .partition(|worker| !worker.missing_since.is_empty());
        for worker in missing {
            let id = &worker.id;
            found.add(
                Level::Warning,
                format!("worker {id} is missing"),
                &worker.missing_since,
                format!(
                    "start the worker; if the worker is gone for good: holdfast worker remove {id}"
                ),
            );
        }
        let places = present.iter().map(|worker| place(&worker.locality));
        let places: Vec<Locality> = places.collect();
        for source in &self.sources {
            for member in &source.members {
                let needed = place(&member.locality);
                if places.iter().any(|place| place.contains(&needed)) {
                    continue;
                }
                let (there, option) = match member.locality.as_str() {
                    "" => (String::new(), String::new()),
                    place => (format!(" in {place}"), format!(" --locality {place}")),
                };
                found.critical(
                    format!(
                        "no worker runs{there} for {} of source {}",
                        name_server(&member.name),
                        source.name
                    ),
                    format!("holdfast start --role worker{option} …"),
                );
            }
        }
    }
}

pub(super) fn place(text: &str) -> Locality {
    text.parse().unwrap_or_default()
}
