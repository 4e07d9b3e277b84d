//! The chain digest: level 0 computes it as released, and later levels ignore the text of refusals.

use holdfast_ledger::{Action, Outcome, encode_command, encode_outcome};
use holdfast_types::{
    AsOf, ControlVerb, Digest, ErrorCode, Fault, JobSpec, ScheduleId, ScheduleVerb, Timestamp,
};

use crate::specs;
use crate::world::World;

/// Applies a refused action inside a batch. Asserts that the digest is that of a level 0
/// coordinator whose message is `released`, and that the user gets another message and a hint.
fn assert_hashed_as(world: &mut World, action: Action, released: &str) {
    let before = world.ledger.chain_digest();
    let outcome = world.apply(Action::Batch(vec![action]));
    let Outcome::Batch(parts) = &outcome else {
        panic!("{outcome:?}");
    };
    let [Outcome::Refused(fault)] = parts.as_slice() else {
        panic!("{outcome:?}");
    };
    assert_ne!(fault.message, released);
    assert!(fault.hint.is_some(), "{fault}");
    let outcome = Outcome::Batch(vec![Outcome::Refused(Fault {
        message: released.to_owned(),
        ..fault.clone()
    })]);
    let (position, command) = world.log.last().expect("a command");
    let bytes = postcard::to_extend(&(position, command, outcome), before.0.to_vec());
    let expected = Digest::of(&bytes.expect("positional"));
    assert_eq!(world.ledger.chain_digest(), expected, "{fault}");
}

#[test]
fn reworded_refusals_keep_the_digest_of_level_0() {
    let mut world = World::new();
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 10)));
    world.run_to_end();
    let control = |verb| Action::ControlJob {
        job,
        verb,
        reason: None,
    };
    let fault = Fault::new(ErrorCode::Internal, "late");
    for (action, end) in [
        (
            control(ControlVerb::Pause),
            "cannot be requested to be paused",
        ),
        (control(ControlVerb::Resume), "cannot be resumed"),
        (
            control(ControlVerb::Cancel),
            "cannot be requested to be canceled",
        ),
        (Action::FailJob { job, fault }, "does not allow Fail"),
    ] {
        let released = format!("job {job}: job with status succeeded {end}");
        assert_hashed_as(&mut world, action, &released);
    }

    let full = world
        .ledger
        .catalogue()
        .iter()
        .next()
        .expect("a layer")
        .clone();
    let action = world.submission(JobSpec::Backup(specs::incremental(&full, &["eu"], 9)));
    let released = format!(
        "AS OF SYSTEM TIME '{}' must be greater than the previous backup's end time '{}'",
        AsOf::from(specs::hlc(9)),
        AsOf::from(full.end)
    );
    assert_hashed_as(&mut world, action, &released);

    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, None, Timestamp::from_millis(5_000))),
        if_not_exists: false,
    });
    let control = |verb| Action::ControlSchedule {
        schedule: ScheduleId(7),
        verb,
    };
    world.done(control(ScheduleVerb::Pause));
    let released = "cannot execute a paused schedule; schedule 7 is paused";
    assert_hashed_as(&mut world, control(ScheduleVerb::RunNow), released);
}

#[test]
fn from_level_1_a_refusal_counts_by_its_code() {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 1 });
    let before = world.ledger.chain_digest();
    let user = "nobody".parse().expect("a name");
    let fault = world.refused(Action::DropUser { user });
    let (position, command) = world.log.last().expect("a command");
    let bytes = [
        before.0.as_slice(),
        &position.term.to_le_bytes(),
        &position.index.to_le_bytes(),
        &encode_command(command),
        &encode_outcome(&Outcome::Refused(Fault::new(fault.code, ""))),
    ];
    assert_eq!(world.ledger.chain_digest(), Digest::of(&bytes.concat()));
}

#[test]
fn only_the_first_raise_restarts_the_digest() {
    let digest = |first_level, user: &str| {
        let mut world = World::new();
        world.apply(Action::RaiseLevel { level: first_level });
        let user = user.parse().expect("a name");
        world.refused(Action::DropUser { user });
        world.done(Action::RaiseLevel { level: 2 });
        world.ledger.chain_digest()
    };
    assert_eq!(digest(0, "ann"), digest(0, "bob"));
    assert_ne!(digest(1, "ann"), digest(1, "bob"));
}
