//! A job's progress on stderr: a bar weighted by bytes on a terminal, otherwise a few lines.

use holdfast_client::changes::is_undo;
use holdfast_client::standbys::is_promotion;
use holdfast_client::v1::{FollowedDatabase, Job, TaskStep};
use holdfast_postgres_local::ScratchProgress;
use holdfast_types::{ByteCount, JobKind, JobState, NoteKind};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::Duration;
use tokio::time::Instant;

use super::printer::Output;

/// The number of steps in the bar, enough for a wide terminal.
const BAR_STEPS: u64 = 10_000;

/// How often a job that just goes on gets a line, without a terminal.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// Shows the progress of one job.
#[derive(Debug)]
pub struct ProgressDisplay {
    output: Output,
    bar: ProgressBar,
    /// The [`situation`] of the last line, and its time.
    last: String,
    printed_at: Instant,
    /// The lines that have been printed above the bar.
    news: Vec<String>,
}

impl ProgressDisplay {
    pub fn new(output: Output) -> Self {
        Self {
            output,
            bar: create_bar(output),
            last: String::new(),
            printed_at: Instant::now(),
            news: Vec::new(),
        }
    }

    /// Shows the job's current state.
    pub fn show(&mut self, job: &Job) {
        self.report_news(job);
        self.bar.set_prefix(title(job));
        self.bar
            .set_position((job.fraction_completed.clamp(0.0, 1.0) * BAR_STEPS as f64) as u64);
        self.bar
            .set_message(holdfast_types::printable(&moving_text(job)));
        if self.output.shows_bars() {
            return;
        }
        let now = Instant::now();
        let situation = situation(job);
        let is_due = now.duration_since(self.printed_at) >= REMINDER_INTERVAL;
        if situation != self.last {
            self.output
                .note(format!("{}: {}", title(job), state_text(job)));
        } else if is_due {
            let line = format!("{}: {}", title(job), moving_text(job));
            self.output.note(holdfast_types::printable(&line));
        } else {
            return;
        }
        self.last = situation;
        self.printed_at = now;
    }

    /// Prints what cannot wait for the job's end.
    fn report_news(&mut self, job: &Job) {
        let is_kept = job.standby.is_some() && !job.has_ended();
        // A script may wait for the `OpenEarly` note, so the note is printed even if the promotion
        // has already ended.
        let notes = if is_promotion(job) {
            job.notes.iter().map(String::as_str).collect::<Vec<_>>()
        } else {
            job.plain_notes().collect::<Vec<_>>()
        };
        let opened = notes
            .into_iter()
            .filter(|note| job.find_note_kind(note) == Some(NoteKind::OpenEarly) || is_kept);
        let mut lines: Vec<_> = opened.map(str::to_owned).collect();
        if is_kept {
            lines.extend_from_slice(&job.problems);
        }
        lines.extend(job.followed.iter().flat_map(large_change_lines));
        for line in lines.iter().filter(|line| !self.news.contains(line)) {
            self.bar.suspend(|| self.output.note(line));
        }
        self.news = lines;
    }

