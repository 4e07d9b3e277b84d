//! Reads the changes of some tables in commit order, from the log or from a layer's history.
//!
//! A *line* is one change of one row, as logical decoding has printed it.

use futures::TryStreamExt;
use holdfast_postgres_layer::rows::{read_version_row, relation_range};
use holdfast_postgres_log::changes::{
    ALWAYS, BoundTable, ChangePosition, ChangeStream, Event, NeededValues, RowChange, Transaction,
    Truncation,
};
use holdfast_postgres_log::fold::{Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_state::new_fold;
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::ops::Range;
use std::sync::Arc;

use crate::windows::{DatabaseHistory, HistoryWindow};

/// The limits of the events that are passed to the sink's thread at once.
const BATCH_EVENTS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// Takes changes, off the event loop.
pub trait ChangeSink: Send + 'static {
    /// [`Event::Reshaped`] says that changes of a table are missing.
    fn take(&mut self, event: Event) -> Result<(), Fault>;
}

/// Which values are read from a change whose columns differ from the table's layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reshaped {
    Nothing,
    Key,
    /// The key, and the columns that have kept their names.
    NamedColumns,
}

/// Says whether a transaction is wanted. One from a layer's history has neither a time nor a number.
pub type CommitTest<'a> = &'a (dyn Fn(&Transaction) -> bool + Sync);

/// The changes to read in a window.
pub struct LineRequest<'a> {
    pub layouts: Vec<Arc<Layout>>,
    /// Further tables, whose names or columns DDL has changed within the window. Only the log can be read for
    /// these tables.
    pub bound: Vec<BoundTable>,
    pub commits: Range<WalPosition>,
    pub is_wanted: CommitTest<'a>,
    pub reshaped: Reshaped,
}

impl DatabaseHistory<'_> {
    pub async fn read_lines<S: ChangeSink>(
        &self,
        window: &HistoryWindow,
        request: &LineRequest<'_>,
        sink: S,
    ) -> Result<S, Fault> {
        match &window.segments {
            Some(segments) => Box::pin(self.read_segments(window, segments, request, sink)).await,
            None => Box::pin(self.read_versions(window.place + 1, request, sink)).await,
        }
    }

    async fn read_segments<S: ChangeSink>(
        &self,
        window: &HistoryWindow,
        segments: &[SegmentId],
        request: &LineRequest<'_>,
        mut sink: S,
    ) -> Result<S, Fault> {
        let commits = &request.commits;
        let has_some = |id: &&SegmentId| commits.start.0 < id.end && id.start < commits.end.0;
        let segments = segments.iter().filter(has_some).copied().collect();
        let stored = self.chain.log.changes(self.id, segments);
        let mut layouts = Vec::new();
        let mut bound = request.bound.clone();
        for layout in &request.layouts {
            match self.follow_layer(window, layout.oid, ALWAYS.end) {
                Some(own) if request.reshaped != Reshaped::Nothing => {
                    bound.push(own.bind(Layout::clone(layout), NeededValues::Key));
                }
                _ => layouts.push(Arc::clone(layout)),
            }
        }
        let mut stream =
            ChangeStream::of_segments(stored, commits.clone(), Timestamp::MAX, layouts);
        stream.bind(bound);
        match request.reshaped {
            Reshaped::Nothing => {}
            Reshaped::Key => stream.keep_keys(),
            Reshaped::NamedColumns => stream.keep_named_columns(),
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut is_wanted = false;
        while let Some(event) = stream.next().await? {
            match &event {
                Event::Begin(transaction) => is_wanted = (request.is_wanted)(transaction),
                Event::Commit(_) => {}
                Event::Reshaped { .. } if request.reshaped != Reshaped::Nothing => {}
                _ if !is_wanted => {}
                _ => {
                    bytes += event.logical_len();
                    batch.push(event);
                }
            }
            if batch.len() >= BATCH_EVENTS || bytes >= BATCH_BYTES {
                sink = self.pass(std::mem::take(&mut batch), sink).await?;
                bytes = 0;
            }
        }
        batch.extend(stream.keyless().map(|relation| Event::Reshaped {
            relation,
            position: ChangePosition::start_of(commits.start),
        }));
        self.pass(batch, sink).await
    }

    async fn pass<S: ChangeSink>(&self, events: Vec<Event>, mut sink: S) -> Result<S, Fault> {
        let passing = move || {
            for event in events {
                sink.take(event)?;
            }
            Ok(sink)
        };
        self.chain.scratch_dirs.env().blocking(passing).await
    }

    /// Reads the changes in a layer's history. The layer stores them by key, so they must first be sorted by
    /// position.
    async fn read_versions<S: ChangeSink>(
        &self,
        place: usize,
        request: &LineRequest<'_>,
        sink: S,
    ) -> Result<S, Fault> {
        let layer = &self.layers[place];
        let is_wanted = |commit: WalPosition| {
            let transaction = Transaction {
                commit,
                time: None,
                xid: 0,
            };
            request.commits.contains(&commit) && (request.is_wanted)(&transaction)
        };
        let scratch = self.chain.scratch_dirs.take().await?;
        let mut fold = scratch
            .blocking(|scratch| new_fold(&scratch, KeepVersions::Last, "order"))
            .await?;
        let mut truncations = Vec::new();
        for layout in &request.layouts {
            let entry = layer.relation(layout.oid);
            if entry.is_none_or(|entry| !entry.layout.same_form(layout)) {
                continue;
            }
            let own = layer.catalog.truncations.iter();
            truncations.extend(own.filter(|(oid, at)| *oid == layout.oid && is_wanted(at.commit)));
            let names = &layer.catalog.versions;
            let mut batches =
                self.chain
                    .layer_reader
                    .rows(layer.layer, names, relation_range(layout.oid));
            while let Some(batch) = batches.try_next().await? {
                let entries = batch.iter().map(|row| read_version_row(row, layout));
                let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
                entries.retain(|entry| is_wanted(entry.version.position.commit));
                let adding = move |_| {
                    for entry in entries {
                        fold.put(key_by_position(entry)?)?;
                    }
                    Ok(fold)
                };
                fold = scratch.blocking(adding).await?;
            }
        }
        scratch
            .blocking(move |_| pass_versions(fold, truncations, sink))
            .await
    }
}

