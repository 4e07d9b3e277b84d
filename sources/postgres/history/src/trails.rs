//! Gives each change of a table the whole row before and after the change, in bounded memory.
//!
//! The log has only the new row, and omits long values that did not change. So the changes are sorted into
//! *trails*. A trail has all versions of one row, beginning with the version in the base, and follows the row
//! to another key. In a table without a key, a trail has all rows with the same values.

use holdfast_postgres_log::carry::RowCarrier;
use holdfast_postgres_log::changes::{ChangePosition, Event, RowChange};
use holdfast_postgres_log::fold::{
    ChangedKeys, Fold, FoldEntry, History, KeepVersions, Op, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::content_of;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::moment::ChainReader;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, read_all};
use holdfast_postgres_state::{KeySet, new_fold};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::availability::Availability::{self, Available, Unavailable};
use crate::courses::RowBase;
use crate::lines::ChangeSink;
use crate::same_values::SameValues;
use crate::windows::DatabaseHistory;

/// The number of keys that rows may leave or take in one stretch. They are kept in memory.
const MAX_MOVED_KEYS: usize = 1_000_000;

/// Says whether the changes of a commit are wanted.
pub(crate) type StepTest = Arc<dyn Fn(WalPosition) -> bool + Send + Sync>;

/// A row under its key in the log.
#[derive(Debug, Clone)]
pub struct KeyedRow {
    pub key: Key,
    pub row: Tuple,
}

/// One change of one row. In a table without a key, an update is a deletion and an insertion.
#[derive(Debug)]
pub struct RowStep {
    pub position: ChangePosition,
    pub old: Option<KeyedRow>,
    pub new: Option<KeyedRow>,
    pub is_truncation: bool,
    /// In a table without a key, the number of equal rows after the change.
    pub copies: u64,
}

/// Sorts changes into trails.
pub struct TrailBuilder {
    layout: Layout,
    versions: Fold,
    /// The trails with a wanted change.
    wanted: Fold,
    is_wanted: StepTest,
    has_key: bool,
    /// The trail of each key that a row has left or taken. Any other key names its own trail.
    trails: BTreeMap<Key, Key>,
    /// The number of times that a row got another key.
    moves: u64,
    truncations: Vec<ChangePosition>,
    needs_all_rows: bool,
    /// Why the trails are not whole.
    lack: Option<String>,
    scratch: ScratchDir,
}

fn make_entry(trail: Key, position: ChangePosition, op: Op) -> FoldEntry {
    let version = Version {
        relation: Oid(0),
        key: trail,
        position,
    };
    FoldEntry { version, op }
}

/// Whether a row has the same key under both layouts.
fn has_same_key(one: &Layout, other: &Layout) -> bool {
    let identify = |column: &Column| (column.attnum, column.type_oid);
    one.key_columns()
        .map(identify)
        .eq(other.key_columns().map(identify))
}

impl TrailBuilder {
    pub async fn new(
        chain: ChainReader<'_>,
        layout: &Layout,
        is_wanted: StepTest,
    ) -> Result<Self, Fault> {
        let has_key = !layout.is_multiset();
        let layout = layout.clone();
        let creating = move |scratch| {
            Ok(Self {
                layout,
                versions: new_fold(&scratch, KeepVersions::All, "versions")?,
                wanted: new_fold(&scratch, KeepVersions::Last, "wanted")?,
                is_wanted,
                has_key,
                trails: BTreeMap::new(),
                moves: 0,
                truncations: Vec::new(),
                needs_all_rows: false,
                lack: None,
                scratch,
            })
        };
        chain.scratch_dirs.take().await?.blocking(creating).await
    }

    /// Gives every row of the base a trail.
    pub fn with_all_rows(self) -> Self {
        Self {
            needs_all_rows: true,
            ..self
        }
    }

    fn add(&mut self, trail: Key, position: ChangePosition, op: Op) -> Result<(), Fault> {
        if (self.is_wanted)(position.commit) {
            self.wanted
                .put(make_entry(trail.clone(), position, Op::Delete))?;
        }
        self.versions.put(make_entry(trail, position, op))
    }

