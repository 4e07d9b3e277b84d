//! The single writer of a member. All changes to the store go through it, one transaction at a
//! time.
//!
//! # Invariants
//! * Only the writer issues positions, under its lock. When the lock is free, every transaction up
//!   to [`SharedState::stable`] is durable and visible, and no more can be added. A read at such a
//!   position is therefore repeatable.
//! * Cached state is replaced after the commit, never before.
//!
//! # Crash consistency
//! Each transaction carries a sequence number. If a commit fails, the writer reopens the file and
//! uses that number to check whether the commit became durable anyway. The caller therefore gets
//! the actual outcome.

use holdfast_env::Clock;
use holdfast_types::{ErrorCode, Fault, Hlc, RelationId, Timestamp};
use parking_lot::{Mutex, MutexGuard, RwLock};
use redb::{ReadableTable, WriteTransaction};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clock::HybridClock;
use crate::counters::Counters;
use crate::directory::Directory;
use crate::engine::{Engine, corrupted};
use crate::error::{StepError, StepResult};
use crate::layout::{self, IndexRun, META, META_CLOCK_BOUND, META_SEQUENCE, RUNS};

/// The state that readers and the writer share.
#[derive(Debug)]
pub(crate) struct SharedState {
    directory: RwLock<Arc<Directory>>,
    stable: Mutex<Hlc>,
    pub(crate) counters: Counters,
}

impl SharedState {
    /// Returns the catalogue, holds, threshold and settings as of the last commit.
    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.read())
    }

    /// Returns the position up to which every transaction is durable and visible, and no more can
    /// be added.
    pub(crate) fn stable(&self) -> Hlc {
        *self.lock_stable()
    }

    fn lock_stable(&self) -> MutexGuard<'_, Hlc> {
        self.stable.lock()
    }
}

/// The changes to apply in memory once a transaction is durable.
#[derive(Debug, Default)]
pub(crate) struct MemoryUpdate {
    pub(crate) directory: Option<Directory>,
    /// The newest run of each affected relation. `None` evicts the cached run.
    pub(crate) runs: BTreeMap<RelationId, Option<IndexRun>>,
}

/// Applies all changes to a member's store, one transaction at a time.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) engine: Arc<Engine>,
    pub(crate) shared: Arc<SharedState>,
    wall: Arc<dyn Clock>,
    clock: HybridClock,
    sequence: u64,
    /// The newest run of each relation written since the process started.
    runs: BTreeMap<RelationId, IndexRun>,
}

impl Writer {
    /// Opens the stored data, or initialises an empty store.
    pub(crate) fn open(engine: Arc<Engine>, wall: Arc<dyn Clock>) -> Result<Self, Fault> {
        let transaction = engine.write()?;
        let loaded = Directory::load(&transaction)
            .and_then(|directory| Ok((directory, load_clock(&transaction)?)));
        let (directory, (bound, sequence)) = match loaded {
            Ok(loaded) => loaded,
            Err(error) => {
                drop(transaction);
                return Err(error.into_fault(&engine));
            }
        };
        let clock = HybridClock::recover(bound);
        let mut writer = Self {
            shared: Arc::new(SharedState {
                directory: RwLock::new(Arc::new(directory)),
                stable: Mutex::new(Hlc::ZERO),
                counters: Counters::default(),
            }),
            engine,
            wall,
            clock,
            sequence,
            runs: BTreeMap::new(),
        };
        writer.commit(transaction, MemoryUpdate::default())?;
        Ok(writer)
    }

    /// Returns the wall clock time.
    pub(crate) fn now(&self) -> Timestamp {
        self.wall.now()
    }

    /// Returns the last issued position.
    pub(crate) fn last(&self) -> Hlc {
        self.clock.last()
    }

    /// Issues a position for the next commit. It must not be exposed before [`Writer::run`]
    /// returns.
    pub(crate) fn tick(&mut self) -> Hlc {
        self.clock.tick(self.wall.now(), Hlc::ZERO)
    }

    /// Advances the clock to `at_least` and returns the current position. All later commits come
    /// after it.
    pub(crate) fn position(&mut self, at_least: Hlc) -> Result<Hlc, Fault> {
        let wall = self.wall.now();
        self.clock.check_offset(wall, at_least)?;
        let position = self.clock.tick(wall, at_least);
        if self.clock.bound_to_persist().is_some() {
            self.run(|_, _| Ok(((), MemoryUpdate::default())))?;
        }
        *self.shared.lock_stable() = position;
        Ok(position)
    }

    /// Runs one transaction. On `Ok` it is durable. On an error it had no effect, unless the error
    /// reports an unknown outcome.
    pub(crate) fn run<T>(
        &mut self,
        work: impl FnOnce(&Self, &WriteTransaction) -> StepResult<(T, MemoryUpdate)>,
    ) -> Result<T, Fault> {
        let transaction = self.engine.write()?;
        match work(self, &transaction) {
            Ok((value, outcome)) => {
                self.commit(transaction, outcome)?;
                Ok(value)
            }
            Err(error) => {
                drop(transaction);
                Err(self.abandon(error))
            }
        }
    }

