//! The uses of a chain that block its removal.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_types::{HoldId, JobId, JobKind, SourceName};

use crate::job::Job;
use crate::ledger::Ledger;

/// The reason why a chain cannot be removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainUse {
    /// A job that writes, reads or removes the chain, or has not been swept yet.
    Job(JobId, JobKind),
    /// A hold that retains a source's history for the chain's next incremental.
    Hold(HoldId, SourceName),
}

impl fmt::Display for ChainUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job(job, kind) => write!(f, "job {job} ({kind}) needs it"),
            Self::Hold(hold, source) => write!(
                f,
                "hold {hold} keeps the history of source {source} for incrementals on it"
            ),
        }
    }
}

impl Ledger {
    /// Returns the chains of a collection that are in use, keyed by the directory of their full.
    #[must_use]
    pub fn chains_in_use(&self, collection: &str) -> BTreeMap<&str, ChainUse> {
        let mut used = BTreeMap::new();
        for hold in self.holds.values().filter(|hold| hold.releasing.is_none()) {
            if let Some(chain) = &hold.chain
                && chain.collection == collection
            {
                let what = ChainUse::Hold(hold.id, hold.source.clone());
                used.insert(chain.layer.full.as_str(), what);
            }
        }
        // Prefer to report a job: it is more informative, and ends sooner.
        for job in self.open_jobs() {
            // A follower that was told to stop may still be writing.
            let is_stopping = job.follow().is_some() && !job.lingering.is_empty();
            let is_active = job.needs_sweep() || !job.is_over() || is_stopping;
            let is_target = job
                .spec
                .copy_target()
                .is_some_and(|to| to.collection == collection);
            if (job.spec.collection() == collection || is_target) && is_active {
                for chain in job.chains_in_use() {
                    used.insert(chain, ChainUse::Job(job.id, job.kind()));
                }
            }
        }
        used
    }
}

impl Job {
    fn is_over(&self) -> bool {
        self.state.is_terminal()
    }

    /// Returns the job's chains that have not expired yet.
    fn chains_in_use(&self) -> impl Iterator<Item = &str> {
        (self.spec.chains()).filter(|chain| !self.expired().contains_key(*chain))
    }

    /// Returns whether the job has yet to remove the chain.
    #[must_use]
    pub fn is_to_expire(&self, collection: &str, chain: &str) -> bool {
        self.kind() == JobKind::Expire
            && !self.is_over()
            && self.spec.collection() == collection
            && self.chains_in_use().any(|used_chain| used_chain == chain)
    }
}
