//! J6 (the ledger's half), J12 and C4.

use holdfast_types::{JobSpec, JobState};

use super::{InvariantId, Violations};
use crate::job::Job;
use crate::ledger::Ledger;

pub(super) fn check_job(ledger: &Ledger, job: &Job, findings: &mut Violations) {
    let (JobSpec::Backup(spec), Some(backup)) = (job.spec.as_ref(), job.backup()) else {
        return;
    };
    let id = job.id;
    findings.expect(
        InvariantId::J6,
        job.state != JobState::Succeeded || backup.committed,
        || format!("backup job {id} has succeeded without a layer"),
    );
    if !backup.committing {
        findings.expect(InvariantId::J6, !backup.committed, || {
            format!("job {id} has a layer before its file list was durable")
        });
        return;
    }
    let (unsealed, sealed, written) = backup.list.counts();
    findings.expect(
        InvariantId::J6,
        (unsealed, sealed) == (0, 0) && written == job.counters.objects,
        || {
            format!(
                "the file list of job {id} names {written} of {} objects",
                job.counters.objects
            )
        },
    );
    if backup.committed {
        findings.expect(
            InvariantId::J12,
            job.cannot_succeed() || job.state == JobState::Succeeded,
            || format!("job {id} has its layer and is {}", job.state),
        );
        let layer = ledger.catalogue.layer(&spec.collection, &spec.path);
        findings.expect(
            InvariantId::J6,
            if backup.layer_expired {
                layer.is_none_or(|layer| layer.job != id)
            } else {
                layer.is_some_and(|layer| layer.job == id && layer.objects == written)
            },
            || format!("the layer of job {id} is not in the catalogue, or counts other objects"),
        );
    }
}

pub(super) fn check_chains(ledger: &Ledger, findings: &mut Violations) {
    for collection in ledger.catalogue.collections() {
        let mut heads: Vec<_> = (ledger.catalogue.of_collection(collection))
            .map(|layer| layer.path.full.as_str())
            .collect();
        heads.dedup();
        for head in heads {
            let all = ledger.catalogue.chain(collection, head);
            // A compaction has the same end as an original that starts later, and sorts before it.
            let (merged, chain): (Vec<_>, Vec<_>) = (0..all.len()).partition(|at| {
                let end = |at: usize| all.get(at).map(|layer| layer.end);
                end(*at) == end(at + 1)
            });
            let pairs = chain
                .windows(2)
                .filter_map(|pair| Some((*pair.first()?, *pair.last()?)));
            let parents = merged.into_iter().map(|at| {
                let parent = all.get(at).and_then(|layer| layer.parent.as_ref());
                let place = parent
                    .and_then(|parent| all.iter().position(|other| other.path == parent.path));
                (place.unwrap_or(at), at)
            });
            for (before, layer) in pairs.chain(parents) {
                let (Some(before), Some(layer)) = (all.get(before), all.get(layer)) else {
                    continue;
                };
                let continues = layer.parent.as_ref().is_some_and(|parent| {
                    parent.path == before.path
                        && parent.manifest == before.manifest
                        && parent.end == before.end
                });
                findings.expect(
                    InvariantId::C4,
                    continues && layer.start == Some(before.end) && layer.end > before.end,
                    || format!("'{}' does not continue '{}'", layer.path, before.path),
                );
            }
        }
    }
}
