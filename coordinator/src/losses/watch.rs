//! Keeps the leader's list of the unconfirmed losses in the schedules' collections.

use holdfast_collection::CollectionStore;
use holdfast_types::{BackupTemplate, ErrorCode, Fault, LossAlarm};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::expiry::open_collection;
use crate::leader_term::LeaderTerm;

/// The pause between two rounds. A round reads only the collections that are new to this leader, or that
/// have an alarm, which somebody may confirm without the cluster.
const INTERVAL: Duration = Duration::from_secs(20);

/// The alarms of each collection that this leader has read.
#[derive(Debug, Default)]
pub(crate) struct LossAlarms(Mutex<BTreeMap<String, Vec<LossAlarm>>>);

impl LossAlarms {
    /// Returns `None` until the collection has been read.
    pub(crate) fn of(&self, collection: &str) -> Option<Vec<LossAlarm>> {
        self.0.lock().get(collection).cloned()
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
        self.0.lock().insert(collection.to_owned(), alarms);
        Ok(())
    }

    fn is_clear(&self, collection: &str) -> bool {
        self.0.lock().get(collection).is_some_and(Vec::is_empty)
    }
}

/// Starts the loss watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("loss watch", core, term, |core, term| async move {
        loop {
            let templates: BTreeMap<String, Arc<BackupTemplate>> = core.replica.read(|ledger| {
                let templates = ledger.schedules().map(|schedule| &schedule.template);
                let unclear =
                    templates.filter(|template| !term.losses.is_clear(&template.collection));
                unclear
                    .map(|template| (template.collection.clone(), template.clone()))
                    .collect()
            });
            for (collection, template) in templates {
                let reading = async {
                    term.losses
                        .refresh(&collection, &open_collection(&core, &template).await?)
                        .await
                };
                match core.bounded("reading the pins", Box::pin(reading)).await {
                    Err(fault) if fault.code != ErrorCode::NotFound => {
                        tracing::debug!(%fault, "the unconfirmed losses are not known yet");
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    })
}
