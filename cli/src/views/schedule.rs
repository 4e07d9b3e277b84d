//! Schedules.

use holdfast_client::{describe_copy, describe_retention, v1};
use holdfast_types::{BackupOptions, ByteCount, Options, ScheduledLayer};
use serde::Serialize;
use std::collections::BTreeMap;

use super::values::{nonzero, sheet, some};
use crate::output::Table;

/// A schedule.
#[derive(Debug, Serialize)]
pub(crate) struct ScheduleView(pub(crate) v1::Schedule);

/// The keys that encrypt a schedule's chains, without any secrets.
fn keys_text(keys: &v1::ScheduleKeys) -> String {
    let passphrase = keys.passphrase.then_some("a passphrase");
    let kms = keys.kms.iter().map(String::as_str);
    let all: Vec<&str> = passphrase.into_iter().chain(kms).collect();
    let kept = if keys.former {
        "; the previous keys are kept for the chain that uses them"
    } else {
        ""
    };
    format!("{}{kept}", all.join(", "))
}

/// Describes one result of a restore test.
fn result_text(result: &v1::RestoreTestResult) -> String {
    let mut text = if result.passed {
        format!("passed at {}", result.finished)
    } else if !result.not_restored.is_empty() {
        return format!(
            "NOTHING RESTORED at {}; job {} only verified the objects: {}",
            result.finished, result.job, result.not_restored
        );
    } else {
        format!("FAILED at {}", result.finished)
    };
    if result.job != 0 {
        text += &format!(
            " after {:.1} s: job {}, backup of {} in {}, {} rows, {}",
            result.duration_seconds,
            result.job,
            result.backup_end,
            result.chain,
            result.rows,
            ByteCount(result.bytes)
        );
    }
    if !result.sample.is_empty() {
        text += &format!("; only a sample: {}", result.sample);
    }
    text
}

/// Summarises a restore test for a list.
fn test_summary(test: &v1::RestoreTest) -> String {
    match &test.last {
        _ if !test.overdue_since.is_empty() => {
            format!("restore test OVERDUE since {}", test.overdue_since)
        }
        Some(last) if last.passed && !last.sample.is_empty() => {
            format!("restore test of a sample passed at {}", last.finished)
        }
        Some(last) if last.passed => format!("restore test passed at {}", last.finished),
        Some(last) if !last.not_restored.is_empty() => {
            format!("restore test restored nothing at {}", last.finished)
        }
        Some(last) => format!("restore test FAILED at {}", last.finished),
        None => format!("restore test {}, none yet", test.recurrence),
    }
}

impl ScheduleView {
    fn covers(&self) -> String {
        let target = self.0.target.clone().unwrap_or_default();
        match (target.databases.is_empty(), target.tables.is_empty()) {
            (true, true) => String::new(),
            (false, _) => format!("databases {}", target.databases.join(", ")),
            (true, false) => format!("tables {}", target.tables.join(", ")),
        }
    }

    /// Describes the schedule's state, including whether a backup is overdue.
    fn describe_state(&self) -> String {
        let overdue = some(self.0.overdue_since.clone());
        let overdue = overdue.map(|since| format!("OVERDUE since {since}"));
        let both: Vec<String> = overdue
            .into_iter()
            .chain(some(self.0.state.clone()))
            .chain(self.0.restore_test.as_ref().map(test_summary))
            .chain(
                self.0
                    .copy
                    .as_ref()
                    .map(|copy| format!("copy {}", describe_copy(copy))),
            )
            .collect();
        both.join("; ")
    }

    fn running(&self) -> String {
        let jobs: Vec<String> = self.0.running.iter().map(u64::to_string).collect();
        jobs.join(", ")
    }

