//! The parties that hold up a job's running tasks, before any of those tasks has failed.

use holdfast_ledger::{Job, JobProgress, Ledger, MemberProgress, RunningTask};
use holdfast_proto::v1;
use holdfast_types::{BackupSpec, JobKind, JobState, MemberName, Millis, Phase, Timestamp};

use super::follow_view::followed;
use super::view_context::ViewContext;
use crate::sessions::Activity;

/// The time without progress after which a task is reported. An error without a party counts as a
/// wait only after this time, because most are transient.
pub(super) const STUCK: Millis = Millis(60_000);

/// The time after which a call to a store is reported.
const STORE_PATIENCE: Millis = Millis(20_000);

/// How long an outage explains the member's idle tasks. A failing task is retried every minute.
const RECENT_FAILURE: Millis = Millis(120_000);

/// A party that holds up a running task.
#[derive(Debug)]
pub(super) struct TaskWait<'a> {
    pub(super) task: &'a RunningTask,
    pub(super) since: Timestamp,
    pub(super) cause: WaitCause<'a>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum WaitCause<'a> {
    Store {
        address: &'a str,
        error: String,
    },
    /// The error is that of a followed database, if one has any.
    Member {
        name: &'a MemberName,
        error: Option<String>,
        error_kind: Option<v1::FaultKind>,
    },
    Worker,
}

impl TaskWait<'_> {
    pub(super) fn to_wire(&self) -> v1::JobWait {
        let no_progress = format!("{} is making no progress", self.task.name);
        let (party, name, error) = match &self.cause {
            WaitCause::Store { address, error } => ("store", (*address).to_owned(), error.clone()),
            WaitCause::Member { name, error, .. } => (
                "member",
                name.to_string(),
                error.clone().unwrap_or(no_progress),
            ),
            WaitCause::Worker => ("worker", self.task.worker.to_string(), no_progress),
        };
        let error_kind = match &self.cause {
            WaitCause::Member { error_kind, .. } => error_kind.clone(),
            WaitCause::Store { .. } | WaitCause::Worker => None,
        };
        v1::JobWait {
            party: party.to_owned(),
            name,
            since: self.since.to_string(),
            error,
            error_kind,
            gives_up: String::new(),
        }
    }
}

/// Returns the waits of a job's running tasks, the longest first.
pub(super) fn list_task_waits<'a>(
    ledger: &Ledger,
    job: &'a Job,
    progress: &'a JobProgress,
    context: ViewContext<'_>,
) -> Vec<TaskWait<'a>> {
    if job.state() != JobState::Running || job.phase() == Phase::Finishing {
        return Vec::new();
    }
    let members = progress.members.iter();
    let mut waits: Vec<TaskWait<'a>> = members
        .flat_map(|member| list_member_waits(ledger, job, member, context))
        .collect();
    waits.sort_by_key(|wait| wait.since);
    // Each store is named once, and an outage has named its store already.
    let outages = job.outages().iter();
    let mut named: Vec<String> = outages.map(|outage| outage.who(job).1).collect();
    waits.retain(|wait| {
        let WaitCause::Store { address, .. } = wait.cause else {
            return true;
        };
        let is_new = !named.iter().any(|name| name == address);
        named.push(address.to_owned());
        is_new
    });
    waits
}

/// The tasks of a member share its streams. So while one of them is busy with a store, the others
/// are no sign of another fault.
fn list_member_waits<'a>(
    ledger: &Ledger,
    job: &'a Job,
    member: &'a MemberProgress,
    context: ViewContext<'_>,
) -> Vec<TaskWait<'a>> {
    let mut store_waits = Vec::new();
    let mut stuck_tasks = Vec::new();
    let mut is_explained = has_recent_outage(job, member, context.now);
    for task in &member.running {
        let activity = find_activity(ledger, task, context);
        let call = activity
            .as_ref()
            .and_then(|activity| activity.store_wait.as_ref());
        match call.map(|call| judge_call(call, job.spec().kind() == JobKind::Follow)) {
            Some(CallRole::Wait { waited, error }) => {
                is_explained = true;
                let store = call.and_then(|call| u16::try_from(call.store).ok());
                let address = job.store_address(store.unwrap_or_default());
                store_waits.push(TaskWait {
                    task,
                    since: context.now.minus(waited),
                    cause: WaitCause::Store { address, error },
                });
            }
            Some(CallRole::Work) => is_explained = true,
            Some(CallRole::Routine) | None => {}
        }
        if context.now.since(task.moved_at) > STUCK
            && !activity.as_ref().is_some_and(is_step_moving)
        {
            let uses_member = activity.is_some_and(|activity| activity.uses_member);
            stuck_tasks.push(TaskWait {
                task,
                since: task.moved_at,
                cause: blame_stuck_task(job, member, uses_member, context),
            });
        }
    }
    if is_explained {
        store_waits
    } else {
        stuck_tasks
    }
}

