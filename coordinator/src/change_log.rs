//! Logs one line for each requested change. The line includes the requester, which front ends put
//! into the request's span.

use holdfast_ledger::{AccessChange, Action, NotifyChange, Outcome, RestoreTestChange};
use holdfast_types::{ControlVerb, ErrorCode, Fault, ScheduleVerb};

/// Logs the change that a command made, unless the leader issued the command itself.
pub(crate) fn note(action: &Action, result: &Result<Outcome, Fault>) {
    match result {
        Ok(outcome) => {
            if let Some(change) = made(action, outcome) {
                tracing::info!("{change}");
            }
        }
        Err(fault) if fault.code == ErrorCode::Unknown => {
            if let Some(change) = describe(action) {
                tracing::warn!(%fault, "outcome unknown: {change}");
            }
        }
        // The change was not made, and the requester receives the error.
        Err(_) => {}
    }
}

/// Returns the log line for a change, if it has one. A batch uses the line of its first change.
fn made(action: &Action, outcome: &Outcome) -> Option<String> {
    match (action, outcome) {
        (Action::Batch(actions), Outcome::Batch(outcomes)) => {
            let mut parts = actions.iter().zip(outcomes);
            parts.find_map(|(action, outcome)| made(action, outcome))
        }
        (_, Outcome::Done | Outcome::State(_) | Outcome::Job { existed: false, .. }) => {
            describe(action)
        }
        _ => None,
    }
}

fn describe(action: &Action) -> Option<String> {
    let text = match action {
        Action::Batch(actions) => return actions.iter().find_map(describe),
        Action::RegisterSource { source } => format!("source {} registered", source.name),
        Action::UpdateSource { source, .. } => format!("source {} changed", source.name),
        Action::DropSource { source, .. } => format!("source {source} dropped"),
        Action::SetSetting { name, value } => format!("setting {name} set to {value}"),
        Action::SubmitJob {
            job, spec, request, ..
        } => {
            let what = spec.describe();
            match request.as_ref().filter(|key| key.is_of_a_run()) {
                Some(run) => format!("job {job} submitted for {run}: {what}"),
                None => format!("job {job} submitted: {what}"),
            }
        }
        Action::ControlJob { job, verb, reason } => {
            let asked = match verb {
                ControlVerb::Pause => "pause",
                ControlVerb::Resume => "resume",
                ControlVerb::Cancel => "cancel",
            };
            match reason {
                Some(reason) => {
                    format!("job {job}: {asked} requested ({})", reason.escape_debug())
                }
                None => format!("job {job}: {asked} requested"),
            }
        }
        Action::DropHold { hold } => format!("hold {hold} dropped"),
        Action::CreateSchedule { schedule, .. } => {
            let label = schedule.label.escape_debug();
            format!("schedule {} ({label}) created", schedule.full)
        }
        Action::AlterSchedule { schedule, .. } | Action::KeepChains { schedule, .. } => {
            format!("schedule {schedule} changed")
        }
        Action::ControlSchedule { schedule, verb } => {
            let done = match verb {
                ScheduleVerb::Pause => "paused",
                ScheduleVerb::PauseForUpgrade => "paused for an upgrade",
                ScheduleVerb::Resume { .. } => "resumed",
                ScheduleVerb::RunNow => "triggered",
                ScheduleVerb::Drop => "dropped",
            };
            format!("schedule {schedule} {done}")
        }
        Action::RestoreTest { schedule, change } => {
            let done = match change {
                RestoreTestChange::Set { .. } => "set",
                RestoreTestChange::Drop => "removed",
                RestoreTestChange::RunNow => "runs now",
                RestoreTestChange::Fire { .. } => return None,
            };
            format!("restore test of schedule {schedule} {done}")
        }
        Action::PutConnection { connection, alter } => {
            if *alter {
                format!("connection {} changed", connection.name)
            } else {
                format!("connection {} created", connection.name)
            }
        }
        Action::DropConnection { connection } => format!("connection {connection} dropped"),
        Action::PutUser { user, alter } => {
            if *alter {
                format!("password of user {} changed", user.name)
            } else {
                format!("user {} created", user.name)
            }
        }
        Action::DropUser { user } => format!("user {user} dropped"),
        Action::Access(change) => match change {
            AccessChange::Grant(user, grant) => format!("user {user} granted {grant}"),
            AccessChange::Revoke(user, grant) => format!("user {user} no longer has {grant}"),
            AccessChange::CreateToken { token, .. } => format!("token {} created", token.name),
            AccessChange::RevokeToken(name) => format!("token {name} revoked"),
            AccessChange::Allow(store) => format!("store {} allowed", store.prefix),
            AccessChange::Disallow(store) => format!("store {} disallowed", store.prefix),
            AccessChange::Record { .. } => return None,
        },
        Action::Notify(change) => match change {
            NotifyChange::PutChannel { channel, .. } => {
                format!(
                    "notification channel {} set to {}",
                    channel.name, channel.destination
                )
            }
            NotifyChange::DropChannel(name) => format!("notification channel {name} dropped"),
            NotifyChange::Update { .. } | NotifyChange::Attempt { .. } => return None,
        },
        Action::Acknowledge { warning, until } => {
            format!("warning {warning} acknowledged until {until}")
        }
        // The leader's own commands.
        Action::InitCluster { .. }
        | Action::RecordTrends { .. }
        | Action::RegisterWorker { .. }
        | Action::ExpireWorker { .. }
        | Action::NoteLoneFollowers { .. }
        | Action::LoneFollowerStopped { .. }
        | Action::StartJob { .. }
        | Action::FailJob { .. }
        | Action::GrantLeases { .. }
        | Action::Reports { .. }
        | Action::PartWritten { .. }
        | Action::LayerCommitted { .. }
        | Action::HoldReleased { .. }
        | Action::JobSwept { .. }
        | Action::ForgetJobs { .. }
        | Action::HoldAdvanced { .. }
        | Action::PlanSchedule { .. }
        | Action::RewindSchedule { .. }
        | Action::Refresh { .. }
        | Action::RememberLogin { .. }
        | Action::FireSchedule { .. }
        | Action::BeginExpiry { .. }
        | Action::ChainExpired { .. }
        | Action::ExpiryBegun { .. }
        | Action::FormerHoldReleased { .. }
        | Action::JobWaits { .. }
        | Action::Reseal { .. }
        | Action::RaiseLevel { .. } => return None,
    };
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{JobId, JobState};

    #[test]
    fn changes_that_were_made_are_told_once() {
        let set = |name: &str| Action::SetSetting {
            name: name.to_owned(),
            value: 7,
        };
        let told = Some("setting a set to 7".to_owned());
        assert_eq!(made(&set("a"), &Outcome::Done), told);
        assert_eq!(made(&set("a"), &Outcome::NoOp), None);
        let batch = Action::Batch(vec![set("b"), set("a"), set("c")]);
        let outcome = Outcome::Batch(vec![Outcome::NoOp, Outcome::Done, Outcome::Done]);
        assert_eq!(made(&batch, &outcome), told);
        let job = JobId(5);
        let cancel = Action::ControlJob {
            job,
            verb: ControlVerb::Cancel,
            reason: Some("too late".to_owned()),
        };
        let outcome = Outcome::State(JobState::CancelRequested);
        let told = "job 5: cancel requested (too late)".to_owned();
        assert_eq!(made(&cancel, &outcome), Some(told));
        let start = Action::StartJob { job };
        assert_eq!(made(&start, &Outcome::Done), None);
    }
}
