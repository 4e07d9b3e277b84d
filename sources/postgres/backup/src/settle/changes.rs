//! Reads, folds and writes the changes of a window.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{COMMIT_TIME_BYTES, CommitTimes, Content, DatabaseCatalog};
use holdfast_postgres_layer::entry_writer::{EntryForm, EntryWriter};
use holdfast_postgres_layer::transactions::{TransactionPart, TransactionWriter};
use holdfast_postgres_log::carry::AddedValue;
use holdfast_postgres_log::changes::{
    ChangePosition, ChangeStream, Event, RowTally, Transaction, UnplannedRelation,
};
use holdfast_postgres_log::fold::{Fold, History, KeepVersions, NetChanges};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::{LayerWriter, Steps};
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::doubts::DoubtedTable;
use super::scan::TableScan;

/// The maximum number of events in one batch for the fold. `BATCH_BYTES` limits their size.
const BATCH_EVENTS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// The number of commit times per object.
const TIMES_PER_OBJECT: usize = 1 << 19;

/// Collects the changes of a window.
pub(super) struct ChangeCollector {
    folds: Option<Folds>,
    /// The exclusive end of the changes collected so far.
    upto: WalPosition,
    steps: Steps,
    times: Option<Times>,
    /// `None` unless the layer keeps history.
    transactions: Option<TransactionWriter>,
    /// The relations that have changes and were not planned, by their OIDs, schemas and names.
    unplanned: BTreeMap<(Oid, String, String), UnplannedRelation>,
    tallies: BTreeMap<Oid, RowTally>,
    /// The reshaped relations whose changed keys are not all known.
    keyless: BTreeSet<Oid>,
    /// The latest commit time.
    latest: Timestamp,
    last_commit: Option<Transaction>,
}

struct Folds {
    last: Fold,
    all: Option<Fold>,
}

/// The commit times, which are only collected with history.
#[derive(Default)]
struct Times {
    pending: BytesMut,
    first: WalPosition,
    last: WalPosition,
    latest: Timestamp,
    written: Vec<CommitTimes>,
}

/// The history and the commit times of a window.
pub(super) struct WindowHistory {
    pub(super) history: Option<History>,
    times: Vec<CommitTimes>,
    transactions: Vec<TransactionPart>,
    pub(super) unplanned: Vec<UnplannedRelation>,
    pub(super) tallies: BTreeMap<Oid, RowTally>,
    /// The reshaped relations whose changed keys are not all known.
    pub(super) keyless: BTreeSet<Oid>,
    /// The latest commit time.
    pub(super) latest: Timestamp,
    pub(super) last_commit: Option<Transaction>,
}

impl WindowHistory {
    pub(super) fn tally(&self, relation: Oid) -> RowTally {
        self.tallies.get(&relation).copied().unwrap_or_default()
    }
}

/// The changes of a window, with all rows complete or linked.
pub(super) struct WindowChanges {
    pub(super) folded: NetChanges,
    pub(super) rest: WindowHistory,
    /// The relations that were dropped or are copied in full.
    pub(super) replaced: BTreeSet<Oid>,
    /// The relations whose older rows are carried across DDL, with the values that those get.
    pub(super) carried: BTreeMap<Oid, Vec<AddedValue>>,
    /// The tables in doubt, until they are scanned.
    pub(super) doubted: Vec<DoubtedTable>,
    /// The scans, until their changes are in `folded`.
    pub(super) scans: Vec<TableScan>,
    /// The changes as the log has them.
    pub(super) logged: NetChanges,
    /// See [`super::doubts::Doubts::touched`].
    pub(super) touched: BTreeSet<Oid>,
    /// The tables that the log continues only if the chain's rows add up.
    pub(super) counted: BTreeSet<Oid>,
}

impl WindowChanges {
    /// Returns how an incremental stores a relation that it does not copy.
    pub(super) fn content_of(&self, relation: Oid) -> Content {
        let added = self.carried.get(&relation).cloned();
        added.map_or(Content::Continued, |added| Content::Carried { added })
    }
}

