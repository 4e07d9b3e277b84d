//! Members that change address or are removed while their servers have holds.

use holdfast_ledger::{Action, Command, Effect, Ledger, Outcome};
use holdfast_types::{
    ErrorCode, HoldId, JobSpec, LoginMethod, LoginStrength, MemberRecord, SourceRecord,
};

use crate::logged::{FIRST, SOURCE, full, plan_all, run, world};
use crate::specs::locality;
use crate::world::World;

/// Returns a source of two servers that retain the log for a chain.
pub(crate) fn with_chain() -> (World, HoldId) {
    let mut world = world();
    run(&mut world, full(10), FIRST);
    let hold = world.ledger.holds().next().expect("the chain's").id;
    world.run_to_end();
    (world, hold)
}

pub(crate) fn source(world: &World) -> SourceRecord {
    let name = SOURCE.parse().expect("a name");
    world.ledger.source(&name).expect("registered").clone()
}

fn change(source: SourceRecord) -> Action {
    Action::UpdateSource {
        source,
        track_moves: true,
    }
}

/// Changes a member's address, and returns its previous record.
pub(crate) fn move_one(world: &mut World, name: &str, address: &str) -> MemberRecord {
    let mut source = source(world);
    let mut members = source.members.iter_mut();
    let member = members.find(|member| member.name.as_str() == name);
    let member = member.expect("registered");
    let before = member.clone();
    member.address = address.to_owned();
    world.done(change(source));
    before
}

fn left(ledger: &Ledger) -> Vec<(HoldId, &str)> {
    (ledger.former_holds())
        .map(|former| (former.hold, former.member.address.as_str()))
        .collect()
}

fn pending(world: &World) -> usize {
    let effects = world.ledger.pending_effects();
    let former = effects.iter();
    former
        .filter(|effect| matches!(effect, Effect::ReleaseFormerHold { .. }))
        .count()
}

#[test]
fn what_a_member_leaves_on_a_server_is_released_there() {
    let (mut world, hold) = with_chain();
    let before = move_one(&mut world, "eu", "moved:1");
    assert_eq!(left(&world.ledger), [(hold, "eu:1")]);
    move_one(&mut world, "eu", "moved:2");
    assert_eq!(left(&world.ledger), [(hold, "eu:1"), (hold, "moved:1")]);
    assert_eq!(pending(&world), 2);
    // The member returns to an address, and takes back its hold there.
    move_one(&mut world, "eu", "eu:1");
    assert_eq!(left(&world.ledger), [(hold, "moved:1"), (hold, "moved:2")]);
    let mut snapshot = Vec::new();
    world.ledger.write_snapshot(&mut snapshot).expect("written");
    let read = Ledger::read_snapshot(snapshot.as_slice()).expect("read");
    assert_eq!(left(&read), left(&world.ledger));
    for address in ["moved:1", "moved:2"] {
        world.done(Action::FormerHoldReleased {
            hold,
            member: before.name.clone(),
            address: address.to_owned(),
        });
    }
    assert_eq!((left(&world.ledger), pending(&world)), (Vec::new(), 0));
    assert!(world.ledger.hold(hold).is_some(), "the chain goes on");
}

#[test]
fn a_member_and_a_source_that_go_leave_nothing() {
    let (mut world, hold) = with_chain();
    let mut one = source(&world);
    one.members.retain(|member| member.name.as_str() == "us");
    let fault = world.refused(change(one.clone()));
    assert!(fault.hint.is_some_and(|hint| hint.contains("hold remove")));
    world.done(Action::DropHold { hold });
    // Neither server has answered yet.
    world.done(change(one));
    assert_eq!(left(&world.ledger), [(hold, "eu:1")]);
    world.done(Action::DropSource {
        source: SOURCE.parse().expect("a name"),
        track_moves: true,
    });
    assert_eq!(left(&world.ledger), [(hold, "eu:1"), (hold, "us:1")]);
    assert_eq!((world.ledger.holds().count(), pending(&world)), (0, 2));
}

#[test]
fn a_member_moves_while_a_job_works_on_it_but_stays_in_its_locality() {
    let mut world = world();
    let job = world.submit(JobSpec::Backup(full(10)));
    plan_all(&mut world, job);
    let hold = world.ledger.holds().next().expect("the job's").id;
    move_one(&mut world, "eu", "moved:1");
    assert_eq!(left(&world.ledger), [(hold, "eu:1")]);
    assert_eq!(
        pending(&world),
        0,
        "the job may be placing it at the new address"
    );
    let mut elsewhere = source(&world);
    elsewhere.members[0].locality = locality("region=asia");
    let mut without = source(&world);
    without.members.truncate(1);
    for wrong in [elsewhere, without] {
        let fault = world.refused(change(wrong));
        assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    }
    world.control(job, holdfast_types::ControlVerb::Cancel);
    world.run_to_end();
    assert_eq!(pending(&world), 0, "released with the rest");
    assert_eq!(left(&world.ledger), []);
}

fn remember_login(address: &str, has_tls: bool, method: LoginMethod) -> Action {
    Action::RememberLogin {
        address: address.to_owned(),
        login: LoginStrength { has_tls, method },
    }
}

/// The commands of the fixture.
pub(crate) fn login_commands() -> Vec<Command> {
    let mut world = world();
    let address = source(&world).members.remove(0).address;
    world.done(remember_login(&address, true, LoginMethod::Scram));
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn a_remembered_login_only_gets_stronger_and_moves_no_hold() {
    let (mut world, _) = with_chain();
    let address = source(&world).members.remove(0).address;
    world.done(remember_login(&address, true, LoginMethod::Password));
    world.done(remember_login(&address, false, LoginMethod::Scram));
    for action in [
        remember_login(&address, false, LoginMethod::Md5),
        remember_login("elsewhere:1", true, LoginMethod::Scram),
    ] {
        assert_eq!(world.apply(action), Outcome::NoOp);
    }
    let login = source(&world).members[0].login;
    assert_eq!((login.has_tls, login.method), (true, LoginMethod::Scram));
    assert_eq!(left(&world.ledger), []);
}
