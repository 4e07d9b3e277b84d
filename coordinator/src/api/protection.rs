//! The latest time to which each source can be restored from this cluster's backups, and any known
//! gaps or damage.

use holdfast_ledger::{ComparedDatabase, Job, LayerRecord, Ledger};
use holdfast_node::ClusterKey;
use holdfast_proto::v1;
use holdfast_types::{Hlc, JobId, JobSpec, SourceName, Timestamp};
use std::collections::BTreeMap;

use super::follow_view::followed;
use super::view_context::ViewContext;
use crate::damage::{ChainRef, damaged_chains};
use crate::location::show_stores;
use crate::{moved_databases, submit};

/// The newest layer of each target, by the target's canonical form.
type NewestLayers<'a> = BTreeMap<String, &'a LayerRecord>;

/// A layer's chain, its end and its start.
type LayerKey<'a> = (ChainRef<'a>, Hlc, Option<Hlc>);

/// Returns all sources, each with the latest time to which it can be restored.
pub(super) fn sources(
    ledger: &Ledger,
    key: &ClusterKey,
    context: ViewContext<'_>,
) -> v1::ListSourcesResponse {
    let mut last_jobs: BTreeMap<&SourceName, BTreeMap<&str, JobId>> = BTreeMap::new();
    let mut newest: BTreeMap<&SourceName, NewestLayers<'_>> = BTreeMap::new();
    let mut stored: BTreeMap<&SourceName, u64> = BTreeMap::new();
    for layer in ledger.catalogue().iter() {
        *stored.entry(&layer.source).or_default() += layer.stored.0;
        let of_source = last_jobs.entry(&layer.source).or_default();
        of_source.insert(&layer.collection, layer.job);
        let of_source = newest.entry(&layer.source).or_default();
        let known = of_source.entry(layer.target.normal()).or_insert(layer);
        if is_newer_layer(layer, known) {
            *known = layer;
        }
    }
    let damaged = damaged_chains(ledger);
    let followers = followers(ledger);
    let moved = moved_databases::list(ledger);
    let lost = super::lost_commits::list_by_source(ledger);
    let view = |layer: &LayerRecord| {
        let job = ledger.job(layer.job);
        let incomplete = job.filter(|job| !job.problems().named.is_empty());
        let (chain, ..) = place(layer);
        v1::Protection {
            target: Some(submit::wire_target(&layer.target)),
            until: find_complete_until(ledger, layer).wall.to_string(),
            collection: layer.collection.clone(),
            incomplete_job: incomplete.map_or(0, |job| job.id().0),
            damaged_job: damaged.get(&chain).map_or(0, |job| job.0),
            log: followers
                .get(&(&layer.source, layer.target.normal()))
                .and_then(|job| collected_log(job, layer, context)),
            comparisons: view_comparisons(ledger, layer),
        }
    };
    let sources = ledger.sources().map(|source| {
        let layers = newest.get(&source.name).into_iter();
        let layers = layers.flat_map(BTreeMap::values);
        let collections = last_jobs.get(&source.name).into_iter().flatten();
        let collections =
            collections.map(|(address, job)| collection(ledger, key, &source.name, address, *job));
        v1::Source {
            collections: collections.collect(),
            moved: moved.get(&source.name).cloned().unwrap_or_default(),
            lost_commits: lost.get(&source.name).cloned().unwrap_or_default(),
            stored_bytes: stored.get(&source.name).copied().unwrap_or_default(),
            protection: layers.map(|layer| view(layer)).collect(),
            ..submit::source_view(source)
        }
    });
    v1::ListSourcesResponse {
        sources: sources.collect(),
        tells_protection: true,
        tells_databases: false,
    }
}

/// Returns the time until which a layer has every database. The layer's end is that of its last database.
pub(super) fn find_complete_until(ledger: &Ledger, layer: &LayerRecord) -> Hlc {
    // A compacted layer has the time of the last layer that it merged.
    let chain = ledger
        .catalogue()
        .chain(&layer.collection, &layer.path.full);
    let alike = chain.iter().filter(|other| other.end == layer.end);
    alike
        .filter_map(|other| other.complete_until)
        .min()
        .unwrap_or(layer.end)
}

