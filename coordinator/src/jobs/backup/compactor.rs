//! The compactor checks after each scheduled incremental whether layers of the chain are due to be
//! merged, and submits the compaction.
//!
//! The layers to merge are a function of the chain. A leader that has lost track of its checks
//! repeats them, and finds the same layers or none.

use holdfast_ledger::{Ledger, ScheduleRecord, Setting};
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, JobId, ScheduleId, ScheduledLayer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::compaction::submit_due_compaction;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;
use crate::schedule::{former_rings, open_keys};
use crate::stored_location::written;

/// The interval between checks for finished runs. Nothing waits for a compaction.
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The number of layers at which a schedule with compaction merges them, unless a cluster setting
/// gives another number. This equals a day of hourly incrementals.
const USUAL_LAYERS: usize = 24;

/// Starts the compactor of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("compactor", core, term, |core, _| async move {
        let mut seen = BTreeMap::new();
        loop {
            submit_due(&core, &mut seen).await;
            tokio::time::sleep(choose_pause(COMPACTION_POLL_INTERVAL)).await;
        }
    })
}

/// Submits the compactions that are due. `seen` has the last run of each schedule whose chain was
/// examined.
async fn submit_due(core: &Core, seen: &mut BTreeMap<ScheduleId, JobId>) {
    let (setting, runs) = core.replica.read(|ledger| {
        let setting = ledger.settings().get(Setting::CompactAfter);
        let runs = ended_runs(ledger).filter(|run| seen.get(&run.record.id) != Some(&run.job));
        let runs = runs.filter(|run| setting > 0 || run.record.template.options.compact);
        (setting, runs.collect::<Vec<_>>())
    });
    let min_layers = match setting {
        0 => USUAL_LAYERS,
        _ => usize::try_from(setting).unwrap_or(usize::MAX),
    };
    for run in runs {
        if run.compact_if_due(core, min_layers).await {
            seen.insert(run.record.id, run.job);
        }
    }
}

/// A schedule whose last run has succeeded.
struct SuccessfulRun {
    record: ScheduleRecord,
    job: JobId,
    /// The chain that the run extended.
    full: String,
}

fn ended_runs(ledger: &Ledger) -> impl Iterator<Item = SuccessfulRun> {
    let incrementals = ledger.schedules();
    let incrementals = incrementals.filter(|record| record.layer == ScheduledLayer::Incremental);
    incrementals.filter_map(|record| {
        let last = record.last.as_ref()?;
        if last.result != Some(Ok(())) {
            return None;
        }
        let job = last.job?;
        let full = ledger.job(job)?.spec().chains().next()?.to_owned();
        Some(SuccessfulRun {
            record: record.clone(),
            job,
            full,
        })
    })
}

impl SuccessfulRun {
    /// Submits a compaction of the chain if one is due. Returns `false` if the check must be
    /// retried.
    async fn compact_if_due(&self, core: &Core, min_layers: usize) -> bool {
        let schedule = self.record.id;
        match self.submit(core, min_layers).await {
            Ok(None) => true,
            Ok(Some(submitted)) => {
                tracing::debug!(%schedule, job = submitted.job, "compaction submitted");
                true
            }
            // Some sources cannot merge their layers, which is not worth logging.
            Err(fault) if fault.code == ErrorCode::Unsupported => true,
            Err(fault) if fault.is_retryable() => {
                tracing::debug!(%schedule, chain = %self.full, %fault, "cannot submit a compaction yet");
                false
            }
            Err(fault) => {
                tracing::warn!(%schedule, chain = %self.full, %fault, "cannot submit a compaction");
                true
            }
        }
    }

    async fn submit(
        &self,
        core: &Core,
        min_layers: usize,
    ) -> Result<Option<v1::SubmitJobResponse>, Fault> {
        let template = &self.record.template;
        let key = &core.config.cluster_key;
        let (into, more_into) = written(key, &template.collection, &template.access)?;
        let request = v1::SubmitBackupRequest {
            into,
            more_into,
            layer: Some(v1::submit_backup_request::Layer::Compact(self.full.clone())),
            execution_locality: template.execution_locality.to_string(),
            encryption: open_keys(core, template.keys.as_ref())?,
            ..v1::SubmitBackupRequest::default()
        };
        let former = former_rings(core, &self.record)?;
        submit_due_compaction(core, request, former, min_layers).await
    }
}
