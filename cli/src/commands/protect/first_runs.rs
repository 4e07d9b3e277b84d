//! Follows the first backup of a new schedule, and has it tested.

use holdfast_client::{
    ControlApi, Event, Health, SourceState, SourceStatus, find_schedules, parse_instant, v1,
};
use holdfast_proto::wire_to_fault;
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;

use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{self, WaitCondition, detached, exit_of, report};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a problem may take to clear, because this command may just have removed its cause.
const RECOVERY_TIME: Duration = Duration::from_secs(20);
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// Prints a source's problems and returns its state. An old backup alone does not prove that the
/// source is protected today.
pub(super) async fn check_health(
    context: &Context,
    api: &dyn ControlApi,
    name: &str,
) -> Result<SourceState, Fault> {
    let clock = &context.env.clock;
    let deadline = clock.monotonic() + RECOVERY_TIME;
    loop {
        let health = Health::ask(api, v1::ListJobsRequest::default()).await?;
        let Some(source) = judge_source(&health, name, clock.now()) else {
            return Ok(SourceState::NoBackup);
        };
        let may_improve = match source.state {
            SourceState::AtRisk => true,
            SourceState::NeedsAttention => health.may_improve_soon(),
            _ => false,
        };
        // Only its first segment shows that a follower works.
        let is_scheduled = source.state != SourceState::Unscheduled;
        let may_improve = may_improve || is_scheduled && awaits_log(&health, name);
        if !may_improve || clock.monotonic() > deadline {
            for problem in &source.problems {
                context
                    .output
                    .warning(&format!("{}: {}", problem.what, problem.remedy));
            }
            if source.state == SourceState::NeedsAttention && is_paused(api, name).await? {
                return Ok(SourceState::Unscheduled);
            }
            return Ok(source.state);
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}

fn awaits_log(health: &Health, name: &str) -> bool {
    let own = health.sources.iter().filter(|source| source.name == name);
    own.flat_map(|source| &source.databases)
        .any(|database| database.awaits_log)
}

/// Returns a source's status, and counts the source as at risk if any object is unprotected. Either
/// the follow job or the newest backup can report such an object. Just after a backup, only the
/// backup reports the object.
fn judge_source(health: &Health, name: &str, now: Timestamp) -> Option<SourceStatus> {
    let sources = health.by_source(now).sources;
    let mut source = sources.into_iter().find(|source| source.name == name)?;
    let mut alerts = health.alerts(now).into_iter();
    if alerts
        .any(|alert| alert.event == Event::Unprotected && source.problems.contains(&alert.problem))
    {
        source.state = SourceState::AtRisk;
    }
    Some(source)
}

/// Returns whether a schedule with this label is paused.
async fn is_paused(api: &dyn ControlApi, label: &str) -> Result<bool, Fault> {
    let pair = find_schedules(api.list_schedules().await?.schedules, label)?;
    Ok(pair.iter().any(v1::Schedule::is_paused))
}

/// Waits for a schedule's first backup, and then runs its restore test. Skips the steps that an
/// earlier run has completed.
pub(super) async fn follow(
    context: &Context,
    api: &dyn ControlApi,
    label: &str,
) -> Result<Exit, Fault> {
    let mut interrupted = std::pin::pin!(crate::roles::interrupted());
    let mut followed = 0;
    let mut is_test_requested = false;
    let mut old_result = None;
    loop {
        // The full schedule comes last.
        let full = find_schedules(api.list_schedules().await?.schedules, label)?
            .pop()
            .unwrap_or_default();
        let test = full.restore_test.clone().unwrap_or_default();
        // A backup that an earlier schedule has left does not prove that this schedule works.
        let is_older = parse_instant(&full.newest_backup) < parse_instant(&full.created);
        let is_unseen = full.last_job == 0 || full.last_job != followed;
        let is_first = full.newest_backup.is_empty() || is_older && is_unseen && !is_test_requested;
        let job = if is_first {
            if full.last_job == 0 && full.state_kind == "failed" || full.is_paused() {
                return Err(Fault::precondition(format!(
                    "the first backup has not started: {}",
                    full.state
                ))
                .hint(format!("see `holdfast schedule show {label}`")));
            }
            full.last_job
        } else if full.restore_test.is_none() {
            return Ok(Exit::Ok);
        } else if let Some(pass) = &test.last_pass {
            print_test_notes(context, api, pass.job).await;
            return Ok(Exit::Ok);
        } else if !is_test_requested {
            is_test_requested = true;
            old_result = test.last;
            if test.running == 0 {
                api.control_schedule(v1::ControlScheduleRequest {
                    schedule: full.id,
                    verb: "test".to_owned(),
                })
                .await?;
            }
            0
        } else if let Some(result) = test.last.filter(|last| Some(last) != old_result.as_ref()) {
            if let Some(fault) = result.error {
                return Err(wire_to_fault(fault).context("the restore test failed"));
            }
            print_test_notes(context, api, result.job).await;
            return Ok(Exit::Ok);
        } else {
            test.running
        };
        if job != 0 && job != followed {
            followed = job;
            match follow::follow(context, api, job, WaitCondition::Paused).await? {
                None => return Ok(detached(context, job)),
                Some(job) if exit_of(&job) != Exit::Ok || !job.has_ended() => {
                    return Ok(report(context, job));
                }
                Some(_) => {}
            }
        }
        tokio::select! {
            biased;
            () = &mut interrupted => return Ok(Exit::Interrupted),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Prints what a restore test has left out. An error is ignored, because the ledger forgets old jobs.
async fn print_test_notes(context: &Context, api: &dyn ControlApi, job: u64) {
    for note in api.get_job(job).await.unwrap_or_default().notes {
        context.output.note(format!("restore test: {note}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_backup_puts_only_its_own_source_at_risk() {
        let now = "2026-12-23T12:00:00Z";
        let mut health = Health::default();
        health.status.cluster_id = "ab".to_owned();
        health.status.leader = 1;
        for (name, incomplete_job) in [("bank", 0), ("shop", 7)] {
            health.sources.push(v1::Source {
                name: name.to_owned(),
                protection: vec![v1::Protection {
                    until: now.to_owned(),
                    incomplete_job,
                    ..v1::Protection::default()
                }],
                ..v1::Source::default()
            });
        }
        let now = now.parse().expect("a time");
        let judge = |name| judge_source(&health, name, now).map(|status| status.state);
        assert_eq!(judge("shop"), Some(SourceState::AtRisk));
        assert_eq!(judge("bank"), Some(SourceState::Unscheduled));
    }
}
