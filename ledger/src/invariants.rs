//! What always holds, each with an id and one definition: used by the property tests, the simulator
//! and production alike.
//!
//! [`check`] judges a state by itself; [`Witness`] judges the step from one state to the next.
//! `docs/internals/INVARIANTS.md` lists them for people.

mod access;
mod checkpoints;
mod holds;
mod jobs;
mod layers;
mod leases;
mod notify;
mod registry;
mod schedules;
mod steps;

use std::fmt;

use crate::ledger::Ledger;

pub use registry::InvariantId;
pub use steps::Witness;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's id.
    pub id: InvariantId,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.id, self.what, self.id.sentence())
    }
}

/// Collects violations.
#[derive(Debug, Default)]
pub(crate) struct Violations(Vec<Violation>);

impl Violations {
    /// Records a violation unless `holds` is true.
    pub(crate) fn expect(&mut self, id: InvariantId, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.0.push(Violation { id, what: what() });
        }
    }
}

/// Checks all invariants that are visible in one state. The cost is linear in the size of the
/// state.
#[must_use]
pub fn check(ledger: &Ledger) -> Vec<Violation> {
    let mut findings = Violations::default();
    for job in ledger.jobs() {
        check_one(ledger, job, &mut findings);
    }
    leases::check_workers(ledger, &mut findings);
    holds::check(ledger, &mut findings);
    layers::check_chains(ledger, &mut findings);
    jobs::check_requests(ledger, &mut findings);
    schedules::check(ledger, &mut findings);
    access::check(ledger, &mut findings);
    notify::check(ledger, &mut findings);
    findings.0
}

fn check_one(ledger: &Ledger, job: &crate::job::Job, findings: &mut Violations) {
    jobs::check(ledger, job, findings);
    leases::check_job(ledger, job, findings);
    checkpoints::check(job, findings);
    layers::check_job(ledger, job, findings);
}
