//! Plan, finish and revert tasks: at most one of each per member.

use serde::{Deserialize, Serialize};

use super::draft::PlanDraft;
use super::work::LeaseState;

/// A task other than a span: a plan, a finish or a revert.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StepTask {
    /// Index of the member; `None` for the plan of a verification.
    pub(crate) member: Option<u32>,
    /// Whether it is finished.
    pub(crate) done: bool,
    /// Leases and failures.
    pub(crate) work: LeaseState,
    /// The batches of a plan received under the current lease. They are final once the last has
    /// arrived.
    pub(crate) draft: Option<Box<PlanDraft>>,
}

impl StepTask {
    /// Returns whether the task is waiting for a worker.
    pub(crate) fn is_ready(&self) -> bool {
        !self.done && self.work.lease.is_none()
    }
}

/// Steps of one kind, numbered consecutively.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StepRun {
    /// The task index of the first step.
    pub(crate) first: u32,
    pub(crate) steps: Vec<StepTask>,
}

impl StepRun {
    /// Creates one step for each member.
    pub(crate) fn new(first: u32, members: impl IntoIterator<Item = Option<u32>>) -> Self {
        let steps = members
            .into_iter()
            .map(|member| StepTask {
                member,
                ..StepTask::default()
            })
            .collect();
        Self { first, steps }
    }

    /// Returns the position of a task index in the run.
    pub(crate) fn position(&self, index: u32) -> Option<usize> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        (position < self.steps.len()).then_some(position)
    }

    /// Returns the number of steps.
    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.steps.len()).unwrap_or(u32::MAX)
    }

    /// Returns whether all steps are done.
    pub(crate) fn is_done(&self) -> bool {
        self.steps.iter().all(|step| step.done)
    }

    /// Returns the steps that are waiting for a worker, with their task indices.
    pub(crate) fn ready(&self) -> impl Iterator<Item = (u32, &StepTask)> {
        (self.first..)
            .zip(&self.steps)
            .filter(|(_, step)| step.is_ready())
    }
}
