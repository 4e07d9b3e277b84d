//! Has a worker copy the new segments of a schedule's chains, once per recovery point. While the followers
//! store only quiet segments, it does so less often.

use holdfast_ledger::Ledger;
use holdfast_proto::{LogCopyOrder, WorkerRequest};
use holdfast_types::{CopySpec, Digest, Fault, JobSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::CopiedSchedule;
use crate::copy_statuses::CopyStatus;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::stored_location::for_worker;
use crate::worker_requests::ask_until_answered;

/// The interval if the schedule has no recovery point. A manual backup into the same collection may
/// still have a recovery point, and so a log.
const USUAL_INTERVAL: Duration = Duration::from_secs(10);

/// The number of intervals after which quiet segments are copied. A quiet segment has no changes,
/// and only advances the time.
const QUIET_INTERVALS: u32 = 6;

struct LogCopies<'a> {
    core: &'a Core,
    term: &'a LeaderTerm,
    schedule: &'a CopiedSchedule,
    /// The chains whose logs were copied after they had ended.
    settled: BTreeSet<String>,
    /// The specifications of the others, because opening a chain's key may be slow.
    specs: BTreeMap<String, CopySpec>,
}

pub(super) async fn keep_current(
    core: &Core,
    term: &LeaderTerm,
    schedule: &CopiedSchedule,
    is_in_doubt: &AtomicBool,
    report: impl Fn(CopyStatus),
) {
    let mut copies = LogCopies {
        core,
        term,
        schedule,
        settled: BTreeSet::new(),
        specs: BTreeMap::new(),
    };
    let interval = schedule
        .record
        .template
        .options
        .recovery_point
        .map_or(USUAL_INTERVAL, Duration::from);
    // Nothing tells how far an earlier leader had got.
    let mut current = core.env.clock.now();
    let mut error = None;
    let mut known = None;
    let mut quiet_intervals = 0_u32;
    loop {
        let began = core.env.clock.now();
        let open = core.replica.read(|ledger| copies.unsettled(ledger));
        let written = core
            .replica
            .read(|ledger| schedule.count_followed_bytes(ledger));
        let progress = Some((open.clone(), written));
        let is_quiet = error.is_none() && progress == known;
        quiet_intervals = if is_quiet {
            quiet_intervals.wrapping_add(1)
        } else {
            0
        };
        known = progress;
        if open.is_empty() {
            (current, error) = (began, None);
            report(CopyStatus::default());
        } else if !is_quiet || quiet_intervals % QUIET_INTERVALS == 1 {
            report(CopyStatus {
                behind_since: Some(current),
                error: error.clone(),
                job: None,
            });
            let earlier = error.take();
            error = Box::pin(copies.copy_all(open))
                .await
                .err()
                .map(|fault| fault.message);
            if earlier.is_some() && error.is_none() {
                is_in_doubt.store(true, Ordering::Relaxed);
                copies.settled.clear();
            }
            current = if error.is_none() { began } else { current };
            report(CopyStatus {
                behind_since: Some(current),
                error: error.clone(),
                job: None,
            });
        }
        tokio::time::sleep(interval).await;
    }
}

impl LogCopies<'_> {
    /// Returns the chains whose copies may lack segments, each with whether it is being followed.
    fn unsettled(&self, ledger: &Ledger) -> BTreeMap<String, bool> {
        let followed = self.schedule.list_followed_chains(ledger);
        let chains = self.schedule.layers(ledger).map(|layer| &layer.path.full);
        let chains = chains.map(|full| (full, followed.contains(full.as_str())));
        chains
            .filter(|(full, is_followed)| *is_followed || !self.settled.contains(*full))
            .map(|(full, is_followed)| (full.clone(), is_followed))
            .collect()
    }

    /// Copies the logs of the chains, newest first, and returns an error if any copy fails. A
    /// transient error ends the round at once.
    async fn copy_all(&mut self, chains: BTreeMap<String, bool>) -> Result<(), Fault> {
        let mut outcome = Ok(());
        for (full, is_followed) in chains.into_iter().rev() {
            self.settled.remove(&full);
            match self.copy(&full).await {
                Ok(()) if is_followed => {}
                Ok(()) => {
                    self.specs.remove(&full);
                    self.settled.insert(full);
                }
                Err(fault) if fault.is_retryable() => return Err(fault),
                failed => outcome = outcome.and(failed),
            }
        }
        outcome
    }

    async fn copy(&mut self, full: &str) -> Result<(), Fault> {
        let core = self.core;
        let spec = match self.specs.get(full) {
            Some(spec) => spec.clone(),
            None => self.schedule.spec_of(core, full).await?,
        };
        let resolved = core.replica.read(|ledger| {
            for_worker(
                ledger,
                &core.config.cluster_key,
                &JobSpec::Copy(spec.clone()),
            )
        })?;
        let JobSpec::Copy(resolved) = resolved else {
            return Err(Fault::internal("expected the specification of a copy"));
        };
        let order = LogCopyOrder {
            id: Digest::of(&core.env.entropy.next_u64().to_be_bytes()),
            spec: resolved,
        };
        let asking = ask_until_answered::<bool>(
            core,
            self.term,
            &spec.execution_locality,
            WorkerRequest::CopyLog(Box::new(order)),
        );
        // After an error, the key is opened again, because the cluster key may have changed.
        self.specs.remove(full);
        asking.await?;
        self.specs.insert(full.to_owned(), spec);
        Ok(())
    }
}
