//! Renders the metrics as text.

use holdfast_client::standbys::{list_standbys, name_member};
use holdfast_client::{Health, Level, ProtectionState, protected_until, restorable_whole, v1};
use holdfast_types::{JobKind, JobState, Timestamp};
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;

type Labels = Vec<(&'static str, String)>;

/// The data for one scrape.
#[derive(Debug, Default)]
pub struct ScrapeData {
    /// What the coordinator answered.
    pub health: Health,
    /// The time of the scrape.
    pub now: Timestamp,
}

/// Collects metrics by name.
#[derive(Default)]
struct Page {
    registry: Registry,
    /// The help of each metric, by name. The text omits those without a value.
    #[cfg(test)]
    help: BTreeMap<String, String>,
}

impl Page {
    fn figures(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, f64)>) {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (mut labels, value) in values {
            for (_, text) in &mut labels {
                // The format has no escape for these, and people read it in terminals.
                *text = text.replace(
                    |character: char| character.is_control() && character != '\n',
                    "\u{fffd}",
                );
            }
            family.get_or_create(&labels).set(value);
        }
        self.registry.register(name, help, family);
        #[cfg(test)]
        self.help.insert(name.to_owned(), help.to_owned());
    }

    fn figure(&mut self, name: &str, help: &str, value: f64) {
        self.figures(name, help, [(Labels::new(), value)]);
    }
}

fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}

