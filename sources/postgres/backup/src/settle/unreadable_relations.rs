//! Remembers the relations that cannot be read, so that the layer can leave them out.

use holdfast_postgres_server::layout::Oid;
use parking_lot::Mutex;
use std::collections::BTreeMap;

use crate::unreadable_objects::UnreadRelation;

/// The relations whose reads have failed. Concurrent copies share this value.
pub(super) struct UnreadableRelations(Mutex<ReadFailures>);

struct ReadFailures {
    /// The relations that cannot be read under the current snapshot.
    current: BTreeMap<Oid, UnreadRelation>,
    /// The approximate page at which each relation has failed before. The next copy starts at that
    /// page, so that a lasting error shows at once.
    bad_pages: BTreeMap<Oid, u32>,
}

impl UnreadableRelations {
    pub(super) fn new(bad_pages: BTreeMap<Oid, u32>) -> Self {
        Self(Mutex::new(ReadFailures {
            current: BTreeMap::new(),
            bad_pages,
        }))
    }

    /// Records a failure under the current snapshot. Only the first failure of a relation is kept.
    pub(super) fn add(&self, relation: UnreadRelation) {
        let mut failures = self.0.lock();
        failures
            .current
            .entry(relation.layout.oid)
            .or_insert(relation);
    }

    /// Whether a relation has failed under the current snapshot.
    pub(super) fn contains(&self, relation: Oid) -> bool {
        self.0.lock().current.contains_key(&relation)
    }

    /// Removes and returns the failures under the current snapshot.
    pub(super) fn take_current(&self) -> Vec<UnreadRelation> {
        let current = std::mem::take(&mut self.0.lock().current);
        current.into_values().collect()
    }

    pub(super) fn forget_current(&self) {
        self.0.lock().current.clear();
    }

    /// Keeps only the pages of the current failures, because the next snapshot tries those relations again.
    pub(super) fn prepare_retry(&self) {
        let failed = self.take_current().into_iter();
        self.add_bad_pages(
            failed.filter_map(|relation| Some((relation.layout.oid, relation.page?))),
        );
    }

    pub(super) fn add_bad_pages(&self, pages: impl IntoIterator<Item = (Oid, u32)>) {
        self.0.lock().bad_pages.extend(pages);
    }

    pub(super) fn find_bad_page(&self, relation: Oid) -> Option<u32> {
        self.0.lock().bad_pages.get(&relation).copied()
    }
}
