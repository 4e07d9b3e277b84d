//! Moves the log from the slots of a full backup into its work files, while the tables are read.
//!
//! The server then retains the same WAL however long the backup takes. Every task that reads a span
//! also drains, for all databases of the member, so draining needs no task and no worker of its own.
//!
//! # Invariants
//! * A slot is advanced only to the end of a durable extent.
//! * No slot passes its layer's end, from which the chain needs the log. A task drains only before its
//!   last checkpoint, and the final snapshots come after all of those. A task that has lost its lease
//!   cannot store an extent.
//! * A failed round fails nothing else. The slot stays, and the WAL budget protects the server.

use bytes::BytesMut;
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_log::changes::{
    CHUNK, SlotMessages, TextDecoder, WindowRequest, begun_by, erase_time, frame,
    wait_until_flushed,
};
use holdfast_postgres_log::hold::{self, HoldNames};
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::throttle::Connections;
use holdfast_source::{ExtentWriter, LoggedBackup, WorkFolder};
use holdfast_types::{ErrorCode, Fault, HoldId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::omissions::OmittedObjects;
use crate::rollback::leave_read_mark;
use crate::yielding::{Lookout, WorkSessions, YieldingWork};
use crate::{PostgresMember, wal_budget};

/// The interval at which a process looks how far the slots are behind.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The usual interval between two rounds. The server decodes from a restart point, of which it makes
/// one every 15 seconds, so more rounds would mostly repeat work.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);

/// The bytes of WAL that are worth a usual round. The server frees WAL in files of this size.
const MIN_ROUND_BYTES: u64 = 16 << 20;

/// A slot that is behind by this fraction of its budget is drained at once.
const BUDGET_DIVISOR: u64 = 8;

/// The first key of the advisory lock that lets one task drain a slot. The second is the slot's name.
const LOCK_CLASS: i32 = 0x4846_4452;

/// Selects the databases whose slots begin with `$1`, and are `$3` bytes or more behind the position `$2`.
const SLOTS_BEHIND: &str = "
SELECT datoid, database::text FROM pg_catalog.pg_replication_slots
WHERE pg_catalog.starts_with(slot_name::text, $1) AND NOT active
  AND $2::text::pg_catalog.pg_lsn - confirmed_flush_lsn >= $3::pg_catalog.int8
ORDER BY confirmed_flush_lsn";

/// Whether a backup may advance its slots. If an incremental fails, its chain still needs the log.
pub(crate) fn is_drained(backup: &LoggedBackup) -> bool {
    backup.parent.is_empty()
}

/// Returns the folder of a database's log. Its extents hold messages as a follower's segments do.
pub(crate) fn log_folder(backup: &LoggedBackup, database: Oid) -> WorkFolder {
    WorkFolder::new(&backup.work_files, format!("{database}-log"))
}

fn bad_pages_folder(database: Oid) -> String {
    format!("{database}-bad-pages")
}

/// Returns the tables that a worker has given up in the drained log, each with its unreadable page.
pub(crate) async fn read_bad_pages(
    backup: &LoggedBackup,
    database: Oid,
) -> Result<BTreeMap<Oid, u32>, Fault> {
    let folder = bad_pages_folder(database);
    let mut bad_pages = BTreeMap::new();
    for name in backup.work_files.list(&folder).await? {
        let file = backup.work_files.get(&folder, &name).await?;
        let listed: Vec<(Oid, u32)> = from_json(&file)?;
        bad_pages.extend(listed);
    }
    Ok(bad_pages)
}

/// When this process next looks at the slots of each hold. A span may be shorter than any interval.
#[derive(Debug, Default)]
pub(crate) struct DrainTimes(Mutex<BTreeMap<HoldId, NextDrain>>);

#[derive(Debug)]
struct NextDrain {
    look: Duration,
    round: Duration,
}

/// Which slots a look drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DrainUrgency {
    NearBudget,
    WorthARound,
}

impl DrainTimes {
    /// Gives a look that is due to one caller.
    fn claim_look(&self, hold: HoldId, now: Duration) -> Option<DrainUrgency> {
        let mut holds = self.0.lock();
        holds.retain(|other, next| *other == hold || now < next.round + ROUND_INTERVAL);
        let next = holds.entry(hold).or_insert(NextDrain {
            look: now + LOOK_INTERVAL,
            round: now + ROUND_INTERVAL,
        });
        if now < next.look {
            return None;
        }
        next.look = now + LOOK_INTERVAL;
        if now < next.round {
            return Some(DrainUrgency::NearBudget);
        }
        next.round = now + ROUND_INTERVAL;
        Some(DrainUrgency::WorthARound)
    }

