//! The model server: tables, a transaction log, slots and restored databases.

mod state;

use holdfast_postgres::log::changes::Event;
use holdfast_postgres::server::layout::{FileNode, Layout, Oid, WalPosition};
use holdfast_postgres::server::tuple::Tuple;
use holdfast_types::{ErrorCode, Fault, HoldId, JobId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use self::state::{ServerState, file_of};
use super::earlier_state::EarlierState;
use super::heap::Heap;
use super::log::{LogRecord, Write, apply, set_columns};
use super::rows::ModelRows;
use super::standby::ModelStandby;
use crate::trace;

/// A replication slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The start of the log that the slot retains.
    pub(crate) confirmed: WalPosition,
    /// The position up to which followers have released the log.
    pub(crate) followed: WalPosition,
}

/// A database that a restore creates.
#[derive(Debug, Clone, Default)]
pub(crate) struct ModelDatabase {
    /// The loaded rows, by table.
    pub(crate) rows: ModelRows,
    /// The source position that was restored.
    pub(crate) at: u64,
    /// The state that was restored, if it is not the requested one.
    pub(crate) earlier: Option<EarlierState>,
    /// Whether the database is visible to applications.
    pub(crate) is_published: bool,
    /// The restore job.
    pub(crate) job: u64,
    pub(crate) standby: ModelStandby,
}

/// A model server. Clones share its state, which outlives every process that uses it.
#[derive(Debug, Clone)]
pub(crate) struct ModelServer(Arc<Mutex<ServerState>>);

impl ModelServer {
    /// Creates a server with these empty tables.
    pub(crate) fn new(seed: u64, tables: &[(Oid, &str)]) -> Self {
        Self(Arc::new(Mutex::new(ServerState::new(seed, tables))))
    }