    /// Changes the directory in one transaction. Writes nothing if `change` fails.
    pub(crate) fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Directory) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let old = self.shared.directory();
        let mut new = Directory::clone(&old);
        let value = change(&mut new)?;
        self.run(|_, transaction| {
            new.save(&old, transaction)?;
            let outcome = MemoryUpdate {
                directory: Some(new),
                ..MemoryUpdate::default()
            };
            Ok((value, outcome))
        })
    }

    /// The newest run of a relation.
    pub(crate) fn newest_run(
        &self,
        relation: RelationId,
        runs: &impl ReadableTable<layout::Raw, layout::Raw>,
    ) -> StepResult<Option<IndexRun>> {
        if let Some(run) = self.runs.get(&relation) {
            return Ok(Some(*run));
        }
        let start = layout::run_key(relation, Hlc::ZERO);
        let end = layout::relation_end(relation);
        let mut range = runs.range(start.as_slice()..end.as_slice())?;
        match range.next_back() {
            None => Ok(None),
            Some(entry) => {
                let (key, value) = entry?;
                let run = IndexRun::decode(key.value(), value.value())
                    .ok_or_else(|| corrupted("run of the change index"))?;
                Ok(Some(run))
            }
        }
    }

    fn commit(
        &mut self,
        transaction: WriteTransaction,
        outcome: MemoryUpdate,
    ) -> Result<(), Fault> {
        let sequence = self.sequence + 1;
        let bound = self.clock.bound_to_persist();
        if let Err(error) = save_clock(&transaction, sequence, bound) {
            drop(transaction);
            return Err(self.abandon(error));
        }
        if let Err(error) = transaction.commit() {
            self.resolve_failed_commit(sequence, redb::Error::from(error))?;
        }
        self.sequence = sequence;
        if let Some(bound) = bound {
            self.clock.bound_is_durable(bound);
        }
        for (relation, run) in outcome.runs {
            match run {
                Some(run) => self.runs.insert(relation, run),
                None => self.runs.remove(&relation),
            };
        }
        if let Some(directory) = outcome.directory {
            let mut slot = self.shared.directory.write();
            *slot = Arc::new(directory);
        }
        *self.shared.lock_stable() = self.clock.last();
        Ok(())
    }

    /// Recovers from an error in a transaction that was already dropped.
    fn abandon(&self, error: StepError) -> Fault {
        if let StepError::Engine(_) = error {
            // If reopening fails, the next use retries.
            let _ = self.engine.reopen();
        }
        error.into_fault(&self.engine)
    }

    /// Determines whether a failed commit became durable.
    fn resolve_failed_commit(&self, sequence: u64, error: redb::Error) -> Result<(), Fault> {
        let fault = self.engine.fault(error);
        let found = self
            .engine
            .reopen()
            .and_then(|()| self.engine.read())
            .and_then(|transaction| {
                let table = transaction
                    .open_table(META)
                    .map_err(|error| self.engine.fault(error))?;
                let value = table
                    .get(META_SEQUENCE)
                    .map_err(|error| self.engine.fault(error))?;
                Ok(value.and_then(|value| layout::decode_u64(value.value())))
            });
        match found {
            Ok(found) if found >= Some(sequence) => Ok(()),
            Ok(_) => Err(fault),
            Err(_) => Err(Fault {
                code: ErrorCode::Unknown,
                ..fault
            }),
        }
    }
}

fn load_clock(transaction: &WriteTransaction) -> StepResult<(Timestamp, u64)> {
    let meta = transaction.open_table(META)?;
    let number = |name| -> StepResult<u64> {
        match meta.get(name)? {
            None => Ok(0),
            Some(value) => layout::decode_u64(value.value())
                .ok_or_else(|| corrupted("clock or sequence number").into()),
        }
    };
    Ok((
        Timestamp::from_micros(number(META_CLOCK_BOUND)?),
        number(META_SEQUENCE)?,
    ))
}

fn save_clock(
    transaction: &WriteTransaction,
    sequence: u64,
    bound: Option<Timestamp>,
) -> StepResult<()> {
    let mut meta = transaction.open_table(META)?;
    meta.insert(META_SEQUENCE, sequence.to_be_bytes().as_slice())?;
    if let Some(bound) = bound {
        meta.insert(META_CLOCK_BOUND, bound.as_micros().to_be_bytes().as_slice())?;
    }
    Ok(())
}

/// Stores a run's record.
pub(crate) fn save_run(
    runs: &mut redb::Table<'_, layout::Raw, layout::Raw>,
    relation: RelationId,
    run: &IndexRun,
) -> StepResult<()> {
    let key = layout::run_key(relation, run.first);
    runs.insert(key.as_slice(), run.encode().as_slice())?;
    Ok(())
}

/// Opens the table of runs for writing.
pub(crate) fn open_runs(
    transaction: &WriteTransaction,
) -> StepResult<redb::Table<'_, layout::Raw, layout::Raw>> {
    Ok(transaction.open_table(RUNS)?)
}