    fn add_keyed(&mut self, change: RowChange) -> Result<(), Fault> {
        let from = change.old_key.as_ref().unwrap_or(&change.key);
        let trail = self.trails.get(from).unwrap_or(from).clone();
        if let Some(old) = change.old_key {
            // A later row with the old key is another row, and needs a new trail. The extra part keeps the
            // trail's name apart from every real key.
            self.moves += 1;
            let number = self.moves.to_be_bytes();
            let parts: Vec<_> = old.parts().chain([&number[..]]).map(Some).collect();
            let unused = Key::join(&parts)?;
            self.trails.insert(old, unused);
            self.trails.insert(change.key.clone(), trail.clone());
        }
        if self.trails.len() > MAX_MOVED_KEYS {
            self.lack = Some(format!(
                "more than {} of its rows got another key",
                MAX_MOVED_KEYS / 2
            ));
        }
        let origin = Some(change.key).filter(|key| *key != trail);
        let op = change.new.map_or(Op::Delete, |row| Op::Put { row, origin });
        self.add(trail, change.position, op)
    }

    fn add_keyless(&mut self, change: RowChange) -> Result<(), Fault> {
        let own = content_of(&change.key)?;
        let removed = change.old_key.as_ref().map(content_of).transpose()?;
        if removed.as_ref() == Some(&own) {
            return Ok(());
        }
        if let Some(removed) = removed {
            self.add(removed, change.position, Op::Delete)?;
        }
        let op = change
            .new
            .map_or(Op::Delete, |row| Op::Put { row, origin: None });
        self.add(own, change.position, op)
    }

    /// Adds the rows of the base that the wanted changes need, and sorts the trails.
    pub async fn finish(
        self,
        history: &DatabaseHistory<'_>,
        base: &RowBase,
    ) -> Result<Availability<RowTrails>, Fault> {
        if let Some(why) = self.lack {
            return Ok(Unavailable(why));
        }
        let wanted = self.wanted;
        let mut versions = self.versions;
        let sorting = self.scratch.blocking(move |_| {
            let wanted = wanted.finish()?;
            Ok::<_, Fault>((wanted.touched()?, KeySet::of_changes(wanted.rows())?))
        });
        let (wanted, mut keys) = sorting.await?;
        let catalog = history.catalog(base.state.place);
        if let Some(whole) = base.whole_table()
            && (self.needs_all_rows || !wanted.is_empty())
        {
            if self.needs_all_rows || !has_same_key(&whole.entry.layout, &self.layout) {
                keys = None;
            }
            let table = match history.open_keys(&whole, keys).await? {
                Available(table) => table,
                Unavailable(why) => return Ok(Unavailable(why)),
            };
            let rows = BaseRows {
                versions,
                wanted: if self.needs_all_rows {
                    None
                } else {
                    Some(wanted)
                },
                identity: catalog.identity_of(&self.layout),
                carrier: (table.layout.columns != self.layout.columns)
                    .then(|| RowCarrier::new(&table.layout, &self.layout, &base.added)),
                columns: self.layout.columns.len(),
                count: 0,
            };
            versions = match read_all(history.chain, &table, rows).await? {
                FilledSink::Exact(rows) => rows.versions,
                FilledSink::Inexact(mismatch) => return Ok(Unavailable(mismatch.message)),
            };
        }
        Ok(Available(RowTrails {
            versions: self
                .scratch
                .blocking(move |_| versions.finish_history())
                .await?,
            is_wanted: self.is_wanted,
            has_key: self.has_key,
            values: SameValues::of(&self.layout.columns, catalog),
            truncations: self.truncations,
            _scratch: self.scratch,
        }))
    }
}

impl ChangeSink for TrailBuilder {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        match event {
            _ if self.lack.is_some() => {}
            Event::Row(change) if self.has_key => self.add_keyed(change)?,
            Event::Row(change) => self.add_keyless(change)?,
            Event::Truncate(truncation) => {
                self.needs_all_rows |= (self.is_wanted)(truncation.position.commit);
                self.truncations.push(truncation.position);
            }
            Event::Reshaped { .. } => {
                self.lack = Some("the log lacks its rows in some changes".to_owned())
            }
            Event::Begin(_) | Event::Commit(_) => {}
        }
        Ok(())
    }
}

/// Adds each row of the base as the first version of its trail.
struct BaseRows {
    versions: Fold,
    /// The trails that are needed, or `None` if all are.
    wanted: Option<ChangedKeys>,
    identity: RowIdentity,
    /// `None` if the base has the columns of the trails.
    carrier: Option<RowCarrier>,
    columns: usize,
    count: u64,
}

