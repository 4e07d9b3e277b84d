//! Jobs.

use holdfast_client::changes::is_undo;
use holdfast_client::standbys::is_promotion;
use holdfast_client::{Zone, v1};
use holdfast_types::{ByteCount, JobKind, JobState};
use serde::Serialize;

use super::follow_job::followed_text;
use super::hold::standings_table;
use super::restored_objects;
use super::stored_backup::StoredView;
use super::values::{readable, seconds, sheet};
use crate::output::{Table, describe_amount, name_kind, step_text, title};

/// A job.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct JobView {
    #[serde(flatten)]
    job: v1::Job,
    /// `None` without a hold.
    hold_age_seconds: Option<f64>,
    /// For a backup made by this process, what it stored and how to restore it.
    #[serde(flatten)]
    pub(crate) stored: Option<StoredView>,
}

fn expired_text(chain: &v1::ExpiredChain) -> String {
    let stayed = match chain.refused {
        0 => String::new(),
        refused => format!(", {refused} not removed"),
    };
    let objects = chain.objects;
    let bytes = ByteCount(chain.bytes);
    format!("{}: {objects} objects, {bytes}{stayed}", chain.subdir)
}

impl From<v1::Job> for JobView {
    fn from(job: v1::Job) -> Self {
        Self {
            hold_age_seconds: (job.hold != 0).then_some(job.hold_age_seconds),
            job,
            stored: None,
        }
    }
}

impl JobView {
    /// Formats all details of the job.
    pub(crate) fn text(&self) -> String {
        // An undo does all its work in one step, which counts only rows.
        let show_size = |bytes| match (bytes, self.job.tasks_total) {
            (0, 0) => String::new(),
            _ => ByteCount(bytes).to_string(),
        };
        let mut text = sheet([
            ("job", self.job.id.to_string()),
            ("what", self.job.description.clone()),
            ("state", self.state_text()),
            (
                "error",
                self.job.error.as_ref().map_or_else(String::new, fault_text),
            ),
            ("damaged", self.damaged_text()),
            ("retried", self.job.execution_errors.join("; ")),
            ("waiting", self.waiting_text()),
            ("owner", self.job.owner.clone()),
            ("created", self.job.created.clone()),
            ("started", self.job.started.clone()),
            ("finished", self.job.finished.clone()),
            ("as of", readable(&self.job.data_as_of())),
            ("collection", self.job.collection.clone()),
            ("path", self.job.path.clone()),
            ("progress", self.progress_text()),
            ("rows", self.job.rows.to_string()),
            ("read", show_size(self.job.bytes_read)),
            ("written", show_size(self.job.bytes_written)),
            ("redone", show_size(self.job.bytes_redone)),
            ("hold", self.hold_text()),
        ]);
        let mut table = Table::new(&["server", "locality", "done", "tasks", "running"]);
        for member in &self.job.members {
            if member.tasks_total == 0 && self.job.has_ended() {
                continue;
            }
            let running: Vec<String> = member.running.iter().map(task_text).collect();
            let done = member.done_weight as f64 / member.total_weight.max(1) as f64;
            table.row([
                member.name.clone(),
                member.locality.clone(),
                format!("{:.1}%", done * 100.0),
                format!("{}/{}", member.tasks_done, member.tasks_total),
                running.join("; "),
            ]);
        }
        if !table.is_empty() {
            text.push_str(&format!("\n{table}\n"));
        }
        text.push_str(&followed_text(&self.job.followed));
        let standings = standings_table(&self.job.hold_standings);
        if !standings.is_empty() {
            text.push_str(&format!("\n{standings}\n"));
        }
        for chain in &self.job.expired {
            text.push_str(&format!("\nremoved {}\n", expired_text(chain)));
        }
        let notes = [self.notes_text(), self.next_steps_text()].concat();
        if !notes.is_empty() {
            text.push_str(&format!("\n{}\n", notes.join("\n")));
        }
        let problems = self
            .job
            .problems
            .iter()
            .map(|problem| format!("problem: {problem}\n"));
        let problems: String = problems.collect();
        if !problems.is_empty() {
            text.push_str(&format!("\n{problems}"));
        }
        text.trim_end().to_owned()
    }

    /// Returns one line for each suggested next step.
    pub(crate) fn next_steps_text(&self) -> Vec<String> {
        let steps = self.job.next_steps();
        steps.map(|step| format!("next: {step}")).collect()
    }

    /// Returns one line for each note that is no problem.
    pub(crate) fn notes_text(&self) -> Vec<String> {
        let notes = self.job.plain_notes().map(|note| format!("note: {note}"));
        let mut lines: Vec<String> = notes.collect();
        if self.job.notes_left_out {
            lines.push("note: further notes were omitted: see the workers' logs".to_owned());
        }
        lines
    }