    /// Describes what the incremental schedule of a pair does not share with the full one.
    fn describe_incrementals(&self) -> String {
        let schedule = &self.0;
        let parts = [
            Some(format!(
                "{}, as schedule {}",
                schedule.recurrence, schedule.id
            )),
            (!schedule.is_active()).then(|| schedule.status.clone()),
            some(schedule.next_run.clone()).map(|time| format!("next at {time}")),
            some(self.running()).map(|jobs| format!("running {jobs}")),
            some(self.describe_state()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        parts.join("; ")
    }

    pub(crate) fn text(&self) -> String {
        self.describe_with(None)
    }

    /// Formats all details, and those of the `incremental` schedule that belongs to it.
    fn describe_with(&self, incremental: Option<&Self>) -> String {
        let stores = self
            .0
            .locality_stores
            .iter()
            .collect::<BTreeMap<_, _>>()
            .into_iter();
        let stores: Vec<String> = stores
            .map(|(tier, address)| format!("{tier} in {address}"))
            .collect();
        let stores = stores.join(", ");
        let history = if self.0.revision_history {
            "every version"
        } else {
            ""
        };
        let keys = self.0.keys.as_ref();
        let keys = keys.map(keys_text).unwrap_or_default();
        let options = v1::JobOptions::read::<BackupOptions>(self.0.options.as_ref());
        let test = self.0.restore_test.clone().unwrap_or_default();
        let refresh = self.0.refresh.clone().unwrap_or_default();
        let error = test.last.as_ref().and_then(|last| last.error.as_ref());
        let error = error.map(|error| error.message.clone());
        let earlier_pass = if test.last.as_ref().is_some_and(|last| !last.passed) {
            test.last_pass.as_ref()
        } else {
            None
        };
        let result = |result: Option<&v1::RestoreTestResult>| result.map(result_text);
        let copy = self.0.copy.as_ref();
        let partner = match incremental {
            Some(_) => String::new(),
            None => nonzero(self.0.partner),
        };
        sheet([
            ("schedule", self.0.id.to_string()),
            ("label", self.0.label.clone()),
            ("status", self.0.status.clone()),
            ("state", self.0.state.clone()),
            ("next run", self.0.next_run.clone()),
            ("recurs", self.0.recurrence.clone()),
            ("time zone", self.0.time_zone.clone()),
            ("type", self.0.backup_type.clone()),
            (
                "incrementals",
                incremental
                    .map(Self::describe_incrementals)
                    .unwrap_or_default(),
            ),
            ("source", self.0.source.clone()),
            ("only", self.covers()),
            ("collection", self.0.into.clone()),
            ("stores", stores),
            ("history", history.to_owned()),
            (
                "retention",
                describe_retention(&self.0.keep, self.0.keep_fulls, self.0.keep_calendar),
            ),
            (
                "copied to",
                copy.map(|copy| copy.stores.join(", ")).unwrap_or_default(),
            ),
            ("copy", copy.map(describe_copy).unwrap_or_default()),
            (
                "copy's retention",
                copy.map(|copy| {
                    describe_retention(&copy.keep, copy.keep_fulls, copy.keep_calendar)
                })
                .unwrap_or_default(),
            ),
            ("options", options.unwrap_or_default().given().join(", ")),
            ("encrypted with", keys),
            ("workers in", self.0.execution_locality.clone()),
            ("paired with", partner),
            ("after a failure", self.0.on_execution_failure.clone()),
            ("on overlap", self.0.on_previous_running.clone()),
            ("owner", self.0.owner.clone()),
            ("created", self.0.created.clone()),
            ("last due", self.0.last_due.clone()),
            ("last job", nonzero(self.0.last_job)),
            ("last expiry", nonzero(self.0.last_expiry)),
            ("newest backup", self.0.newest_backup.clone()),
            ("overdue since", self.0.overdue_since.clone()),
            ("running", self.running()),
            ("restore test", test.recurrence.clone()),
            (
                "tested on",
                if test.into_source == refresh.into_source {
                    String::new()
                } else {
                    test.into_source.clone()
                },
            ),
            ("next test", test.next_run.clone()),
            ("test overdue", test.overdue_since.clone()),
            ("test running", nonzero(test.running)),
            ("last test", result(test.last.as_ref()).unwrap_or_default()),
            ("test error", error.unwrap_or_default()),
            ("last pass", result(earlier_pass).unwrap_or_default()),
            ("refresh", refresh.recurrence.clone()),
            ("refreshed on", refresh.into_source.clone()),
            ("next refresh", refresh.next_run.clone()),
            ("refresh running", nonzero(refresh.running)),
            (
                "staging as of",
                refresh
                    .last_pass
                    .map(|pass| pass.backup_end)
                    .unwrap_or_default(),
            ),
            (
                "refresh error",
                refresh
                    .last
                    .and_then(|last| last.error)
                    .map(|error| error.message)
                    .unwrap_or_default(),
            ),
        ])
        .trim_end()
        .to_owned()
    }
}

/// A schedule, and the one that takes its incrementals.
struct SchedulePair<'a> {
    main: &'a ScheduleView,
    incremental: Option<&'a ScheduleView>,
}

impl SchedulePair<'_> {
    /// Joins what both schedules say, without saying anything twice.
    fn join(&self, describe: fn(&ScheduleView) -> String, separator: &str) -> String {
        let both = [Some(self.main), self.incremental].into_iter().flatten();
        let mut texts: Vec<String> = both.map(describe).filter_map(some).collect();
        texts.dedup();
        texts.join(separator)
    }

