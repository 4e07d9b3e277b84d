//! Recognises a server that went back in time on the same timeline, as after the restore of a disk's snapshot.
//!
//! Such a server writes other records at positions that the chain has already read. But its slot has gone
//! back too, and only Holdfast advances it. So the server can decode all the WAL that may differ.
//!
//! A crash also sets a slot back. The commits tell the two apart: after a crash, the server still has the
//! chain's last commit, and nothing before the chain's end has committed since the chain got there.

mod read_marks;
mod server_run;

use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json};
use holdfast_postgres_layer::description::Details;
use holdfast_postgres_log::changes::{
    SlotMessages, TextDecoder, Transaction, WindowRequest, begun_by, wait_until_flushed,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_log::standby::check_recovered;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::replication::ReplicationSession;
use holdfast_postgres_server::session::Session;
use holdfast_source::LogReader;
use holdfast_types::{ErrorCode, Fault, Timestamp};

use crate::PostgresMember;
use crate::follow::idle::is_slot_followed;

pub(crate) use read_marks::{LastMark, check_read_marks, leave_read_mark};
use server_run::find_short_recovery;
pub(crate) use server_run::read_start_time;

/// The end of all that a chain has of one database.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChainTip {
    /// The exclusive end.
    position: WalPosition,
    /// A time by the server's clock at which its WAL had reached that position.
    pub(crate) reached_at: Timestamp,
    pub(crate) last_commit: Option<Transaction>,
}

impl ChainTip {
    pub(crate) fn of_layer(layer: &DatabaseCatalog) -> Self {
        let taken_at = layer.definitions.as_ref().map(|state| state.taken_at);
        Self {
            position: layer.end,
            // A layer without that time cannot be checked.
            reached_at: taken_at.unwrap_or(Timestamp::MAX),
            last_commit: layer.last_commit,
        }
    }

    /// Reads the end of the collected log after the newest layer, or else takes that layer's.
    pub(crate) async fn read(
        layer: &DatabaseCatalog,
        log: Option<&dyn LogReader>,
    ) -> Result<Self, Fault> {
        let Some(log) = log else {
            return Ok(Self::of_layer(layer));
        };
        match Self::read_last_segment(layer, log).await {
            Ok(Some(tip)) => Ok(tip),
            Err(fault) if fault.is_retryable() => Err(fault),
            // Whoever needs a damaged segment reports it.
            Ok(None) | Err(_) => Ok(Self::of_layer(layer)),
        }
    }

    async fn read_last_segment(
        layer: &DatabaseCatalog,
        log: &dyn LogReader,
    ) -> Result<Option<Self>, Fault> {
        let database = layer.relation_id(Oid(0));
        let segments = log.segments(database, layer.timeline, layer.end.0).await?;
        let Some(last) = segments.last().copied() else {
            return Ok(None);
        };
        let Some(stored) = log.details(database, &[last]).await?.pop() else {
            return Ok(None);
        };
        let details: Details = from_json(&stored)?;
        Ok(details.reached_at.map(|reached_at| Self {
            position: WalPosition(last.end),
            reached_at,
            last_commit: details.last_commit,
        }))
    }
}

/// Compares the commits that a slot decodes again with a chain's tip.
#[derive(Debug)]
struct CommitComparison {
    tip: ChainTip,
    /// The chain's last commit, until the server has shown it.
    missing: Option<Transaction>,
    /// Whether the server has a commit that the chain would skip.
    has_new_commit: bool,
    /// The end of the commits that both have.
    shared_until: WalPosition,
}

impl CommitComparison {
    /// Starts at the position from which the slot decodes.
    fn new(tip: ChainTip, start: WalPosition) -> Self {
        let is_decoded = |last: &Transaction| (start..tip.position).contains(&last.commit);
        Self {
            tip,
            missing: tip.last_commit.filter(is_decoded),
            has_new_commit: false,
            shared_until: start,
        }
    }