    /// Lists the job's problems, if it has any.
    pub(crate) fn problems_text(&self) -> Option<String> {
        let count = match (self.job.problems.len(), self.job.problems_left_out) {
            (0, _) => return None,
            (1, false) => "1 problem".to_owned(),
            (count, false) => format!("{count} problems"),
            (count, true) => format!("more than {count} problems"),
        };
        let problems = super::problems::summarize(&self.job).join("\n  ");
        let title = title(&self.job);
        let state = &self.job.state;
        Some(format!("{title} {state} with {count}:\n  {problems}"))
    }

    /// Summarises an ended or paused job in one line. For a backup made by this process, adds its
    /// location and restore command. For a restore, adds the restored objects.
    pub(crate) fn summary(&self) -> String {
        if is_undo(&self.job) {
            let state = &self.job.state;
            let rows = self.job.rows;
            return format!(
                "{} {state}: {} written",
                title(&self.job),
                holdfast_types::count_of(rows, "row")
            );
        }
        if self.job.standby.is_some() || is_promotion(&self.job) {
            let line = format!("{} {}", title(&self.job), self.job.state);
            return match self.job.restored.first() {
                Some(restored) if self.job.is_in(JobState::Succeeded) => format!(
                    "{line}\n{}",
                    restored_objects::describe_promoted(
                        restored,
                        &self.job.data_as_of(),
                        &Zone::of_machine()
                    )
                ),
                _ => line,
            };
        }
        let line = format!(
            "{} {}: {} rows, {} read, {} written, {} redone",
            title(&self.job),
            self.job.state,
            self.job.rows,
            ByteCount(self.job.bytes_read),
            ByteCount(self.job.bytes_written),
            ByteCount(self.job.bytes_redone)
        );
        let more = match &self.stored {
            Some(stored) => stored.text(),
            None if self.job.kind() == Some(JobKind::Restore)
                && self.job.is_in(JobState::Succeeded) =>
            {
                let names = &self.job.restored;
                let total = self.job.restored_total;
                let as_of = &self.job.data_as_of();
                restored_objects::text(names, total, self.job.rows, as_of, &Zone::of_machine())
            }
            None => String::new(),
        };
        if more.is_empty() {
            line
        } else {
            format!("{line}\n{more}")
        }
    }

    /// Formats the job as one line of a watch.
    pub(crate) fn line(&self) -> String {
        format!(
            "{} {} {}",
            self.job.id,
            self.state_text(),
            self.progress_text()
        )
    }

    fn state_text(&self) -> String {
        let problems = self.job.problems.len();
        match (
            self.job.running_status.as_str(),
            self.job.pause_reason.as_str(),
        ) {
            _ if self.job.is_in(JobState::Succeeded) && problems > 0 => {
                let count = if problems == 1 {
                    "a problem"
                } else {
                    "problems"
                };
                format!("{} with {count}", self.job.state)
            }
            (status, "") if self.job.is_in(JobState::Running) && !status.is_empty() => {
                // The reason for the wait has its own line.
                let waits = self.job.waiting.contains(&self.job.running_status);
                let status = if waits { "waiting" } else { status };
                format!("{}, {status}", self.job.state)
            }
            (_, "") => self.job.state.clone(),
            (_, reason) => format!("{} ({reason})", self.job.state),
        }
    }

    fn waiting_text(&self) -> String {
        self.job.wait_causes().collect::<Vec<_>>().join("; ")
    }

    fn progress_text(&self) -> String {
        let percent = self.job.fraction_completed * 100.0;
        let mut text = format!("{percent:.1}%, {}", describe_amount(&self.job));
        if self.job.rate >= 1.0 && self.job.eta_seconds >= 0.0 {
            text.push_str(&format!(", {} left", seconds(self.job.eta_seconds)));
        }
        text
    }

    fn damaged_text(&self) -> String {
        match self.job.damaged_objects {
            0 => String::new(),
            1 => "1 object".to_owned(),
            objects => format!("{objects} objects"),
        }
    }

    fn hold_text(&self) -> String {
        match self.hold_age_seconds {
            Some(age) => format!("{}, for {}", self.job.hold, seconds(age)),
            None => String::new(),
        }
    }
}

fn task_text(task: &v1::RunningTask) -> String {
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();
    let step = task.step.as_ref();
    format!(
        "{} on {}: {}{} (idle {} ms)",
        or(&task.relation, "task"),
        task.worker,
        or(&task.doing, "starting"),
        step.map_or_else(String::new, |step| format!("; {}", step_text(step))),
        task.idle_ms
    )
}

