//! The results of commands.

use holdfast_types::{Epoch, Fault, JobId, JobState};
use serde::{Deserialize, Serialize};

/// The result of a command. A refusal changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The requested state already held.
    NoOp,
    Refused(Fault),
    /// The submitted job, or the existing job with the same request key.
    Job {
        /// The job.
        job: JobId,
        /// Whether the job already existed.
        existed: bool,
    },
    /// The job's state after a control request.
    State(JobState),
    /// For each grant, the lease's epoch.
    Leases(Vec<Result<Epoch, Fault>>),
    /// The outcome of each report.
    Reports(Vec<ReportOutcome>),
    /// The outcome of each part of a batch.
    Batch(Vec<Outcome>),
}

impl Outcome {
    /// Whether a command that a caller asked for was carried out, or a part of it.
    #[must_use]
    pub fn took_effect(&self) -> bool {
        match self {
            Self::Done | Self::State(_) | Self::Job { existed: false, .. } => true,
            Self::Batch(parts) => parts.iter().any(Self::took_effect),
            _ => false,
        }
    }

    /// A copy in which `map` has replaced every fault.
    pub(crate) fn map_faults(&self, map: fn(&Fault) -> Fault) -> Self {
        let lease = |lease: &Result<Epoch, Fault>| lease.as_ref().copied().map_err(map);
        let report = |report: &ReportOutcome| match report {
            ReportOutcome::Refused(fault) => ReportOutcome::Refused(map(fault)),
            ReportOutcome::Accepted | ReportOutcome::Stale => report.clone(),
        };
        match self {
            Self::Refused(fault) => Self::Refused(map(fault)),
            Self::Leases(leases) => Self::Leases(leases.iter().map(lease).collect()),
            Self::Reports(reports) => Self::Reports(reports.iter().map(report).collect()),
            Self::Batch(parts) => {
                Self::Batch(parts.iter().map(|part| part.map_faults(map)).collect())
            }
            Self::Done | Self::NoOp | Self::Job { .. } | Self::State(_) => self.clone(),
        }
    }
}

/// The result of a worker's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportOutcome {
    /// The report was accepted. A retry after a lost response gets this too.
    Accepted,
    /// The lease is not current, so the worker must drop the task.
    Stale,
    /// The report contradicts the ledger's state.
    Refused(Fault),
}
