//! Checks every applied command against the ledger's previous state. All coordinators apply the
//! same commands, so only the first to apply each one is checked. The others are compared by digest
//! (R5).

use holdfast_ledger::invariants::{Violation, Witness};
use holdfast_ledger::{Action, Command, Job, Ledger, LogPosition, Outcome, Report, ReportOutcome};
use holdfast_types::{JobSpec, JobState};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::latencies::Latencies;
use crate::outcome::Failure;
use crate::promises::LogPromises;
use crate::protection::ProtectionRecord;
use crate::store::SimStore;
use crate::trace;

/// The state behind [`StepChecker`].
#[derive(Debug)]
struct StepCheckerState {
    /// The index of the last checked command. `witness` is the state after it.
    index: u64,
    witness: Witness,
    violation: Option<Violation>,
    judged: u64,
    /// The number of submitted scheduled runs.
    runs: u64,
    latencies: Latencies,
    promises: LogPromises,
    protection: ProtectionRecord,
    sim_store: SimStore,
}

/// Checks the ledger after each applied command. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct StepChecker(Arc<Mutex<StepCheckerState>>);

impl StepChecker {
    pub(crate) fn new(sim_store: SimStore) -> Self {
        Self(Arc::new(Mutex::new(StepCheckerState {
            index: 0,
            witness: Witness::default(),
            violation: None,
            judged: 0,
            runs: 0,
            latencies: Latencies::default(),
            promises: LogPromises::default(),
            protection: ProtectionRecord::default(),
            sim_store,
        })))
    }

    /// Checks a command that a coordinator has applied.
    pub(crate) fn applied(
        &self,
        position: LogPosition,
        command: &Command,
        outcome: &Outcome,
        after: &Ledger,
    ) {
        let mut shared = self.0.lock();
        if position.index <= shared.index {
            return;
        }
        let found = shared.witness.check_step(&command.action, outcome, after);
        let first = found.into_iter().next();
        shared.violation = shared.violation.take().or(first);
        shared.promises.note_followers(after);
        shared.protection.note(after, position.term, trace::now());
        if let (Action::Reports { reports }, Outcome::Reports(outcomes)) =
            (&command.action, outcome)
        {
            shared.time_checkpoints(reports, outcomes);
            shared.note_promises(reports, outcomes, after);
        }
        if let Action::SubmitJob {
            request: Some(request),
            ..
        } = &command.action
            && request.is_of_a_run()
        {
            shared.runs += 1;
        }
        shared.sim_store.note_command();
        shared.sim_store.rest(resting(after));
        shared.index = position.index;
        shared.judged += 1;
        shared.witness = Witness::of(after);
    }

    /// Returns the first violation, if any.
    pub(crate) fn violation(&self) -> Option<Failure> {
        let shared = self.0.lock();
        let violation = shared.violation.as_ref()?;
        let id = violation.id.as_str();
        let sentence = violation.id.sentence();
        let seen = format!("at index {}: {}", shared.index, violation.what);
        Some(Failure::safety(id, sentence, seen))
    }

    /// Returns the number of submitted scheduled runs.
    pub(crate) fn runs_submitted(&self) -> u64 {
        self.0.lock().runs
    }

    /// Returns the delays between a checkpoint's objects becoming durable and its commit.
    pub(crate) fn latencies(&self) -> Latencies {
        let shared = self.0.lock();
        shared.latencies.clone()
    }

    /// Reads the committed reports of followers.
    pub(crate) fn promises<T>(&self, read: impl FnOnce(&LogPromises) -> T) -> T {
        let shared = self.0.lock();
        read(&shared.promises)
    }

    /// Reads the recovery points and the alerts of the newest ledger.
    pub(crate) fn protection<T>(&self, read: impl FnOnce(&ProtectionRecord) -> T) -> T {
        read(&self.0.lock().protection)
    }

    /// Returns the number of checked commands.
    pub(crate) fn judged(&self) -> u64 {
        self.0.lock().judged
    }
}

/// Returns the data directories of paused backups, and the logs of paused followers.
fn resting(ledger: &Ledger) -> BTreeSet<String> {
    let paused = ledger.jobs().filter(|job| job.state() == JobState::Paused);
    let directories = |job: &Job| {
        let (spec, directory) = match job.spec().as_ref() {
            JobSpec::Backup(spec) => (spec, format!("{}/data", spec.path)),
            JobSpec::Follow(spec) => (spec, format!("log/{}", spec.path.full)),
            _ => return Vec::new(),
        };
        let others = spec.access.localities.iter().map(|store| &store.address);
        let stores = std::iter::once(&spec.collection).chain(others);
        stores
            .map(|address| {
                let place = address.split("://").last().unwrap_or_default();
                format!("{place}/{directory}/")
            })
            .collect()
    };
    paused.flat_map(directories).collect()
}

impl StepCheckerState {
    fn note_promises(&mut self, reports: &[Report], outcomes: &[ReportOutcome], after: &Ledger) {
        for (report, outcome) in reports.iter().zip(outcomes) {
            if matches!(outcome, ReportOutcome::Accepted) {
                self.promises.note(report, after, &self.sim_store);
            }
        }
    }

    fn time_checkpoints(&mut self, reports: &[Report], outcomes: &[ReportOutcome]) {
        let now = trace::now();
        for (report, outcome) in reports.iter().zip(outcomes) {
            let (Some(checkpoint), ReportOutcome::Accepted) = (report.body.checkpoint(), outcome)
            else {
                continue;
            };
            let durable = checkpoint
                .objects
                .last()
                .and_then(|object| self.sim_store.put_at(&object.name));
            if let Some(durable) = durable {
                self.latencies
                    .add("checkpoint", now.saturating_sub(durable));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{ClusterId, Timestamp};

    #[test]
    fn each_command_is_judged_once() {
        let steps = StepChecker::new(SimStore::new(1, None));
        let command = Command {
            call: None,
            at: Timestamp::from_micros(1),
            action: Action::InitCluster {
                cluster: ClusterId([1; 16]),
            },
        };
        for _node in 0..3 {
            let mut ledger = Ledger::new();
            let position = LogPosition { term: 1, index: 1 };
            let (outcome, _) = ledger.apply(position, &command);
            steps.applied(position, &command, &outcome, &ledger);
        }
        assert_eq!(steps.judged(), 1);
        assert!(steps.violation().is_none());
    }
}
