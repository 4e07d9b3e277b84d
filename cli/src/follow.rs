//! Waiting for a job.

use futures::StreamExt;
use holdfast_client::ControlApi;
use holdfast_client::v1::{self, Job};
use holdfast_proto::wire_to_fault;
use holdfast_types::{Fault, JobState};

use crate::context::Context;
use crate::exit::Exit;
use crate::output::ProgressDisplay;
use crate::views::{JobView, StoredView};

/// The job state that ends a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// The job's end.
    Ended,
    /// A pause, or the end.
    Paused,
    /// That the job's standby can be read, or the end.
    StandbyOpen,
}

/// Follows a job with a progress bar. Returns `None` if the user pressed Ctrl-C, which does not
/// affect the job.
pub async fn follow(
    context: &Context,
    api: &dyn ControlApi,
    job: u64,
    until: WaitCondition,
) -> Result<Option<Job>, Fault> {
    let mut progress = ProgressDisplay::new(context.output);
    let mut stream = api.watch_job(job).await?;
    let mut interrupt = std::pin::pin!(crate::roles::interrupted());
    let mut last = None;
    loop {
        let next = tokio::select! {
            biased;
            () = &mut interrupt => {
                progress.finish();
                return Ok(None);
            }
            next = stream.next() => next,
        };
        let Some(job) = next.transpose()? else {
            break;
        };
        progress.show(&job);
        let is_reached = match until {
            WaitCondition::Ended => false,
            WaitCondition::Paused => job.is_in(JobState::Paused),
            WaitCondition::StandbyOpen => job
                .standby
                .as_ref()
                .is_some_and(|standby| standby.lag_seconds >= 0.0),
        };
        let ended = job.has_ended();
        last = Some(job);
        if is_reached || ended {
            break;
        }
    }
    progress.finish();
    last.map(Some).ok_or_else(|| {
        Fault::unavailable(format!("the watch of job {job} ended without an answer"))
    })
}

/// Follows a job to its end, prints it, and returns its exit code.
pub async fn follow_to_end(
    context: &Context,
    api: &dyn ControlApi,
    job: u64,
) -> Result<Exit, Fault> {
    match follow(context, api, job, WaitCondition::Ended).await? {
        Some(job) => Ok(report(context, job)),
        None => Ok(detached(context, job)),
    }
}

/// Reports that the job continues after the user stopped waiting.
pub fn detached(context: &Context, job: u64) -> Exit {
    context.output.note(format!(
        "job {job} continues\nhint: follow it with `holdfast job watch {job}`"
    ));
    Exit::Interrupted
}

/// Prints a job that ended or was paused, and returns its exit code.
pub fn report(context: &Context, job: Job) -> Exit {
    report_stored(context, job, None)
}

/// Prints a job and, for a backup, what it stored. Returns the job's exit code.
pub(crate) fn report_stored(context: &Context, job: Job, stored: Option<StoredView>) -> Exit {
    let exit = exit_of(&job);
    if let Some(fault) = failure(&job) {
        context.output.error(&fault);
    }
    let mut view = JobView::from(job);
    view.stored = stored;
    for note in view.notes_text() {
        context.output.note(note);
    }
    context.output.result(&view, || view.summary());
    for step in view.next_steps_text() {
        context.output.note(step);
    }
    // Print the problems last, where they are noticed.
    if let Some(problems) = view.problems_text() {
        context.output.note(problems);
    }
    exit
}

fn failure(job: &Job) -> Option<Fault> {
    let fault = wire_to_fault(job.error.clone()?);
    Some(fault.context(format!("job {}", job.id)))
}

pub(crate) fn exit_of(job: &Job) -> Exit {
    match job.state() {
        Some(JobState::Succeeded) if !job.problems.is_empty() => Exit::Problems,
        Some(JobState::Succeeded | JobState::Paused) => Exit::Ok,
        _ => failure(job).map_or(Exit::Failed, |fault| Exit::of_job(&fault)),
    }
}

/// Reports an accepted job: as the command's result with `detach`, otherwise as a note.
pub(crate) fn announce(context: &Context, submitted: v1::SubmitJobResponse, detach: bool) {
    print_job_notes(context, &submitted);
    let view = crate::views::SubmittedView(submitted);
    if detach {
        context.output.result(&view, || view.text());
    } else {
        context.output.note(view.text());
    }
}

/// Prints the notes that came with the acceptance of a job.
pub(crate) fn print_job_notes(context: &Context, submitted: &v1::SubmitJobResponse) {
    for note in &submitted.notes {
        context.output.note(note);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_client::v1;

    #[test]
    fn a_jobs_end_is_the_exit_code() {
        let job = |state: &str, code: &str| Job {
            state: state.into(),
            error: (!code.is_empty()).then(|| v1::Fault {
                code: code.into(),
                ..v1::Fault::default()
            }),
            ..Job::default()
        };
        assert_eq!(exit_of(&job("succeeded", "")), Exit::Ok);
        let partial = Job {
            problems: vec!["one is missing".into()],
            ..job("succeeded", "")
        };
        assert_eq!(exit_of(&partial), Exit::Problems);
        assert_eq!(exit_of(&job("paused", "")), Exit::Ok);
        assert_eq!(exit_of(&job("canceled", "")), Exit::Failed);
        assert_eq!(exit_of(&job("failed", "already-exists")), Exit::Failed);
        assert_eq!(exit_of(&job("failed", "corrupted")), Exit::Corrupted);
        assert_eq!(exit_of(&job("failed", "storage-full")), Exit::StorageFull);
    }
}