impl ChangeCollector {
    /// Creates an empty collector that spills to `scratch`.
    pub(super) async fn new(
        scratch: &ScratchDir,
        memory: usize,
        start: WalPosition,
        history: bool,
        steps: Steps,
    ) -> Result<Self, Fault> {
        let own = scratch.clone();
        let folds = move || {
            let fold = |keep, part: &str| {
                let disk = Arc::clone(&own.env().disk);
                Ok::<_, Fault>(Fold::new(keep, disk, &own.part(part)?, memory))
            };
            Ok::<_, Fault>(Folds {
                last: fold(KeepVersions::Last, "changes")?.link_rows(),
                all: history
                    .then(|| fold(KeepVersions::All, "history"))
                    .transpose()?,
            })
        };
        Ok(Self {
            folds: Some(scratch.env().blocking(folds).await?),
            upto: start,
            steps,
            times: history.then(Times::default),
            transactions: history.then(TransactionWriter::default),
            unplanned: BTreeMap::new(),
            tallies: BTreeMap::new(),
            keyless: BTreeSet::new(),
            latest: Timestamp::default(),
            last_commit: None,
        })
    }

    /// Moves on to `upto`. The `lost` relations are copied in full.
    pub(super) async fn skip_to(
        &mut self,
        env: &Env,
        upto: WalPosition,
        lost: impl Iterator<Item = Oid> + Clone,
    ) -> Result<(), Fault> {
        let position = ChangePosition::start_of(self.upto);
        self.upto = upto;
        self.keyless.extend(lost.clone());
        let events = lost.map(|relation| Event::Reshaped { relation, position });
        self.push(env, events.collect()).await
    }

    /// Returns the exclusive end of the changes collected so far.
    pub(super) fn upto(&self) -> WalPosition {
        self.upto
    }

    /// Returns the position of the last commit that was collected.
    pub(super) fn last_commit(&self) -> Option<WalPosition> {
        self.last_commit.map(|transaction| transaction.commit)
    }

    /// Collects the changes of a window that starts at [`Self::upto`].
    pub(super) async fn take_window(
        &mut self,
        env: &Env,
        stream: &mut ChangeStream<'_>,
        window: Range<WalPosition>,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        stream.keep_keys();
        if self.transactions.is_some() {
            stream.count_changes();
        }
        self.take(env, stream, &window, layer_writer).await?;
        self.keyless.extend(stream.keyless());
        for (relation, tally) in stream.tallies() {
            self.tallies.entry(*relation).or_default().add(*tally);
        }
        for relation in stream.unplanned() {
            let seen = self.unplanned.entry((
                relation.oid,
                relation.schema.clone(),
                relation.name.clone(),
            ));
            seen.or_insert_with(|| relation.clone()).last = relation.last;
        }
        self.upto = window.end;
        self.steps.moved(window.end.since(window.start));
        Ok(())
    }

    async fn take(
        &mut self,
        env: &Env,
        stream: &mut ChangeStream<'_>,
        window: &Range<WalPosition>,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        loop {
            let event = stream.next().await?;
            let is_over = event.is_none();
            if let Some(event) = event {
                if let Event::Commit(transaction) = &event {
                    debug_assert!(window.contains(&transaction.commit));
                    self.latest = self.latest.max(transaction.time.unwrap_or_default());
                    self.last_commit = Some(*transaction);
                    if let Some((writer, counted)) =
                        self.transactions.as_mut().zip(stream.take_counted())
                    {
                        writer.add(counted, layer_writer).await?;
                    }
                    if let Some(times) = &mut self.times {
                        times.add(transaction);
                        if times.is_full() {
                            times.write(layer_writer).await?;
                        }
                    }
                }
                bytes += event.logical_len();
                batch.push(event);
            }
            if is_over || bytes >= BATCH_BYTES || batch.len() >= BATCH_EVENTS {
                bytes = 0;
                self.push(env, std::mem::take(&mut batch)).await?;
            }
            if is_over {
                return Ok(());
            }
        }
    }