impl RowSink for BaseRows {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        let row = match &self.carrier {
            Some(carrier) => carrier.carry_row(&row)?,
            None => row,
        };
        let key = self.identity.key_of(row.bytes())?;
        if let Some(wanted) = &self.wanted
            && !wanted.contains(Oid(0), &key)?
        {
            return Ok(());
        }
        self.count += 1;
        // Commit zero sorts before every change. The row is copied so that its block can be freed.
        let position = ChangePosition {
            commit: WalPosition::ZERO,
            ordinal: self.count,
        };
        let row = Tuple::parse(row.bytes().to_vec().into(), self.columns)?;
        self.versions
            .put(make_entry(key, position, Op::Put { row, origin: None }))
    }
}

/// The trails of one table in one stretch. Dropping it removes its files.
pub struct RowTrails {
    versions: History,
    is_wanted: StepTest,
    has_key: bool,
    values: SameValues,
    /// The table's truncations, oldest first.
    truncations: Vec<ChangePosition>,
    _scratch: ScratchDir,
}

/// A trail up to a position.
struct Trail {
    id: Key,
    /// The row, unless `copies` is zero.
    last: Option<KeyedRow>,
    copies: u64,
    position: ChangePosition,
}

type StepSink<'a> = &'a mut dyn FnMut(RowStep) -> Result<(), Fault>;

impl RowTrails {
    /// Passes on the wanted changes, those of one row in their order. Blocking.
    pub fn pass_steps(&self, take: StepSink<'_>) -> Result<(), Fault> {
        self.walk(take, &mut |_| Ok(()))
    }

    /// Passes on the last version of each row. A row lacks the values that none of its versions has.
    /// Blocking.
    pub fn pass_rows(
        &self,
        take: &mut dyn FnMut(KeyedRow) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.walk(&mut |_| Ok(()), take)
    }

    fn walk(
        &self,
        take_step: StepSink<'_>,
        take_row: &mut dyn FnMut(KeyedRow) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut versions = self.versions.versions();
        let mut next = versions.next_entry()?;
        while let Some(first) = &next {
            let mut trail = Trail {
                id: first.version.key.clone(),
                last: None,
                copies: 0,
                position: ChangePosition::default(),
            };
            while let Some(entry) = next.take_if(|entry| entry.version.key == trail.id) {
                self.truncate(&mut trail, Some(entry.version.position), take_step)?;
                let step = self.apply(&mut trail, entry)?;
                if step.position.commit != WalPosition::ZERO
                    && (self.is_wanted)(step.position.commit)
                {
                    take_step(step)?;
                }
                next = versions.next_entry()?;
            }
            self.truncate(&mut trail, None, take_step)?;
            if trail.copies > 0
                && let Some(row) = trail.last
            {
                take_row(row)?;
            }
        }
        Ok(())
    }

    /// Applies the next truncation, if it precedes a position.
    fn truncate(
        &self,
        trail: &mut Trail,
        before: Option<ChangePosition>,
        take: StepSink<'_>,
    ) -> Result<(), Fault> {
        let next = self
            .truncations
            .partition_point(|truncation| *truncation <= trail.position);
        let due = self
            .truncations
            .get(next)
            .filter(|truncation| before.is_none_or(|before| **truncation < before));
        let Some(position) = due.copied() else {
            return Ok(());
        };
        let copies = std::mem::take(&mut trail.copies);
        if !(self.is_wanted)(position.commit) {
            return Ok(());
        }
        for left in (0..copies).rev() {
            take(RowStep {
                position,
                old: trail.last.clone(),
                new: None,
                is_truncation: true,
                copies: left,
            })?;
        }
        Ok(())
    }

    fn apply(&self, trail: &mut Trail, entry: FoldEntry) -> Result<RowStep, Fault> {
        trail.position = entry.version.position;
        let mut old = if trail.copies > 0 {
            trail.last.clone()
        } else {
            None
        };
        let new = match entry.op {
            Op::Delete => {
                trail.copies = trail.copies.saturating_sub(1);
                None
            }
            Op::Put { mut row, origin } => {
                if let Some(old) = &old
                    && !row.is_whole()
                {
                    row = row.filled_from(&old.row)?;
                }
                if self.has_key {
                    trail.copies = 1;
                } else {
                    trail.copies += 1;
                    old = None;
                }
                if let Some(old) = &old {
                    row = self.values.spell_like(row, &old.row)?;
                }
                let key = origin.unwrap_or(entry.version.key);
                trail.last = Some(KeyedRow { key, row });
                trail.last.clone()
            }
        };
        Ok(RowStep {
            position: trail.position,
            old,
            new,
            is_truncation: false,
            copies: trail.copies,
        })
    }
}