impl ScrapeData {
    /// Renders the metrics as OpenMetrics text.
    ///
    /// # Errors
    /// If the encoder rejects a metric.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.collect().registry)?;
        Ok(text)
    }

    fn collect(&self) -> Page {
        let mut page = Page::default();
        self.cluster(&mut page);
        self.coordinators(&mut page);
        self.problems(&mut page);
        if let Some(jobs) = &self.health.jobs {
            count_jobs(jobs, &mut page);
            followers(jobs, &mut page);
            standbys(jobs, &mut page);
        }
        self.sources(&mut page);
        self.databases(&mut page);
        self.schedules(&mut page);
        self.restore_tests(&mut page);
        self.write_holds(&mut page);
        self.channels(&mut page);
        page
    }

    fn cluster(&self, page: &mut Page) {
        let status = &self.health.status;
        let about = vec![
            ("version", status.version.clone()),
            ("cluster", status.cluster_id.clone()),
            ("node", status.node.to_string()),
        ];
        page.figures(
            "holdfast_build",
            "The coordinator that serves these metrics",
            [(about, 1.0)],
        );
        page.figure(
            "holdfast_has_leader",
            "Whether this coordinator knows a leader",
            flag(status.leader != 0),
        );
        page.figure(
            "holdfast_is_leader",
            "Whether this coordinator is the leader",
            flag(status.leader == status.node),
        );
        page.figure(
            "holdfast_storage_full",
            "Whether this coordinator's disk is nearly full; as the leader it then accepts no new work",
            flag(status.storage_full),
        );
        page.figure(
            "holdfast_applied_index",
            "Index of the last ledger entry that this coordinator has applied",
            status.applied_index as f64,
        );
        let settled = [
            ("0.5", status.propose_p50_us),
            ("0.99", status.propose_p99_us),
        ];
        page.figures(
            "holdfast_proposal_seconds",
            "Time to commit and apply a change, by quantile; measured by the leader since it started",
            settled.map(|(share, micros)| {
                (vec![("quantile", share.to_owned())], micros as f64 / 1e6)
            }),
        );
        let of = |worker: &v1::Worker| {
            vec![
                ("worker", worker.id.clone()),
                ("locality", worker.locality.clone()),
            ]
        };
        page.figures(
            "holdfast_worker_connected",
            "Whether a worker is connected to the leader; only the leader reports this. A missing worker is 0 until it is removed",
            (status.workers.iter()).map(|worker| (of(worker), flag(worker.connected))),
        );
        page.figures(
            "holdfast_worker_leases",
            "Tasks leased to a worker",
            (status.workers.iter()).map(|worker| (of(worker), f64::from(worker.leases))),
        );
    }

    fn channels(&self, page: &mut Page) {
        let figures = |value: fn(&v1::NotificationChannel) -> f64| {
            let all = self.health.status.notification_channels.iter();
            all.map(move |channel| {
                let labels = vec![
                    ("channel", channel.name.clone()),
                    ("kind", channel.kind.clone()),
                ];
                (labels, value(channel))
            })
        };
        page.figures(
            "holdfast_notification_channel_up",
            "0 if the last attempt to deliver to a channel failed",
            figures(|channel| flag(channel.failing_since.is_empty())),
        );
        page.figures(
            "holdfast_notification_channel_pending_messages",
            "Messages that a channel has yet to get",
            figures(|channel| f64::from(channel.pending)),
        );
        page.figures(
            "holdfast_notification_channel_discarded_messages",
            "Messages that were discarded because a channel was too far behind",
            figures(|channel| channel.discarded as f64),
        );
    }

    fn coordinators(&self, page: &mut Page) {
        let figures = |value: fn(&v1::Coordinator) -> bool| {
            let all = self.health.status.coordinators.iter();
            all.map(move |coordinator| {
                let labels = vec![
                    ("node", coordinator.node.to_string()),
                    ("address", coordinator.address.clone()),
                ];
                (labels, flag(value(coordinator)))
            })
        };
        page.figures(
            "holdfast_coordinator_up",
            "Whether a coordinator responds to the other coordinators",
            figures(|coordinator| coordinator.silent_since.is_empty()),
        );
        page.figures(
            "holdfast_coordinator_storage_full",
            "Whether a coordinator's disk is nearly full; as the leader it then accepts no new work",
            figures(|coordinator| coordinator.storage_full),
        );
    }

    fn problems(&self, page: &mut Page) {
        let problems = self.health.problems(self.now, None);
        page.figures(
            "holdfast_problems",
            "Problems that `holdfast health` reports, by level",
            Level::ALL.map(|level| {
                let count = problems
                    .iter()
                    .filter(|problem| problem.level == level)
                    .count();
                (vec![("level", level.to_string())], count as f64)
            }),
        );
    }

    fn sources(&self, page: &mut Page) {
        page.figures(
            "holdfast_source_protected_until_timestamp_seconds",
            "Latest time to which a source can be restored, in seconds since 1970; 0 if it has no backup. If parts are backed up separately, the oldest part counts",
            self.health.sources.iter().map(|source| {
                let labels = vec![("source", source.name.clone())];
                (labels, seconds(protected_until(source)))
            }),
        );
        page.figures(
            "holdfast_source_stored_bytes",
            "Size of the layers that this cluster has of a source, without collected logs",
            self.health.sources.iter().map(|source| {
                (
                    vec![("source", source.name.clone())],
                    source.stored_bytes as f64,
                )
            }),
        );
    }

    fn databases(&self, page: &mut Page) {
        let mut promised = Vec::new();
        for source in &self.health.sources {
            for database in &source.databases {
                let labels = vec![
                    ("source", source.name.clone()),
                    ("collection", database.collection.clone()),
                    ("member", database.member.clone()),
                    ("database", database.database.clone()),
                ];
                if database.state() != ProtectionState::Unscheduled {
                    promised.push((labels, database));
                }
            }
        }
        // Schedules of different tables give a database several states. The last one counts.
        promised.sort_by_key(|(_, database)| match database.state() {
            ProtectionState::Protected => 0,
            ProtectionState::Unprotected => 2,
            _ => 1,
        });
        page.figures(
            "holdfast_database_protected",
            "Whether a database is proved to be within its recovery point, or else its schedule's interval",
            promised.iter().map(|(labels, database)| {
                (labels.clone(), flag(database.state() == ProtectionState::Protected))
            }),
        );
        page.figures(
            "holdfast_database_unprotected",
            "Whether a database is not protected, and the grace before an alert has ended",
            promised.iter().map(|(labels, database)| {
                (
                    labels.clone(),
                    flag(database.state() == ProtectionState::Unprotected),
                )
            }),
        );
        page.figures(
            "holdfast_database_restorable_until_timestamp_seconds",
            "Newest time to which a database can be restored with all its objects, in seconds since 1970; 0 if it has no backup",
            promised.iter().map(|(labels, database)| {
                (labels.clone(), seconds(database.restorable_until.parse().ok()))
            }),
        );
    }

    fn schedules(&self, page: &mut Page) {
        let of = |schedule: &v1::Schedule| {
            vec![
                ("schedule", schedule.id.to_string()),
                ("label", schedule.label.clone()),
                ("type", schedule.backup_type.clone()),
                ("source", schedule.source.clone()),
            ]
        };
        page.figures(
            "holdfast_schedule_overdue_seconds",
            "How long a backup has been overdue; 0 if none is overdue",
            self.health.schedules.iter().map(|schedule| {
                let since: Option<Timestamp> = schedule.overdue_since.parse().ok();
                let late = since.map_or(0.0, |since| self.now.since(since).0 as f64 / 1000.0);
                (of(schedule), late)
            }),
        );
        page.figures(
            "holdfast_schedule_newest_backup_timestamp_seconds",
            "Latest time to which a schedule's data can be restored, in seconds since 1970; absent if there is no backup",
            self.health.schedules.iter().filter_map(|schedule| {
                let newest: Timestamp = schedule.newest_backup.parse().ok()?;
                Some((of(schedule), newest.as_micros() as f64 / 1e6))
            }),
        );
        page.figures(
            "holdfast_schedule_copy_lag_seconds",
            "How long ago a schedule's second collection last had everything that the first had",
            self.health.schedules.iter().filter_map(|schedule| {
                let copy = schedule
                    .copy
                    .as_ref()
                    .filter(|copy| !copy.current_as_of.is_empty())?;
                Some((of(schedule), copy.lag_seconds))
            }),
        );
        page.figures(
            "holdfast_schedule_active",
            "Whether a schedule is active; 0 if it is paused or waiting for its first full backup",
            (self.health.schedules.iter())
                .map(|schedule| (of(schedule), flag(schedule.is_active()))),
        );
    }

    fn restore_tests(&self, page: &mut Page) {
        let mut export =
            |name: &str, help: &str, value: &dyn Fn(&v1::RestoreTest) -> Option<f64>| {
                let values = self.health.schedules.iter().filter_map(|schedule| {
                    let labels = vec![
                        ("schedule", schedule.id.to_string()),
                        ("label", schedule.label.clone()),
                        ("source", schedule.source.clone()),
                    ];
                    Some((labels, value(schedule.restore_test.as_ref()?)?))
                });
                page.figures(name, help, values);
            };
        let time = |text: &str| seconds(text.parse().ok());
        export(
            "holdfast_restore_test_passed",
            "Whether the last restore test passed; absent before the first, and if it had no server",
            &|test| {
                let last = test.last.as_ref()?;
                last.not_restored.is_empty().then(|| flag(last.passed))
            },
        );
        export(
            "holdfast_restore_test_overdue_seconds",
            "How long a restore test has been overdue, or 0",
            &|test| {
                let since: Option<Timestamp> = test.overdue_since.parse().ok();
                Some(since.map_or(0.0, |since| self.now.since(since).0 as f64 / 1000.0))
            },
        );
        export(
            "holdfast_restore_test_last_end_timestamp_seconds",
            "When the last restore test ended, in seconds since 1970; absent before the first",
            &|test| Some(time(&test.last.as_ref()?.finished)),
        );
        export(
            "holdfast_restore_test_last_pass_timestamp_seconds",
            "When a restore test last passed, in seconds since 1970; 0 if none has",
            &|test| Some((test.last_pass.as_ref()).map_or(0.0, |pass| time(&pass.finished))),
        );
        export(
            "holdfast_restore_test_duration_seconds",
            "How long the last passed restore test took, which may have been of a sample",
            &|test| Some(test.last_pass.as_ref()?.duration_seconds),
        );
        export(
            "holdfast_restore_test_backup_timestamp_seconds",
            "The end of the backup that last passed a restore test, in seconds since 1970",
            &|test| Some(time(&test.last_pass.as_ref()?.backup_end)),
        );
    }

    fn write_holds(&self, page: &mut Page) {
        let standings = self.health.status.holds.iter().flat_map(|hold| {
            let standings = hold.standings.iter();
            standings.map(move |standing| {
                let labels = vec![
                    ("hold", hold.id.to_string()),
                    ("source", hold.source.clone()),
                    ("member", standing.member.clone()),
                    ("database", standing.database.clone()),
                ];
                (labels, standing)
            })
        });
        let standings: Vec<_> = standings.collect();
        let figures = |value: fn(&v1::HoldStanding) -> u64| {
            let all = standings.iter();
            all.map(move |(labels, standing)| (labels.clone(), value(standing) as f64))
        };
        page.figures(
            "holdfast_hold_wal_retained_bytes",
            "WAL that a hold retains on its server's disk; only the leader reports this",
            figures(|standing| standing.wal_retained_bytes),
        );
        page.figures(
            "holdfast_hold_wal_budget_bytes",
            "WAL that a hold may retain before it is dropped",
            figures(|standing| standing.wal_budget_bytes),
        );
    }
}

