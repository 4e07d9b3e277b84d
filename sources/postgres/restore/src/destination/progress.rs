//! Progress reporting for a restore.

use holdfast_types::{Fault, Shortfall};
use std::fmt::Debug;

/// Receives the progress of a restore.
pub trait RestoreProgress: Debug + Send + Sync {
    /// Begins a phase of `steps` steps on tables with a total of `bytes` bytes, or zero if sizes
    /// are irrelevant.
    fn phase(&self, phase: &'static str, steps: usize, bytes: u64);

    /// Records the start of a step. Several steps may run at once.
    fn started(&self, name: &str);

    /// Records how many of its bytes a running step has processed.
    fn reached(&self, name: &str, bytes: u64);

    /// Records that a step on a table of `bytes` bytes is done, now or in an earlier attempt.
    fn ended(&self, name: &str, bytes: u64);

    /// Records that a step stopped unfinished. It may be started again.
    fn given_up(&self, name: &str);

    /// Reports a difference from the source. The restore continues.
    fn warning(&self, text: &str);

    /// Reports an object that is missing or wrong in the result. `remedy` is the statement that fixes
    /// it.
    ///
    /// # Errors
    /// The problem itself, if the restore is strict.
    fn problem(&self, what: &str, remedy: Option<&str>) -> Result<(), Fault>;

    /// Reports that rows are missing or wrong, or break a constraint. By default, that is a problem like any other.
    ///
    /// # Errors
    /// As [`RestoreProgress::problem`].
    fn shortfall(&self, shortfall: Shortfall) -> Result<(), Fault> {
        let remedy = Some(shortfall.remedy.as_str()).filter(|remedy| !remedy.is_empty());
        self.problem(&shortfall.what, remedy)
    }

    /// Whether the rows are masked. Then the source is no excuse for a violated constraint.
    fn is_masked(&self) -> bool {
        false
    }

    /// Reports an object that exists but is incomplete, such as a constraint that is not validated
    /// for existing rows.
    ///
    /// # Errors
    /// As [`RestoreProgress::problem`].
    fn difference(&self, what: &str, remedy: Option<&str>) -> Result<(), Fault>;
}