    fn wait_for_next_round(&self, hold: HoldId) {
        if let Some(next) = self.0.lock().get_mut(&hold) {
            next.look = next.round;
        }
    }
}

/// The databases whose slots a task drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainScope {
    Member,
    /// Only the task's own database, because the other databases may have taken their final
    /// snapshots.
    OwnDatabase,
}

/// One task's share in draining.
pub(crate) struct LogDrain<'a> {
    pub(crate) member: &'a PostgresMember,
    pub(crate) backup: &'a LoggedBackup,
    /// The database of the task.
    pub(crate) database: &'a str,
    pub(crate) scope: DrainScope,
}

impl LogDrain<'_> {
    /// Drains while `work` runs. If that succeeds, a round that has begun is finished too.
    pub(crate) async fn run_beside<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut work = pin!(work);
        if !is_drained(self.backup) {
            return work.await;
        }
        loop {
            let mut draining = Box::pin(self.drain_if_due());
            tokio::select! {
                biased;
                () = &mut draining => {}
                outcome = &mut work => {
                    let value = outcome?;
                    draining.await;
                    return Ok(value);
                }
            }
            if let Ok(outcome) = tokio::time::timeout(LOOK_INTERVAL, &mut work).await {
                return outcome;
            }
        }
    }

    async fn drain_if_due(&self) {
        let member = self.member;
        let hold = self.backup.hold;
        let now = member.env.clock.monotonic();
        let Some(urgency) = member.drain_times.claim_look(hold, now) else {
            return;
        };
        let Err(fault) = self.drain_slots(urgency).await else {
            return;
        };
        member.drain_times.wait_for_next_round(hold);
        if fault.is_retryable() || fault.code == ErrorCode::StaleEpoch {
            tracing::info!(%fault, "storing the log is left to the next round");
        } else {
            self.backup.notes.add(format!(
                "the server retains WAL until this backup ends, because its log cannot be stored: {}",
                fault.message
            ));
        }
    }

    async fn drain_slots(&self, urgency: DrainUrgency) -> Result<(), Fault> {
        let member = self.member;
        let session = member.pooled(self.database, Purpose::Control).await?;
        let mut behind = wal_budget::budget(member, &session).await? / BUDGET_DIVISOR;
        if urgency == DrainUrgency::WorthARound {
            behind = behind.min(MIN_ROUND_BYTES);
        }
        let prefix = HoldNames::slot_prefix(&member.hold_tag(self.backup.hold));
        let end = log_end(&session).await?;
        let slots = session
            .query(
                SLOTS_BEHIND,
                &[&prefix, &end.to_string(), &behind.cast_signed()],
            )
            .await?;
        member.idle.give_back(session);
        let mut outcome = Ok(());
        for slot in slots {
            let name: &str = slot.get("database");
            if self.scope == DrainScope::Member || name == self.database {
                let drained = self.drain_slot(Oid(slot.get("datoid")), name, end).await;
                outcome = outcome.and(drained.map_err(|fault| fault.context(name)));
            }
        }
        outcome
    }

    async fn drain_slot(&self, database: Oid, name: &str, end: WalPosition) -> Result<(), Fault> {
        const LOCK: &str = "SELECT pg_catalog.pg_try_advisory_lock($1, pg_catalog.hashtext($2))";
        let member = self.member;
        let names = member.hold_names(self.backup.hold, database)?;
        // This session is not pooled, so that its lock ends with the round.
        let control = member.control(name).await?;
        let is_locked: bool = control
            .query_one(LOCK, &[&LOCK_CLASS, &names.slot])
            .await?
            .get(0);
        if !is_locked {
            return Ok(());
        }
        Connections::read(&control)
            .await?
            .check_available(&control, 1)?;
        let round = DrainRound {
            member,
            backup: self.backup,
            scope: self.scope,
            database,
            names,
            control,
            data: member.data(name).await?,
        };
        let work = YieldingWork {
            database: name,
            sessions: WorkSessions::One(round.data.info().pid),
            is_cheap: false,
        };
        Lookout::new(member).watch(work, round.drain_to(end)).await
    }
}

/// One round on one slot.
struct DrainRound<'a> {
    member: &'a PostgresMember,
    backup: &'a LoggedBackup,
    scope: DrainScope,
    database: Oid,
    names: HoldNames,
    control: Session,
    data: Session,
}

