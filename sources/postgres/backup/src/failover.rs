//! Continues a followed chain on a promoted standby.
//!
//! The standby shares the old primary's WAL up to a fork. A chain continues if its newest layer
//! ends by the fork, and the standby has the slot. Whatever was collected past the fork is not part
//! of the standby's history, so the next layer ignores it.

use holdfast_postgres_history::HistoryFork;
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::hold;
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};

use crate::PostgresMember;
use crate::plan::DatabasePlan;

/// The point at which a server left the timeline of a chain's newest layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The layer's timeline.
    pub(crate) timeline: u32,
    /// The exclusive end of the shared WAL.
    pub(crate) at: WalPosition,
}

/// Checks that a server's history includes a layer. Returns the fork if it was promoted since.
///
/// # Errors
/// `HistoryGone` if it does not, or a server error.
pub(crate) async fn fork_after(
    member: &PostgresMember,
    backup: &LoggedBackup,
    parent: &DatabaseCatalog,
    now: &SystemIdentity,
) -> Result<Option<Fork>, Fault> {
    let is_same_system = parent.system_id == now.system_id;
    if is_same_system && parent.timeline == now.timeline {
        return Ok(None);
    }
    // Older releases cannot read a chain with two timelines. They also reject a followed chain's
    // incrementals, so only such a chain continues.
    if is_same_system && parent.timeline < now.timeline && backup.log.is_some() {
        let mut session = ReplicationSession::connect(&member.env, &member.dsn).await?;
        let history = session.timeline_history(now.timeline).await?;
        return find_fork(&history, parent.timeline, parent.end).map(Some);
    }
    // `verify` checks the server's identity before the slot, so no slot is needed here.
    let then = SystemIdentity {
        system_id: parent.system_id,
        timeline: parent.timeline,
        flushed: WalPosition::ZERO,
    };
    hold::verify(None, &parent.facts.name, parent.end, &then, now).map(|()| None)
}

/// Adapts the plan of a followed chain's incremental to a promotion since. Returns whether it did.
/// The plan stays if the backup has other databases, because those may have ended with commits that
/// the standby lacks.
///
/// # Errors
/// As [`fork_after`].
pub(crate) async fn follow_promotion(
    member: &PostgresMember,
    backup: &LoggedBackup,
    plan: &mut DatabasePlan,
) -> Result<bool, Fault> {
    let log = plan
        .log
        .as_mut()
        .filter(|log| log.continues_alone && backup.log.is_some());
    let parent = DatabaseCatalog::find(&backup.parent, plan.database)?;
    let Some((log, parent)) = log.zip(parent) else {
        return Ok(false);
    };
    let connecting = ReplicationSession::connect(&member.env, &member.dsn);
    let now = connecting.await?.identify().await?;
    if now.system_id != plan.system_id || now.timeline <= plan.timeline {
        return Ok(false);
    }
    note_former_primary(backup);
    log.fork = fork_after(member, backup, &parent, &now).await?;
    plan.timeline = now.timeline;
    Ok(true)
}

/// Reminds the user of the slots on a former primary, which the member's address no longer reaches.
pub(crate) fn note_former_primary(backup: &LoggedBackup) {
    backup.notes.add(format!(
        "the server was promoted; if the former primary runs again as a standby, it keeps this chain's slots and their WAL; run there: \
         SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots s \
         WHERE starts_with(slot_name, '{PREFIX}') AND to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true';"
    ));
}

/// Parses a line of a history file: an ancestor timeline, the position at which it was left, and why.
fn parse_fork(line: &str) -> Option<Fork> {
    let mut fields = line.split_whitespace();
    Some(Fork {
        timeline: fields.next()?.parse().ok()?,
        at: fields.next()?.parse().ok()?,
    })
}

/// Finds where a server with this history file stops sharing the WAL of a chain on `timeline`.
pub(crate) fn find_last_shared(history: &str, timeline: u32) -> Option<HistoryFork> {
    history.lines().rev().find_map(|line| {
        let fork = parse_fork(line).filter(|fork| fork.timeline <= timeline)?;
        // A recovery to a time states the time of the first commit that it left out.
        let reason = line.split_once("\tbefore ");
        Some(HistoryFork {
            position: fork.at,
            first_lost_at: reason.and_then(|(_, time)| time.parse().ok()),
        })
    })
}

/// Finds the fork from `timeline`, which must not precede `end`.
fn find_fork(history: &str, timeline: u32, end: WalPosition) -> Result<Fork, Fault> {
    let mut forks = history.lines().filter_map(parse_fork);
    let message = match forks.find(|fork| fork.timeline == timeline) {
        Some(fork) if end <= fork.at => return Ok(fork),
        Some(fork) => format!(
            "the server was promoted or restored at {}, before the previous backup ends at {end}",
            fork.at
        ),
        None => format!("the server does not descend from the chain's timeline {timeline}"),
    };
    Err(Fault::new(ErrorCode::HistoryGone, message)
        .hint("take a full backup: it starts a new chain"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: &str = "1\t0/3000000\tno recovery target specified\n\n# a comment\n3\t1/A0\tbefore 2026-11-23 20:08:00.5+01\n";

    #[test]
    fn a_layer_must_end_by_the_fork_of_an_ancestor() {
        let at = |timeline, end| {
            let fork = find_fork(HISTORY, timeline, WalPosition(end));
            fork.map(|fork| fork.at.0).map_err(|fault| fault.code)
        };
        assert_eq!(at(1, 0x300_0000), Ok(0x300_0000));
        assert_eq!(at(3, 7), Ok(0x1_0000_00A0));
        assert_eq!(at(1, 0x300_0001), Err(ErrorCode::HistoryGone));
        assert_eq!(at(2, 7), Err(ErrorCode::HistoryGone));
    }

    #[test]
    fn a_timeline_is_shared_until_the_server_left_it_or_its_ancestor() {
        let promoted = HistoryFork {
            position: WalPosition(0x300_0000),
            first_lost_at: None,
        };
        assert_eq!(find_last_shared(HISTORY, 1), Some(promoted));
        assert_eq!(find_last_shared(HISTORY, 2), Some(promoted));
        let restored = HistoryFork {
            position: WalPosition(0x1_0000_00A0),
            first_lost_at: Some("2026-11-23T19:08:00.5Z".parse().expect("a time")),
        };
        assert_eq!(find_last_shared(HISTORY, 3), Some(restored));
    }
}
