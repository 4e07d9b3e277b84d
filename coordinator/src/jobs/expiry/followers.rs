//! Finds the chains that are followed, by whichever cluster or command.

use holdfast_collection::CollectionStore;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use crate::core::Core;

/// Returns the followed chains of a collection, each with a description of its follower.
pub(crate) async fn find_followers(
    core: &Core,
    store: &CollectionStore,
) -> Result<BTreeMap<String, String>, Fault> {
    let mut marks = store.list_follower_marks().await?;
    let now = core.env.clock.now();
    core.replica.read(|ledger| {
        // A mark that a job of this cluster wrote no longer counts once the job has ended.
        let has_ended = |job| {
            ledger
                .job(job)
                .is_some_and(|record| record.state().is_terminal())
        };
        marks.retain(|mark| mark.until > now && !has_ended(mark.job));
    });
    marks.sort_by_key(|mark| mark.until);
    let described = marks.into_iter().map(|mark| {
        let text = format!(
            "job {} follows its log; stop that job, or if it was killed, wait until {}",
            mark.job, mark.until
        );
        (mark.full, text)
    });
    Ok(described.collect())
}
