//! The chain digest: level 0 computes it as released, and later levels ignore the text of refusals.

use holdfast_ledger::{Action, Outcome, Setting, encode_command, encode_outcome};
use holdfast_types::{
    AsOf, ControlVerb, Digest, Fault, JobSpec, ScheduleId, ScheduleVerb, Timestamp,
};

use crate::specs;
use crate::world::World;

/// Applies a refused action inside a batch. Asserts that the digest is that of a level 0
/// coordinator that words the refusal as `released` and `hint`, and that the user gets another
/// wording, with a hint.
fn assert_hashed_as(world: &mut World, action: Action, released: &str, hint: &str) {
    let before = world.ledger.chain_digest();
    let outcome = world.apply(Action::Batch(vec![action]));
    let Outcome::Batch(parts) = &outcome else {
        panic!("{outcome:?}");
    };
    let [Outcome::Refused(fault)] = parts.as_slice() else {
        panic!("{outcome:?}");
    };
    let released = Fault::new(fault.code, released).hint(hint);
    assert_ne!(*fault, released);
    assert!(fault.hint.is_some(), "{fault}");
    let outcome = Outcome::Batch(vec![Outcome::Refused(released)]);
    let (position, command) = world.log.last().expect("a command");
    let mut bytes = before.0.to_vec();
    postcard::to_extend(&(position, command, outcome), &mut bytes).expect("positional");
    let expected = Digest::of(&bytes);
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
    let fault = Fault::internal("late");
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
        let hint = "the job is over: submit it again if it is still wanted";
        assert_hashed_as(&mut world, action, &released, hint);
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
    assert_hashed_as(&mut world, action, &released, "back up as of a later time");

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
    let hint = "resume it first: holdfast schedule resume 7";
    assert_hashed_as(&mut world, control(ScheduleVerb::RunNow), released, hint);
}

#[test]
fn a_reworded_hint_keeps_the_digest_of_level_0() {
    let action = Action::SetSetting {
        name: Setting::MaxJobs.to_string(),
        value: 0,
    };
    let range = Setting::MaxJobs.range();
    let hint = format!(
        "it takes {} to {}, and is {} by default",
        range.start(),
        range.end(),
        Setting::MaxJobs.default_value()
    );
    let released = "0 is out of range for the setting max_jobs";
    assert_hashed_as(&mut World::new(), action, released, &hint);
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
