//! S1, S2, S3, S4.

use std::collections::BTreeSet;

use holdfast_types::{JobKind, RequestKey, ScheduledLayer};

use super::{InvariantId, Violations};
use crate::ledger::Ledger;
use crate::schedule::MAX_FORMER_KEYS;

pub(super) fn check(ledger: &Ledger, findings: &mut Violations) {
    check_keeps(ledger, findings);
    check_restore_tests(ledger, findings);
    let mut runs = BTreeSet::new();
    for job in ledger.jobs.values() {
        if let Some(run) = job.scheduled {
            findings.expect(InvariantId::S1, runs.insert(run), || {
                format!(
                    "job {} duplicates the run of schedule {} at {}",
                    job.id, run.schedule, run.due
                )
            });
        }
    }
    for record in ledger.schedules.values() {
        let id = record.id;
        let is_later = match (record.last_due, record.next_run) {
            (Some(last), Some(next)) => last < next,
            _ => true,
        };
        findings.expect(InvariantId::S1, is_later, || {
            format!("schedule {id} is due again at a time at which it already ran")
        });
        findings.expect(
            InvariantId::S2,
            record.is_active() || record.next_run.is_none(),
            || format!("schedule {id} is not active, but has a next run"),
        );
        let versions: Vec<u32> = (record.former_keys.iter().map(|key| key.version)).collect();
        let are_former = versions
            .first()
            .is_none_or(|version| *version < record.keys_version)
            && versions.is_sorted_by(|newer, older| newer > older)
            && versions.len() <= MAX_FORMER_KEYS
            && (versions.is_empty() || record.layer == ScheduledLayer::Incremental);
        findings.expect(InvariantId::S2, are_former, || {
            format!("schedule {id} keeps keys that none of its chains uses: {versions:?}")
        });
        let partner = record.partner.and_then(|id| ledger.schedules.get(&id));
        let is_mutual = match (record.partner, partner) {
            (None, _) => record.layer == ScheduledLayer::Full,
            (Some(_), Some(partner)) => {
                partner.partner == Some(id)
                    && partner.layer != record.layer
                    && partner.template == record.template
                    && partner.keys_version == record.keys_version
            }
            (Some(_), None) => false,
        };
        findings.expect(InvariantId::S2, is_mutual, || {
            format!("schedule {id} and its partner do not match")
        });
    }
}

fn check_keeps(ledger: &Ledger, findings: &mut Violations) {
    for record in ledger.keeps.values() {
        let id = record.schedule;
        let schedule = ledger.schedules.get(&id);
        let is_of_fulls = schedule.is_some_and(|schedule| schedule.layer == ScheduledLayer::Full);
        let is_new = match (record.due, &record.last) {
            (Some(due), Some((last, _))) => *last < due,
            _ => true,
        };
        let holds = is_of_fulls && is_new && !record.keep.is_forever();
        findings.expect(InvariantId::S3, holds, || {
            format!("the retention rule of schedule {id} is invalid")
        });
    }
    let mut collections = BTreeSet::new();
    for job in ledger.open_jobs() {
        let is_ours = job.kind() == JobKind::Expire
            && !job.state().is_terminal()
            && (job.request.as_ref()).is_some_and(RequestKey::is_of_an_expiry);
        if is_ours {
            let collection = job.spec.collection();
            findings.expect(InvariantId::S3, collections.insert(collection), || {
                format!("two schedules remove chains of '{collection}' at once")
            });
        }
    }
}

fn check_restore_tests(ledger: &Ledger, findings: &mut Violations) {
    for record in ledger.restore_tests() {
        let id = record.schedule;
        let is_of_fulls =
            (ledger.schedule(id)).is_some_and(|schedule| schedule.layer == ScheduledLayer::Full);
        let has_source = (record.into.as_ref()).is_none_or(|name| ledger.source(name).is_some());
        findings.expect(InvariantId::S4, is_of_fulls && has_source, || {
            format!("the restore test of schedule {id} has lost its schedule or its source")
        });
        let is_later = record.last_due.is_none_or(|last| last < record.next_run);
        findings.expect(InvariantId::S1, is_later, || {
            format!("the restore test of schedule {id} is due again at a time at which it ran")
        });
    }
    let mut running = BTreeSet::new();
    for job in ledger.open_jobs() {
        if let Some(id) = job.restore_test_of().filter(|_| !job.state.is_terminal()) {
            findings.expect(InvariantId::S4, running.insert(id), || {
                format!("two restore tests of schedule {id} run at once")
            });
        }
    }
}
