//! The hold keeper advances holds on members when a chain grows, and releases them when they are no
//! longer needed. Only workers can reach members, so it asks a worker near the member.

use futures::future::LocalBoxFuture;
use holdfast_ledger::{Action, Ledger, Outcome};
use holdfast_proto::{HoldOrder, v1};
use holdfast_types::{
    Fault, HoldId, JobId, JobState, LayerPath, MemberName, MemberRecord, Millis, Position,
    SourceKind, SourceName, Timestamp,
};
use std::sync::Arc;
use std::time::Duration;

mod former_servers;

use super::effect_runner::{EffectError, EffectHandler};
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// How long a worker may take to release or advance a hold.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long after a layer its hold waits for a follower that is behind, such as one that reconnects.
const FOLLOWER_PATIENCE: Millis = Millis(60_000);

/// A pending change to a hold on one member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberHold {
    pub(crate) hold: HoldId,
    pub(crate) source: SourceName,
    pub(crate) member: MemberName,
    /// The change to apply.
    pub(crate) change: HoldChange,
}

/// A change to a hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HoldChange {
    /// Releases the hold.
    Release,
    /// Releases the hold on the member's former server at this address.
    ReleaseAt(String),
    /// Advances the hold, so that history up to the end of a layer may be discarded.
    Advance(LayerPath, Position),
}

/// Asks workers to advance and release holds.
pub(crate) struct HoldKeeper {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
}

impl HoldKeeper {
    pub(crate) fn new(core: Arc<Core>, term: Arc<LeaderTerm>) -> Self {
        Self { core, term }
    }
}

impl EffectHandler for HoldKeeper {
    type Key = MemberHold;

    const AT_ONCE: usize = 64;
    const IS_LOGGED: bool = true;

    fn describe(key: &MemberHold) -> &'static str {
        match key.change {
            HoldChange::Release => "releasing a hold",
            HoldChange::ReleaseAt(_) => "releasing a hold on a member's former server",
            HoldChange::Advance(..) => "advancing a hold",
        }
    }

    fn job(_: &MemberHold) -> Option<JobId> {
        None
    }

    fn perform(&self, key: MemberHold) -> LocalBoxFuture<'static, Result<(), EffectError>> {
        let core = Arc::clone(&self.core);
        let term = Arc::clone(&self.term);
        Box::pin(async move { carry_out(&core, &term, key).await })
    }
}

async fn carry_out(core: &Core, term: &LeaderTerm, key: MemberHold) -> Result<(), EffectError> {
    let advance = match key.change.clone() {
        HoldChange::ReleaseAt(address) => {
            return former_servers::release(core, term, key, address).await;
        }
        HoldChange::Release => None,
        HoldChange::Advance(layer, to) => Some((layer, to)),
    };
    let now = core.env.clock.now();
    if core
        .replica
        .read(|ledger| awaits_follower(ledger, &key, now))
    {
        return Err(EffectError::Later);
    }
    let member = core.replica.read(|ledger| find_member(ledger, &key));
    let member = member.filter(|(kind, _)| !(kind.is_logged() && is_left_over(core, term, &key)));
    if let Some((kind, member)) = member {
        let order = HoldOrder {
            hold: key.hold,
            source: key.source.clone(),
            kind,
            member,
            advance_to: advance.as_ref().map(|(_, position)| *position),
        };
        execute_hold_order(core, term, &order).await?;
    }
    let action = match advance {
        None => Action::HoldReleased {
            hold: key.hold,
            member: key.member,
        },
        Some((layer, _)) => Action::HoldAdvanced {
            hold: key.hold,
            member: key.member,
            layer,
        },
    };
    match core.replica.propose(action).await? {
        Outcome::Refused(fault) => Err(fault.into()),
        _ => Ok(()),
    }
}

/// Returns whether an earlier command has left an advance undone. The server may have gone back in time
/// since, which only the WAL behind the hold can show. So the next incremental advances it, after that check.
fn is_left_over(core: &Core, term: &LeaderTerm, key: &MemberHold) -> bool {
    let HoldChange::Advance(path, _) = &key.change else {
        return false;
    };
    let term_age = core.env.clock.monotonic().saturating_sub(term.began);
    let now = core.env.clock.now();
    let is_earlier = |ledger: &Ledger| {
        let hold = ledger.hold(key.hold).filter(|hold| !hold.has_log)?;
        let chain = hold.chain.as_ref()?;
        let layer = ledger.catalogue().layer(&chain.collection, path)?;
        Some(Duration::from_millis(now.since(layer.committed_at).0) > term_age)
    };
    core.config.is_short_lived && core.replica.read(is_earlier) == Some(true)
}

/// Returns whether advancing a hold would take commits from a follower that may yet collect them.
fn awaits_follower(ledger: &Ledger, key: &MemberHold, now: Timestamp) -> bool {
    let HoldChange::Advance(path, Position::Lsn(to)) = &key.change else {
        return false;
    };
    let follower = ledger.follower(key.hold);
    let Some(follower) = follower.filter(|job| job.state() == JobState::Running) else {
        return false;
    };
    let chain = ledger.hold(key.hold).and_then(|hold| hold.chain.as_ref());
    let layer = chain.and_then(|chain| ledger.catalogue().layer(&chain.collection, path));
    let is_recent = layer.is_some_and(|layer| {
        (layer.committed_at..layer.committed_at.plus(FOLLOWER_PATIENCE)).contains(&now)
    });
    let members = follower.spec().members();
    let is_behind = follower.followed().any(|(index, _, database)| {
        let member = members.get(index as usize);
        // A follower that has stored nothing yet starts at the layer.
        member.is_some_and(|member| member.name == key.member)
            && (1..to.lsn).contains(&database.end)
    });
    is_recent && is_behind
}

/// Has a worker near the member carry out a hold order.
async fn execute_hold_order(
    core: &Core,
    term: &LeaderTerm,
    order: &HoldOrder,
) -> Result<(), EffectError> {
    let worker = core
        .replica
        .read(|ledger| term.nearest(ledger, &order.member.locality));
    let Some((worker, incarnation)) = worker else {
        return Err(EffectError::Later);
    };
    let answer = term.await_hold(order.hold, order.member.name.clone(), order.advance_to);
    let body = v1::leader_message::Body::HoldOrder(order.into());
    if term.sessions.send(&worker, incarnation, body).is_none() {
        return Err(EffectError::Later);
    }
    match tokio::time::timeout(ANSWER_TIMEOUT, answer).await {
        Ok(Ok(Ok(()))) => Ok(()),
        Ok(Ok(Err(fault))) => Err(fault.into()),
        Ok(Err(_)) => Err(EffectError::Later),
        Err(_) => Err(EffectError::Retry(Fault::unavailable(format!(
            "worker {worker} did not handle hold {} on member {} in time",
            order.hold, order.member.name
        )))),
    }
}

/// Returns the member as it is registered now, or else as the job's specification recorded it.
/// Without either, there is no server to contact and nothing to release.
fn find_member(ledger: &Ledger, key: &MemberHold) -> Option<(SourceKind, MemberRecord)> {
    let registered = ledger.source(&key.source).and_then(|source| {
        let member = source
            .members
            .iter()
            .find(|member| member.name == key.member)?;
        Some((source.kind, member.clone()))
    });
    registered.or_else(|| {
        let hold = ledger.hold(key.hold)?;
        let spec = ledger.job(hold.job)?.spec();
        let member = spec
            .members()
            .into_iter()
            .find(|member| member.name == key.member)?;
        let kind = spec.source_kind()?;
        Some((kind, member.clone()))
    })
}
