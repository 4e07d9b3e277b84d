//! What version 1 of the encoding can express, and how it differs from today's types.
//!
//! Coordinators at command level 0 read nothing else. Everything here is frozen: a new command or
//! field needs no change in this file.

use holdfast_types::Fault;

use crate::codec;
use crate::command::{Action, ReportBody};

/// Whether version 1 can express the action without loss.
pub(crate) fn expresses(action: &Action) -> bool {
    has_variant(action) && codec::is_positional(action)
}

/// Whether version 1 knows the action and everything nested in it, apart from added fields.
pub(crate) fn has_variant(action: &Action) -> bool {
    match action {
        Action::Batch(actions) => actions.iter().all(has_variant),
        Action::Reports { reports } => reports.iter().all(|report| {
            matches!(
                report.body,
                ReportBody::Plan { .. }
                    | ReportBody::Checkpoint(_)
                    | ReportBody::Done { .. }
                    | ReportBody::Released
                    | ReportBody::Failed { .. }
                    | ReportBody::Notes { .. }
                    | ReportBody::Findings { .. }
            )
        }),
        Action::InitCluster { .. }
        | Action::RegisterSource { .. }
        | Action::UpdateSource { .. }
        | Action::DropSource { .. }
        | Action::SetSetting { .. }
        | Action::RegisterWorker { .. }
        | Action::ExpireWorker { .. }
        | Action::SubmitJob { .. }
        | Action::StartJob { .. }
        | Action::ControlJob { .. }
        | Action::FailJob { .. }
        | Action::GrantLeases { .. }
        | Action::PartWritten { .. }
        | Action::LayerCommitted { .. }
        | Action::HoldReleased { .. }
        | Action::JobSwept { .. }
        | Action::ForgetJobs { .. }
        | Action::HoldAdvanced { .. }
        | Action::DropHold { .. }
        | Action::CreateSchedule { .. }
        | Action::AlterSchedule { .. }
        | Action::ControlSchedule { .. }
        | Action::PlanSchedule { .. }
        | Action::FireSchedule { .. }
        | Action::PutConnection { .. }
        | Action::DropConnection { .. }
        | Action::PutUser { .. }
        | Action::DropUser { .. }
        | Action::BeginExpiry { .. }
        | Action::ChainExpired { .. }
        | Action::KeepChains { .. }
        | Action::ExpiryBegun { .. } => true,
        _ => false,
    }
}

/// A job's body. Version 1 stores the fields of all kinds for every job, and no kind.
pub(crate) mod job_body {
    use serde::ser::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::codec;
    use crate::job_body::{BackupBody, ExpireBody, JobBody, RestoreBody};

    /// In version 1, the caller writes a verification's findings as a separate section.
    pub(crate) fn serialize<S: Serializer>(body: &JobBody, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            return body.serialize(to);
        }
        if !codec::is_positional(body) {
            return Err(S::Error::custom("an added field needs a tagged encoding"));
        }
        let empty: (BackupBody, RestoreBody, ExpireBody) = Default::default();
        let (backup, restore, expiry) = match body {
            JobBody::Backup(backup) => (backup, &empty.1, &empty.2),
            JobBody::Restore(restore) => (&empty.0, restore, &empty.2),
            JobBody::Expire(expiry) => (&empty.0, &empty.1, expiry),
            JobBody::Verify(_) => (&empty.0, &empty.1, &empty.2),
            JobBody::Follow(_) | JobBody::Copy => {
                return Err(S::Error::custom("this kind of job needs tags"));
            }
        };
        let fields = (
            &backup.list,
            backup.committing,
            backup.committed,
            &restore.finish_results,
            backup.swept,
            &expiry.expiring,
            &expiry.expired,
            backup.layer_expired,
        );
        fields.serialize(to)
    }

    /// In version 1, an empty body reads as a backup's. The caller corrects that from the job's
    /// specification.
    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<JobBody, D::Error> {
        if from.is_human_readable() {
            return JobBody::deserialize(from);
        }
        let (mut backup, mut restore, mut expiry): (BackupBody, RestoreBody, ExpireBody) =
            Default::default();
        (
            backup.list,
            backup.committing,
            backup.committed,
            restore.finish_results,
            backup.swept,
            expiry.expiring,
            expiry.expired,
            backup.layer_expired,
        ) = Deserialize::deserialize(from)?;
        Ok(if !restore.finish_results.is_empty() {
            JobBody::Restore(restore)
        } else if expiry.expiring.is_some() || !expiry.expired.is_empty() {
            JobBody::Expire(expiry)
        } else {
            JobBody::Backup(backup)
        })
    }
}