    async fn push(&mut self, env: &Env, events: Vec<Event>) -> Result<(), Fault> {
        let mut folds = self.folds.take().ok_or_else(lost)?;
        let folds = env
            .blocking(move || {
                for event in events {
                    if let Some(all) = &mut folds.all {
                        all.push(event.clone())?;
                    }
                    folds.last.push(event)?;
                }
                Ok::<_, Fault>(folds)
            })
            .await?;
        self.folds = Some(folds);
        Ok(())
    }
}

/// Finishes the folds.
pub(super) async fn end(
    env: &Env,
    collector: ChangeCollector,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(NetChanges, WindowHistory), Fault> {
    let times = match collector.times {
        Some(mut times) => {
            times.write(layer_writer).await?;
            times.written
        }
        None => Vec::new(),
    };
    let transactions = collector.transactions.unwrap_or_default();
    let transactions = transactions.finish(layer_writer).await?;
    let latest = collector.latest;
    let folds = collector.folds.ok_or_else(lost)?;
    let (folded, history) = env
        .blocking(move || {
            let history = folds.all.map(Fold::finish_history).transpose()?;
            Ok::<_, Fault>((folds.last.finish()?, history))
        })
        .await?;
    let rest = WindowHistory {
        history,
        times,
        transactions,
        unplanned: collector.unplanned.into_values().collect(),
        tallies: collector.tallies,
        keyless: collector.keyless,
        latest,
        last_commit: collector.last_commit,
    };
    Ok((folded, rest))
}

fn lost() -> Fault {
    Fault::internal("a fold is unusable after an error")
}

impl Times {
    fn add(&mut self, transaction: &Transaction) {
        let time = transaction.time.unwrap_or_default();
        if self.pending.is_empty() {
            self.first = transaction.commit;
            self.latest = time;
        }
        self.last = transaction.commit;
        self.latest = self.latest.max(time);
        self.pending.put_u64(transaction.commit.0);
        self.pending.put_u64(time.as_micros());
    }

    fn is_full(&self) -> bool {
        self.pending.len() >= TIMES_PER_OBJECT * COMMIT_TIME_BYTES
    }

    async fn write(&mut self, layer_writer: &mut dyn LayerWriter) -> Result<(), Fault> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let bytes: Bytes = self.pending.split().freeze();
        self.written.push(CommitTimes {
            object: layer_writer.catalog(bytes).await?,
            first: self.first,
            last: self.last,
            latest: self.latest,
        });
        Ok(())
    }
}

/// Writes the rows of a window. Returns their size in bytes.
pub(super) async fn write(
    env: &Env,
    part_size: u64,
    changes: WindowChanges,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let WindowChanges {
        folded,
        rest,
        replaced,
        carried,
        ..
    } = changes;
    let without_history: BTreeSet<Oid> = carried
        .into_keys()
        .chain(replaced.iter().copied())
        .collect();
    let replaced = Arc::new(replaced);
    // The fix-up has already removed the relations that are copied in full.
    let finals = EntryWriter::new(folded.rows(), EntryForm::Final, replaced);
    let finals = finals.write(env, part_size, layer_writer).await?;
    let mut bytes = finals.bytes;
    catalog.rows = finals.names;
    catalog.has_linked_rows = finals.has_linked_rows;
    catalog.count_changes(&finals.relations);
    catalog.commit_times = rest.times;
    catalog.transactions = rest.transactions;
    if let Some(history) = rest.history {
        let mut truncations: BTreeSet<_> = BTreeSet::new();
        for (relation, position) in history.truncations() {
            if !without_history.contains(&relation) {
                truncations.insert((relation, position));
            }
        }
        catalog.truncations = truncations.into_iter().collect();
        catalog.unplanned = rest.unplanned;
        let versions = EntryWriter::new(
            history.versions(),
            EntryForm::Version,
            Arc::new(without_history),
        );
        let versions = versions.write(env, part_size, layer_writer).await?;
        catalog.versions = versions.names;
        bytes += versions.bytes;
    }
    Ok(bytes)
}
