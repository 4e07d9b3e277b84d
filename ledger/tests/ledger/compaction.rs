//! Compaction of a chain that is being extended.

use holdfast_ledger::{Command, LayerRecord, Outcome, decode_command, encode_command};
use holdfast_types::{BackupSpec, Digest, ErrorCode, HoldUse, JobSpec, JobState, Timestamp};

use crate::compat::read_fixture;
use crate::specs::{self, COLLECTION, compaction, full, incremental};
use crate::world::World;

const MEMBERS: [&str; 2] = ["eu", "us"];

/// A chain with incrementals that end at 20, 30 and 40.
fn with_chain() -> (World, Vec<LayerRecord>) {
    let mut world = World::new();
    world.submit(JobSpec::Backup(full("app", &MEMBERS, 10)));
    world.run_to_end();
    for second in [20, 30, 40] {
        let last = chain(&world).pop().expect("a layer");
        world.submit(JobSpec::Backup(incremental(&last, &MEMBERS, second)));
        world.run_to_end();
    }
    let chain = chain(&world);
    (world, chain)
}

fn chain(world: &World) -> Vec<LayerRecord> {
    let chain = world.ledger.catalogue().chain(COLLECTION, "full-000010");
    chain.into_iter().cloned().collect()
}

fn refusal(world: &mut World, spec: BackupSpec) -> (ErrorCode, String) {
    let action = world.submission(JobSpec::Backup(spec));
    match world.apply(action) {
        Outcome::Refused(fault) => (fault.code, fault.to_string()),
        other => panic!("accepted: {other:?}"),
    }
}

#[test]
fn a_chain_goes_on_while_and_after_its_layers_are_merged() {
    let (mut world, layers) = with_chain();
    let all: Vec<_> = layers.iter().collect();
    let job = world.submit(JobSpec::Backup(compaction(&all, &MEMBERS)));
    assert_eq!(world.ledger.job(job).and_then(|job| job.hold()), None);
    let (code, message) = refusal(&mut world, compaction(&all[1..], &MEMBERS));
    assert_eq!(
        code,
        ErrorCode::FailedPrecondition,
        "one at a time: {message}"
    );
    // The next incremental continues the last original layer, both before and after the compaction.
    world.submit(JobSpec::Backup(incremental(&layers[3], &MEMBERS, 50)));
    world.run_to_end();
    let state = world.ledger.job(job).map(|job| job.state());
    assert_eq!(state, Some(JobState::Succeeded));
    let now = chain(&world);
    assert_eq!(now.len(), 6);
    let last = now.last().expect("a layer");
    assert_eq!(
        last.parent.as_ref().map(|parent| &parent.path),
        Some(&layers[3].path)
    );

    let again = compaction(
        &now.iter()
            .filter(|layer| layer.job != job)
            .collect::<Vec<_>>(),
        &MEMBERS,
    );
    world.submit(JobSpec::Backup(again));
    world.run_to_end();
    let newest = world.ledger.catalogue().newest(COLLECTION, "full-000010");
    assert_eq!(
        newest,
        Some(last),
        "the compaction that ends there is not the newest layer"
    );
    world.submit(JobSpec::Backup(incremental(last, &MEMBERS, 60)));
    world.run_to_end();
    assert_eq!(chain(&world).len(), 8);
}

#[test]
fn only_known_layers_of_one_line_are_merged() {
    let (mut world, layers) = with_chain();
    let all: Vec<_> = layers.iter().collect();
    type Change = fn(&mut BackupSpec);
    let cases: [(Change, ErrorCode, &str); 7] = [
        (
            |spec| spec.history = true,
            ErrorCode::InvalidArgument,
            "final rows only",
        ),
        (
            |spec| merged(spec).truncate(1),
            ErrorCode::InvalidArgument,
            "two layers at least",
        ),
        (
            |spec| merged(spec).truncate(2),
            ErrorCode::InvalidArgument,
            "ends where the last",
        ),
        (
            |spec| drop(merged(spec).remove(1)),
            ErrorCode::InvalidArgument,
            "follow one another",
        ),
        (
            |spec| merged(spec)[1].1 = Digest::of(b"another"),
            ErrorCode::FailedPrecondition,
            "has no record of it",
        ),
        (
            |spec| spec.parent.as_mut().expect("a parent").manifest = Digest::of(b"another"),
            ErrorCode::FailedPrecondition,
            "has no record of it",
        ),
        (
            |spec| spec.end = specs::hlc(41),
            ErrorCode::InvalidArgument,
            "ends where the last",
        ),
    ];
    for (change, code, words) in cases {
        let mut spec = compaction(&all, &MEMBERS);
        change(&mut spec);
        let (found, message) = refusal(&mut world, spec);
        assert_eq!(found, code, "{message}");
        assert!(message.contains(words), "{message}");
    }
}

fn merged(spec: &mut BackupSpec) -> &mut Vec<(holdfast_types::LayerPath, Digest)> {
    match &mut spec.hold {
        HoldUse::Merge(layers) => layers,
        other => panic!("no compaction: {other:?}"),
    }
}

#[test]
fn a_compaction_of_version_1_is_read() {
    let (mut world, layers) = with_chain();
    let merged: Vec<_> = layers.iter().collect();
    let command = Command {
        call: None,
        at: Timestamp::from_millis(50_000),
        action: world.submission(JobSpec::Backup(compaction(&merged, &MEMBERS))),
    };
    let kept = read_fixture("ledger-v1/compaction.bin", &encode_command(&command));
    assert_eq!(decode_command(&kept), Ok(command));
}
