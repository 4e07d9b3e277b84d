//! Sealing secrets again under a new cluster key.

use holdfast_ledger::{Action, Ledger, Outcome};
use holdfast_types::{
    ChainKey, JobSpec, KeyId, ReplicaRecord, ScheduleChange, ScheduleId, SealedBytes, Timestamp,
};

use crate::specs;
use crate::world::{World, key};

const OLD: &str = "sealed-by-old-key";
const NEW: &str = "sealed-by-new-key";

fn old(what: &str) -> SealedBytes {
    key(&format!("{OLD} {what}"))
}

/// The command that the leader would propose for this state.
fn reseal(ledger: &Ledger) -> Action {
    let pairs = ledger.secrets().into_iter().map(|(_, sealed)| {
        let new = key(&String::from_utf8_lossy(sealed.as_bytes()).replace(OLD, NEW));
        (sealed, new)
    });
    let pairs = pairs.collect();
    Action::Reseal { pairs }
}

/// The first byte of a secret that [`drawn`] has sealed again.
pub(crate) const RESEALED: u8 = 0xff;

/// Builds a command for the fuzzer. It covers the secrets that the bits of `mask` select.
pub(crate) fn drawn(ledger: &Ledger, mask: u16) -> Action {
    let secrets = ledger.secrets().into_iter().zip((0..16).cycle());
    let chosen = secrets.filter(|(_, bit)| (mask >> bit) & 1 == 1);
    let pairs = chosen.map(|((_, sealed), _)| {
        let new = SealedBytes::from_sealed([&[RESEALED], sealed.as_bytes()].concat());
        (sealed, new)
    });
    let pairs = pairs.collect();
    Action::Reseal { pairs }
}

fn put_user(world: &mut World, sealed: SealedBytes, alter: bool) {
    let mut user = specs::user("ann", 1);
    user.sealed = sealed;
    world.done(Action::PutUser { user, alter });
}

/// A state with one secret in each place that can hold one, before and after they are sealed again.
pub(crate) fn resealed() -> (Ledger, World) {
    let (mut world, _) = crate::moves::with_chain();
    let mut source = crate::moves::source(&world);
    for (address, password) in [(None, "former"), (Some("moved:1"), "member")] {
        let member = &mut source.members[0];
        member.address = address.map_or(member.address.clone(), str::to_owned);
        member.secret = Some(old(password));
        world.done(Action::UpdateSource {
            source: source.clone(),
            track_moves: true,
        });
    }
    put_user(&mut world, old("verifier"), false);
    let mut connection = specs::connection("vault", "s3://vault", 1);
    connection.sealed = old("connection");
    let alter = false;
    world.done(Action::PutConnection { connection, alter });

    let keys = |what| {
        let mut keys = specs::schedule_keys(1);
        keys.sealed = old(what);
        Some(keys)
    };
    let mut schedule = Box::new(specs::schedule(7, Some(8), Timestamp::from_millis(5_000)));
    schedule.template.access.sealed = Some(old("schedule's URIs"));
    schedule.template.keys = keys("former keys");
    world.done(Action::CreateSchedule {
        schedule,
        if_not_exists: false,
    });
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(8),
        change: Box::new(ScheduleChange {
            keys: keys("keys"),
            ..ScheduleChange::default()
        }),
    });

    let mut spec = specs::full("app", &["eu", "us"], 900);
    spec.access.sealed = Some(old("job's URIs"));
    spec.members[0].member.secret = Some(old("job's member"));
    spec.encryption = Some(ChainKey {
        id: KeyId([7; 16]),
        sealed: old("data key"),
        info: vec![2; 8],
    });
    world.submit(JobSpec::Backup(spec));

    let before = world.ledger.clone();
    world.done(reseal(&before));
    (before, world)
}

#[test]
fn every_secret_is_sealed_again() {
    let (before, world) = resealed();
    let count = |ledger: &Ledger, mark: &str| {
        let secrets = ledger.secrets().into_iter();
        let marked = secrets.filter(|(_, sealed)| sealed.as_bytes().starts_with(mark.as_bytes()));
        marked.count()
    };
    assert_eq!((count(&before, OLD), count(&before, NEW)), (10, 0));
    assert_eq!(
        (count(&world.ledger, OLD), count(&world.ledger, NEW)),
        (0, 10)
    );
}

#[test]
fn a_replicas_password_is_sealed_again() {
    let (mut world, _) = crate::moves::with_chain();
    let mut source = crate::moves::source(&world);
    source.members[0].replica = Some(ReplicaRecord {
        address: "replica:1".to_owned(),
        secret: Some(old("replica")),
        login: holdfast_types::LoginStrength::default(),
    });
    let update = Action::UpdateSource {
        source,
        track_moves: true,
    };
    world.done(update);
    let resealing = reseal(&world.ledger);
    world.done(resealing);
    let replica = crate::moves::source(&world).members.remove(0).replica;
    let sealed = replica
        .and_then(|replica| replica.secret)
        .expect("a password");
    assert!(sealed.as_bytes().starts_with(NEW.as_bytes()));
}

#[test]
fn a_secret_that_changed_meanwhile_stays() {
    let mut world = World::new();
    put_user(&mut world, old("first"), false);
    let late = reseal(&world.ledger);
    put_user(&mut world, old("second"), true);
    assert_eq!(world.apply(late), Outcome::NoOp);
    let user = world.ledger.users().next().expect("a user");
    assert_eq!(user.sealed, old("second"));
}

#[test]
fn a_job_shows_the_bounds_of_plans_and_checkpoints() {
    let mut world = World::new();
    let job = world.started_backup();
    let bounds = |world: &World| {
        world
            .ledger
            .job(job)
            .expect("a job")
            .bounds()
            .collect::<Vec<_>>()
    };
    assert_eq!(bounds(&world), []);
    let mut plans = world.lease_all(job);
    world.accepted(&plans.remove(0), crate::world::plan_of(1));
    assert_ne!(bounds(&world), [], "the plan waits for the other members");
    for plan in plans {
        world.accepted(&plan, crate::world::plan_of(1));
    }
    let span = world.lease_all(job).remove(0);
    let progress = crate::world::checkpoint(&span, Some("b!"), 10, true);
    world.accepted(&span, progress);
    assert!(bounds(&world).contains(&key("b!")));
}
