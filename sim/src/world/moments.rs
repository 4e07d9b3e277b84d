//! Faults that are triggered by state, not by time, so that they hit production code in the middle
//! of an operation.

use holdfast_ledger::{Job, Ledger};
use holdfast_types::{JobId, JobSpec};
use std::time::Duration;

use super::World;
use crate::faults::FaultAction;
use crate::scenario::Scenario;

/// The leader's downtime.
const LEADER_DOWNTIME: Duration = Duration::from_secs(3);

/// The events that have already triggered a fault.
#[derive(Debug, Default)]
pub(super) struct PastTriggers {
    /// The number of submitted scheduled runs at the last check.
    runs: u64,
    /// The last chain during whose removal the leader was crashed.
    chain: Option<String>,
    /// The newest compaction during which the leader was crashed.
    compaction: Option<JobId>,
}

impl World<'_> {
    /// Injects a fault if the current scenario's trigger has occurred.
    pub(super) fn inject_triggered_faults(&mut self) {
        match self.config.scenario {
            Some(Scenario::Schedules) => self.crash_at_runs(),
            Some(Scenario::Expiry) => self.crash_at_expiry(),
            Some(Scenario::Compaction) => self.crash_at_compaction(),
            _ => {}
        }
    }

    /// Crashes the leader after it submits a scheduled run, before it can record that.
    fn crash_at_runs(&mut self) {
        let runs = self.steps.runs_submitted();
        if runs > self.triggers.runs {
            if self.triggers.runs.is_multiple_of(2) {
                self.perform(FaultAction::CrashLeader(LEADER_DOWNTIME));
                self.progress.mark("leaders lost at a run");
            }
            self.triggers.runs = runs;
        }
    }

    /// Reads the leader's ledger, if there is a leader.
    fn read_of_the_leader<T>(&self, read: impl FnOnce(&Ledger) -> Option<T>) -> Option<T> {
        let terms = self.coordinators.iter().filter_map(|node| {
            let term = node.sample()?.leads?;
            Some((term, node))
        });
        let (_, leader) = terms.max_by_key(|(term, _)| *term)?;
        leader.read(read).flatten()
    }

    /// Crashes the leader during a compaction, once per compaction.
    fn crash_at_compaction(&mut self) {
        let merging = self.read_of_the_leader(|ledger| {
            let mut jobs = ledger.jobs().rev();
            let merging = jobs.find(|job| {
                let is_compaction =
                    matches!(job.spec().as_ref(), JobSpec::Backup(spec) if spec.is_compaction());
                is_compaction && job.counters().spans_total > 0 && !job.state().is_terminal()
            });
            merging.map(Job::id)
        });
        if merging.is_some() && merging > self.triggers.compaction {
            self.triggers.compaction = merging;
            self.perform(FaultAction::CrashLeader(LEADER_DOWNTIME));
            self.progress.mark("leaders lost at a compaction");
        }
    }

    /// Crashes the leader after it starts to remove a chain, before it can record that the chain is
    /// gone. Does so once per chain.
    fn crash_at_expiry(&mut self) {
        let chain = self.read_of_the_leader(|ledger| {
            let mut expiring = ledger.jobs().filter_map(|job| job.expiring());
            expiring.next().map(ToOwned::to_owned)
        });
        if chain.is_some() && chain != self.triggers.chain {
            self.triggers.chain = chain;
            self.perform(FaultAction::CrashLeader(LEADER_DOWNTIME));
            self.progress.mark("leaders lost at an expiry");
        }
    }
}
