//! What the ledger keeps of a chain's comparisons with its servers.

use holdfast_ledger::{Action, Command, LayerRecord, ReportBody};
use holdfast_types::{
    BackupSpec, ChainKey, Comparison, DatabaseSummary, JobSpec, KeyId, LayerEnd, Mismatch,
    NextFull, RelationId, SealedBytes, TableName, Timestamp,
};
use std::collections::BTreeSet;

use crate::specs::{COLLECTION, full, incremental};
use crate::world::{World, checkpoint, settling_plan_of};

const MEMBERS: &[&str] = &["eu"];

/// Runs a backup whose databases were equal at `second`, perhaps after it has mended a table.
fn back_up(world: &mut World, spec: BackupSpec, second: u64, has_mended: bool) -> LayerRecord {
    let time = Timestamp::from_millis(second * 1000);
    let mismatch = Mismatch {
        relation: RelationId(1),
        name: "public.t".to_owned(),
        equal: None,
        mended: LayerEnd { position: 9, time },
        is_of_carried: false,
    };
    let summary = DatabaseSummary {
        rows: None,
        server_major: None,
        taken_at: Some(time),
        server: None,
        lacks: BTreeSet::new(),
        comparison: Comparison {
            equal_at: Some(time),
            mismatches: has_mended.then_some(mismatch).into_iter().collect(),
        },
    };
    let path = spec.path.clone();
    let job = world.submit(JobSpec::Backup(spec));
    world.done(Action::StartJob { job });
    let plan = world.lease_all(job).remove(0);
    world.accepted(&plan, settling_plan_of(1));
    while let spans @ [_, ..] = world.lease_all(job).as_slice() {
        for span in spans {
            let mut report = checkpoint(span, None, second, true);
            if let ReportBody::Checkpoint(checkpoint) = &mut report
                && let Some(settled) = &mut checkpoint.settled
            {
                let database = &mut settled.relations[0];
                database.name = TableName::of_database(format!("db{}", span.id.index));
                database.definition.clear();
                summary.append_to(&mut database.definition);
            }
            world.accepted(span, report);
        }
    }
    world.run_to_end();
    let layer = world.ledger.catalogue().layer(COLLECTION, &path);
    layer.expect("a layer").clone()
}

fn make_next_full() -> Box<NextFull> {
    Box::new(NextFull {
        path: full("app", MEMBERS, 29).path,
        key: Some(ChainKey {
            id: KeyId([7; 16]),
            sealed: SealedBytes::from_sealed(vec![1; 48]),
            info: Vec::new(),
        }),
    })
}

/// Builds a chain whose first incremental finds a difference, and returns its last layer.
fn build_chain(level: u32) -> (World, LayerRecord) {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level });
    let base = back_up(&mut world, full("app", MEMBERS, 10), 10, false);
    let mut spec = incremental(&base, MEMBERS, 20);
    spec.options.compare = level >= 3;
    let mended = back_up(&mut world, spec, 20, true);
    let mut spec = incremental(&mended, MEMBERS, 30);
    spec.next_full = (level >= 3).then(make_next_full);
    let last = back_up(&mut world, spec, 30, false);
    (world, last)
}

/// Returns the commands for the compatibility fixture.
pub(crate) fn commands() -> Vec<Command> {
    let log = build_chain(3).0.log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn only_the_newest_layer_has_comparisons_and_it_remembers_a_difference() {
    let (world, last) = build_chain(3);
    let first = &last.comparisons[0];
    assert_eq!(first.equal_at, Some(Timestamp::from_millis(30_000)));
    assert_eq!(first.differed_at, Some(Timestamp::from_millis(20_000)));
    let layers = world.ledger.catalogue().of_collection(COLLECTION);
    assert_eq!(
        layers.filter(|layer| !layer.comparisons.is_empty()).count(),
        1
    );
}

#[test]
fn nothing_is_recorded_while_an_older_coordinator_runs() {
    assert_eq!(build_chain(2).1.comparisons, []);
}

#[test]
fn the_key_of_the_next_full_is_forgotten_with_the_job() {
    let world = build_chain(3).0;
    let keys = world.ledger.jobs().flat_map(|job| job.spec().chain_keys());
    let lengths: Vec<_> = keys.map(|key| key.sealed.as_bytes().len()).collect();
    assert_eq!(lengths, [0]);
}
