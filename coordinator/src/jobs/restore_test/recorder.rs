//! The test recorder stores a record of each restore test in the tested collection.
//!
//! The ledger does not know which records are stored. Their names follow from the ledger, so a new
//! leader lists the collection and adds only what is missing.

use futures::future::join_all;
use holdfast_collection::{CollectionStore, TestRecordName};
use holdfast_ledger::Ledger;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::records::{DueRecord, list_records};
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::location::Collection;
use crate::pauses::choose_pause;
use crate::stored_location::written;

/// The interval between two looks for a new result.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between two rounds without a new result. They repeat failed writes, and find the
/// tests that ended after their schedule was removed.
const ROUND_INTERVAL: Duration = Duration::from_secs(15);

/// The records that this leader has seen in their collections.
type StoredRecords = BTreeSet<(String, TestRecordName)>;

/// Starts the test recorder of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("test recorder", core, term, |core, _| async move {
        let mut stored = StoredRecords::new();
        let mut failing = BTreeSet::new();
        let mut known_ends = Vec::new();
        let mut next_round = Duration::ZERO;
        loop {
            let ends = core.replica.read(list_last_ends);
            if ends != known_ends || core.env.clock.monotonic() >= next_round {
                known_ends = ends;
                stored = Box::pin(store_missing(&core, &stored, &mut failing)).await;
                next_round = core.env.clock.monotonic() + choose_pause(ROUND_INTERVAL);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn list_last_ends(ledger: &Ledger) -> Vec<Timestamp> {
    let results = ledger.restore_tests().filter_map(|test| test.last.as_ref());
    results.map(|result| result.finished_at).collect()
}

/// Stores the records that are not known to be stored. Returns those that are stored now.
/// `failing` has the collections whose error is in the log already.
async fn store_missing(
    core: &Core,
    before: &StoredRecords,
    failing: &mut BTreeSet<String>,
) -> StoredRecords {
    let mut stored = StoredRecords::new();
    let mut missing: BTreeMap<String, Vec<DueRecord>> = BTreeMap::new();
    for due in core.replica.read(list_records) {
        let key = (due.collection.clone(), due.record.name());
        if before.contains(&key) {
            stored.insert(key);
        } else {
            missing.entry(key.0).or_default().push(due);
        }
    }
    let writes = missing
        .values()
        .map(|records| store_in_collection(core, records));
    let outcomes = join_all(writes).await;
    for ((collection, records), outcome) in missing.iter().zip(outcomes) {
        match outcome {
            Ok(()) => {
                failing.remove(collection);
                let names = records.iter().map(|due| due.record.name());
                stored.extend(names.map(|name| (collection.clone(), name)));
            }
            Err(fault) => {
                let is_new = failing.insert(collection.clone());
                if is_new {
                    tracing::warn!(%collection, %fault, "cannot record a restore test yet, retrying");
                }
            }
        }
    }
    stored
}

/// Stores the records that one collection still lacks, without waiting for the leader's next round.
pub(crate) async fn complete_records(core: &Core, collection: &str) -> Result<(), Fault> {
    let mut records = core.replica.read(list_records);
    records.retain(|due| due.collection == collection);
    store_in_collection(core, &records).await
}

/// Stores records that all belong into one collection.
async fn store_in_collection(core: &Core, records: &[DueRecord]) -> Result<(), Fault> {
    let Some(last) = records.last() else {
        return Ok(());
    };
    let store = open_collection(core, last).await?.only_while_mounted(None);
    let what = format!("recording a restore test in {}", store.uri());
    let present = core.bounded(&what, store.list_test_records()).await?;
    for due in records {
        let name = due.record.name();
        if !present.iter().any(|other| other.is_same_test(&name)) {
            core.bounded(&what, store.put_test_record(&due.record))
                .await?;
        }
    }
    Ok(())
}

/// Opens a record's collection, but never creates it. The credentials of a schedule come first,
/// because they may be newer than those of a test's job.
async fn open_collection(core: &Core, due: &DueRecord) -> Result<CollectionStore, Fault> {
    let current = core.replica.read(|ledger| {
        let mut templates = ledger.schedules().map(|schedule| &schedule.template);
        let template = templates.find(|template| template.collection == due.collection)?;
        Some(template.access.clone())
    });
    let access = current.as_ref().unwrap_or(&due.access);
    let (first, more) = written(&core.config.cluster_key, &due.collection, access)?;
    let collection = Collection::to_read(core, &first, &more)?;
    core.open_existing(&collection).await
}