    fn add(&mut self, decoded: Transaction) {
        if decoded.commit >= self.tip.position {
            return;
        }
        // The chain has no time for some commits.
        self.missing.take_if(|last| {
            last.commit == decoded.commit
                && last.xid == decoded.xid
                && (last.time.is_none() || last.time == decoded.time)
        });
        if decoded.time <= Some(self.tip.reached_at) {
            self.shared_until = self.shared_until.max(decoded.commit.plus(1));
            return;
        }
        // The time of a commit that the chain has read is later only if the clock was set back.
        let last = self.tip.last_commit;
        self.has_new_commit |= last.is_none_or(|last| last.commit < decoded.commit);
    }

    fn has_difference(&self) -> bool {
        self.missing.is_some() || self.has_new_commit
    }
}

/// Notices a slot that goes back between two visits of a follower, although the server has not restarted.
#[derive(Debug)]
pub(crate) struct SlotWatch {
    slot: String,
    confirmed: WalPosition,
}

impl SlotWatch {
    pub(crate) fn new(slot: String) -> Self {
        Self {
            slot,
            confirmed: WalPosition::ZERO,
        }
    }

    /// Fails if the slot is behind its last position. The next follower then compares the commits.
    pub(crate) async fn check(&mut self, session: &Session) -> Result<(), Fault> {
        let Some(slot) = hold::state(session, &self.slot).await? else {
            return Ok(());
        };
        if slot.confirmed < self.confirmed {
            return Err(Fault::unavailable("the replication slot has gone back"));
        }
        self.confirmed = slot.confirmed;
        Ok(())
    }
}

/// Checks that the server has not gone back behind a database's newest layer, or behind the log after it.
///
/// # Errors
/// `HistoryGone` if it has, or an error of the server or the store.
pub(crate) async fn check_history(
    member: &PostgresMember,
    session: &Session,
    layer: &DatabaseCatalog,
    log: Option<&dyn LogReader>,
) -> Result<(), Fault> {
    let Some(fork) = Box::pin(find_rollback(member, session, layer, log)).await? else {
        return Ok(());
    };
    let message = format!(
        "the server went back in time, as when its disk is restored from a snapshot: its WAL after {fork} is not the WAL that the chain has read"
    );
    Err(Fault::new(ErrorCode::HistoryGone, message)
        .hint("take a full backup: it starts a new chain"))
}

/// Returns the position from which the server lacks the chain's commits, if it went back. `session` is a
/// control session in the layer's database. Another server, another timeline and an unusable slot
/// have their own checks.
pub(crate) async fn find_rollback(
    member: &PostgresMember,
    session: &Session,
    layer: &DatabaseCatalog,
    log: Option<&dyn LogReader>,
) -> Result<Option<WalPosition>, Fault> {
    let Some(held) = &layer.hold else {
        return Ok(None);
    };
    let name = held.names.slot.as_str();
    // A follower has made this check before it took the slot.
    if is_slot_followed(session, name).await? {
        return Ok(None);
    }
    let tip = ChainTip::read(layer, log).await?;
    if session.info().in_recovery && !may_standby_differ(session, name, tip).await? {
        return Ok(None);
    }
    let slot = hold::state(session, name).await?;
    let find_start = |end: WalPosition| slot.as_ref().map_or(end, |slot| slot.confirmed.min(end));
    let end = log_end(session).await?;
    // An earlier start would prove nothing: a copy may run beside the server until it gets the address.
    let mut replayed_to = None;
    let started_at = read_start_time(session).await?;
    // Without the slot, this may be the primary of the standby that the chain has read.
    if slot.is_some() && (layer.server_started_at).is_some_and(|then| then != started_at) {
        replayed_to = find_short_recovery(session, layer.end).await?;
    }
    if replayed_to.is_none() && find_start(end) >= tip.position {
        return Ok(None);
    }
    check_recovered(session).await?;
    // Until its recovery has ended, a standby's WAL is short without a cause.
    let end = log_end(session).await?;
    let is_short = end < tip.position;
    let start = find_start(end);
    let connecting = ReplicationSession::connect(&member.env, &member.dsn);
    let now = connecting.await?.identify().await?;
    if now.system_id != layer.system_id || now.timeline != layer.timeline {
        return Ok(None);
    }

    let window = start..end.min(tip.position);
    let request = WindowRequest::of(&held.names, layer.plugin(), window);
    let mut comparison = CommitComparison::new(tip, start);
    match compare_commits(member, session, layer, &request, &mut comparison).await {
        Ok(()) if comparison.has_difference() => Ok(Some(comparison.shared_until)),
        Err(fault) if fault.is_retryable() => Err(fault),
        // Whoever reads the slot next gets the same error, and knows what it means for the chain.
        Ok(()) | Err(_) => Ok(replayed_to.or(is_short.then_some(comparison.shared_until))),
    }
}