/// What an open call to a store says about its task.
#[derive(Debug, PartialEq, Eq)]
enum CallRole {
    /// The store holds the task up.
    Wait { waited: Millis, error: String },
    /// The task moves its data, however slowly.
    Work,
    /// Nothing. A follower makes short calls even while it cannot read its member.
    Routine,
}

fn judge_call(call: &v1::StoreWait, is_follower: bool) -> CallRole {
    if Millis(call.silent_ms) >= STORE_PATIENCE {
        let error = if call.error.is_empty() {
            "the store does not answer"
        } else {
            call.error.as_str()
        };
        CallRole::Wait {
            waited: Millis(call.silent_ms),
            error: error.to_owned(),
        }
    } else if !is_follower {
        CallRole::Work
    } else if Millis(call.age_ms) >= STORE_PATIENCE {
        CallRole::Wait {
            waited: Millis(call.age_ms),
            error: "the store takes the log slowly".to_owned(),
        }
    } else {
        CallRole::Routine
    }
}

/// A worker that still sends heartbeats, and does not wait for a store, waits for its member.
fn blame_stuck_task<'a>(
    job: &Job,
    member: &'a MemberProgress,
    uses_member: bool,
    context: ViewContext<'_>,
) -> WaitCause<'a> {
    let is_compaction = job
        .spec()
        .as_backup()
        .is_some_and(BackupSpec::is_compaction);
    let Some(name) = member
        .member
        .as_ref()
        .filter(|_| uses_member && !is_compaction)
    else {
        return WaitCause::Worker;
    };
    let failing = followed(job, context)
        .into_iter()
        .find(|database| database.member == name.as_str() && !database.error.is_empty());
    WaitCause::Member {
        name,
        error_kind: failing
            .as_ref()
            .and_then(|database| database.error_kind.clone()),
        error: failing.map(|database| database.error),
    }
}

fn has_recent_outage(job: &Job, member: &MemberProgress, now: Timestamp) -> bool {
    let members = job.spec().members();
    job.outages().iter().any(|outage| {
        let record = outage.member.and_then(|index| members.get(index as usize));
        record.map(|record| &record.name) == member.member.as_ref()
            && now.since(outage.failed_at) <= RECENT_FAILURE
    })
}

fn find_activity(
    ledger: &Ledger,
    task: &RunningTask,
    context: ViewContext<'_>,
) -> Option<Activity> {
    let epoch = ledger.task(task.task)?.epoch;
    context
        .term?
        .sessions
        .activity(&task.worker, task.task, epoch)
}

/// Whether a worker reports progress inside a long step that has no checkpoints, such as a backup's last one.
fn is_step_moving(activity: &Activity) -> bool {
    activity.step.is_some() && Millis(activity.idle_ms) <= STUCK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_store_is_a_wait_and_a_slow_one_only_for_a_follower() {
        let call = |silent_ms, age_ms| v1::StoreWait {
            silent_ms,
            age_ms,
            ..v1::StoreWait::default()
        };
        let wait = |error: &str| CallRole::Wait {
            waited: Millis(80_000),
            error: error.to_owned(),
        };
        for is_follower in [false, true] {
            let role = judge_call(&call(80_000, 90_000), is_follower);
            assert_eq!(role, wait("the store does not answer"));
        }
        assert_eq!(judge_call(&call(0, 80_000), false), CallRole::Work);
        assert_eq!(
            judge_call(&call(0, 80_000), true),
            wait("the store takes the log slowly")
        );
        assert_eq!(judge_call(&call(10, 10), true), CallRole::Routine);
    }
}
