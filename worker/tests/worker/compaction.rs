//! Tests of workers merging layers into one.

use futures::TryStreamExt;
use holdfast_format::{Entry, Layer};
use holdfast_proto::Work;
use holdfast_types::{
    BackupSpec, Digest, HoldUse, JobSpec, LayerPath, ParentLayer, RelationId, SealedBytes,
};
use std::collections::BTreeMap;

use crate::layers::{back_up, chain, copy, restore};
use crate::support::jobs::{Job, entries, work};
use crate::support::{PART, World, at, backup, checkpoint, connected, local};

/// Returns the specification of an incremental from a chain's full to the chain's end.
fn on_the_full(layers: &[(LayerPath, Digest)], number: u32) -> BackupSpec {
    let (full, manifest) = layers.first().expect("a full").clone();
    let own = format!("20261123/19080{number}.00-20261123-190800.00");
    let path = LayerPath::incremental(full.full.clone(), own);
    let parent = ParentLayer {
        path: full,
        manifest,
        end: at(100),
    };
    backup(path, Some(parent), at(300), false)
}

fn merge(layers: &[(LayerPath, Digest)]) -> BackupSpec {
    BackupSpec {
        hold: HoldUse::Merge(layers[1..].to_vec()),
        ..on_the_full(layers, 4)
    }
}

/// Returns all entries of a layer, by relation.
async fn held(world: &World, spec: &BackupSpec, layer: &Layer) -> BTreeMap<RelationId, Vec<Entry>> {
    let mut held: BTreeMap<_, Vec<Entry>> = BTreeMap::new();
    let listed = world.collection.store.entries(layer);
    let listed: Vec<_> = listed.try_collect().await.expect("a file list");
    for entry in listed.into_iter().flatten() {
        let entries = world.collection.entries(spec, &entry.object).await;
        held.entry(entry.relation).or_default().extend(entries);
    }
    held
}

#[test]
fn a_compaction_is_the_incremental_that_might_have_been() {
    local(async {
        let (_leader, world, mut present) = connected().await;
        let layers = chain(&world, &mut present).await;
        let plain = on_the_full(&layers, 3);
        let expected = back_up(&world, &mut present, 90, &plain).await;
        let expected = held(&world, &plain, &expected).await;
        let reads = world.source.reads().len();

        let spec = merge(&layers);
        let layer = back_up(&world, &mut present, 91, &spec).await;
        assert_eq!(held(&world, &spec, &layer).await, expected);
        assert_eq!(world.source.reads().len(), reads, "the source is not asked");
        assert!(expected.len() > 1 && expected.values().all(|entries| entries.len() > 50));

        // A restore through the merged layer yields the original data.
        let short = [layers[0].clone(), (spec.path, layer.digest)];
        let mut job = Job::new(92, JobSpec::Restore(restore(&short, at(300))));
        let (relations, spans) = job.plan_by(&mut present, 2 * PART).await;
        for planned in &spans {
            let work = work(planned, &relations, &planned.start);
            job.run(&mut present, work).await;
        }
        let (restored, _) = world.source.restored();
        for relation in &relations {
            let there = world.source.visible(relation.id, at(300));
            assert_eq!(restored[&copy(&relation.name.table)], there);
        }
    });
}

#[test]
fn a_compaction_goes_on_from_any_checkpoint() {
    local(async {
        let (_leader, world, mut present) = connected().await;
        let layers = chain(&world, &mut present).await;
        let spec = merge(&layers);
        let mut job = Job::new(95, spec.clone());
        let (relations, spans) = job.plan_by(&mut present, 1 << 30).await;
        let planned = &spans[0];
        let rows_from = async |job: &mut Job, present: &mut _, frontier: &SealedBytes| {
            let work: Work = work(planned, &relations, frontier);
            let reports = job.run(present, work).await;
            let mut rows = Vec::new();
            for entry in entries(planned, &reports) {
                rows.extend(world.collection.entries(&spec, &entry.object).await);
            }
            (reports, rows)
        };
        let (reports, all) = rows_from(&mut job, &mut present, &planned.start).await;
        assert!(reports.len() > 2, "{} parts", reports.len());
        let mut done = 0;
        for report in &reports[..reports.len() - 1] {
            let step = checkpoint(&report.body);
            done += usize::try_from(step.rows).expect("few");
            let (_, rest) = rows_from(&mut job, &mut present, &step.to).await;
            assert_eq!(rest, all[done..]);
        }
    });
}
