//! Keeps the leader's [list of losses](super::alarms) current.

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use holdfast_types::{BackupTemplate, ErrorCode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::expiry::open_collection;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;

/// The pause between two rounds. A round reads only the collections that are new to this leader, or that
/// have an alarm, which somebody may confirm without the cluster.
const INTERVAL: Duration = Duration::from_secs(20);

/// How long a list of schedules waits for the alarms of collections that are new to the leader.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of collections that are read at once.
const AT_ONCE: usize = 16;

/// Starts the loss watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("loss watch", core, term, |core, term| async move {
        loop {
            let unclear = list_collections(&core, |collection| !term.losses.is_clear(collection));
            read_alarms(&core, &term, &unclear).await;
            tokio::time::sleep(choose_pause(INTERVAL)).await;
        }
    })
}

/// Reads the collections that are new to this leader, so that its first answer need not be "unknown".
pub(crate) async fn read_new_collections(core: &Core) {
    let Some(leader) = core.current_term.handle() else {
        return;
    };
    let term = &leader.term;
    let new = list_collections(core, |collection| !term.losses.was_tried(collection));
    // The watch goes on with those that take longer.
    let _ = tokio::time::timeout(FIRST_READ_TIMEOUT, read_alarms(core, term, &new)).await;
    for template in &new {
        term.losses.note_attempt(&template.collection);
    }
}

/// Returns one template for each selected collection of the schedules.
fn list_collections(core: &Core, is_selected: impl Fn(&str) -> bool) -> Vec<Arc<BackupTemplate>> {
    core.replica.read(|ledger| {
        let templates = ledger.schedules().map(|schedule| &schedule.template);
        let by_collection: BTreeMap<&str, &Arc<BackupTemplate>> = templates
            .filter(|template| is_selected(&template.collection))
            .map(|template| (template.collection.as_str(), template))
            .collect();
        by_collection.into_values().cloned().collect()
    })
}

async fn read_alarms(core: &Core, term: &LeaderTerm, templates: &[Arc<BackupTemplate>]) {
    let readings: Vec<BoxFuture<'_, ()>> = templates
        .iter()
        .map(|template| read_collection(core, term, template).boxed())
        .collect();
    stream::iter(readings)
        .buffer_unordered(AT_ONCE)
        .collect::<()>()
        .await;
}

async fn read_collection(core: &Core, term: &LeaderTerm, template: &BackupTemplate) {
    let collection = &template.collection;
    let reading = async {
        let store = open_collection(core, template).await?;
        term.losses.refresh(collection, &store).await
    };
    let is_unused = !core.has_backups_in(collection);
    match core.bounded("reading the pins", Box::pin(reading)).await {
        Ok(()) => {}
        // A collection that has had backups may only be unmounted.
        Err(fault) if fault.code == ErrorCode::NotFound && is_unused => {
            term.losses.note_absence(collection)
        }
        Err(fault) => {
            tracing::debug!(%fault, "the unconfirmed losses are not known yet");
            term.losses.note_attempt(collection);
        }
    }
}