fn fault_text(fault: &v1::Fault) -> String {
    match fault.hint.as_str() {
        "" => fault.message.clone(),
        hint => format!("{} ({hint})", fault.message),
    }
}

/// A list of jobs.
#[derive(Debug, Serialize)]
pub(crate) struct JobsView {
    jobs: Vec<JobView>,
}

impl From<v1::ListJobsResponse> for JobsView {
    fn from(list: v1::ListJobsResponse) -> Self {
        Self {
            jobs: list.jobs.into_iter().map(JobView::from).collect(),
        }
    }
}

impl JobsView {
    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["job", "kind", "state", "done", "read", "redone", "what"]);
        for view in &self.jobs {
            let job = &view.job;
            let [done, read, redone] = if job.kind() == Some(JobKind::Follow) {
                // It has no end, and counts no bytes.
                ["-"; 3].map(str::to_owned)
            } else {
                [
                    format!("{:.1}%", job.fraction_completed * 100.0),
                    ByteCount(job.bytes_read).to_string(),
                    ByteCount(job.bytes_redone).to_string(),
                ]
            };
            table.row([
                job.id.to_string(),
                name_kind(job).to_owned(),
                view.state_text(),
                done,
                read,
                redone,
                job.description.clone(),
            ]);
        }
        if table.is_empty() {
            "no jobs".to_owned()
        } else {
            table.to_string()
        }
    }
}

/// An accepted job.
#[derive(Debug, Serialize)]
pub(crate) struct SubmittedView(pub(crate) v1::SubmitJobResponse);

impl SubmittedView {
    pub(crate) fn text(&self) -> String {
        let path = &self.0.path;
        let existed = if self.0.existed {
            " (it existed: the request key was used before)"
        } else {
            ""
        };
        format!("job {} {path}{existed}", self.0.job)
    }
}

/// The result of a control request.
#[derive(Debug, Serialize)]
pub(crate) struct ControlledView {
    no_op: bool,
    job: JobView,
}

impl ControlledView {
    pub(crate) fn new(job: v1::Job, no_op: bool) -> Self {
        Self {
            no_op,
            job: job.into(),
        }
    }

