//! Garbage collection, which discards versions that are not visible at any readable position.
//!
//! It runs in steps, each a transaction of bounded size, so writers wait for at most one step. The
//! threshold becomes durable with the first removal, and every read checks it in its own snapshot.
//! A read therefore either sees all the data it needs or fails with `HistoryGone`. Garbage is found
//! through the runs of the change index that end at or before the threshold, so the cost is
//! proportional to the changes.

use holdfast_types::{Fault, Hlc, JobId, Millis, RelationId};
use redb::{ReadableTable, Table, WriteTransaction};

use crate::directory::Directory;
use crate::engine::corrupted;
use crate::error::StepResult;
use crate::layout::{self, CHANGES, IndexRun, ROWS, RUNS, Raw};
use crate::store::MvccStore;
use crate::writer::{MemoryUpdate, Writer};

/// The maximum number of versions and index entries that one step removes or visits.
const STEP_LENGTH: usize = 8192;

/// The result of one garbage collection step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GcStep {
    /// The earliest readable position.
    pub threshold: Hlc,
    /// The number of versions removed.
    pub removed: u64,
    /// Whether another step is needed.
    pub more: bool,
}

impl MvccStore {
    /// Runs one step of garbage collection. `ttl` overrides the member's time to live.
    ///
    /// # Errors
    /// The store cannot be written.
    pub(crate) async fn gc_step(&self, ttl: Option<Millis>) -> Result<GcStep, Fault> {
        self.exclusive(move |writer| gc_step(writer, ttl)).await
    }

    /// Discards all versions that are older than the time to live and not held, and reports their
    /// number.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn collect_garbage(&self, ttl: Option<Millis>) -> Result<GcStep, Fault> {
        let mut removed = 0;
        loop {
            let step = self.gc_step(ttl).await?;
            removed += step.removed;
            if !step.more {
                return Ok(GcStep { removed, ..step });
            }
        }
    }

    /// Runs one step of undoing an unpublished restore. Returns `true` if another step is needed.
    pub(crate) async fn discard_step(&self, job: JobId) -> Result<bool, Fault> {
        self.exclusive(move |writer| {
            let old = writer.shared.directory();
            let mut new = Directory::clone(&old);
            let dead = new.catalogue.discard(job);
            if dead.is_empty() && new.catalogue == old.catalogue {
                return Ok(false);
            }
            writer.run(|_, transaction| {
                let mut sweep = Sweep::new(transaction, new.threshold)?;
                let finished = sweep.remove_tables(&dead)?;
                drop(sweep.rows);
                drop(sweep.changes);
                drop(sweep.runs);
                for relation in &finished {
                    new.catalogue.forget_table(*relation);
                }
                let mut outcome = sweep.outcome;
                new.save(&old, transaction)?;
                outcome.directory = Some(new);
                Ok((finished.len() < dead.len(), outcome))
            })
        })
        .await
    }
}

fn gc_step(writer: &mut Writer, ttl: Option<Millis>) -> Result<GcStep, Fault> {
    let old = writer.shared.directory();
    let mut new = Directory::clone(&old);
    let ttl_cutoff = Hlc::at(writer.now().minus(ttl.unwrap_or(old.ttl)));
    let held = old.holds.values().min().copied();
    let threshold = ttl_cutoff
        .min(held.unwrap_or(ttl_cutoff))
        // The current state must always stay readable.
        .min(writer.last());
    new.threshold = old.threshold.max(threshold);
    let dead = new.catalogue.dead_tables(new.threshold);
    let relations: Vec<_> = new.catalogue.relations.keys().copied().collect();
    writer.run(|_, transaction| {
        let mut sweep = Sweep::new(transaction, new.threshold)?;
        let finished = sweep.remove_tables(&dead)?;
        for relation in relations {
            if !dead.contains(&relation) {
                sweep.collapse_table(relation)?;
            }
        }
        let step = GcStep {
            threshold: new.threshold,
            removed: sweep.removed,
            more: sweep.budget == 0,
        };
        drop(sweep.rows);
        drop(sweep.changes);
        drop(sweep.runs);
        for relation in finished {
            new.catalogue.forget_table(relation);
        }
        new.catalogue.forget_databases(new.threshold);
        new.save(&old, transaction)?;
        let mut outcome = sweep.outcome;
        outcome.directory = Some(new);
        Ok((step, outcome))
    })
}

/// One step of removal.
struct Sweep<'t> {
    threshold: Hlc,
    rows: Table<'t, Raw, Raw>,
    changes: Table<'t, Raw, u64>,
    runs: Table<'t, Raw, Raw>,
    /// The number of entries that this step may still process.
    budget: usize,
    /// Versions removed.
    removed: u64,
    outcome: MemoryUpdate,
}

