//! The status of holds, as workers last reported it. It is volatile, and a new leader queries it
//! again.

use holdfast_ledger::FormerHold;
use holdfast_proto::v1;
use holdfast_types::{Fault, HoldId, MemberName, MemberRecord, SourceName};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};

/// The number of consecutive checks that must fail before a passing error, such as a restart, is reported.
const PASSING_FAILURES: u32 = 3;

/// Consecutive checks that have failed.
#[derive(Debug)]
struct FailedChecks {
    /// The member with the address and the password that the checks used.
    member: MemberRecord,
    last_fault: Fault,
    count: u32,
}

/// The last reported status of a hold on a member.
#[derive(Debug, Default)]
struct MemberHoldStatus {
    statuses: Vec<v1::HoldStanding>,
    /// The number of consecutive checks that did not find the hold.
    misses: u32,
    failures: Option<FailedChecks>,
}

type Holds = BTreeMap<HoldId, BTreeMap<MemberName, MemberHoldStatus>>;

/// Slots that belong to no hold of this cluster, by member.
type ForeignSlots = BTreeMap<(SourceName, MemberName), Vec<v1::ForeignSlot>>;

/// The last reported status of every hold.
#[derive(Debug, Default)]
pub(crate) struct HoldStatuses {
    holds: Mutex<Holds>,
    foreign: Mutex<ForeignSlots>,
    /// The last error of each hold on a former server, by the server's address.
    former_failures: Mutex<BTreeMap<(HoldId, String), Fault>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

fn view_failure(member: &MemberRecord, fault: &Fault) -> v1::FailedCheck {
    v1::FailedCheck {
        member: member.name.to_string(),
        error: fault.message.clone(),
        error_kind: fault.kind.as_deref().map(Into::into),
    }
}

impl HoldStatuses {
    /// Records a worker's check. Returns the number of consecutive checks, including this one, that
    /// expected the hold on the member and did not find it.
    pub(crate) fn note(
        &self,
        hold: HoldId,
        member: &MemberName,
        said: Vec<v1::HoldStanding>,
        is_expected: bool,
    ) -> u32 {
        let said = said.into_iter().map(|status| v1::HoldStanding {
            member: member.to_string(),
            ..status
        });
        let mut all = lock(&self.holds);
        let of_hold = all.entry(hold).or_default();
        let known = of_hold.entry(member.clone()).or_default();
        known.statuses = said.collect();
        known.failures = None;
        known.misses = if is_expected && known.statuses.is_empty() {
            known.misses.saturating_add(1)
        } else {
            0
        };
        known.misses
    }

    /// Records a check that a worker could not complete.
    pub(crate) fn note_failure(&self, hold: HoldId, member: MemberRecord, fault: Fault) {
        let mut all = lock(&self.holds);
        let of_hold = all.entry(hold).or_default();
        let known = of_hold.entry(member.name.clone()).or_default();
        let earlier = match &known.failures {
            Some(failures) if failures.member == member => failures.count,
            _ => 0,
        };
        known.failures = Some(FailedChecks {
            member,
            last_fault: fault,
            count: earlier.saturating_add(1),
        });
    }

    /// Lists the lasting failures on these members. A failure with a former address or password does not count.
    pub(crate) fn list_failures(
        &self,
        hold: HoldId,
        members: &[MemberRecord],
    ) -> Vec<v1::FailedCheck> {
        let all = lock(&self.holds);
        let find_failure = |member: &MemberRecord| {
            let failures = all.get(&hold)?.get(&member.name)?.failures.as_ref()?;
            let is_lasting =
                !failures.last_fault.is_retryable() || failures.count >= PASSING_FAILURES;
            if !is_lasting || failures.member != *member {
                return None;
            }
            Some(view_failure(member, &failures.last_fault))
        };
        members.iter().filter_map(find_failure).collect()
    }

    /// Records why a hold was not released on a former server, or with `None` that it was.
    pub(crate) fn note_former_failure(&self, former: &FormerHold, fault: Option<Fault>) {
        let key = (former.hold, former.member.address.clone());
        let mut failures = lock(&self.former_failures);
        match fault {
            Some(fault) => failures.insert(key, fault),
            None => failures.remove(&key),
        };
    }

