//! H1 to H4.

use holdfast_types::{JobKind, JobSpec};

use super::{InvariantId, Violations};
use crate::ledger::Ledger;

/// H4.
fn check_followers(ledger: &Ledger, findings: &mut Violations) {
    let live = ledger.jobs().filter(|job| !job.state.is_terminal());
    for job in live {
        if let Some((_, id)) = job.follows().filter(|_| !job.cannot_succeed()) {
            let hold = ledger.hold(id);
            let is_held = hold.is_some_and(|hold| hold.has_log && hold.releasing.is_none());
            let is_alone = ledger
                .follower(id)
                .is_some_and(|follower| follower.id == job.id);
            findings.expect(InvariantId::H4, is_held && is_alone, || {
                format!("job {} must not follow hold {id}", job.id)
            });
        }
        if let JobSpec::Backup(spec) = job.spec.as_ref()
            && let Some(hold) = job.hold.and_then(|id| ledger.hold(id))
        {
            let is_told = !hold.has_log || spec.uses_log;
            findings.expect(InvariantId::H4, is_told, || {
                format!("job {} ignores the log of hold {}", job.id, hold.id)
            });
        }
    }
}

pub(super) fn check(ledger: &Ledger, findings: &mut Violations) {
    check_followers(ledger, findings);
    for job in ledger.jobs() {
        let JobSpec::Backup(spec) = job.spec.as_ref() else {
            findings.expect(InvariantId::H1, job.hold.is_none(), || {
                format!("job {} is not a backup but has a hold", job.id)
            });
            continue;
        };
        if spec.is_compaction() {
            findings.expect(InvariantId::H1, job.hold.is_none(), || {
                format!("job {} reads no source and has a hold", job.id)
            });
            continue;
        }
        if job.state.is_terminal() {
            continue;
        }
        let position = spec.parent.as_ref().map_or(spec.end, |parent| parent.end);
        let held = job
            .hold
            .and_then(|hold| ledger.hold(hold))
            .is_some_and(|hold| {
                hold.job == job.id && hold.position <= position && hold.releasing.is_none()
            });
        findings.expect(InvariantId::H1, held, || {
            format!("backup job {} ({}) has no hold", job.id, job.state)
        });
    }
    for hold in ledger.holds() {
        if let Some(chain) = hold.chain.as_ref().filter(|_| hold.releasing.is_none()) {
            let catalogue = ledger.catalogue();
            let newest = catalogue.newest(&chain.collection, &chain.layer.full);
            let keeps = newest.is_none_or(|layer| hold.position <= layer.end);
            findings.expect(InvariantId::H3, keeps, || {
                format!(
                    "hold {} of chain {} releases history after {}",
                    hold.id, chain.layer.full, chain.layer
                )
            });
        }
        let job = ledger.job(hold.job);
        let over = job.is_none_or(|job| job.state.is_terminal());
        let kept = hold.chain.is_some() && over && hold.releasing.is_none();
        findings.expect(
            InvariantId::H2,
            (kept || hold.releasing.is_some() == over)
                && hold.releasing.as_ref().is_none_or(|rest| !rest.is_empty()),
            || format!("hold {} of job {} is in a wrong state", hold.id, hold.job),
        );
        findings.expect(
            InvariantId::H2,
            job.is_none_or(|job| {
                let of_chain = over && hold.chain.is_some();
                job.kind() == JobKind::Backup && (of_chain || job.hold == Some(hold.id))
            }),
            || format!("hold {} is unknown to job {}", hold.id, hold.job),
        );
    }
}