    /// Clears the bar.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

/// Returns what must change for a new line. Steps do not count, because a large restore has thousands.
/// An outage counts once, even though its error text may vary.
fn situation(job: &Job) -> String {
    if let Some(status) = job
        .standby
        .as_ref()
        .and_then(|standby| standby.status.as_ref())
    {
        return format!("{} {}", status.hindrance, status.blocker);
    }
    match job.waits.first() {
        Some(wait) => format!("{} {} {}", wait.party, wait.name, wait.since),
        None => state_text(job),
    }
}

fn create_bar(output: Output) -> ProgressBar {
    let target = if output.shows_bars() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    let bar = ProgressBar::with_draw_target(Some(BAR_STEPS), target);
    if let Ok(style) = ProgressStyle::with_template("{prefix} [{bar:30}] {percent:>3}% {msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar
}

/// Shows the progress of work that is no job, at a terminal. Clones share the bar.
#[derive(Debug, Clone)]
pub(crate) struct StepDisplay(ProgressBar);

impl StepDisplay {
    pub(crate) fn new(output: Output, title: &str) -> Self {
        Self(create_bar(output).with_prefix(title.to_owned()))
    }

    /// Shows how much of the present step is done, from 0 to 1.
    pub(crate) fn show_fraction(&self, fraction: f64) {
        self.0
            .set_position((fraction.clamp(0.0, 1.0) * BAR_STEPS as f64) as u64);
    }

    /// Clears the bar for good.
    pub(crate) fn finish(&self) {
        self.0.finish_and_clear();
    }
}

impl ScratchProgress for StepDisplay {
    fn show(&self, step: &str) {
        self.0.set_message(holdfast_types::printable(step));
    }
}

/// Names a job for people.
pub(crate) fn title(job: &Job) -> String {
    format!("{} {}", name_kind(job), job.id)
}

/// Names a job's kind for people. The protocol calls undos, standbys and promotions restores.
pub(crate) fn name_kind(job: &Job) -> &str {
    match &job.kind {
        _ if is_undo(job) => "UNDO",
        _ if is_promotion(job) => "PROMOTION",
        _ if job.standby.is_some() => "STANDBY",
        kind => kind,
    }
}

/// Says how much a job has done. The weights of a restore include its indexes and checks, so they are no
/// bytes that anybody could count.
pub(crate) fn describe_amount(job: &Job) -> String {
    if job.kind() == Some(JobKind::Restore) {
        return match job.bytes_written {
            0 => format!("{} rows", job.rows),
            bytes => format!("{} rows, {}", job.rows, ByteCount(bytes)),
        };
    }
    let done = ByteCount(job.done_weight);
    let total = ByteCount(job.total_weight);
    if job.rate >= 1.0 {
        format!("{done} of {total}, {}/s", ByteCount(job.rate as u64))
    } else {
        format!("{done} of {total}")
    }
}

/// Describes the changes of a database that its alert rule does not allow.
pub(crate) fn large_change_lines(database: &FollowedDatabase) -> impl Iterator<Item = String> {
    database.large_changes.iter().map(|change| {
        let who = change.name_author();
        let what = &change.what;
        let name = &database.database;
        let line = format!(
            "large change: {who} {what} in database {name} at {}",
            change.time
        );
        holdfast_types::printable(&line)
    })
}

/// Describes the job's state and why it makes no progress.
pub(crate) fn state_text(job: &Job) -> String {
    let mut text = job.state.clone();
    let waits = job.waiting.contains(&job.running_status);
    if job.is_in(JobState::Running) && !job.running_status.is_empty() && !waits {
        text = format!("{text}, {}", job.running_status);
    }
    if !job.pause_reason.is_empty() {
        text = format!("{text} ({})", job.pause_reason);
    }
    if let Some(why) = job.wait_causes().next() {
        text = format!("{text}, waiting: {why}");
    }
    text
}

/// Returns the first step that a task reports while it has no rows to count.
fn step(job: &Job) -> Option<&TaskStep> {
    let mut running = job.members.iter().flat_map(|member| &member.running);
    running.find_map(|task| task.step.as_ref())
}

fn moving_text(job: &Job) -> String {
    if job
        .standby
        .as_ref()
        .is_some_and(|standby| standby.status.is_some())
    {
        return state_text(job);
    }
    let mut text = describe_amount(job);
    if job.rate >= 1.0 && (0.0..1e7).contains(&job.eta_seconds) {
        let eta = Duration::from_secs(job.eta_seconds.ceil() as u64);
        text = format!("{text}  ETA {}", indicatif::HumanDuration(eta));
    }
    match step(job) {
        Some(step) => format!("{text}  {}, {}", state_text(job), step_text(step)),
        None => format!("{text}  {}", state_text(job)),
    }
}

/// Formats the step, for example `indexes of database bank: 1 of 3, 2.0 GiB of 3.0 GiB, now index
/// a, index b`.
pub(crate) fn step_text(step: &TaskStep) -> String {
    let bytes = match (step.bytes_done, step.bytes_total) {
        (0, 0) => String::new(),
        (done, 0) => ByteCount(done).to_string(),
        (done, total) => format!("{} of {}", ByteCount(done), ByteCount(total)),
    };
    let steps = match step.total {
        0 => String::new(),
        total => format!("{} of {total}", step.done),
    };
    let now = if step.now.is_empty() {
        String::new()
    } else {
        format!("now {}", step.now.join(", "))
    };
    let parts: Vec<String> = [steps, bytes, now]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect();
    if parts.is_empty() {
        step.phase.clone()
    } else {
        format!("{}: {}", step.phase, parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_client::v1;

    #[test]
    fn a_job_that_moves_shows_rate_and_eta_and_one_that_waits_shows_why() {
        let mut job = Job {
            state: "running".into(),
            running_status: "transferring".into(),
            done_weight: 3 << 20,
            total_weight: 12 << 20,
            rate: 1_048_576.0,
            eta_seconds: 8.2,
            ..Job::default()
        };
        assert_eq!(
            moving_text(&job),
            "3.0 MiB of 12.0 MiB, 1.0 MiB/s  ETA 9 seconds  running, transferring"
        );
        job.members = vec![v1::JobMember {
            running: vec![v1::RunningTask {
                step: Some(TaskStep {
                    phase: "indexes of database bank".into(),
                    done: 2,
                    total: 3,
                    ..TaskStep::default()
                }),
                ..v1::RunningTask::default()
            }],
            ..v1::JobMember::default()
        }];
        assert!(
            moving_text(&job).ends_with("running, transferring, indexes of database bank: 2 of 3")
        );
        job.members.clear();
        job.rate = 0.0;
        job.waiting = vec!["no live worker in locality region=eu".into()];
        assert_eq!(
            moving_text(&job),
            "3.0 MiB of 12.0 MiB  running, transferring, waiting: no live worker in locality region=eu"
        );
    }
}