    fn list_cells(&self) -> [String; 10] {
        let main = &self.main.0;
        let other = self.incremental.map_or(main, |incremental| &incremental.0);
        let next_runs = [main, other].map(|schedule| some(schedule.next_run.clone()));
        let kind = match self.incremental {
            Some(_) => format!("FULL {}, else incremental", main.recurrence),
            None => main.backup_type.clone(),
        };
        [
            main.id.to_string(),
            main.label.clone(),
            self.join(|view| view.0.status.clone(), "/"),
            next_runs.into_iter().flatten().min().unwrap_or_default(),
            other.recurrence.clone(),
            kind,
            main.source.clone(),
            main.into.clone(),
            self.join(ScheduleView::running, ", "),
            self.join(ScheduleView::describe_state, "; "),
        ]
    }
}

/// Several schedules.
#[derive(Debug, Serialize)]
pub(crate) struct SchedulesView {
    schedules: Vec<ScheduleView>,
}

impl From<Vec<v1::Schedule>> for SchedulesView {
    fn from(schedules: Vec<v1::Schedule>) -> Self {
        Self {
            schedules: schedules.into_iter().map(ScheduleView).collect(),
        }
    }
}

impl SchedulesView {
    /// Lists the schedules as users know them: a full schedule and its incremental one are one.
    fn list_pairs(&self) -> Vec<SchedulePair<'_>> {
        let by_id: BTreeMap<u64, &ScheduleView> = self
            .schedules
            .iter()
            .map(|view| (view.0.id, view))
            .collect();
        let mut pairs = Vec::new();
        for main in &self.schedules {
            let incremental = by_id.get(&main.0.partner).copied();
            if incremental.is_none() || main.0.layer() == ScheduledLayer::Full {
                pairs.push(SchedulePair { main, incremental });
            }
        }
        pairs
    }

    /// Formats each schedule in full detail.
    pub(crate) fn sheets(&self) -> String {
        let pairs = self.list_pairs().into_iter();
        let sheets = pairs.map(|pair| pair.main.describe_with(pair.incremental));
        sheets.collect::<Vec<_>>().join("\n\n")
    }

    pub(crate) fn text(&self) -> String {
        if self.schedules.is_empty() {
            return "no schedules".to_owned();
        }
        let header = [
            "schedule",
            "label",
            "status",
            "next run",
            "recurs",
            "type",
            "source",
            "collection",
            "running",
            "state",
        ];
        let mut table = Table::new(&header);
        for pair in self.list_pairs() {
            table.row(pair.list_cells());
        }
        table.to_string()
    }
}

/// The result of a request.
#[derive(Debug, Serialize)]
pub(crate) struct ControlledScheduleView {
    schedule: Option<v1::Schedule>,
    no_op: bool,
    #[serde(skip)]
    said: String,
}

impl ControlledScheduleView {
    pub(crate) fn new(id: u64, verb: &str, answer: v1::ControlScheduleResponse) -> Self {
        let next = answer
            .schedule
            .as_ref()
            .map(|schedule| schedule.next_run.clone());
        let next = next.filter(|next| !next.is_empty());
        let next = next.map_or(String::new(), |next| format!("; it runs next at {next}"));
        let said = match (verb, answer.no_op) {
            ("pause", false) => format!("schedule {id} is paused"),
            ("pause", true) => format!("schedule {id} was paused already"),
            ("resume", false) => format!("schedule {id} is resumed{next}"),
            ("resume", true) => format!("schedule {id} was not paused{next}"),
            ("run", _) => format!("schedule {id} runs now"),
            ("test", _) => format!(
                "the restore test of schedule {id} runs now; `holdfast schedule list` shows its result"
            ),
            _ => format!("schedule {id} is dropped; its backups stay"),
        };
        Self {
            schedule: answer.schedule,
            no_op: answer.no_op,
            said,
        }
    }

    pub(crate) fn text(&self) -> String {
        self.said.clone()
    }
}
