//! Client views of holds, and the dropping of holds.

use holdfast_ledger::{Action, FormerHold, HoldRecord, Ledger, Outcome, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{Fault, HoldId, ScheduledLayer, Timestamp};

use crate::core::Core;
use crate::hold_statuses::HoldStatuses;
use crate::replica::wrong_outcome;

/// Returns the client view of a hold. Only the leader has `statuses`.
pub(super) fn hold_view(
    ledger: &Ledger,
    hold: &HoldRecord,
    now: Timestamp,
    statuses: Option<&HoldStatuses>,
) -> v1::Hold {
    let chain = hold.chain.as_ref();
    v1::Hold {
        id: hold.id.0,
        job: hold.job.0,
        source: hold.source.to_string(),
        position: hold.position.to_string(),
        age_seconds: now.since(hold.created_at).0 as f64 / 1000.0,
        state: v1::Hold::spell_state(hold.releasing.is_some()),
        collection: chain.map_or_else(String::new, |chain| chain.collection.clone()),
        chain: chain.map_or_else(String::new, |chain| chain.layer.full.clone()),
        standings: statuses
            .map(|status| status.of(hold.id))
            .unwrap_or_default(),
        missing_on: match statuses {
            Some(statuses) if hold.releasing.is_none() => statuses.missing_on(hold.id),
            _ => Vec::new(),
        },
        failed_checks: match (statuses, ledger.source(&hold.source)) {
            (Some(statuses), Some(source)) if hold.releasing.is_none() => {
                statuses.list_failures(hold.id, &source.members)
            }
            _ => Vec::new(),
        },
        left_on: String::new(),
    }
}

/// Returns the client view of a hold that remains on a member's former server.
pub(super) fn former_hold_view(
    former: &FormerHold,
    now: Timestamp,
    statuses: Option<&HoldStatuses>,
) -> v1::Hold {
    let failure = statuses.and_then(|statuses| statuses.find_former_failure(former));
    v1::Hold {
        failed_checks: failure.into_iter().collect(),
        id: former.hold.0,
        source: former.source.to_string(),
        age_seconds: now.since(former.since).0 as f64 / 1000.0,
        state: v1::Hold::spell_state(true),
        left_on: format!("{}={}", former.member.name, former.member.address),
        ..v1::Hold::default()
    }
}

/// Drops a hold, with `force` even one that a schedule needs. The warning describes the
/// consequences, based on the hold's state before the drop.
pub(super) async fn drop_hold(
    core: &Core,
    id: HoldId,
    force: bool,
) -> Result<v1::DropHoldResponse, Fault> {
    core.replica.linearizable().await?;
    if !force {
        core.replica.read(|ledger| check_schedules(ledger, id))?;
    }
    let left = core.replica.read(|ledger| {
        let former = ledger.former_holds().filter(|former| former.hold == id);
        match ledger.hold(id) {
            Some(_) => Vec::new(),
            None => former.cloned().collect(),
        }
    });
    if !left.is_empty() {
        return forget(core, left).await;
    }
    let warning = core
        .replica
        .read(|ledger| ledger.hold(id).map(drop_consequences))
        .unwrap_or_default();
    match core.replica.propose(Action::DropHold { hold: id }).await? {
        Outcome::Done => Ok(v1::DropHoldResponse {
            warning,
            no_op: false,
        }),
        Outcome::NoOp => Ok(v1::DropHoldResponse {
            warning,
            no_op: true,
        }),
        Outcome::Refused(fault) => Err(fault),
        other => Err(wrong_outcome(&other)),
    }
}

/// Refuses to drop a hold that a schedule's next incremental needs.
fn check_schedules(ledger: &Ledger, id: HoldId) -> Result<(), Fault> {
    let hold = ledger.hold(id).filter(|hold| hold.releasing.is_none());
    let Some((hold, chain)) = hold.and_then(|hold| Some((hold, hold.chain.as_ref()?))) else {
        return Ok(());
    };
    let newest = ledger.catalogue().layer(&chain.collection, &chain.layer);
    let target = newest.map(|layer| layer.target.normal());
    let needs_it = |schedule: &&ScheduleRecord| {
        let template = &schedule.template;
        // A schedule that waits for its first full will start its own chain.
        schedule.layer == ScheduledLayer::Incremental
            && !schedule.waits_for_full
            && template.source == hold.source
            && template.collection == chain.collection
            && target
                .as_ref()
                .is_none_or(|target| *target == template.target.normal())
    };
    match ledger.schedules().find(needs_it) {
        None => Ok(()),
        Some(schedule) => Err(Fault::precondition(format!(
                "hold {id} is needed by schedule {} ({}), whose incrementals continue chain {}",
                schedule.id, schedule.label, chain.layer.full
            ),
        )
        .hint(format!(
            "to drop it anyway, run `holdfast hold remove {id} --force`; the schedule's next backup is then a full backup"
        ))),
    }
}

/// Forgets the holds on members' former servers, which may never respond again.
async fn forget(core: &Core, left: Vec<FormerHold>) -> Result<v1::DropHoldResponse, Fault> {
    let servers: Vec<&str> = left
        .iter()
        .map(|former| former.member.address.as_str())
        .collect();
    let warning = format!(
        "if the server at {} still exists, it retains WAL until you drop its replication slots \
         whose names begin with holdfast_: SELECT pg_drop_replication_slot('…')",
        servers.join(", ")
    );
    for former in left {
        let gone = Action::FormerHoldReleased {
            hold: former.hold,
            member: former.member.name,
            address: former.member.address,
        };
        core.replica.propose(gone).await?;
    }
    Ok(v1::DropHoldResponse {
        warning,
        no_op: false,
    })
}

fn drop_consequences(hold: &HoldRecord) -> String {
    match &hold.chain {
        Some(chain) => format!(
            "the servers of {} release the history needed to continue chain {} in {}. The \
             chain's backups remain restorable, but no incremental can follow. The next full \
             backup starts a new chain; a schedule takes one at once.",
            hold.source, chain.layer.full, chain.collection
        ),
        None => format!(
            "the servers of {} release the retained history",
            hold.source
        ),
    }
}
