//! Restores a source that is read by versions to a point in its collected log.
//!
//! The log becomes one more input of each span's merge. It covers the relations of the newest layer
//! that still exist at the restore point. The others are refused by name.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use holdfast_format::{Entry, MemberPlan, VersionBatch, decode_relations};
use holdfast_source::LogReader;
use holdfast_types::{
    ALL_DATABASES, AsOf, ErrorCode, Fault, Hlc, KeyRange, LogGap, MemberName, Position, Relation,
    RelationId, RestoreSpec, SegmentId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

use super::log_reader::MemberLog;
use crate::bounds::CACHED_VERSION_BYTES;
use crate::task::context::TaskContext;
use crate::task::layers::JobLayers;

/// The memory that a row needs beside its key and value, in bytes.
const ROW_OVERHEAD: usize = 160;

/// The number of objects that a refusal names.
const MAX_NAMED: usize = 20;

/// The last version of each changed row.
type ChangedRows = BTreeMap<(RelationId, Bytes), Entry>;

/// Caches the changed rows of a restore's members. `None` means that they do not fit.
#[derive(Debug, Default)]
pub(crate) struct ChangedRowCache(Mutex<BTreeMap<MemberName, Option<Arc<ChangedRows>>>>);

/// Compares a layer's relations with those of a later description that exist at a position. Returns
/// the name of each that only one side has, and the reason.
pub(crate) fn gaps(base: &[Relation], later: &[Relation], at: Position) -> Vec<(String, String)> {
    let exists = |relation: &&Relation| {
        relation.created_at <= at && relation.dropped_at.is_none_or(|end| end > at)
    };
    let then: BTreeSet<RelationId> = base.iter().map(|relation| relation.id).collect();
    let now: BTreeSet<RelationId> = later
        .iter()
        .filter(exists)
        .map(|relation| relation.id)
        .collect();
    let dropped = base.iter().filter(|relation| !now.contains(&relation.id));
    let created = later
        .iter()
        .filter(exists)
        .filter(|relation| !then.contains(&relation.id));
    let dropped = dropped.map(|relation| (relation, LogGap::DROPPED));
    let created = created.map(|relation| (relation, LogGap::NEW));
    dropped
        .chain(created)
        .map(|(relation, reason)| (relation.name.to_string(), reason.to_owned()))
        .collect()
}

/// One member's log between a restore's newest layer and its restore point.
pub(in crate::task) struct CollectedRows<'a> {
    spec: &'a RestoreSpec,
    layers: &'a JobLayers,
    plan: &'a MemberPlan,
    log: MemberLog,
    /// The end of the newest layer.
    after: Hlc,
    /// The segment that contains the restore point.
    last: SegmentId,
}

impl<'a> CollectedRows<'a> {
    /// Returns `None` if the restore does not use the log.
    pub(in crate::task) fn of(
        context: &TaskContext,
        spec: &'a RestoreSpec,
        layers: &'a JobLayers,
        plan: &'a MemberPlan,
    ) -> Result<Option<Self>, Fault> {
        let (Some(point), Some(newest)) = (&layers.log_point, layers.layers.last()) else {
            return Ok(None);
        };
        let own = point.segments.iter().find(|(name, ..)| *name == plan.name);
        let Some((_, database, last)) = own else {
            let message = format!("the restore has no segment of member {}", plan.name);
            return Err(Fault::internal(message));
        };
        let log = MemberLog {
            listed: None,
            store: layers.store.clone(),
            layer: newest.manifest.path.clone(),
            member: plan.index,
            last: BTreeMap::from([(*database, *last)]),
            points: BTreeMap::new(),
            gate: context.shared.gate.clone(),
            activity: context.activity.clone(),
        };
        Ok(Some(Self {
            spec,
            layers,
            plan,
            log,
            after: newest.manifest.end,
            last: *last,
        }))
    }

    /// Checks that the log covers everything that the restore asks for.
    pub(in crate::task) async fn check(&self) -> Result<(), Fault> {
        let (description, _) = self.log.description(ALL_DATABASES.0, self.last).await?;
        let mut later = decode_relations(&description)?;
        let patterns = || {
            self.layers
                .log_point
                .iter()
                .flat_map(|point| &point.patterns)
        };
        later.retain(|relation| {
            self.spec.target.covers(&relation.name)
                || patterns().any(|name| name.covers(&relation.name))
        });
        let base = self.plan.relations.iter().map(|held| held.relation.clone());
        let gaps = gaps(&base.collect::<Vec<_>>(), &later, self.spec.as_of);
        if gaps.is_empty() {
            return Ok(());
        }
        let named = gaps.iter().take(MAX_NAMED);
        let mut names: Vec<String> = named.map(|(name, why)| format!("{name} ({why})")).collect();
        if gaps.len() > MAX_NAMED {
            names.push(format!("{} more", gaps.len() - MAX_NAMED));
        }
        let message = format!(
            "the collected log of member {} cannot restore these objects as of {}: {}",
            self.plan.name,
            AsOf::from(self.spec.as_of),
            names.join(", ")
        );
        Err(Fault::new(ErrorCode::NotCovered, message).hint(
            "restore an earlier time or the end of a backup, or restore other tables by name",
        ))
    }

