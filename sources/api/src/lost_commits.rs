//! Carries the lost commits that a backup finds to its job.

use holdfast_types::LostCommits;
use parking_lot::Mutex;
use std::sync::Arc;

/// Receives the commits that a chain's log has and its member lacks. Clones share their content.
#[derive(Debug, Clone, Default)]
pub struct LostCommitSink(Arc<Mutex<Option<LostCommits>>>);

impl LostCommitSink {
    /// Adds the lost commits of one database.
    pub fn add(&self, commits: LostCommits) {
        let mut known = self.0.lock();
        *known = Some(known.map_or(commits, |earlier| earlier.join(commits)));
    }

    /// Returns all that were added since the last call.
    #[must_use]
    pub fn take(&self) -> Option<LostCommits> {
        self.0.lock().take()
    }
}
