//! A model server's state: its log, its tables, and the commits that are logged but not yet
//! visible.

use holdfast_postgres::server::layout::{FileNode, Oid, WalPosition};
use holdfast_types::{HoldId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{ModelDatabase, Slot};
use crate::libc_override;
use crate::model::heap::Heap;
use crate::model::log::{Columns, LogRecord, Write, apply, note_columns};
use crate::model::rows::{COLUMNS, ModelRow, ModelRows, layout};

/// The log size of one transaction, in bytes.
const RECORD: u64 = 64;
/// The base for the numbers of files that transactions create.
const FIRST_FILE: u32 = 100_000;
/// The maximum usual delay before a logged commit becomes visible, in milliseconds.
const LONGEST_INVISIBLE: u64 = 60;
/// The fraction of commits that wait longer, for example for a standby. `WAITS` is the delay in
/// milliseconds.
const WAITING: f64 = 0.03;
const WAITS: std::ops::RangeInclusive<u64> = 300..=2_500;

/// The tables and the log of a model server.
#[derive(Debug)]
pub(super) struct ServerState {
    pub(super) heaps: BTreeMap<Oid, Heap>,
    pub(super) log: Vec<LogRecord>,
    /// All tables, as of the end of the log.
    pub(super) present: Arc<ModelRows>,
    /// Commits that are logged but not yet visible, and when each becomes visible.
    invisible: Vec<(Duration, LogRecord)>,
    /// The time at which each of the other commits became visible, in commit order.
    pub(super) visible_times: Vec<Timestamp>,
    pub(super) end: WalPosition,
    /// The earliest time of the next commit. Hosts take turns within a tick, so a writer's time may
    /// be behind one that a reader has seen.
    earliest_commit: Timestamp,
    next_xid: u32,
    next_attnum: i16,
    /// The numbers of the added columns, as of the end of the log.
    columns: Columns,
    pub(super) slots: BTreeMap<HoldId, Slot>,
    pub(super) databases: BTreeMap<String, ModelDatabase>,
    pub(super) rng: StdRng,
    pub(super) connection_loss: f64,
    pub(super) violation: Option<String>,
    /// Whether slots were ever lost. If so, an existing slot may be newer than the chain that
    /// depends on it.
    pub(super) lost_slots: bool,
    pub(super) moves: u64,
}

/// Returns the file that transaction `xid` creates for a table.
pub(super) fn file_of(xid: u32) -> FileNode {
    FileNode(FIRST_FILE + xid)
}

fn wall_time(elapsed: Duration) -> Timestamp {
    Timestamp::from_micros(libc_override::wall(elapsed).as_micros() as u64)
}

impl ServerState {
    /// Creates the state of a server with these empty tables.
    pub(super) fn new(seed: u64, tables: &[(Oid, &str)]) -> Self {
        let heap = |(oid, name): &(Oid, &str)| (*oid, Heap::new(layout(*oid, name)));
        let empty = |(oid, _): &(Oid, &str)| (*oid, BTreeMap::new());
        Self {
            heaps: tables.iter().map(heap).collect(),
            log: Vec::new(),
            present: Arc::new(tables.iter().map(empty).collect()),
            invisible: Vec::new(),
            visible_times: Vec::new(),
            end: WalPosition(RECORD),
            earliest_commit: Timestamp::default(),
            next_xid: 1_000,
            next_attnum: COLUMNS as i16 + 1,
            columns: Columns::new(),
            slots: BTreeMap::new(),
            databases: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            connection_loss: 0.0,
            violation: None,
            lost_slots: false,
            moves: 0,
        }
    }

    /// Returns the time, and keeps later commits after it.
    pub(super) fn read_clock(&mut self, now: Duration) -> Timestamp {
        let time = wall_time(now);
        self.keep_commits_after(time);
        time
    }

    /// Returns the position of the first invisible commit, and a time at which exactly the earlier
    /// commits were visible.
    pub(super) fn take_snapshot(&mut self, now: Duration) -> (WalPosition, Timestamp) {
        let last = self.visible_times.last().copied().unwrap_or_default();
        let time = wall_time(now).max(last);
        self.keep_commits_after(time);
        let first = self.invisible.first();
        (first.map_or(self.end, |(_, logged)| logged.commit), time)
    }

    fn keep_commits_after(&mut self, time: Timestamp) {
        let next = Timestamp::from_micros(time.as_micros() + 1);
        self.earliest_commit = self.earliest_commit.max(next);
    }

    /// Commits a transaction. It is logged immediately and becomes visible a little later.
    pub(super) fn commit(&mut self, mut writes: Vec<Write>, now: Duration) {
        self.complete(&mut writes);
        let logged = LogRecord {
            commit: self.end,
            time: wall_time(now).max(self.earliest_commit),
            xid: self.next_xid,
            writes,
        };
        self.end = self.end.plus(RECORD);
        self.next_xid += 1;
        let delay = if self.rng.random_bool(WAITING) {
            self.rng.random_range(WAITS)
        } else {
            self.rng.random_range(0..=LONGEST_INVISIBLE)
        };
        // A later commit may become visible earlier, unless both write the same rows and one had to
        // wait for the other.
        let until = now + Duration::from_millis(delay);
        let present = Arc::make_mut(&mut self.present);
        for write in &logged.writes {
            apply(present, write);
        }
        self.log.push(logged.clone());
        self.invisible.push((until, logged));
    }

    /// Returns the added columns after all commits before `end`.
    pub(super) fn columns_at(&self, end: WalPosition) -> Columns {
        let mut columns = Columns::new();
        let before = self.log.iter().filter(|logged| logged.commit < end);
        for write in before.flat_map(|logged| &logged.writes) {
            note_columns(&mut columns, write);
        }
        columns
    }

    /// Fills in the values that the server assigns: the numbers of new columns, and each row's
    /// values in added columns.
    fn complete(&mut self, writes: &mut [Write]) {
        for write in writes {
            if let Write::AddColumn { attnum, .. } = write {
                *attnum = self.next_attnum;
                self.next_attnum += 1;
            }
            note_columns(&mut self.columns, write);
            if let Write::Put {
                table,
                balance,
                extra,
                ..
            } = write
            {
                let added = self.columns.get(table).into_iter().flatten();
                *extra = added
                    .map(|attnum| *balance ^ attnum.unsigned_abs() as u64)
                    .collect();
            }
        }
    }

    /// Returns the committed transactions that are not yet visible.
    pub(super) fn unseen(&self) -> BTreeSet<u32> {
        self.invisible
            .iter()
            .map(|(_, logged)| logged.xid)
            .collect()
    }

    /// Makes the commits that are due visible. It keeps commit order, because the model's
    /// transactions write the same few rows.
    pub(super) fn see(&mut self, now: Duration) {
        while self
            .invisible
            .first()
            .is_some_and(|(until, _)| *until <= now)
        {
            let (until, logged) = self.invisible.remove(0);
            let last = self.visible_times.last().copied().unwrap_or_default();
            let time = wall_time(until).max(self.earliest_commit).max(last);
            self.visible_times.push(time);
            for write in &logged.writes {
                self.write(write, logged.xid);
            }
        }
    }

    fn write(&mut self, write: &Write, xid: u32) {
        let Some(heap) = self.heaps.get_mut(&write.table()) else {
            return;
        };
        match write {
            Write::Put {
                key,
                old_key,
                balance,
                ballast,
                extra,
                ..
            } => {
                let row = ModelRow {
                    balance: *balance,
                    ballast: ballast.clone().unwrap_or_default(),
                    extra: extra.clone(),
                };
                let has_moved = heap.put(
                    old_key.unwrap_or(*key),
                    *key,
                    row,
                    ballast.is_none(),
                    &mut self.rng,
                );
                self.moves += u64::from(has_moved);
            }
            Write::AddColumn { attnum, value, .. } => heap.add_column(*attnum, *value),
            Write::DropColumn { .. } => heap.drop_column(),
            Write::Delete { key, .. } => drop(heap.take(*key)),
            Write::Truncate { .. } => heap.replace_file(file_of(xid), xid, false),
            Write::Rewrite { .. } => heap.replace_file(file_of(xid), xid, true),
        }
    }
}
