//! The stages of a run. The script on the user's host and the driver take turns advancing them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::latencies::Latencies;
use crate::outcome::Failure;

/// The stage of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The cluster is created and the sources are filled. No faults.
    Start,
    /// Workload and faults together. Set by the script.
    Chaos,
    /// The faults have ended and all hosts run again. The script finishes all jobs. Set by the
    /// driver.
    Heal,
    /// Every acknowledged backup is restored and compared. Set by the script.
    Audit,
    /// The run is over. Set by the script.
    Done,
}

/// The state behind [`RunProgress`].
#[derive(Debug)]
struct ProgressState {
    stage: Stage,
    failure: Option<Failure>,
    marks: BTreeMap<&'static str, u64>,
    latencies: Latencies,
    doing: String,
}

/// The state that the script, the tellers and the driver share. Clones share it, all on one thread.
#[derive(Debug, Clone)]
pub(crate) struct RunProgress(Rc<RefCell<ProgressState>>);

impl RunProgress {
    /// Creates the state for the first stage.
    pub(crate) fn new() -> Self {
        Self(Rc::new(RefCell::new(ProgressState {
            stage: Stage::Start,
            failure: None,
            marks: BTreeMap::new(),
            latencies: Latencies::default(),
            doing: String::new(),
        })))
    }

    /// Returns the current stage.
    pub(crate) fn stage(&self) -> Stage {
        self.0.borrow().stage
    }

    /// Advances to `stage`.
    pub(crate) fn enter(&self, stage: Stage) {
        self.0.borrow_mut().stage = stage;
        crate::trace::event("driver", format_args!("stage {stage:?}"));
    }

    /// Fails the run. Only the first failure is kept.
    pub(crate) fn fail(&self, failure: Failure) {
        self.0.borrow_mut().failure.get_or_insert(failure);
    }

    /// Returns the failure that ended the run, if any.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.0.borrow().failure.clone()
    }

    /// Counts an event that runs should reach occasionally.
    pub(crate) fn mark(&self, what: &'static str) {
        self.count(what, 1);
    }

    /// Adds `number` to a mark's count.
    pub(crate) fn count(&self, what: &'static str, number: u64) {
        *self.0.borrow_mut().marks.entry(what).or_default() += number;
    }

    /// Records a duration, in simulated time.
    pub(crate) fn took(&self, what: &'static str, time: Duration) {
        self.0.borrow_mut().latencies.add(what, time);
    }

    /// Returns the recorded durations.
    pub(crate) fn latencies(&self) -> Latencies {
        self.0.borrow().latencies.clone()
    }

    /// Returns the count of each mark.
    pub(crate) fn marks(&self) -> BTreeMap<&'static str, u64> {
        self.0.borrow().marks.clone()
    }

    /// Records what the script is waiting for. The report of a stuck run shows it.
    pub(crate) fn doing(&self, what: impl Into<String>) {
        self.0.borrow_mut().doing = what.into();
    }

    /// Returns what the script is waiting for.
    pub(crate) fn wait(&self) -> String {
        self.0.borrow().doing.clone()
    }
}