/// Keys a version by its position. The deletion of an old key precedes the row under the new one.
fn key_by_position(FoldEntry { version, op }: FoldEntry) -> Result<FoldEntry, Fault> {
    let position = version.position;
    let key = Key::join(&[
        Some(&position.commit.0.to_be_bytes()),
        Some(&position.ordinal.to_be_bytes()),
        Some(&[u8::from(op != Op::Delete)]),
        Some(&version.relation.0.to_be_bytes()),
        Some(version.key.bytes()),
    ])?;
    let version = Version {
        relation: Oid(0),
        key,
        position,
    };
    Ok(FoldEntry { version, op })
}

/// Undoes [`key_by_position`].
fn read_change(FoldEntry { version, op }: FoldEntry) -> Result<RowChange, Fault> {
    let mut parts = version.key.parts().skip(3);
    let relation = parts.next().and_then(<[u8]>::first_chunk);
    let (relation, key) = relation
        .zip(parts.next())
        .ok_or_else(|| Fault::internal("a sorted version has no key"))?;
    Ok(RowChange {
        relation: Oid(u32::from_be_bytes(*relation)),
        position: version.position,
        key: Key::from_own(version.key.bytes().slice_ref(key)),
        old_key: None,
        new: match op {
            Op::Put { row, .. } => Some(row),
            Op::Delete => None,
        },
    })
}

/// Passes the sorted versions and the truncations to the sink, in commit order. Blocking.
fn pass_versions<S: ChangeSink>(
    fold: Fold,
    mut truncations: Vec<(Oid, ChangePosition)>,
    mut sink: S,
) -> Result<S, Fault> {
    truncations.sort_by_key(|(_, position)| std::cmp::Reverse(*position));
    let mut versions = fold.finish()?.rows();
    let mut read = || versions.next_entry()?.map(read_change).transpose();
    let mut next = read()?;
    loop {
        let is_due = |(_, at): &mut (_, ChangePosition)| {
            next.as_ref().is_none_or(|change| *at < change.position)
        };
        if let Some((relation, position)) = truncations.pop_if(is_due) {
            sink.take(Event::Truncate(Truncation {
                relations: vec![relation],
                position,
                xid: 0,
                restart_identity: false,
            }))?;
            continue;
        }
        let Some(mut change) = std::mem::replace(&mut next, read()?) else {
            return Ok(sink);
        };
        if let Some(moved) = next.take_if(|following| following.position == change.position) {
            change = RowChange {
                old_key: Some(change.key),
                ..moved
            };
            next = read()?;
        }
        sink.take(Event::Row(change))?;
    }
}
