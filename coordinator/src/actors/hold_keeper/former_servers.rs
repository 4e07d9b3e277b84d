//! Holds on the former servers of members, after an address changed to another server or a member
//! was removed.

use holdfast_ledger::{Action, FormerHold, Outcome};
use holdfast_proto::{CheckWhat, HoldOrder};
use holdfast_types::{Digest, ErrorCode, Fault, MemberRecord};

use super::{MemberHold, execute_hold_order};
use crate::actors::effect_runner::EffectError;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::worker_requests::ask_member;

/// Releases a hold on the server at a member's former address, unless the new address leads to the
/// same server.
pub(super) async fn release(
    core: &Core,
    term: &LeaderTerm,
    key: MemberHold,
    address: String,
) -> Result<(), EffectError> {
    let (former, present) = core.replica.read(|ledger| {
        let former = ledger.former_holds().find(|former| {
            former.hold == key.hold
                && former.member.name == key.member
                && former.member.address == address
        });
        let members = ledger.source(&key.source).map(|source| &source.members);
        let mut members = members.into_iter().flatten();
        let present = members.find(|member| member.name == key.member);
        (former.cloned(), present.cloned())
    });
    let Some(former) = former else {
        return Ok(());
    };
    let is_still_there = match present {
        Some(present) => is_on(core, term, &former, &present).await?,
        None => false,
    };
    if !is_still_there {
        let statuses = &term.hold_statuses;
        let note_failure =
            |fault: &Fault| statuses.note_former_failure(&former, Some(fault.clone()));
        let found = is_on(core, term, &former, &former.member).await;
        if found.inspect_err(note_failure)? {
            // The server answers, so a hold that stays there needs attention.
            note_failure(&Fault::unavailable("the server has not dropped the slot"));
            end(core, term, &former).await?;
        }
    }
    term.hold_statuses.note_former_failure(&former, None);
    let action = Action::FormerHoldReleased {
        hold: key.hold,
        member: key.member,
        address,
    };
    match core.replica.propose(action).await? {
        Outcome::Refused(fault) => Err(fault.into()),
        _ => Ok(()),
    }
}

/// Returns whether a server retains history for the hold.
async fn is_on(
    core: &Core,
    term: &LeaderTerm,
    former: &FormerHold,
    server: &MemberRecord,
) -> Result<bool, Fault> {
    let what = CheckWhat::Hold(former.hold);
    match ask_member(core, term, former.kind, server, what).await.1 {
        Ok(report) => Ok(!report.holds.is_empty()),
        // The hold exists, but the server has invalidated it.
        Err(fault) if fault.code == ErrorCode::HistoryGone => Ok(true),
        Err(fault) => Err(fault),
    }
}

async fn end(core: &Core, term: &LeaderTerm, former: &FormerHold) -> Result<(), EffectError> {
    // The history that the chain needs is not on the member's new server, so its next incremental
    // must be refused immediately.
    let is_active = core.replica.read(|ledger| {
        let hold = ledger.hold(former.hold);
        hold.is_some_and(|hold| hold.releasing.is_none())
    });
    if is_active {
        let hold = former.hold;
        core.replica.propose(Action::DropHold { hold }).await?;
    }
    // Use a distinct name. Responses are matched by member name, and the same hold may also be
    // released on the member's current server.
    let name = Digest::of(former.member.address.as_bytes()).to_string();
    let order = HoldOrder {
        hold: former.hold,
        source: former.source.clone(),
        kind: former.kind,
        member: MemberRecord {
            name: name.parse()?,
            ..former.member.clone()
        },
        advance_to: None,
    };
    execute_hold_order(core, term, &order).await
}