/// Describes the comparisons of a chain's newest layer. They include the differences that the last
/// incremental of the chain before has found.
fn view_comparisons(ledger: &Ledger, newest: &LayerRecord) -> Vec<v1::DatabaseComparison> {
    let catalogue = ledger.catalogue();
    let chain = catalogue.chain(&newest.collection, &newest.path.full);
    let start = chain.first().map(|full| full.end.wall);
    let layers = catalogue.of_collection(&newest.collection);
    let of_source = layers.filter(|layer| layer.source == newest.source);
    let mut differed: Vec<_> = of_source.flat_map(|layer| &layer.comparisons).collect();
    differed
        .retain(|comparison| comparison.differed_at.is_some() && comparison.differed_at >= start);
    let show = |time: Option<Timestamp>| time.map_or_else(String::new, |time| time.to_string());
    let view = |compared: &ComparedDatabase| {
        let own = differed.iter();
        let own = own.filter(|comparison| {
            comparison.member == compared.member && comparison.database == compared.database
        });
        v1::DatabaseComparison {
            member: compared.member.to_string(),
            database: compared.database.clone(),
            equal_at: show(compared.equal_at),
            differed_at: show(own.filter_map(|comparison| comparison.differed_at).max()),
        }
    };
    newest.comparisons.iter().map(view).collect()
}

/// Returns the last time that a follow job's log has reached in all databases.
fn reached(job: &Job) -> Option<Timestamp> {
    job.followed().map(|(.., database)| database.until).min()
}

/// Returns the follow job that has come furthest, for each source and canonical target.
fn followers(ledger: &Ledger) -> BTreeMap<(&SourceName, String), &Job> {
    let mut found: BTreeMap<_, &Job> = BTreeMap::new();
    for job in ledger.jobs() {
        let spec: &JobSpec = job.spec();
        // The log expires with its chain.
        if let JobSpec::Follow(spec) = spec
            && !ledger
                .catalogue()
                .chain(&spec.collection, &spec.path.full)
                .is_empty()
        {
            let known = found
                .entry((&spec.source, spec.target.normal()))
                .or_insert(job);
            // The times of a chain before are later if the server's clock was set back.
            let has_taken_over = known.state().is_terminal()
                && !job.state().is_terminal()
                && job.followed().any(|(.., database)| database.end != 0);
            if has_taken_over || reached(job) >= reached(known) {
                *known = job;
            }
        }
    }
    found
}

/// Describes a follow job's log, unless the job has ended and the newest layer is as recent.
fn collected_log(
    job: &Job,
    newest: &LayerRecord,
    context: ViewContext<'_>,
) -> Option<v1::CollectedLog> {
    let JobSpec::Follow(spec) = job.spec().as_ref() else {
        return None;
    };
    let counts = !job.state().is_terminal() || reached(job) > Some(newest.end.wall);
    counts.then(|| v1::CollectedLog {
        job: job.id().0,
        collection: spec.collection.clone(),
        databases: followed(job, context),
    })
}

/// Names a collection's stores as a schedule of the source does, or else as its last job there did.
fn collection(
    ledger: &Ledger,
    key: &ClusterKey,
    source: &SourceName,
    address: &str,
    last_job: JobId,
) -> v1::SourceCollection {
    let mut templates = ledger.schedules().map(|schedule| &*schedule.template);
    let scheduled =
        templates.find(|template| template.source == *source && template.collection == address);
    let access = scheduled.map(|template| &template.access);
    let access = access.or_else(|| Some(ledger.job(last_job)?.spec().access()));
    let (first, more) = match access {
        Some(access) => show_stores(key, address, access),
        None => (address.to_owned(), Vec::new()),
    };
    v1::SourceCollection {
        address: address.to_owned(),
        stores: std::iter::once(first).chain(more).collect(),
    }
}

/// Returns whether `layer` is a newer backup of its target than `other`.
pub(super) fn is_newer_layer(layer: &LayerRecord, other: &LayerRecord) -> bool {
    is_newer(place(layer), place(other))
}

fn place(layer: &LayerRecord) -> LayerKey<'_> {
    let chain = (layer.collection.as_str(), layer.path.full.as_str());
    (chain, layer.end, layer.start)
}

fn is_newer(layer: LayerKey<'_>, other: LayerKey<'_>) -> bool {
    let ((collection, full), end, start) = layer;
    let ((other_collection, other_full), other_end, other_start) = other;
    if collection == other_collection && full != other_full {
        // The last incremental of a chain ends no earlier than the full that follows it.
        full > other_full
    } else {
        // Among layers with the same end, the one that starts last is the backup, and the others
        // are compactions.
        (end, start) > (other_end, other_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_is_newer_than_the_last_incremental_of_the_chain_before() {
        let at = |second: u64| Hlc::at(Timestamp::from_millis(second * 1000));
        let last = (("a", "2026/12/01-080000.00"), at(20), Some(at(10)));
        let full = (("a", "2026/12/02-080000.00"), at(19), None);
        let elsewhere = (("b", "2026/11/01-080000.00"), at(21), Some(at(1)));
        assert!(is_newer(full, last) && !is_newer(last, full));
        assert!(is_newer(elsewhere, full) && !is_newer(full, elsewhere));
    }
}