    /// Returns the last version of each row of a span that changed after the newest layer, sorted
    /// by key.
    pub(in crate::task) async fn of_span(
        &self,
        relation: RelationId,
        range: &KeyRange,
    ) -> Result<Vec<Entry>, Fault> {
        let is_wanted = |id: RelationId, key: &Bytes| id == relation && range.contains(key);
        let Some(all) = self.cached().await? else {
            let rows = self.fold(is_wanted, usize::MAX).await?;
            return Ok(rows.unwrap_or_default().into_values().collect());
        };
        let from = all.range((relation, range.start.clone())..);
        let rows = from.take_while(|((id, key), _)| is_wanted(*id, key));
        Ok(rows.map(|(_, entry)| entry.clone()).collect())
    }

    /// Returns the changed rows of all relations to restore, unless they do not fit in the cache.
    async fn cached(&self) -> Result<Option<Arc<ChangedRows>>, Fault> {
        let mut cache = self.layers.changed_rows.0.lock().await;
        if let Some(known) = cache.get(&self.plan.name) {
            return Ok(known.clone());
        }
        let ids = self.plan.relations.iter().map(|held| held.relation.id);
        let ids: BTreeSet<RelationId> = ids.collect();
        let rows = self.fold(|id, _| ids.contains(&id), CACHED_VERSION_BYTES);
        let rows = rows.await?.map(Arc::new);
        cache.insert(self.plan.name.clone(), rows.clone());
        Ok(rows)
    }

    /// Reads the log, and keeps the wanted rows. Returns `None` if they exceed `most` bytes.
    async fn fold(
        &self,
        is_wanted: impl Fn(RelationId, &Bytes) -> bool,
        most: usize,
    ) -> Result<Option<ChangedRows>, Fault> {
        let start = self.after.wall.as_micros();
        let segments = self.log.segments(ALL_DATABASES.0, 0, start).await?;
        if segments
            .last()
            .is_none_or(|segment| segment.end < self.last.end)
        {
            return Err(incomplete("a segment is missing"));
        }
        let mut chunks = self.log.changes(ALL_DATABASES.0, segments);
        let mut buffer = BytesMut::new();
        let mut rows = ChangedRows::new();
        let mut bytes = 0;
        let size = |entry: &Entry| {
            ROW_OVERHEAD + entry.key.len() + entry.change.value().map_or(0, Bytes::len)
        };
        // An older version could bring back a row that the layer no longer has.
        let is_inside = |at: Position| Position::from(self.after) < at && at <= self.spec.as_of;
        while let Some(chunk) = chunks.try_next().await? {
            buffer.extend_from_slice(&chunk);
            while let Some(batch) = VersionBatch::take(&mut buffer)? {
                for entry in batch.entries {
                    let key = (batch.relation, entry.key.clone());
                    let is_newest = rows
                        .get(&key)
                        .is_none_or(|known| known.position < entry.position);
                    if is_newest && is_inside(entry.position) && is_wanted(key.0, &key.1) {
                        bytes += size(&entry);
                        bytes -= rows.insert(key, entry).as_ref().map_or(0, size);
                    }
                }
            }
            if bytes > most {
                return Ok(None);
            }
        }
        if buffer.is_empty() {
            Ok(Some(rows))
        } else {
            Err(incomplete("it ends inside a batch"))
        }
    }
}

fn incomplete(why: &str) -> Fault {
    let message = format!("the collected log is incomplete: {why}");
    Fault::corrupted(message).hint("restore the end of a backup")
}

#[cfg(test)]
mod tests {
    use holdfast_types::Timestamp;

    use super::*;

    fn at(micros: u64) -> Position {
        Hlc::at(Timestamp::from_micros(micros)).into()
    }

    fn table(id: u64, created: u64, dropped: Option<u64>) -> Relation {
        Relation {
            id: RelationId(id),
            name: format!("bank.t{id}").parse().expect("a name"),
            created_at: at(created),
            dropped_at: dropped.map(at),
            definition: Vec::new(),
        }
    }

    #[test]
    fn a_gap_begins_exactly_when_a_table_is_created_or_dropped() {
        let base = [table(1, 1, None), table(2, 1, None)];
        let later = [
            table(1, 1, None),
            table(2, 1, Some(30)),
            table(3, 10, Some(20)),
        ];
        let names = |micros| -> Vec<String> {
            let gaps = gaps(&base, &later, at(micros));
            gaps.into_iter().map(|(name, _)| name).collect()
        };
        assert!(names(9).is_empty());
        assert_eq!(names(10), ["bank.t3"]);
        assert!(names(20).is_empty() && names(29).is_empty());
        assert_eq!(names(30), ["bank.t2"]);
    }
}