/// Whether a standby has its own slot, and has been restarted or is behind since the chain's tip.
async fn may_standby_differ(session: &Session, slot: &str, tip: ChainTip) -> Result<bool, Fault> {
    let has_restarted = read_start_time(session).await? > tip.reached_at;
    let is_short = log_end(session).await? < tip.position;
    Ok((has_restarted || is_short) && hold::is_standbys_own(session, slot).await?)
}

/// Passes each commit of a window to a comparison, without moving the slot.
async fn compare_commits(
    member: &PostgresMember,
    control: &Session,
    layer: &DatabaseCatalog,
    request: &WindowRequest,
    comparison: &mut CommitComparison,
) -> Result<(), Fault> {
    if request.window.is_empty() {
        return Ok(());
    }
    wait_until_flushed(control, request.window.end).await?;
    let mut decoder = layer
        .plugin()
        .prints_text()
        .then(|| TextDecoder::with_empty_transactions(&request.slot, &member.scratch_dirs));
    let session = member.data(&control.info().database).await?;
    let reading = async {
        let opening = SlotMessages::open_checked(&session, control, request);
        let opened = control.unless_database_wanted(opening).await?;
        let messages =
            opened.ok_or_else(|| Fault::unavailable("the replication slot has just moved"))?;
        let mut messages = messages.decoded_by(decoder.as_mut(), control);
        while let Some(message) = messages.next().await? {
            if let Some(begun) = begun_by(&message)? {
                comparison.add(begun);
            }
        }
        Ok::<_, Fault>(())
    };
    session.with_database_locked(Box::pin(reading)).await?;
    if let Some(decoder) = &mut decoder {
        for transaction in decoder.take_empty(&request.window) {
            comparison.add(transaction);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(position: u64, second: u64) -> Transaction {
        Transaction {
            commit: WalPosition(position),
            time: Some(Timestamp::from_millis(second * 1000)),
            xid: 7,
        }
    }

    /// Compares with a chain that reached position 100 at second 10, through a slot at position 20.
    fn find_fork(last_commit: Transaction, decoded: &[Transaction]) -> Option<u64> {
        let tip = ChainTip {
            position: WalPosition(100),
            reached_at: Timestamp::from_millis(10_000),
            last_commit: Some(last_commit),
        };
        let mut comparison = CommitComparison::new(tip, WalPosition(20));
        for transaction in decoded {
            comparison.add(*transaction);
        }
        let fork = comparison.shared_until.0;
        comparison.has_difference().then_some(fork)
    }

    #[test]
    fn the_same_commits_are_the_same_history() {
        let last = commit(50, 9);
        let later = commit(100, 60);
        assert_eq!(find_fork(last, &[commit(30, 8), last, later]), None);
        assert_eq!(find_fork(commit(10, 1), &[]), None, "before the slot");
        let ahead = commit(50, 70);
        assert_eq!(find_fork(ahead, &[ahead]), None, "a clock was set back");
        let undated = Transaction { time: None, ..last };
        assert_eq!(find_fork(undated, &[last]), None);
    }

    #[test]
    fn a_missing_or_a_new_commit_is_another_history() {
        let last = commit(50, 9);
        assert_eq!(find_fork(last, &[commit(30, 8)]), Some(31));
        assert_eq!(find_fork(last, &[commit(50, 60)]), Some(20));
        assert_eq!(find_fork(last, &[last, commit(70, 60)]), Some(51));
        assert_eq!(find_fork(commit(10, 1), &[commit(70, 60)]), Some(20));
    }
}
