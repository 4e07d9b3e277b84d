//! The leader's list of the unconfirmed losses in the schedules' collections.

use holdfast_collection::CollectionStore;
use holdfast_types::{Fault, LossAlarm};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The alarms of each collection that this leader has tried to read. `None` until that succeeds.
#[derive(Debug, Default)]
pub(crate) struct LossAlarms(Mutex<BTreeMap<String, Option<Vec<LossAlarm>>>>);

impl LossAlarms {
    /// Returns `None` until the collection has been read.
    pub(crate) fn of(&self, collection: &str) -> Option<Vec<LossAlarm>> {
        self.0.lock().get(collection).cloned().flatten()
    }

    /// Reads a collection's alarms again.
    pub(crate) async fn refresh(
        &self,
        collection: &str,
        store: &CollectionStore,
    ) -> Result<(), Fault> {
        let alarms = store
            .loss_alarms()
            .await?
            .into_iter()
            .map(|(_, alarm)| alarm)
            .collect();
        self.0.lock().insert(collection.to_owned(), Some(alarms));
        Ok(())
    }

    pub(super) fn is_clear(&self, collection: &str) -> bool {
        self.of(collection).is_some_and(|alarms| alarms.is_empty())
    }

    pub(super) fn was_tried(&self, collection: &str) -> bool {
        self.0.lock().contains_key(collection)
    }

    pub(super) fn note_attempt(&self, collection: &str) {
        self.0.lock().entry(collection.to_owned()).or_default();
    }

    /// A collection that does not exist yet has no alarms, unless a backup has just raised one.
    pub(super) fn note_absence(&self, collection: &str) {
        let mut collections = self.0.lock();
        let alarms = collections.entry(collection.to_owned()).or_default();
        alarms.get_or_insert_default();
    }
}
