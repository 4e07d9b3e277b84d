//! Sources change while holds are on their members' servers. What a member leaves behind is released there.

use holdfast_types::{ErrorCode, Fault, HoldId, MemberName, MemberRecord, SourceRecord};

use super::Apply;
use crate::hold::FormerHold;
use crate::outcome::Outcome;

impl Apply<'_> {
    /// A job needs its members, and where they are decides which workers and stores it has.
    pub(super) fn check_stays_for_jobs(&self, source: &SourceRecord) -> Result<(), Fault> {
        let stays = |member: &&MemberRecord| {
            let mut members = source.members.iter();
            members.any(|it| it.name == member.name && it.locality == member.locality)
        };
        for job in self.ledger.unsettled_jobs() {
            let is_over = job.state.is_terminal() && job.lingering.is_empty();
            if is_over || job.spec.source() != Some(&source.name) {
                continue;
            }
            if let Some(member) = job.spec.members().into_iter().find(|member| !stays(member)) {
                return Err(Fault::new(
                    ErrorCode::FailedPrecondition,
                    format!(
                        "member {} of source {} stays where it is while job {} works on it",
                        member.name, source.name, job.id
                    ),
                )
                .hint("its address can change at any time; for its locality, and to take it out, wait for the job, or cancel it"));
            }
        }
        Ok(())
    }

    /// Notes the holds that may be on servers which members are no longer reached at. Holds of an `mvcc` store cost nobody's disk without end, and its address
    /// says nothing of which store it is.
    pub(super) fn leave_servers(&mut self, before: &SourceRecord, after: &[MemberRecord]) {
        let is_reached = |name: &MemberName, address: &str| {
            let mut after = after.iter();
            after.any(|it| it.name == *name && it.address == address)
        };
        // A member that comes back has what it left.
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

    /// Whether a hold may have been placed on a member, and not yet been released there.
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

    /// A server that a member has left keeps a hold no longer.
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