impl DrainRound<'_> {
    async fn drain_to(&self, end: WalPosition) -> Result<(), Fault> {
        leave_read_mark(self.member, self.backup, &self.control, end).await?;
        wait_until_flushed(&self.control, end).await?;
        while let Some(slot) = hold::state(&self.control, &self.names.slot).await?
            && let Some(plugin) = slot.known_plugin()
            && slot.confirmed < end
        {
            let window = slot.confirmed..slot.confirmed.plus(CHUNK).min(end);
            let request = WindowRequest::of(&self.names, plugin, window);
            let stored = self.store_extent(&request, plugin).await?;
            hold::advance(&self.data, &self.names.slot, stored).await?;
        }
        Ok(())
    }

    /// Stores the commits of a window, and returns the end of the extent.
    async fn store_extent(
        &self,
        request: &WindowRequest,
        plugin: Plugin,
    ) -> Result<WalPosition, Fault> {
        let mut decoder = None;
        if plugin.prints_text() {
            decoder = Some(self.prepare_decoder(plugin).await?);
        }
        let messages = SlotMessages::open_checked(&self.data, &self.control, request).await?;
        let messages =
            messages.ok_or_else(|| Fault::unavailable("another task has advanced the slot"))?;
        let attempt = self.member.env.entropy.next_u64();
        let mut extent =
            log_folder(self.backup, self.database).begin_extent(request.window.start.0, attempt);
        let messages = messages.decoded_by(decoder.as_mut(), &self.control);
        let last_commit = copy_messages(messages, &mut extent).await?;
        let bad_pages: Vec<(Oid, u32)> = decoder
            .into_iter()
            .flat_map(|decoder| decoder.bad_pages)
            .collect();
        if !bad_pages.is_empty() {
            let folder = bad_pages_folder(self.database);
            let name = format!("{attempt:x}");
            self.backup
                .work_files
                .put(&folder, &name, to_json(&bad_pages)?)
                .await?;
        }
        // The server also decodes a commit whose record contains the window's end, and never again.
        let end = request.window.end.max(last_commit.plus(1));
        extent.finish(end.0).await?;
        Ok(end)
    }

    /// Returns a decoder that keeps no value of a table that the backup leaves out.
    async fn prepare_decoder(&self, plugin: Plugin) -> Result<TextDecoder, Fault> {
        let control = &self.control;
        let database = &control.info().database;
        control
            .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let relations = system_catalog::read_measuring(control, plugin, |_| false).await?;
        control.execute("COMMIT").await?;
        let covered =
            covered_relations(&self.backup.target, database, &BTreeSet::new(), &relations);
        let omitted = OmittedObjects::of_backup(control, self.backup, database).await?;
        // Only the last step copies tables without a key.
        let is_last_step = self.scope == DrainScope::OwnDatabase;
        let layouts: Vec<_> = relations
            .into_iter()
            .map(|relation| Arc::new(relation.layout))
            .filter(|layout| layout.is_tracked() || is_last_step && layout.is_multiset())
            .filter(|layout| covered.contains(&layout.oid) && !omitted.has(layout.oid))
            .collect();
        let mut decoder = TextDecoder::new(&self.names.slot, &self.member.scratch_dirs);
        decoder.keep_tables(control, &layouts).await?;
        Ok(decoder)
    }
}

/// Copies all messages, and returns the position of the last commit.
async fn copy_messages(
    mut messages: SlotMessages<'_>,
    extent: &mut ExtentWriter,
) -> Result<WalPosition, Fault> {
    let mut last_commit = WalPosition::ZERO;
    let mut framed = BytesMut::new();
    while let Some(message) = messages.next().await? {
        framed.clear();
        frame(&message, &mut framed);
        if let Some(transaction) = begun_by(&message)? {
            last_commit = transaction.commit;
            // A replicated commit has its origin's time, and a full needs no time before its end.
            erase_time(&mut framed);
        }
        extent.write(&framed).await?;
        // The messages of a large transaction are always ready, and the span's read shares this task.
        tokio::task::consume_budget().await;
    }
    Ok(last_commit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_gets_each_look_and_a_failure_waits_for_the_next_round() {
        let times = DrainTimes::default();
        let claim = |second| times.claim_look(HoldId(1), Duration::from_secs(second));
        assert_eq!(claim(0), None);
        assert_eq!(claim(1), Some(DrainUrgency::NearBudget));
        assert_eq!(claim(1), None);
        times.wait_for_next_round(HoldId(1));
        assert_eq!(claim(9), None);
        assert_eq!(claim(10), Some(DrainUrgency::WorthARound));
        assert_eq!(claim(11), Some(DrainUrgency::NearBudget));
    }
}
