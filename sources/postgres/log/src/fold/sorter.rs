//! Sorts versions of rows in bounded memory.

use bytes::Bytes;
use holdfast_env::Disk;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_types::Fault;
use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use super::KeepVersions;
use super::merge::RunMerge;
use super::record::{FoldEntry, Op, Version, memory};
use super::run::{RunWriter, SortedRun, disk_fault};
use crate::changes::ChangePosition;
use crate::key::Key;

/// The default memory limit for a fold's keys and values, in bytes.
pub const DEFAULT_MEMORY: usize = 64 << 20;

/// The number of runs of one level that are merged into one run of the next. With the default
/// memory, three levels hold 256 GiB in at most 45 runs, and reading them takes 12 MiB more.
const FAN_IN: usize = 16;

/// An external sorter for row versions. It spills a sorted in-memory table to runs on disk, and
/// merges them in levels. Input that is already sorted goes straight into one run.

#[derive(Debug)]
pub struct Sorter {
    keep: KeepVersions,
    disk: Arc<dyn Disk>,
    directory: String,
    limit: usize,
    /// The versions in memory, each with its position. If only the last version is kept, all keys
    /// have the same position, so that one search finds a row.
    pending: BTreeMap<Version, (ChangePosition, Op)>,
    pending_bytes: usize,
    /// The last spilled run and its last version, until a version is out of order.
    open: Option<(RunWriter, Version)>,

    /// Runs by level, oldest first.
    levels: Vec<Vec<Arc<SortedRun>>>,
    next_run: u64,
}

impl Sorter {
    /// Creates an empty sorter. See [`super::Fold::new`].
    #[must_use]
    pub fn new(keep: KeepVersions, disk: Arc<dyn Disk>, directory: &str, memory: usize) -> Self {
        Self {
            keep,
            disk,
            directory: directory.to_owned(),
            limit: memory,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            open: None,
            levels: Vec::new(),
            next_run: 0,
        }
    }

    /// Adds a version, replacing an equal one. This blocks if it writes a run.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn push(&mut self, mut version: Version, mut op: Op) -> Result<(), Fault> {
        if let Some((writer, last)) = &mut self.open
            && version > *last
            && (self.keep == KeepVersions::All || !version.is_same_row(last))
        {
            writer.push(&version, &op)?;
            *last = version;
            return Ok(());
        }
        self.close()?;
        let position = version.position;
        let mut bytes = memory(&version, &op);
        if self.keep == KeepVersions::Last {
            version.position = ChangePosition::start_of(WalPosition::ZERO);
        }
        match self.pending.entry(version) {
            btree_map::Entry::Occupied(known) if known.get().0 > position => return Ok(()),
            btree_map::Entry::Occupied(mut known) => {
                if self.keep == KeepVersions::Last {
                    op.inherit_values(&known.key().key, &known.get().1)?;
                    bytes = memory(known.key(), &op);
                }
                let (_, old) = known.insert((position, op));
                self.pending_bytes -= memory(known.key(), &old);
            }
            btree_map::Entry::Vacant(place) => {
                place.insert((position, op));
            }
        }
        self.pending_bytes += bytes;
        if self.pending_bytes > self.limit {
            self.spill()?;
        }
        Ok(())
    }

    /// Drops a relation's in-memory versions before `position`.
    pub(super) fn forget_before(&mut self, relation: Oid, position: ChangePosition) {
        let first = Version {
            relation,
            key: Key::from_own(Bytes::new()),
            position: ChangePosition::start_of(WalPosition::ZERO),
        };
        let gone: Vec<_> = self
            .pending
            .range(first..)
            .take_while(|(version, _)| version.relation == relation)
            .filter(|(_, (own, _))| *own < position)
            .map(|(version, _)| version.clone())
            .collect();
        for version in gone {
            if let Some((_, op)) = self.pending.remove(&version) {
                self.pending_bytes -= memory(&version, &op);
            }
        }
    }

    /// Returns the number of bytes held in memory.
    #[cfg(test)]
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Adds an existing sorted run.
    pub(super) fn adopt(&mut self, run: Arc<SortedRun>) -> Result<(), Fault> {
        self.close()?;
        if run.entries() == 0 {
            return Ok(());
        }
        self.add(0, run)
    }

    /// Merges everything into one run. Blocking.
    pub(super) fn finish(mut self) -> Result<Arc<SortedRun>, Fault> {
        self.spill()?;
        match self.open.take_if(|_| self.levels.is_empty()) {
            Some((writer, _)) => writer.finish().map(Arc::new),
            None => self.finish_filtered(|_| Ok(true)),
        }
    }

    /// Merges everything into one run, keeping the versions that pass the filter. Blocking.
    pub(super) fn finish_filtered(
        mut self,
        is_wanted: impl FnMut(&FoldEntry) -> Result<bool, Fault>,
    ) -> Result<Arc<SortedRun>, Fault> {
        self.spill()?;
        self.close()?;
        let runs: Vec<_> = self.levels.iter().rev().flatten().map(Arc::clone).collect();
        self.levels.clear();
        self.merge(&runs, is_wanted)
    }

    fn merge(
        &mut self,
        runs: &[Arc<SortedRun>],
        mut is_wanted: impl FnMut(&FoldEntry) -> Result<bool, Fault>,
    ) -> Result<Arc<SortedRun>, Fault> {
        let mut writer = self.writer()?;
        let mut merge = RunMerge::new(self.keep, runs)?;
        while let Some(entry) = merge.next()? {
            if is_wanted(&entry)? {
                writer.push(&entry.version, &entry.op)?;
            }
        }
        writer.finish().map(Arc::new)
    }

    fn spill(&mut self) -> Result<(), Fault> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let mut writer = self.writer()?;
        let mut last = None;
        for (version, (position, op)) in std::mem::take(&mut self.pending) {
            writer.push(
                last.insert(Version {
                    position,
                    ..version
                }),
                &op,
            )?;
        }
        self.pending_bytes = 0;
        self.open = last.map(|last| (writer, last));
        Ok(())
    }

    /// Ends the open run.
    fn close(&mut self) -> Result<(), Fault> {
        match self.open.take() {
            Some((writer, _)) => self.add(0, Arc::new(writer.finish()?)),
            None => Ok(()),
        }
    }

    /// Adds a run to a level, and merges full levels.
    fn add(&mut self, level: usize, run: Arc<SortedRun>) -> Result<(), Fault> {
        let mut level = level;
        let mut run = run;
        loop {
            if self.levels.len() <= level {
                self.levels.resize_with(level + 1, Vec::new);
            }
            let Some(runs) = self.levels.get_mut(level) else {
                return Ok(());
            };
            runs.push(run);
            if runs.len() < FAN_IN {
                return Ok(());
            }
            let full = std::mem::take(runs);
            run = self.merge(&full, |_| Ok(true))?;
            level += 1;
        }
    }

    fn writer(&mut self) -> Result<RunWriter, Fault> {
        // Another sorter may have left a run in the directory that is still in use.
        loop {
            let path = format!("{}/run-{}", self.directory, self.next_run);
            self.next_run += 1;
            let is_taken = self
                .disk
                .exists(&path)
                .map_err(|error| disk_fault(&path, &error))?;
            if !is_taken {
                return RunWriter::create(Arc::clone(&self.disk), path);
            }
        }
    }
}
