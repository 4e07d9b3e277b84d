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

/// Refusals whose message has changed: today's text, and the text that level 0 hashes into the
/// chain digest. The second is input to the hash only, and is never shown, sent or stored.
const DIGEST_TEXTS: [(&str, &str); 6] = [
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
];

/// A refusal as it enters the chain digest at level 0.
pub(crate) fn digest_fault(fault: &Fault) -> Fault {
    let hashed = DIGEST_TEXTS.iter().find_map(|(today, hashed)| {
        let values = values_in(&fault.message, today)?.into_iter().chain([""]);
        let pairs = hashed.split("{}").zip(values);
        Some(pairs.flat_map(|(text, value)| [text, value]).collect())
    });
    Fault {
        message: hashed.unwrap_or_else(|| fault.message.clone()),
        ..fault.clone()
    }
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