    fn lock(&self) -> MutexGuard<'_, ServerState> {
        let mut state = self.0.lock();
        state.see(trace::now());
        state
    }

    /// Simulates a statement's round trip: waits, and may drop the connection.
    pub(crate) async fn gate(&self) -> Result<(), Fault> {
        let (delay, is_lost) = {
            let mut state = self.lock();
            let loss = state.connection_loss;
            (state.rng.random_range(1..=25), state.rng.random_bool(loss))
        };
        tokio::time::sleep(Duration::from_millis(delay)).await;
        if is_lost {
            Err(Fault::unavailable(
                "the connection to the model's server was lost",
            ))
        } else {
            Ok(())
        }
    }

    /// Sets the fraction of statements that lose their connection.
    pub(crate) fn lose_connections(&self, part: f64) {
        self.lock().connection_loss = part;
    }

    /// Reads the server's clock. Every later commit gets a later time.
    pub(crate) fn clock(&self) -> Timestamp {
        self.lock().read_clock(trace::now())
    }

    /// Takes a snapshot. Returns the position of the first commit that it does not see, and its
    /// time.
    pub(super) fn take_snapshot(&self) -> (WalPosition, Timestamp) {
        self.lock().take_snapshot(trace::now())
    }

    /// Commits a transaction. It is logged immediately and becomes visible a little later.
    pub(crate) fn commit(&self, writes: Vec<Write>) {
        self.lock().commit(writes, trace::now());
    }

    /// Returns the tables as a writer sees them. Commits that are not yet visible are included,
    /// because their rows are locked.
    pub(crate) fn current_rows(&self) -> Arc<ModelRows> {
        Arc::clone(&self.lock().present)
    }

    /// Returns the tables after all commits before `end`.
    pub(crate) fn at(&self, end: WalPosition) -> ModelRows {
        let state = self.lock();
        let mut rows: ModelRows = state
            .heaps
            .keys()
            .map(|oid| (*oid, BTreeMap::new()))
            .collect();
        for logged in state.log.iter().filter(|logged| logged.commit < end) {
            for write in &logged.writes {
                apply(&mut rows, write);
            }
        }
        rows
    }

    /// Returns each table's layout, and the transaction that created its file, in a snapshot at
    /// `end`.
    pub(crate) fn layouts_at(&self, end: WalPosition) -> BTreeMap<Oid, (Layout, u32)> {
        let state = self.lock();
        let mut layouts: BTreeMap<_, _> = state
            .heaps
            .iter()
            .map(|(oid, heap)| (*oid, (heap.layout.clone(), heap.file_xid)))
            .collect();
        // A file is numbered by the transaction that created it. Find the last one before `end`.
        let columns = state.columns_at(end);
        for (oid, (layout, xid)) in &mut layouts {
            set_columns(layout, columns.get(oid));
            let last = state.log.iter().rfind(|logged| {
                let mut writes = logged.writes.iter();
                logged.commit < end && writes.any(|write| write.makes_file(*oid))
            });
            *xid = last.map_or(0, |logged| logged.xid);
            layout.file_node = last.map_or(FileNode(oid.0), |logged| file_of(logged.xid));
        }
        layouts
    }

    /// Returns the transaction that last changed each table's definition before `end`.
    pub(crate) fn definitions_at(&self, end: WalPosition) -> BTreeMap<Oid, u32> {
        let state = self.lock();
        let last = |oid: &Oid| {
            let mut log = state.log.iter();
            let last = log.rfind(|logged| {
                logged.commit < end && logged.writes.iter().any(|write| write.defines(*oid))
            });
            (*oid, last.map_or(0, |logged| logged.xid))
        };
        state.heaps.keys().map(last).collect()
    }

    /// Returns the LSN of the first commit after `instant`, on any table.
    pub(crate) fn first_after(&self, instant: Timestamp) -> WalPosition {
        let state = self.lock();
        let later = state.log.iter().find(|logged| logged.time > instant);
        later.map_or(state.end, |logged| logged.commit)
    }

    /// Returns the LSN of the first commit that was not visible at `instant`.
    pub(crate) fn first_invisible_at(&self, instant: Timestamp) -> WalPosition {
        let state = self.lock();
        let visible = state.visible_times.partition_point(|time| *time <= instant);
        let first = state.log.get(visible);
        first.map_or(state.end, |logged| logged.commit)
    }

    /// Whether a table got a new file at or after `end`. If so, a snapshot at `end` sees none of
    /// its rows.
    pub(crate) fn is_emptied_since(&self, table: Oid, end: WalPosition) -> bool {
        let state = self.lock();
        state
            .log
            .iter()
            .filter(|logged| logged.commit >= end)
            .any(|logged| logged.writes.iter().any(|write| write.makes_file(table)))
    }

    /// Returns the current layouts.
    pub(crate) fn layouts(&self) -> Vec<Layout> {
        let state = self.lock();
        state
            .heaps
            .values()
            .map(|heap| heap.layout.clone())
            .collect()
    }

    /// Returns a table's page count.
    pub(crate) fn pages(&self, table: Oid) -> u32 {
        let state = self.lock();
        let pages = state.heaps.get(&table).map_or(0, Heap::page_count);
        u32::try_from(pages).unwrap_or(u32::MAX)
    }

    /// Reads the planned columns of a page range, as currently visible. Returns `None` if the table
    /// has a new file or a planned column was dropped.
    pub(crate) fn read_pages(
        &self,
        planned: &Layout,
        start: u32,
        end: Option<u32>,
    ) -> Result<Option<Vec<Tuple>>, Fault> {
        let state = self.lock();
        let heap = state.heaps.get(&planned.oid);
        match heap.filter(|heap| heap.layout.file_node == planned.file_node) {
            Some(heap) => heap.read(planned, start, end),
            None => Ok(None),
        }
    }

    /// Creates a slot if it does not exist. Returns the slot and the committed transactions that
    /// are not yet visible.
    pub(crate) fn make_slot(&self, hold: HoldId) -> (Slot, BTreeSet<u32>) {
        let mut state = self.lock();
        let new = Slot {
            confirmed: state.end,
            followed: WalPosition::ZERO,
        };
        let slot = *state.slots.entry(hold).or_insert(new);
        (slot, state.unseen())
    }

    /// Returns the committed transactions that are not yet visible.
    pub(crate) fn unseen(&self) -> BTreeSet<u32> {
        self.lock().unseen()
    }

    /// Returns the slot of a hold.
    pub(crate) fn slot(&self, hold: HoldId) -> Option<Slot> {
        self.lock().slots.get(&hold).copied()
    }

    /// Advances a slot, which releases the log before `to`.
    pub(crate) fn confirm(&self, hold: HoldId, to: WalPosition) {
        if let Some(slot) = self.lock().slots.get_mut(&hold) {
            slot.confirmed = slot.confirmed.max(to);
        }
    }

    /// Advances a slot on behalf of a follower.
    pub(super) fn confirm_followed(&self, hold: HoldId, to: WalPosition) {
        self.confirm(hold, to);
        if let Some(slot) = self.lock().slots.get_mut(&hold) {
            slot.followed = slot.followed.max(to);
        }
    }

    /// Returns all slots.
    pub(crate) fn slots(&self) -> BTreeMap<HoldId, Slot> {
        self.lock().slots.clone()
    }

    pub(crate) fn drop_slot(&self, hold: HoldId) {
        self.lock().slots.remove(&hold);
    }

    /// Returns the end of the log.
    pub(crate) fn end(&self) -> WalPosition {
        self.lock().end
    }

    /// Decodes the commits in a window. Like a real slot, it silently omits confirmed log. If a
    /// table's columns differ from the plan, its changes become `Reshaped` events.
    pub(crate) fn changes(
        &self,
        hold: HoldId,
        from: WalPosition,
        to: WalPosition,
        planned: &BTreeMap<Oid, Arc<Layout>>,
    ) -> Result<Vec<Event>, Fault> {
        let from = from.max(self.confirmed(hold)?);
        self.decode(&self.records(from..to), from, planned)
    }

    /// Returns the start of the log that a slot retains.
    pub(super) fn confirmed(&self, hold: HoldId) -> Result<WalPosition, Fault> {
        let gone = || {
            let message = format!("the model has no slot {hold}");
            Fault::new(ErrorCode::HistoryGone, message)
        };
        Ok(self.slot(hold).ok_or_else(gone)?.confirmed)
    }

    /// Returns the commits in a window. The caller must check that a slot retains them.
    pub(super) fn records(&self, window: Range<WalPosition>) -> Vec<LogRecord> {
        let state = self.lock();
        let inside = state
            .log
            .iter()
            .filter(|record| window.contains(&record.commit));
        inside.cloned().collect()
    }

    /// Decodes the commits of a window that starts at `from`.
    pub(super) fn decode(
        &self,
        records: &[LogRecord],
        from: WalPosition,
        planned: &BTreeMap<Oid, Arc<Layout>>,
    ) -> Result<Vec<Event>, Fault> {
        let mut events = Vec::new();
        let mut columns = self.lock().columns_at(from);
        for record in records {
            record.events(&mut events, &mut columns, planned)?;
        }
        Ok(events)
    }

    /// Runs `work` on a restored database, creating it if necessary.
    pub(crate) fn with_database<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut ModelDatabase) -> T,
    ) -> T {
        work(self.lock().databases.entry(name.to_owned()).or_default())
    }

    /// Returns a restored database.
    pub(crate) fn database(&self, name: &str) -> Option<ModelDatabase> {
        self.lock().databases.get(name).cloned()
    }

    /// Drops the unpublished databases of a restore job.
    pub(crate) fn discard(&self, job: JobId) {
        let mut state = self.lock();
        state
            .databases
            .retain(|_, database| database.is_published || database.job != job.0);
    }

    /// Publishes the databases of a restore job.
    pub(crate) fn publish(&self, job: JobId) {
        for database in self.lock().databases.values_mut() {
            database.is_published |= database.job == job.0;
        }
    }

    /// Drops all slots, as a failover to a server without them does.
    pub(crate) fn drop_slots(&self) {
        let mut state = self.lock();
        state.slots.clear();
        state.lost_slots = true;
    }

    /// Records an invariant violation, unless slots were lost.
    pub(crate) fn violated(&self, what: String) {
        let mut state = self.lock();
        if !state.lost_slots {
            state.violation.get_or_insert(what);
        }
    }

    /// Returns the first recorded violation.
    pub(crate) fn violation(&self) -> Option<String> {
        self.lock().violation.clone()
    }

    /// Returns the number of rows that moved to another page.
    pub(crate) fn moves(&self) -> u64 {
        self.lock().moves
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::{COLUMNS, row};
    use super::*;
    use crate::libc_override;

    const TABLE: Oid = Oid(5);

    fn put(key: u64, balance: u64, ballast: Option<&[u8]>) -> Write {
        Write::Put {
            table: TABLE,
            key,
            old_key: None,
            balance,
            ballast: ballast.map(<[u8]>::to_vec),
            extra: Vec::new(),
        }
    }

    fn later() {
        libc_override::set_elapsed(trace::now() + Duration::from_secs(3));
    }

    fn seen(server: &ModelServer) -> Vec<u64> {
        let layout = server.layouts().remove(0);
        let pages = server.read_pages(&layout, 0, None).expect("good rows");
        let mut rows: Vec<_> = pages
            .expect("its file")
            .iter()
            .map(|tuple| row(tuple).expect("whole").0)
            .collect();
        rows.sort_unstable();
        rows
    }

    #[test]
    fn commits_are_logged_before_they_are_seen_and_unchanged_values_are_not_logged() {
        let server = ModelServer::new(1, &[(TABLE, "t")]);
        let hold = HoldId(1);
        let (slot, _) = server.make_slot(hold);
        let planned = BTreeMap::from([(TABLE, Arc::new(server.layouts().remove(0)))]);
        server.commit(vec![put(1, 10, Some(b"big"))]);
        server.commit(vec![put(1, 20, None)]);
        assert!(!server.unseen().is_empty() || seen(&server) == [1]);
        later();
        assert!(server.unseen().is_empty());
        assert_eq!(seen(&server), [1]);
        assert_eq!(server.current_rows()[&TABLE][&1].ballast, b"big");
        let events = server
            .changes(hold, slot.confirmed, server.end(), &planned)
            .expect("a slot");
        let rows: Vec<_> = events
            .iter()
            .filter_map(|event| match event {
                Event::Row(change) => change.new.as_ref().map(Tuple::is_whole),
                _ => None,
            })
            .collect();
        assert_eq!(rows, [true, false]);
        server.confirm(hold, server.end());
        let none = server
            .changes(hold, slot.confirmed, server.end(), &planned)
            .expect("a slot");
        assert!(none.is_empty(), "confirmed log is left out without a word");
        server.drop_slot(hold);
        assert!(
            server
                .changes(hold, slot.confirmed, server.end(), &planned)
                .is_err()
        );
    }

    #[test]
    fn the_history_knows_what_each_snapshot_saw() {
        let server = ModelServer::new(1, &[(TABLE, "t")]);
        let mut snapshots = Vec::new();
        for key in 0..20 {
            server.commit(vec![put(key, 10, Some(b"big"))]);
            snapshots.push((server.take_snapshot(), server.end()));
            if key % 4 == 3 {
                later();
            }
        }
        assert!(snapshots.iter().any(|((visible, _), end)| visible < end));
        for ((visible, time), _) in snapshots {
            assert_eq!(server.first_invisible_at(time), visible);
        }
    }

    #[test]
    fn a_truncation_gives_another_file_which_older_snapshots_do_not_see() {
        let server = ModelServer::new(1, &[(TABLE, "t")]);
        server.commit(vec![put(1, 10, Some(b"big"))]);
        let before = server.end();
        let planned = server.layouts().remove(0);
        let file = planned.file_node;
        server.commit(vec![Write::Truncate { table: TABLE }]);
        later();
        assert!(server.is_emptied_since(TABLE, before));
        assert!(!server.is_emptied_since(TABLE, server.end()));
        assert_eq!(server.read_pages(&planned, 0, None), Ok(None));
        assert_eq!(server.at(before)[&TABLE].len(), 1);
        assert!(server.current_rows()[&TABLE].is_empty());
        assert_eq!(server.layouts_at(before)[&TABLE].0.file_node, file);
    }

    #[test]
    fn columns_come_and_go_without_a_row_being_written() {
        let server = ModelServer::new(1, &[(TABLE, "t")]);
        let hold = HoldId(1);
        let (slot, _) = server.make_slot(hold);
        let plain = server.layouts().remove(0);
        let planned = BTreeMap::from([(TABLE, Arc::new(plain.clone()))]);
        server.commit(vec![put(1, 10, Some(b"big"))]);
        let before = server.end();
        let table = TABLE;
        let attnum = 0;
        let value = 7;
        server.commit(vec![Write::AddColumn {
            table,
            attnum,
            value,
        }]);
        server.commit(vec![put(2, 20, Some(b"big"))]);
        later();
        let wide = server.layouts().remove(0);
        assert!(!wide.same_form(&plain) && wide.file_node == plain.file_node);
        assert_eq!(server.layouts_at(before)[&TABLE].0, plain);
        assert_eq!(server.layouts_at(server.end())[&TABLE].0, wide);
        assert_eq!(server.at(server.end())[&TABLE][&1].extra, [7]);
        let narrow = server.read_pages(&plain, 0, None).expect("good rows");
        let narrow = narrow.expect("its columns are there");
        assert!(narrow.iter().all(|tuple| tuple.fields().count() == COLUMNS));
        let events = server.changes(hold, slot.confirmed, server.end(), &planned);
        let is_reshaped = |event: &Event| matches!(event, Event::Reshaped { .. });
        assert!(events.expect("a slot").iter().any(is_reshaped));
        server.commit(vec![Write::DropColumn { table }]);
        later();
        assert_eq!(server.layouts(), [plain]);
        assert_eq!(server.read_pages(&wide, 0, None), Ok(None));
        assert!(server.at(server.end())[&TABLE][&2].extra.is_empty());
    }
}