    /// Returns why a hold is still on a former server, once this leader has tried to release it.
    pub(crate) fn find_former_failure(&self, former: &FormerHold) -> Option<v1::FailedCheck> {
        let key = (former.hold, former.member.address.clone());
        let failures = lock(&self.former_failures);
        Some(view_failure(&former.member, failures.get(&key)?))
    }

    /// Forgets every hold that is not in the list.
    pub(crate) fn retain(&self, holds: &BTreeSet<HoldId>) {
        lock(&self.holds).retain(|hold, _| holds.contains(hold));
    }

    /// Returns a hold's status on each member.
    pub(crate) fn of(&self, hold: HoldId) -> Vec<v1::HoldStanding> {
        let all = lock(&self.holds);
        let members = all.get(&hold).into_iter().flat_map(BTreeMap::values);
        members
            .flat_map(|member| &member.statuses)
            .cloned()
            .collect()
    }

    /// Returns the members on which the last check did not find a hold.
    pub(crate) fn missing_on(&self, hold: HoldId) -> Vec<String> {
        let all = lock(&self.holds);
        let members = all.get(&hold).into_iter().flatten();
        let missing = members.filter(|(_, status)| status.misses > 0);
        missing.map(|(member, _)| member.to_string()).collect()
    }

    /// Records a member's slots that belong to no hold of this cluster.
    pub(crate) fn note_foreign(
        &self,
        source: SourceName,
        member: MemberName,
        seen: Vec<v1::HoldStanding>,
    ) {
        let slots = seen.into_iter().map(|slot| v1::ForeignSlot {
            source: source.to_string(),
            slot: Some(v1::HoldStanding {
                member: member.to_string(),
                ..slot
            }),
        });
        let slots = slots.collect();
        lock(&self.foreign).insert((source, member), slots);
    }

    /// Forgets the members that are not in the list.
    pub(crate) fn retain_foreign(&self, members: &BTreeSet<(SourceName, MemberName)>) {
        lock(&self.foreign).retain(|member, _| members.contains(member));
    }

    /// Returns the slots that belong to no hold of this cluster.
    pub(crate) fn foreign(&self) -> Vec<v1::ForeignSlot> {
        lock(&self.foreign).values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Locality, MemberLimits};

    fn member_at(address: &str) -> MemberRecord {
        MemberRecord {
            name: "m1".parse().expect("a name"),
            locality: Locality::default(),
            address: address.to_owned(),
            secret: None,
            limits: MemberLimits::default(),
            replica: None,
            login: holdfast_types::LoginStrength::default(),
        }
    }

    #[test]
    fn a_lasting_failure_counts_until_a_check_succeeds_or_the_member_changes() {
        let statuses = HoldStatuses::default();
        let count = |address| {
            statuses
                .list_failures(HoldId(1), &[member_at(address)])
                .len()
        };
        for expected in [0, 0, 1] {
            statuses.note_failure(
                HoldId(1),
                member_at("old"),
                Fault::unavailable("restarting"),
            );
            assert_eq!(count("old"), expected);
        }
        assert_eq!(count("new"), 0);

        statuses.note_failure(
            HoldId(1),
            member_at("new"),
            Fault::precondition("wrong password"),
        );
        assert_eq!(count("new"), 1);
        statuses.note(HoldId(1), &member_at("new").name, Vec::new(), false);
        assert_eq!(count("new"), 0);
    }

    #[test]
    fn only_consecutive_checks_without_a_hold_count() {
        let statuses = HoldStatuses::default();
        let member = "m1".parse().expect("a name");
        let look = |is_there: bool| {
            let found = is_there.then(v1::HoldStanding::default);
            statuses.note(HoldId(1), &member, found.into_iter().collect(), true)
        };
        assert_eq!([false, false, true, false].map(look), [1, 2, 0, 1]);
        assert_eq!(statuses.missing_on(HoldId(1)), ["m1"]);
        look(true);
        assert!(statuses.missing_on(HoldId(1)).is_empty());
        // A member that has nothing to back up has no hold.
        assert_eq!(statuses.note(HoldId(1), &member, Vec::new(), false), 0);
        assert!(statuses.missing_on(HoldId(1)).is_empty());
    }
}