impl<'t> Sweep<'t> {
    fn new(transaction: &'t WriteTransaction, threshold: Hlc) -> StepResult<Self> {
        Ok(Self {
            threshold,
            rows: transaction.open_table(ROWS)?,
            changes: transaction.open_table(CHANGES)?,
            runs: transaction.open_table(RUNS)?,
            budget: STEP_LENGTH,
            removed: 0,
            outcome: MemoryUpdate::default(),
        })
    }

    /// Removes the data of these tables, within the budget. Returns the tables that are completely
    /// removed.
    fn remove_tables(&mut self, dead: &[RelationId]) -> StepResult<Vec<RelationId>> {
        let mut finished = Vec::new();
        for relation in dead {
            let start = layout::relation_start(*relation);
            let end = layout::relation_end(*relation);
            let before = self.budget;
            remove_range(&mut self.rows, &start, &end, &mut self.budget)?;
            self.removed += (before - self.budget) as u64;
            remove_range(&mut self.changes, &start, &end, &mut self.budget)?;
            remove_range(&mut self.runs, &start, &end, &mut self.budget)?;
            self.outcome.runs.insert(*relation, None);
            if self.budget == 0 {
                break;
            }
            finished.push(*relation);
        }
        Ok(finished)
    }

    /// Removes one table's garbage from the runs at or before the threshold.
    fn collapse_table(&mut self, relation: RelationId) -> StepResult<()> {
        let start = layout::run_key(relation, Hlc::ZERO);
        let end = layout::relation_end(relation);
        while self.budget > 0 {
            let oldest = self
                .runs
                .range(start.as_slice()..end.as_slice())?
                .next()
                .transpose()?
                .map(|(key, value)| IndexRun::decode(key.value(), value.value()));
            let run = match oldest {
                None => return Ok(()),
                Some(run) => run.ok_or_else(|| corrupted("run of the change index"))?,
            };
            if run.last > self.threshold {
                return Ok(());
            }
            self.collapse_run(relation, &run)?;
        }
        Ok(())
    }

    fn collapse_run(&mut self, relation: RelationId, run: &IndexRun) -> StepResult<()> {
        let start = layout::change_key(relation, run.first, b"");
        let end = layout::changes_end(relation, run.first, b"");
        let mut entries = Vec::new();
        for entry in self
            .changes
            .range(start.as_slice()..end.as_slice())?
            .take(self.budget)
        {
            entries.push(entry?.0.value().to_vec());
        }
        for entry in entries {
            if self.budget == 0 {
                return Ok(());
            }
            self.budget -= 1;
            let key = layout::changed_key(&entry)
                .ok_or_else(|| corrupted("entry of the change index"))?;
            self.collapse_key(relation, key)?;
            self.changes.remove(entry.as_slice())?;
        }
        if self.budget > 0 {
            let key = layout::run_key(relation, run.first);
            self.runs.remove(key.as_slice())?;
            self.outcome.runs.insert(relation, None);
        }
        Ok(())
    }

    /// Removes a key's versions at or before the threshold, except the newest one if it is not a
    /// deletion.
    fn collapse_key(&mut self, relation: RelationId, key: &[u8]) -> StepResult<()> {
        let prefix = layout::row_prefix(relation, key);
        let end = layout::after_prefix(&prefix);
        let start = layout::with_position(prefix, self.threshold);
        let mut garbage = Vec::new();
        let versions = self.rows.range(start.as_slice()..end.as_slice())?;
        for (index, entry) in versions.enumerate() {
            let (row_key, stored) = entry?;
            let value = layout::stored_value(stored.value())?;
            if index > 0 || value.is_none() {
                garbage.push(row_key.value().to_vec());
            }
        }
        for row_key in garbage {
            self.rows.remove(row_key.as_slice())?;
            self.removed += 1;
            self.budget = self.budget.saturating_sub(1);
        }
        Ok(())
    }
}

/// Removes at most `budget` entries of a range.
fn remove_range<V: redb::Value + 'static>(
    table: &mut Table<'_, Raw, V>,
    start: &[u8],
    end: &[u8],
    budget: &mut usize,
) -> StepResult<()> {
    let mut keys = Vec::new();
    for entry in table.range(start..end)?.take(*budget) {
        keys.push(entry?.0.value().to_vec());
    }
    *budget -= keys.len();
    for key in keys {
        table.remove(key.as_slice())?;
    }
    Ok(())
}
