//! The commits that a source's collections have, and that its servers lack.

use holdfast_ledger::Ledger;
use holdfast_proto::v1;
use holdfast_types::SourceName;
use std::collections::{BTreeMap, BTreeSet};

/// Lists the lost commits of each source, as long as the ledger has the job that found them.
pub(super) fn list_by_source(ledger: &Ledger) -> BTreeMap<&SourceName, Vec<v1::LostCommits>> {
    let mut by_source: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // Each incremental finds them again, until one succeeds or the chain ends.
    let mut known = BTreeSet::new();
    for job in ledger.jobs() {
        let Some(spec) = job.spec().as_backup() else {
            continue;
        };
        for (member, commits) in job.list_lost_commits() {
            let is_new = known.insert((&spec.source, member, &spec.collection, commits));
            if !is_new {
                continue;
            }
            let view = v1::LostCommits {
                member: member.to_string(),
                collection: spec.collection.clone(),
                first: commits.first.to_string(),
                last: commits.last.to_string(),
                precedes_chain: commits.precedes_chain,
                found: job.created_at().to_string(),
            };
            by_source.entry(&spec.source).or_default().push(view);
        }
    }
    by_source
}
