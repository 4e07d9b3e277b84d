//! Changes to sources whose servers have holds. A hold is released on the server that its member
//! has left.

use holdfast_types::{Fault, HoldId, MemberName, MemberRecord, SourceRecord};

use super::Apply;
use crate::hold::FormerHold;
use crate::outcome::Outcome;

impl Apply<'_> {
    /// Checks that the members of live jobs stay, with the same locality. The locality determines a
    /// job's workers and stores.
    pub(super) fn check_stays_for_jobs(&self, source: &SourceRecord) -> Result<(), Fault> {
        let stays = |member: &&MemberRecord| {
            let mut members = source.members.iter();
            members.any(|registered| {
                registered.name == member.name && registered.locality == member.locality
            })
        };
        for job in self.ledger.open_jobs() {
            let is_over = job.state.is_terminal() && job.lingering.is_empty();
            if is_over || job.spec.source() != Some(&source.name) {
                continue;
            }
            if let Some(member) = job.spec.members().into_iter().find(|member| !stays(member)) {
                return Err(Fault::precondition(format!(
                        "member {} of source {} cannot be moved or removed while job {} uses it",
                        member.name, source.name, job.id
                    ),
                )
                .hint("wait for the job, or cancel it; only the member's address can be changed at any time"));
            }
        }
        Ok(())
    }

    /// Records the holds that may remain at members' former addresses. Skips `mvcc` stores: their
    /// holds cannot use unlimited disk, and an address does not identify the store.
    pub(super) fn leave_servers(&mut self, before: &SourceRecord, after: &[MemberRecord]) {
        let is_reached = |name: &MemberName, address: &str| {
            let mut after = after.iter();
            after.any(|member| member.name == *name && member.address == address)
        };
        // A member that returns to an address takes back its holds there.
        self.ledger.former_holds.retain(|_, former| {
            former.source != before.name || !is_reached(&former.member.name, &former.member.address)
        });
        if !before.kind.is_logged() {
            return;
        }
        let left = before.members.iter();
        for member in left.filter(|member| !is_reached(&member.name, &member.address)) {
            let holds = self.ledger.holds.values();
            let holds: Vec<HoldId> = holds
                .filter(|hold| hold.source == before.name && self.may_be_on(hold.id, &member.name))
                .map(|hold| hold.id)
                .collect();
            for hold in holds {
                let former = FormerHold {
                    hold,
                    source: before.name.clone(),
                    kind: before.kind,
                    member: member.clone(),
                    since: self.at,
                };
                self.ledger.former_holds.insert(former.key(), former);
            }
        }
    }

    /// Returns whether a hold may have been placed on a member, and not yet released.
    fn may_be_on(&self, hold: HoldId, member: &MemberName) -> bool {
        let Some(hold) = self.ledger.holds.get(&hold) else {
            return false;
        };
        match (&hold.releasing, &hold.chain) {
            (Some(releasing), _) => releasing.contains(member),
            (None, Some(chain)) => chain.members.contains(member),
            (None, None) => (self.ledger.jobs.get(&hold.job))
                .is_some_and(|job| job.placed_on().contains(member)),
        }
    }

    /// Records that a hold was released on a member's former server.
    pub(super) fn former_hold_released(
        &mut self,
        hold: HoldId,
        member: &MemberName,
        address: &str,
    ) -> Outcome {
        let key = (hold, member.clone(), address.to_owned());
        match self.ledger.former_holds.remove(&key) {
            Some(_) => Outcome::Done,
            None => Outcome::NoOp,
        }
    }
}
