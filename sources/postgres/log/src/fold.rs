//! Folds changes by key, in bounded memory.
//!
//! Changes go into a sorted table in memory. When it is full, it is written to a file, called a
//! *run*, and the runs are merged. A fold keeps either the last version of each row, for a full
//! backup or a folded incremental, or every version, for history.
//!
//! The result is one sorted run. [`NetChanges`] accepts the reread rows ([`NetChanges::overlay`])
//! and reports whether a key changed ([`ChangedKeys`]). [`History`] provides the state at any
//! commit in its window.

mod as_of;
mod changed_keys;
mod merge;
mod net_changes;
mod record;
mod run;
mod sorter;
mod truncations;

pub use as_of::{History, StateAtCommit};
pub use changed_keys::{ChangedKeys, KeyCursor};
pub use net_changes::{FoldedRows, NetChanges, RelationRange};
pub use record::{FoldEntry, Op, Version};
pub use sorter::{DEFAULT_MEMORY, Sorter};
pub use truncations::{LastTruncation, MAX_TRUNCATIONS};

use holdfast_env::{Disk, Env};
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::changes::{ChangePosition, ChangeStream, Event};
use truncations::Truncations;

/// The size of the keys and values that are passed to the fold's thread in one batch, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// The maximum number of events in one batch.
const BATCH_EVENTS: usize = 8192;

/// Which versions of a row are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeepVersions {
    /// The last one.
    Last,
    /// Every one.
    All,
}

/// Folds changes by key. Dropping it removes its files.
#[derive(Debug)]
pub struct Fold {
    keep: KeepVersions,
    sorter: Sorter,
    truncations: Truncations,
    reshaped: BTreeMap<Oid, ChangePosition>,
    links_rows: bool,
}

impl Fold {
    /// Creates an empty fold. Runs go into `directory`, which must exist and belong to this fold.
    /// `memory` limits the bytes of keys and values in memory (see [`DEFAULT_MEMORY`]), and may be
    /// exceeded by one row.
    #[must_use]
    pub fn new(keep: KeepVersions, disk: Arc<dyn Disk>, directory: &str, memory: usize) -> Self {
        Self {
            keep,
            sorter: Sorter::new(keep, disk, directory, memory),
            truncations: Truncations::new(keep),
            reshaped: BTreeMap::new(),
            links_rows: false,
        }
    }

    /// Makes a fold of last versions [link](FoldEntry::is_linked) the updates that keep their keys. It must
    /// then get each event once, and in order.
    #[must_use]
    pub fn link_rows(mut self) -> Self {
        self.links_rows = true;
        self
    }

    /// Adds an event. Duplicates are harmless, so a window can be read again. This blocks if it
    /// writes a run.
    ///
    /// # Errors
    /// The disk is full or fails. [`holdfast_types::ErrorCode::Unsupported`] after more than
    /// [`MAX_TRUNCATIONS`] truncations.
    pub fn push(&mut self, event: Event) -> Result<(), Fault> {
        match event {
            Event::Begin(_) | Event::Commit(_) => {}
            Event::Reshaped { relation, position } => {
                let first = self.reshaped.entry(relation).or_insert(position);
                *first = position.min(*first);
            }
            Event::Truncate(truncation) => {
                self.truncations.add(&truncation)?;
                if self.keep == KeepVersions::Last {
                    for relation in &truncation.relations {
                        self.sorter.forget_before(*relation, truncation.position);
                    }
                }
            }
            Event::Row(change) => {
                let version = |key| Version {
                    relation: change.relation,
                    key,
                    position: change.position,
                };
                if let Some(old) = change.old_key.clone() {
                    self.sorter.push(version(old), Op::Delete)?;
                }
                // The rows of a reshaped relation also lack values that did change.
                let can_link = self.links_rows
                    && change.old_key.is_none()
                    && !self.reshaped.contains_key(&change.relation);
                let op = match change.new {
                    None => Op::Delete,
                    Some(row) if can_link => Op::link(row, &change.key),
                    // Only history follows unchanged values to another key. A folded layer rereads
                    // them.
                    Some(row) if self.keep == KeepVersions::All && !row.is_whole() => Op::Put {
                        row,
                        origin: change.old_key,
                    },
                    Some(row) => Op::Put { row, origin: None },
                };
                self.sorter.push(version(change.key), op)?;
            }
        }
        Ok(())
    }

    /// Adds all events of a stream, writing runs off the event loop.
    ///
    /// # Errors
    /// Any error from the stream or from [`Self::push`]. The fold is then lost, so create a new one
    /// or resume from an earlier result.
    pub async fn take(mut self, env: &Env, stream: &mut ChangeStream<'_>) -> Result<Self, Fault> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        loop {
            let event = stream.next().await?;
            let is_over = event.is_none();
            if let Some(event) = event {
                bytes += event.logical_len();
                batch.push(event);
            }
            if is_over || bytes >= BATCH_BYTES || batch.len() >= BATCH_EVENTS {
                let events = std::mem::take(&mut batch);
                bytes = 0;
                self = env
                    .blocking(move || {
                        for event in events {
                            self.push(event)?;
                        }
                        Ok::<_, Fault>(self)
                    })
                    .await?;
            }
            if is_over {
                return Ok(self);
            }
        }
    }

    /// Adds an entry from an existing layer. Older layers must come first. This blocks if it
    /// writes a run.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn put(&mut self, entry: FoldEntry) -> Result<(), Fault> {
        self.sorter.push(entry.version, entry.op)
    }

    /// Finishes a fold of last versions. Blocking.
    ///
    /// # Errors
    /// The disk is full or fails. [`holdfast_types::ErrorCode::Internal`] if this fold keeps every
    /// version.
    pub fn finish(self) -> Result<NetChanges, Fault> {
        if self.keep != KeepVersions::Last {
            return Err(wrong_kind());
        }
        let last = self.truncations.last();
        let run = if last.is_empty() {
            self.sorter.finish()?
        } else {
            self.sorter.finish_filtered(|entry| {
                let truncated = last.get(&entry.version.relation);
                Ok(truncated.is_none_or(|truncation| entry.version.position > truncation.position))
            })?
        };
        Ok(NetChanges::new(run, last, self.reshaped))
    }

    /// Finishes a fold of every version. Blocking.
    ///
    /// # Errors
    /// The disk is full or fails. [`holdfast_types::ErrorCode::Internal`] if this fold keeps only
    /// last versions.
    pub fn finish_history(self) -> Result<History, Fault> {
        if self.keep != KeepVersions::All {
            return Err(wrong_kind());
        }
        let run = self.sorter.finish()?;
        Ok(History::new(run, self.truncations, self.reshaped))
    }

    /// Resumes from an earlier result, to add the changes of later windows.
    ///
    /// # Errors
    /// The disk fails.
    pub fn resume(folded: NetChanges, directory: &str, memory: usize) -> Result<Self, Fault> {
        let (run, truncated, reshaped) = folded.into_parts();
        let mut sorter = Sorter::new(KeepVersions::Last, run.disk(), directory, memory);
        sorter.adopt(run)?;
        Ok(Self {
            keep: KeepVersions::Last,
            sorter,
            truncations: Truncations::from_last(truncated),
            reshaped,
            links_rows: false,
        })
    }
}

fn wrong_kind() -> Fault {
    Fault::internal("a fold was finished in a different mode than it was started in")
}

#[cfg(test)]
mod tests;