/// Reworded messages and hints of refusals: today's text, and the text that level 0 hashes into the
/// chain digest. The second is input to the hash only, and is never shown, sent or stored.
const DIGEST_TEXTS: &[(&str, &str)] = &[
    (
        "job {}: cannot pause a job in state {}",
        "job {}: job with status {} cannot be requested to be paused",
    ),
    (
        "job {}: cannot resume a job in state {}",
        "job {}: job with status {} cannot be resumed",
    ),
    (
        "job {}: cannot cancel a job in state {}",
        "job {}: job with status {} cannot be requested to be canceled",
    ),
    (
        "job {}: a job in state {} does not allow {}",
        "job {}: job with status {} does not allow {}",
    ),
    (
        "this backup would end at '{}', which is not after the end of the chain at '{}'",
        "AS OF SYSTEM TIME '{}' must be greater than the previous backup's end time '{}'",
    ),
    (
        "schedule {} is paused, so it cannot run now",
        "cannot execute a paused schedule; schedule {} is paused",
    ),
    (
        "to create another cluster, start its nodes with empty data directories",
        "to make another cluster, start its nodes with empty data directories",
    ),
    (
        "a cluster compacts only its own backups: take a full backup, which starts a new chain",
        "only what this cluster has backed up is compacted: take a full backup, which starts a new chain",
    ),
    (
        "cannot merge the layer '{}' in '{}': this cluster has no record of it",
        "this cluster does not know the layer '{}' in '{}', which is to be merged",
    ),
    (
        "drop the schedule, or give it another collection; a connection's secrets can be changed at any time",
        "drop the schedule, or move it; secrets of a connection may be changed at any time",
    ),
    (
        "connection {} cannot change its destination while {}",
        "connection {} cannot lead elsewhere while {}",
    ),
    (
        "wait until the chain is no longer needed, then run the expiry again",
        "wait until it is needed no more, and expire again",
    ),
    (
        "source {} no longer retains the history needed to continue the chain '{}' in '{}'",
        "source {} does not keep the history that the chain '{}' in '{}' goes on with",
    ),
    (
        "job {} is already removing chains from '{}'",
        "job {} removes chains of '{}' at present",
    ),
    (
        "wait for that job to end, or resume or cancel it",
        "wait for its end, or resume or cancel it",
    ),
    (
        "the job has ended: submit a new one if you still need it",
        "the job is over: submit it again if it is still wanted",
    ),
    (
        "the job is being rolled back: wait until that has finished",
        "what the job did is being undone: wait until that has ended",
    ),
    (
        "a schedule's cron expression must have 1 to {} bytes",
        "a schedule's cadence has 1 to {} bytes",
    ),
    (
        "a schedule's label must have 1 to {} bytes",
        "a schedule's label has 1 to {} bytes",
    ),
    (
        "generate new ids and try again",
        "draw new ids and try again",
    ),
    ("drop a schedule that is no longer used", "drop some"),
    (
        "the keys of schedule {} were changed {} times since the last incremental, and the old keys must be kept until the next one",
        "the keys of schedule {} were changed {} times since an incremental was taken, and all are kept until then",
    ),
    (
        "the limit of {} schedules is reached",
        "there are {} schedules, and no more may be",
    ),
    (
        "take a full backup to start a new chain for this source",
        "start a chain of its own with a full backup",
    ),
    (
        "the chain '{}' in '{}' belongs to source {}, not {}",
        "the chain '{}' in '{}' is of source {}, not {}",
    ),
    (
        "wait until the job has been cleaned up, which shows whether the layer exists",
        "wait until the job is swept: then it is known whether the layer exists",
    ),
    (
        "{} jobs are unfinished, and the limit is {}",
        "{} jobs are under way, and no more than {} may be",
    ),
    (
        "give every worker its own id; if this one was restarted, the old process is removed when its lease expires",
        "give every worker its own id; if this one was restarted, its predecessor is forgotten once its lease has run out",
    ),
    (
        "release leases before offering fewer slots",
        "give leases back before offering less",
    ),
    (
        "its range is {} to {}, and its default is {}",
        "it takes {} to {}, and is {} by default",
    ),
];

/// A refusal as it enters the chain digest at level 0.
pub(crate) fn digest_fault(fault: &Fault) -> Fault {
    Fault {
        message: digest_text(&fault.message),
        hint: fault.hint.as_deref().map(digest_text),
        ..fault.clone()
    }
}

/// A message or hint as it enters the chain digest at level 0.
fn digest_text(shown: &str) -> String {
    let hashed = DIGEST_TEXTS.iter().find_map(|(today, hashed)| {
        let values = values_in(shown, today)?.into_iter().chain([""]);
        let pairs = hashed.split("{}").zip(values);
        Some(pairs.flat_map(|(text, value)| [text, value]).collect())
    });
    hashed.unwrap_or_else(|| shown.to_owned())
}

/// The values that stand for each `{}` of the template, if the message matches it.
fn values_in<'a>(message: &'a str, template: &str) -> Option<Vec<&'a str>> {
    let mut texts = template.split("{}");
    let mut rest = message.strip_prefix(texts.next()?)?;
    let mut values = Vec::new();
    for text in texts {
        let (value, after) = match text {
            "" => (rest, ""),
            text => rest.split_once(text)?,
        };
        values.push(value);
        rest = after;
    }
    rest.is_empty().then_some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills each `{}` with a different value.
    fn filled(template: &str) -> String {
        (0..template.matches("{}").count()).fold(template.to_owned(), |text, number| {
            text.replacen("{}", &format!("value{number}"), 1)
        })
    }

    #[test]
    fn every_reworded_text_is_hashed_as_released() {
        for (today, hashed) in DIGEST_TEXTS {
            assert_eq!(digest_text(&filled(today)), filled(hashed));
        }
    }
}
