//! Keeps a table's changed rows on disk between its spans, so that a worker reads those rows only once.

use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::TableReader;
use holdfast_source::LayerReader;
use holdfast_types::{Fault, JobId};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::OnceCell;

use crate::lock;
use crate::select::{SelectedDatabase, SelectedRelation};

/// The number of idle relations whose changed rows stay cached on disk for their next span.
const KEPT_RELATIONS: usize = 4;

/// A job, the index of a database in it, and a relation.
type RelationKey = (JobId, u32, Oid);

/// A relation with its changes, which are read once.
type CachedChanges = Arc<OnceCell<Arc<TableReader>>>;

/// Opens the readers of tables, and keeps the readers that have changed rows.
#[derive(Debug)]
pub(crate) struct TableCache {
    /// The cached changes, most recent last.
    changed: Mutex<Vec<(RelationKey, CachedChanges)>>,
    scratch_dirs: Arc<ScratchDirs>,
}

impl TableCache {
    pub(crate) fn new(scratch_dirs: Arc<ScratchDirs>) -> Self {
        Self {
            changed: Mutex::default(),
            scratch_dirs,
        }
    }

    /// Drops a job's cached changes.
    pub(crate) fn forget(&self, job: JobId) {
        lock(&self.changed).retain(|((owner, ..), _)| *owner != job);
    }

    /// Returns the reader of a relation. Its changed rows are read once for all its spans.
    pub(crate) async fn open(
        &self,
        job: JobId,
        selected: &SelectedDatabase,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<TableReader>, Fault> {
        let open = || {
            TableReader::open(
                &selected.state,
                relation,
                None,
                &self.scratch_dirs,
                layer_reader,
            )
        };
        if !selected.state.has_changes(relation) {
            return open().await;
        }
        let key = (job, selected.number, relation.layout.oid);
        let cell = {
            let mut kept = lock(&self.changed);
            let place = kept.iter().position(|(of, _)| *of == key);
            let cell = place.map_or_else(CachedChanges::default, |place| kept.remove(place).1);
            forget_idle(&mut kept);
            kept.push((key, Arc::clone(&cell)));
            cell
        };
        cell.get_or_try_init(open).await.cloned()
    }
}

/// Evicts idle entries except the most recent ones. Entries in use count as most recent, because
/// many small tables may pass between two spans of a large table.
fn forget_idle(kept: &mut Vec<(RelationKey, CachedChanges)>) {
    let (used, mut idle): (Vec<_>, Vec<_>) =
        kept.drain(..).partition(|(_, changed)| is_used(changed));
    let surplus = idle.len().saturating_sub(KEPT_RELATIONS);
    kept.extend(idle.drain(surplus..).chain(used));
}

/// Whether a span is reading or building this entry.
fn is_used(kept: &CachedChanges) -> bool {
    let is_read = |changed: &Arc<TableReader>| Arc::strong_count(changed) > 1;
    Arc::strong_count(kept) > 1 || kept.get().is_some_and(is_read)
}

#[cfg(test)]
mod tests {
    use super::{CachedChanges, JobId, KEPT_RELATIONS, Oid, RelationKey, forget_idle};
    use std::sync::Arc;

    #[test]
    fn what_a_span_reads_outlasts_many_small_tables() {
        let large = CachedChanges::default();
        let place = |relation| -> RelationKey { (JobId(1), 0, Oid(relation)) };
        let mut kept = vec![(place(0), Arc::clone(&large))];
        for small in 1..20 {
            forget_idle(&mut kept);
            kept.push((place(small), CachedChanges::default()));
        }
        assert!(kept.iter().any(|((.., relation), _)| *relation == Oid(0)));
        // The large table's next span may come a little later.
        drop(large);
        forget_idle(&mut kept);
        let relations: Vec<u32> = kept.iter().map(|((.., relation), _)| relation.0).collect();
        assert_eq!(relations, [17, 18, 0, 19]);
        assert_eq!(relations.len(), KEPT_RELATIONS);
    }
}
