//! Follows a member that keeps its own history, by reading the row versions of each period.
//!
//! Positions in its log are microseconds of the member's clock. The hold stays at the newest layer,
//! and incrementals read the member as usual.

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_format::{Change, Entry, VersionBatch, encode_relations};
use holdfast_source::{
    Change as RowChange, LayerReader, LogFollower, LogRound, LogSink, ReadRequest, Row, Source,
};
use holdfast_types::{
    ErrorCode, Fault, Hlc, KeyRange, Position, Relation, Target, Timestamp, Window,
};
use std::sync::Arc;
use tokio::sync::watch;

use super::BaseLayer;
use crate::bounds::{CACHED_VERSION_BYTES, SOURCE_BATCH_DEADLINE};
use crate::task::logged::collected_rows::gaps;

/// Follows all databases of one member.
pub(super) struct VersionFollower {
    source: Arc<dyn Source>,
    target: Target,
    base: Arc<BaseLayer>,
    layers: watch::Receiver<Arc<BaseLayer>>,
    /// The last position that the previous round or the layer covers.
    after: Hlc,
    /// The previous round's description.
    description: Bytes,
    /// The bytes that were collected since the follower learned of the layer.
    collected: usize,
}

/// Returns the last position of the clock before a microsecond.
fn last_before(micros: u64) -> Hlc {
    Hlc {
        wall: Timestamp::from_micros(micros.saturating_sub(1)),
        logical: u32::MAX,
    }
}

fn into_entry(row: Row) -> Entry {
    Entry {
        key: row.key,
        position: row.position,
        change: match row.change {
            RowChange::Put(value) => Change::Put(value),
            RowChange::Delete => Change::Delete,
        },
    }
}

impl VersionFollower {
    /// Starts at the end of the collected log, or at the layer's end if no log continues it.
    pub(super) fn new(
        source: Arc<dyn Source>,
        target: Target,
        (base, layers): (Arc<BaseLayer>, watch::Receiver<Arc<BaseLayer>>),
        log_end: Option<u64>,
    ) -> Self {
        Self {
            source,
            target,
            after: log_end.map_or(base.end, last_before),
            base,
            layers,
            description: Bytes::new(),
            collected: 0,
        }
    }

    /// Returns the target's relations that exist at some point of a period, sorted by id.
    async fn describe(&self, after: Position, upto: Position) -> Result<Vec<Relation>, Fault> {
        // A name in the chain's target may not exist any more, so ask for everything.
        let source = &self.source;
        let all = &Target::Source;
        let mut relations = source.describe(all, upto).await?;
        relations.extend(source.dropped(all, after, upto).await?);
        relations.extend(source.describe_databases(all, Some(after), upto).await?);
        relations.retain(|relation| self.target.covers(&relation.name));
        relations.sort();
        relations.dedup_by_key(|relation| relation.id);
        Ok(relations)
    }

    /// Passes a table's versions up to a position to the sink. Returns the bytes written.
    async fn copy(
        &self,
        table: &Relation,
        upto: Position,
        sink: &mut dyn LogSink,
    ) -> Result<usize, Fault> {
        // The rows that a table was created with are left to the next layer, because they may be as
        // large as a layer.
        let after = table.created_at.max(self.after.into());
        let request = ReadRequest {
            relation: table.id,
            range: KeyRange::all(),
            window: Window {
                after: Some(after),
                upto,
                history: true,
            },
        };
        let late = |_| {
            let message = format!("no rows of {} arrived in time", table.name);
            Fault::new(ErrorCode::DeadlineExceeded, message)
        };
        let mut rows = self.source.read(request).await?;
        let mut written = 0;
        loop {
            let next = tokio::time::timeout(SOURCE_BATCH_DEADLINE, rows.try_next()).await;
            let Some(batch) = next.map_err(late)?? else {
                return Ok(written);
            };
            let batch = VersionBatch {
                relation: table.id,
                entries: batch.into_iter().map(into_entry).collect(),
            };
            let bytes = batch.encode()?;
            written += bytes.len();
            sink.write(bytes).await?;
        }
    }
}

#[async_trait]
impl LogFollower for VersionFollower {
    async fn rebase(&mut self, _: &dyn LayerReader) -> Result<(), Fault> {
        self.base = Arc::clone(&self.layers.borrow());
        self.collected = 0;
        Ok(())
    }

    async fn collect(&mut self, sink: &mut dyn LogSink) -> Result<LogRound, Fault> {
        // The member's clock is past the round's end, so no later commit can belong to the round.
        let least = self.after.max(self.base.end).wall.as_micros() + 1;
        let asked = Hlc::at(Timestamp::from_micros(least));
        let now = self.source.position(asked.into()).await?;
        let end = now.time().map_or(least, Timestamp::as_micros).max(least);
        let upto = last_before(end);

        let relations = self.describe(self.after.into(), upto.into()).await?;
        let mut written = 0;
        for table in relations
            .iter()
            .filter(|relation| !relation.name.is_database())
        {
            written += self.copy(table, upto.into(), sink).await?;
        }
        self.after = upto;
        self.collected = self.collected.saturating_add(written);

        let description = encode_relations(&relations)?;
        let previous = std::mem::replace(&mut self.description, description.clone());
        let gaps = gaps(&self.base.relations, &relations, upto.into());
        Ok(LogRound {
            spoilt_until: None,
            end,
            until: upto.wall,
            is_behind: false,
            is_quiet: written == 0 && previous == description,
            description,
            details: Bytes::new(),
            needs_layer: !gaps.is_empty() || self.collected > CACHED_VERSION_BYTES,
            gaps,
            dropped: Vec::new(),
            is_costly: false,
            is_hurried: false,
            is_idle: false,
            open_transaction: None,
            large_changes: Vec::new(),
        })
    }

    async fn confirm(&mut self, _: u64) -> Result<(), Fault> {
        Ok(())
    }
}