/// Returns the seconds since 1970, or 0 for `None`.
fn seconds(time: Option<Timestamp>) -> f64 {
    time.map_or(0.0, |time| time.as_micros() as f64 / 1e6)
}

/// Adds the figures of each database that a live job follows.
fn followers(jobs: &[v1::Job], page: &mut Page) {
    let mut add = |name, help, value: fn(&v1::FollowedDatabase) -> f64| {
        let live = jobs.iter().filter(|job| job.finished.is_empty());
        let values = live.flat_map(|job| {
            job.followed.iter().map(move |database| {
                let labels = vec![
                    ("source", job.source.clone()),
                    ("collection", job.collection.clone()),
                    ("member", database.member.clone()),
                    ("database", database.database.clone()),
                ];
                (labels, value(database))
            })
        });
        page.figures(name, help, values);
    };
    add(
        "holdfast_log_lag_seconds",
        "The age of the latest time that a followed database can be restored to",
        |database| database.lag_seconds,
    );
    add(
        "holdfast_log_recovery_point_seconds",
        "The lag that the database's follow job promises not to exceed",
        |database| database.recovery_point_seconds,
    );
    add(
        "holdfast_log_gaps",
        "Objects of a followed database that its collected log cannot restore",
        |database| database.gaps_total as f64,
    );
    add(
        "holdfast_log_complete_lag_seconds",
        "The age of the latest time that a followed database can be restored to with all its objects",
        |database| {
            let end = seconds(database.restorable_until.parse().ok());
            database.lag_seconds + end - seconds(restorable_whole(database))
        },
    );
}

