//! Shared code for submitting all [kinds of job](crate::jobs). Every check that needs no worker
//! happens before the job exists.

mod schedulable;
mod server_address;
pub(crate) mod sources;
pub(crate) mod target;

use holdfast_ledger::{Action, Ledger, Outcome, Setting};
use holdfast_proto::v1;
use holdfast_types::{
    BackupOptions, Fault, HoldId, JobId, JobSpec, Locality, RequestKey, RestoreJob, RestoreSpec,
    SourceName, Timestamp,
};

use crate::core::Core;
use crate::protection_records::record_read;

pub(crate) use schedulable::read_template;
pub(crate) use server_address::{is_same_server, with_database_of};
pub(crate) use sources::{identify, read_source, source_view};
pub(crate) use target::{read_target, wire_target};

/// The maximum number of ids tried for one submission. Two taken ids in a row mean that the clock
/// is far in the past.
const ID_ATTEMPTS: usize = 3;

/// Names a job that gives rows to a person. Restore tests have records of their own, and a standby counts when it is promoted.
fn name_read(spec: &RestoreSpec) -> Option<&'static str> {
    match spec.job {
        RestoreJob::Restore(_) | RestoreJob::Refresh { .. } => Some("restore"),
        RestoreJob::Undo { .. } => Some("undo"),
        RestoreJob::Promotion { .. } => Some("promotion"),
        RestoreJob::Test { .. } | RestoreJob::Standby { .. } => None,
    }
}

/// Parses an optional idempotency key.
pub(crate) fn request_key(text: &str) -> Result<Option<RequestKey>, Fault> {
    if text.is_empty() {
        Ok(None)
    } else {
        text.parse().map(Some)
    }
}

/// Parses a client's idempotency key. Refuses the keys that are reserved for scheduled runs.
pub(crate) fn own_key(text: &str) -> Result<Option<RequestKey>, Fault> {
    let key = request_key(text)?;
    if key.as_ref().is_some_and(RequestKey::is_of_a_run) {
        Err(Fault::invalid(format!(
            "request key {text} has a form that is reserved for scheduled runs"
        ))
        .hint("choose a key with another prefix"))
    } else {
        Ok(key)
    }
}

pub(crate) fn execution_locality(text: &str) -> Result<Locality, Fault> {
    text.parse::<Locality>()
        .map_err(|error| Fault::invalid(error.to_string()))
}

/// Refuses options that a source does not support.
pub(crate) fn check_options_of(
    ledger: &Ledger,
    source: &SourceName,
    options: &BackupOptions,
) -> Result<(), Fault> {
    let (_, source) = identify(ledger, source)?;
    options.check(source.kind)
}

/// Returns the job that this request key has already created.
pub(crate) fn earlier_job(core: &Core, key: Option<&RequestKey>) -> Option<v1::SubmitJobResponse> {
    core.replica.read(|ledger| {
        let job = ledger.job_of_request(key?)?;
        Some(v1::SubmitJobResponse {
            job: job.0,
            existed: true,
            path: ledger
                .job(job)
                .map(|job| job.spec().main_path())
                .unwrap_or_default(),
            notes: Vec::new(),
        })
    })
}

/// Returns whether this request key has already created a job.
pub(crate) async fn is_repeated(core: &Core, key: &str) -> Result<bool, Fault> {
    let Some(key) = request_key(key)? else {
        return Ok(false);
    };
    catch_up(core).await?;
    Ok(earlier_job(core, Some(&key)).is_some())
}

/// Brings this node's state up to date, so that it includes every source or job that was
/// acknowledged to any client.
pub(crate) async fn catch_up(core: &Core) -> Result<(), Fault> {
    core.replica.linearizable().await
}

pub(crate) fn part_size(core: &Core) -> u64 {
    core.replica
        .read(|ledger| ledger.settings().get(Setting::PartSize))
}

/// Proposes a job.
pub(crate) async fn propose(
    core: &Core,
    spec: JobSpec,
    request: Option<RequestKey>,
    now: Timestamp,
) -> Result<v1::SubmitJobResponse, Fault> {
    let path = spec.main_path();
    let mut refusal = None;
    let cluster = core.replica.read(|ledger| ledger.cluster());
    for _ in 0..ID_ATTEMPTS {
        let job = core.ids.next_job(cluster.unwrap_or_default(), now);
        let action = Action::SubmitJob {
            job,
            hold: HoldId(job.0),
            spec: Box::new(spec.clone()),
            request: request.clone(),
        };
        match core.replica.propose(action).await? {
            Outcome::Job { job, existed } => {
                if !existed
                    && let JobSpec::Restore(spec) = &spec
                    && let Some(action) = name_read(spec)
                {
                    Box::pin(record_read(core, action, spec)).await;
                }
                return Ok(v1::SubmitJobResponse {
                    job: job.0,
                    existed,
                    path: if existed {
                        path_of_job(core, job)
                    } else {
                        path
                    },
                    notes: Vec::new(),
                });
            }
            Outcome::Refused(fault) => {
                let taken = core.replica.read(|ledger| ledger.job(job).is_some());
                if !taken {
                    return Err(fault);
                }
                refusal = Some(fault);
            }
            other => return Err(crate::replica::wrong_outcome(&other)),
        }
    }
    Err(refusal.unwrap_or_else(|| Fault::internal("cannot generate a job id")))
}

fn path_of_job(core: &Core, job: JobId) -> String {
    core.replica.read(|ledger| {
        ledger
            .job(job)
            .map(|job| job.spec().main_path())
            .unwrap_or_default()
    })
}
