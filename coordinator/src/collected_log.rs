//! Lists a chain's collected log. It reads only the collection, so it works without the cluster that
//! wrote the log.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::{DatabaseRun, Manifest};
use holdfast_types::{Fault, MemberName, RelationId, Timestamp};

/// The number of databases that are listed at once.
const AT_ONCE: usize = 8;

/// Lists the log after a layer for the databases that `is_wanted` selects. A log of all databases
/// has no name there. With `until`, it may stop at the first segment that reaches this time.
pub(crate) async fn runs_after(
    store: &CollectionStore,
    layer: &Manifest,
    is_wanted: impl Fn(&MemberName, Option<&str>) -> bool,
    until: Option<Timestamp>,
) -> Result<Vec<DatabaseRun>, Fault> {
    let mut listings = Vec::new();
    for (index, member) in (0u16..).zip(&layer.members) {
        let Some((start, logs)) = layer.logs_of(member) else {
            continue;
        };
        for (database, name) in logs {
            if !is_wanted(&member.name, layer.kind.is_logged().then_some(name)) {
                continue;
            }
            listings.push(async move {
                let log = store.log(&layer.path, index, database).await?;
                list_run(&log, layer, &member.name, database, name, start, until).await
            });
        }
    }
    stream::iter(listings).buffered(AT_ONCE).try_collect().await
}

async fn list_run(
    log: &DatabaseLog,
    layer: &Manifest,
    member: &MemberName,
    database: RelationId,
    name: &str,
    start: u64,
    until: Option<Timestamp>,
) -> Result<DatabaseRun, Fault> {
    let run_of = |listed| DatabaseRun::new(member.clone(), database, name, start, listed);
    let mut run = run_of(log.list_from(start, until).await?);
    if let Some(later) = run.unreachable_until() {
        // A listing that races with the follower can miss a segment and see the next one.
        let mut listed = log.list_from(start, until).await?;
        listed.retain(|id| id.until <= later);
        run = run_of(listed);
    }
    if let (Some(last), None) = (run.segments.last(), until) {
        run.follows_layer = last.until > layer.ended_by().wall
            || last.until > layer.history_until().wall
                && log.segment(last).await?.gaps.base >= layer.end;
    }
    Ok(run)
}

/// Returns the latest position that all of a member's runs reach.
pub(crate) fn reached_position(member: &MemberName, runs: &[DatabaseRun]) -> Option<u64> {
    let own = runs.iter().filter(|run| run.member == *member);
    own.map(|run| run.segments.last().map(|last| last.end))
        .min()?
}