fn standbys(jobs: &[v1::Job], page: &mut Page) {
    let mut add = |name, help, value: fn(&v1::Standby, &v1::StandbyStatus) -> f64| {
        let values = list_standbys(jobs)
            .into_iter()
            .filter_map(|(job, standby)| {
                let status = standby
                    .status
                    .as_ref()
                    .filter(|status| !status.as_of.is_empty())?;
                let labels = vec![
                    ("source", job.source.clone()),
                    ("member", name_member(job).to_owned()),
                    ("database", standby.database.clone()),
                ];
                Some((labels, value(standby, status)))
            });
        page.figures(name, help, values);
    };
    add(
        "holdfast_standby_lag_seconds",
        "The age of a standby's rows, beyond its delay",
        |standby, _| standby.lag_seconds,
    );
    add(
        "holdfast_standby_compared_timestamp_seconds",
        "When some of a standby's tables were last compared",
        |_, status| seconds(status.compared_at.parse().ok()),
    );
    add(
        "holdfast_standby_blocked",
        "Whether a standby's promotion would fail or lack rows",
        |_, status| f64::from(!status.blocker.is_empty()),
    );
}

/// Exports the job counts. Every kind and state has a series from the start, because a series that
/// first appears at 1 shows no increase.
fn count_jobs(jobs: &[v1::Job], page: &mut Page) {
    let kinds = JobKind::ALL.map(|kind| kind.to_string());
    let states = JobState::ALL.map(JobState::as_str);
    let mut counts: BTreeMap<(&str, &str), f64> = BTreeMap::new();
    let mut ends: BTreeMap<(&str, &str), f64> = BTreeMap::new();
    let mut partial: BTreeMap<&str, f64> = BTreeMap::new();
    for kind in kinds.iter().map(String::as_str) {
        partial.insert(kind, 0.0);
        for (state, value) in JobState::ALL.into_iter().zip(states) {
            counts.insert((kind, value), 0.0);
            if state.is_terminal() {
                ends.insert((kind, value), 0.0);
            }
        }
    }
    for job in jobs {
        let kind = job.kind.as_str();
        let state = job.state.as_str();
        *counts.entry((kind, state)).or_default() += 1.0;
        if let Some(end) = ends.get_mut(&(kind, state)) {
            *end = end.max(seconds(job.finished.parse().ok()));
        }
        if job.is_in(JobState::Succeeded) {
            *partial.entry(kind).or_default() += flag(!job.problems.is_empty());
        }
    }
    let by_state = |((kind, state), value): ((&str, &str), f64)| {
        let labels = vec![("kind", kind.to_owned()), ("state", state.to_owned())];
        (labels, value)
    };
    page.figures(
        "holdfast_jobs",
        "Jobs in the cluster's job history, by kind and state",
        counts.into_iter().map(by_state),
    );
    page.figures(
        "holdfast_job_newest_end_timestamp_seconds",
        "When the newest job of a kind ended in a state, in seconds since 1970; 0 if the job history has none",
        ends.into_iter().map(by_state),
    );
    page.figures(
        "holdfast_jobs_with_problems",
        "Jobs in the job history that succeeded but skipped some objects",
        (partial.into_iter()).map(|(kind, count)| (vec![("kind", kind.to_owned())], count)),
    );
    let running = jobs.iter().filter(|job| job.finished.is_empty());
    page.figures(
        "holdfast_job_fraction_completed",
        "Progress of an unfinished job, from 0 to 1",
        running.map(|job| {
            let labels = vec![("job", job.id.to_string()), ("kind", job.kind.clone())];
            (labels, job.fraction_completed)
        }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_metric() {
        let mut data = ScrapeData::default();
        data.health.jobs = Some(Vec::new());
        let mut table = "| metric | value |\n|---|---|\n".to_owned();
        for (name, help) in data.collect().help {
            table += &format!("| `{name}` | {help} |\n");
        }
        let manual = include_str!("../../../docs/reference/ALERTS.md");
        assert!(
            manual.contains(&format!("{table}\n")),
            "docs/reference/ALERTS.md must have this table:\n\n{table}"
        );
    }

    #[test]
    fn the_worst_state_of_a_database_is_shown() {
        let states = [ProtectionState::Unprotected, ProtectionState::Protected];
        let databases = states.map(|state| v1::DatabaseProtection {
            state: state.as_str().to_owned(),
            ..v1::DatabaseProtection::default()
        });
        let source = v1::Source {
            databases: databases.to_vec(),
            ..v1::Source::default()
        };
        let snapshot = ScrapeData {
            health: Health {
                sources: vec![source],
                ..Health::default()
            },
            now: Timestamp::default(),
        };
        let text = snapshot.text().expect("text");
        let labels = r#"{source="",collection="",member="",database=""}"#;
        let line = format!("holdfast_database_unprotected{labels} 1.0");
        assert!(text.contains(&line), "{text}");
    }

    #[test]
    fn figures_have_their_labels_and_text_is_escaped() {
        let health = Health {
            status: v1::ClusterStatusResponse {
                node: 2,
                leader: 2,
                workers: vec![v1::Worker {
                    id: "w1".to_owned(),
                    leases: 3,
                    connected: true,
                    ..v1::Worker::default()
                }],
                ..v1::ClusterStatusResponse::default()
            },
            jobs: Some(
                [
                    ("BACKUP", "succeeded"),
                    ("BACKUP", "succeeded"),
                    ("RESTORE", "running"),
                ]
                .map(|(kind, state)| v1::Job {
                    kind: kind.to_owned(),
                    state: state.to_owned(),
                    finished: match state {
                        "running" => String::new(),
                        _ => "1970-01-01T00:01:30Z".to_owned(),
                    },
                    fraction_completed: 0.25,
                    problems: vec!["database x is not in the backup".to_owned()],
                    ..v1::Job::default()
                })
                .to_vec(),
            ),
            schedules: vec![v1::Schedule {
                id: 7,
                label: "a \"nightly\" one".to_owned(),
                backup_type: "FULL".to_owned(),
                overdue_since: "2026-12-01T08:00:00Z".to_owned(),
                newest_backup: "1970-01-01T00:01:30.5Z".to_owned(),
                ..v1::Schedule::default()
            }],
            ..Health::default()
        };
        let snapshot = ScrapeData {
            health,
            now: "2026-12-01T08:01:30Z".parse().expect("a time"),
        };
        let text = snapshot.text().expect("text");
        for line in [
            "holdfast_is_leader 1.0",
            "holdfast_worker_leases{worker=\"w1\",locality=\"\"} 3.0",
            "holdfast_jobs{kind=\"BACKUP\",state=\"succeeded\"} 2.0",
            "holdfast_jobs{kind=\"RESTORE\",state=\"failed\"} 0.0",
            "holdfast_job_newest_end_timestamp_seconds{kind=\"BACKUP\",state=\"succeeded\"} 90.0",
            "holdfast_problems{level=\"warning\"} 1.0",
            "holdfast_problems{level=\"critical\"} 1.0",
            "holdfast_jobs_with_problems{kind=\"BACKUP\"} 2.0",
            "holdfast_job_fraction_completed{job=\"0\",kind=\"RESTORE\"} 0.25",
            "holdfast_schedule_overdue_seconds{schedule=\"7\",label=\"a \\\"nightly\\\" one\",type=\"FULL\",source=\"\"} 90.0",
            "holdfast_schedule_newest_backup_timestamp_seconds{schedule=\"7\",label=\"a \\\"nightly\\\" one\",type=\"FULL\",source=\"\"} 90.5",
            "# EOF",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "{line} is not in\n{text}"
            );
        }
    }
}