    pub(crate) fn text(&self) -> String {
        let already = if self.no_op { " already" } else { "" };
        let job = &self.job.job;
        format!("job {} is{already} {}", job.id, job.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn job() -> v1::Job {
        v1::Job {
            id: 1_234_567_890_123_456_789,
            kind: "BACKUP".into(),
            description: "BACKUP the whole source OF SOURCE bank".into(),
            state: "running".into(),
            running_status: "transferring".into(),
            created: "2026-11-23T19:08:00Z".into(),
            as_of: "1795460880000000.0000000000".into(),
            fraction_completed: 0.25,
            bytes_read: 3 << 20,
            bytes_written: 1 << 20,
            rows: 1000,
            total_weight: 12 << 20,
            done_weight: 3 << 20,
            rate: 1_048_576.0,
            eta_seconds: 9.0,
            tasks_total: 4,
            tasks_done: 1,
            hold: 7,
            hold_age_seconds: 3.5,
            members: vec![v1::JobMember {
                name: "m1".into(),
                locality: "region=eu".into(),
                total_weight: 12 << 20,
                done_weight: 3 << 20,
                tasks_total: 4,
                tasks_done: 1,
                running: vec![v1::RunningTask {
                    task: 2,
                    worker: "w1".into(),
                    epoch: 1,
                    relation: "app.accounts".into(),
                    doing: "reading".into(),
                    idle_ms: 12,
                    step: None,
                }],
            }],
            ..v1::Job::default()
        }
    }

    #[test]
    fn a_job_is_shown_whole() {
        assert_eq!(
            JobView::from(job()).text(),
            "\
job:       1234567890123456789
what:      BACKUP the whole source OF SOURCE bank
state:     running, transferring
created:   2026-11-23T19:08:00Z
as of:     2026-11-23T19:08:00Z
progress:  25.0%, 3.0 MiB of 12.0 MiB, 1.0 MiB/s, 9.0 s left
rows:      1000
read:      3.0 MiB
written:   1.0 MiB
redone:    0 B
hold:      7, for 3.5 s

SERVER  LOCALITY   DONE   TASKS  RUNNING
m1      region=eu  25.0%  1/4    app.accounts on w1: reading (idle 12 ms)"
        );
    }

    #[test]
    fn steps_standings_and_notes_are_shown() {
        let mut told = job();
        told.members[0].running[0].step = Some(v1::TaskStep {
            phase: "indexes of database bank".into(),
            done: 1,
            total: 3,
            bytes_done: 2 << 30,
            bytes_total: 3 << 30,
            now: vec!["index a".into(), "index b".into()],
        });
        told.hold_standings = vec![v1::HoldStanding {
            member: "m1".into(),
            name: "holdfast_t_7_5".into(),
            database: "bank".into(),
            wal_retained_bytes: 1 << 20,
            wal_budget_bytes: 4 << 20,
            wal_status: "reserved".into(),
            xmin_age: 12,
            active: true,
        }];
        told.notes = vec!["database bank: one".into(), "two".into()];
        told.notes_left_out = true;
        let missing = "database shop is not in the backup";
        let partial = JobView::from(v1::Job {
            state: "succeeded".into(),
            notes: vec!["one".into(), missing.into()],
            problems: vec![missing.into()],
            ..job()
        });
        assert_eq!(partial.notes_text(), ["note: one"]);
        let end = partial.problems_text().expect("one");
        assert!(
            end.ends_with(&format!("succeeded with 1 problem:\n  {missing}")),
            "{end}"
        );
        assert!(partial.text().ends_with(&format!("\nproblem: {missing}")));
        let view = JobView::from(told.clone());
        let text = view.text();
        let running = "reading; indexes of database bank: 1 of 3, 2.0 GiB of 3.0 GiB, now index a, index b (idle 12 ms)";
        assert!(text.contains(running), "{text}");
        assert!(
            text.ends_with(
                "
SERVER  DATABASE  SLOT            WAL KEPT  LIMIT    STATE     XMIN AGE
m1      bank      holdfast_t_7_5  1.0 MiB   4.0 MiB  reserved  12

note: database bank: one
note: two
note: further notes were omitted: see the workers' logs"
            ),
            "{text}"
        );
        let value = serde_json::to_value(view).expect("serialises");
        assert_eq!(value["notes"][1], "two");
        assert_eq!(value["notes_left_out"], true);
        assert_eq!(value["hold_standings"][0]["xmin_age"], 12);
        assert_eq!(value["members"][0]["running"][0]["step"]["done"], 1);
        let waiting = step_text(&v1::TaskStep {
            phase: "waiting for write transactions".into(),
            now: vec!["process 7".into()],
            ..v1::TaskStep::default()
        });
        assert_eq!(waiting, "waiting for write transactions: now process 7");
        let bare = step_text(&v1::TaskStep {
            phase: "the schema".into(),
            ..v1::TaskStep::default()
        });
        assert_eq!(bare, "the schema");
    }

    #[test]
    fn ids_are_strings_and_nothing_is_null_in_json() {
        let value = serde_json::to_value(JobView::from(job())).expect("serialises");
        assert_eq!(value["id"], "1234567890123456789");
        assert_eq!(value["hold"], "7");
        assert_eq!(value["as_of"], "1795460880000000.0000000000");
        assert!(value["finished"].is_null() && value["error"].is_null());
        assert_eq!(value["members"][0]["running"][0]["worker"], "w1");
        let unknown = JobView::from(v1::Job {
            eta_seconds: -1.0,
            ..v1::Job::default()
        });
        let value = serde_json::to_value(unknown).expect("serialises");
        assert!(value["eta_seconds"].is_null() && value["hold"].is_null());
    }

    #[test]
    fn what_a_backup_has_stored_is_part_of_the_job() {
        let command = "holdfast restore /b --to postgres://u@h/copy".to_owned();
        let stored = StoredView::new(&job(), "/b".to_owned(), command.clone());
        let view = JobView {
            stored: Some(stored),
            ..JobView::from(job())
        };
        assert!(view.summary().ends_with(&command), "{}", view.summary());
        let value = serde_json::to_value(view).expect("serialises");
        assert_eq!(value["restore_command"], command);
        assert_eq!(value["id"], "1234567890123456789");
        let value = serde_json::to_value(JobView::from(job())).expect("serialises");
        assert!(value.get("restore_command").is_none());
    }

    #[test]
    fn a_reason_to_wait_is_told_once() {
        let why = "no live worker in locality region=eu";
        let waiting = JobView::from(v1::Job {
            running_status: why.into(),
            waiting: vec![why.into()],
            ..job()
        });
        let text = waiting.text();
        assert!(text.contains("state:     running, waiting\n"), "{text}");
        assert_eq!(text.matches(why).count(), 1, "{text}");
    }

    #[test]
    fn lists_are_tables() {
        let list = JobsView::from(v1::ListJobsResponse { jobs: vec![job()] });
        assert_eq!(
            list.text(),
            "\
JOB                  KIND    STATE                  DONE   READ     REDONE  WHAT
1234567890123456789  BACKUP  running, transferring  25.0%  3.0 MiB  0 B     BACKUP the whole source OF SOURCE bank"
        );
        let empty = JobsView::from(v1::ListJobsResponse::default());
        assert_eq!(empty.text(), "no jobs");
    }
}
