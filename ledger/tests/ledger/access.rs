//! Roles, tokens, allowed stores, owners and the audit log.

use holdfast_ledger::{
    AccessChange, Action, AllowedStore, AuditEntry, AuditResult, Command, Outcome, Principal,
    TokenRecord,
};
use holdfast_types::{
    Digest, ErrorCode, JobSpec, Millis, RequestKey, Role, RoleGrant, ScheduleId, Timestamp,
    UserName,
};

use crate::specs;
use crate::world::World;

fn ann() -> UserName {
    "ann".parse().expect("a name")
}

fn put_ann(secret: u8, alter: bool) -> Action {
    let user = specs::user("ann", secret);
    Action::PutUser { user, alter }
}

fn role(role: Role, source: &str) -> RoleGrant {
    RoleGrant::parse(role.as_str(), source).expect("a role")
}

fn store(source: &str) -> AllowedStore {
    AllowedStore {
        prefix: "s3://bucket/path".to_owned(),
        source: source.parse().ok(),
    }
}

/// A program's token with a role, or without one a login of ann with her first password.
fn token(name: &str, grant: Option<RoleGrant>, now: Timestamp) -> Action {
    let token = Box::new(TokenRecord {
        name: name.parse().expect("a name"),
        digest: Digest::of(name.as_bytes()),
        user: grant.is_none().then(ann),
        grants: grant.into_iter().collect(),
        created_by: Principal::Root,
        created_at: now,
        expires_at: now.plus(Millis(60_000)),
        last_used: None,
    });
    let password_of = token.user.is_some().then_some(Timestamp::from_millis(1));
    Action::Access(AccessChange::CreateToken { token, password_of })
}

fn entry(caller: Principal, result: AuditResult) -> AuditEntry {
    AuditEntry {
        caller,
        method: "password".to_owned(),
        address: "192.0.2.1".to_owned(),
        interface: "sql".to_owned(),
        action: "SubmitBackup".to_owned(),
        detail: "layer=full".to_owned(),
        result,
        count: 1,
        ..AuditEntry::default()
    }
}

fn record(entries: Vec<AuditEntry>, used: &str) -> Action {
    Action::Access(AccessChange::Record {
        entries,
        used_tokens: vec![Digest::of(used.as_bytes())],
    })
}

/// The caller that the fuzz gives a command, if any.
pub(crate) fn drawn_call(by: u16) -> Option<Box<AuditEntry>> {
    let callers = [Principal::Root, Principal::User(ann())];
    let caller = callers.get(usize::from(by % 5))?.clone();
    Some(Box::new(entry(caller, AuditResult::Ok)))
}

/// What the fuzz does with access: two numbers choose.
pub(crate) fn drawn(a: u16, b: u16, now: Timestamp) -> Action {
    let source = ["", "app", "other"][usize::from(b % 3)];
    let grant = role(Role::ALL[usize::from(b / 3 % 4)], source);
    let name = ["one", "two", "three"][usize::from(b / 12 % 3)];
    Action::Access(match a % 9 {
        0 | 1 => AccessChange::Grant(ann(), grant),
        2 => AccessChange::Revoke(ann(), grant),
        3 => return token(name, Some(grant), now),
        4 => return token(name, None, now),
        5 => AccessChange::RevokeToken(name.parse().expect("a name")),
        6 => AccessChange::Allow(store(source)),
        7 => AccessChange::Disallow(store(source)),
        _ => {
            let result = AuditResult::ALL[usize::from(b % 4)];
            return record(vec![entry(Principal::Anonymous, result)], name);
        }
    })
}

/// Every kind of change, for the fixture.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 1 });
    world.done(put_ann(1, false));
    world.done(Action::SetSetting {
        name: "require_authentication".to_owned(),
        value: 1,
    });
    // The fixture has the roles of release 0.2.0.
    for name in Role::ALL
        .into_iter()
        .filter(|role| !matches!(role, Role::Undoer | Role::Promoter))
    {
        world.done(Action::Access(AccessChange::Grant(
            ann(),
            role(name, "app"),
        )));
    }
    let admin = role(Role::Admin, "app");
    world.done(Action::Access(AccessChange::Revoke(ann(), admin)));
    world.done(token("ci", Some(role(Role::Viewer, "")), world.now));
    world.done(token("login", None, world.now));
    world.done(token("gone", None, world.now));
    let gone = "gone".parse().expect("a name");
    world.done(Action::Access(AccessChange::RevokeToken(gone)));
    world.done(Action::Access(AccessChange::Allow(store("app"))));
    world.done(Action::Access(AccessChange::Allow(store(""))));
    world.done(Action::Access(AccessChange::Disallow(store(""))));
    let entries = AuditResult::ALL.map(|result| entry(Principal::Anonymous, result));
    world.done(record(entries.to_vec(), "ci"));
    world.call = Some(Box::new(entry(Principal::User(ann()), AuditResult::Ok)));
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), Timestamp::from_millis(5_000))),
        if_not_exists: false,
    });
    let program = Principal::Token("ci".parse().expect("a name"));
    world.call = Some(Box::new(entry(program, AuditResult::Ok)));
    world.submit(JobSpec::Backup(specs::full("app", &["eu", "us"], 20)));
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn rights_end_with_their_user_and_their_source() {
    let mut world = World::new();
    let operator = role(Role::Operator, "app");
    let grant = || Action::Access(AccessChange::Grant(ann(), operator.clone()));
    assert_eq!(world.refused(grant()).code, ErrorCode::NotFound);
    world.done(put_ann(1, false));
    assert_eq!(world.ledger.grants_of(&ann()), None);
    world.done(grant());
    assert_eq!(world.apply(grant()), Outcome::NoOp);
    world.done(token("ci", Some(operator.clone()), world.now));
    world.done(token("login", None, world.now));
    world.done(Action::Access(AccessChange::Allow(store("app"))));

    world.done(Action::DropSource {
        source: "app".parse().expect("a name"),
        track_moves: true,
    });
    // The empty set remembers that she is held to her grants.
    assert!(
        world
            .ledger
            .grants_of(&ann())
            .is_some_and(|grants| grants.is_empty())
    );
    assert!(world.ledger.tokens().all(|token| token.grants.is_empty()));
    assert_eq!(world.ledger.allowed_stores().count(), 0);
    assert_eq!(world.refused(grant()).code, ErrorCode::NotFound);

    world.done(Action::DropUser { user: ann() });
    assert_eq!(world.ledger.grants_of(&ann()), None);
    let names: Vec<_> = world
        .ledger
        .tokens()
        .map(|token| token.name.as_str())
        .collect();
    assert_eq!(names, ["ci"]);
}

#[test]
fn logins_are_bounded_and_end_with_the_password() {
    let mut world = World::new();
    world.done(put_ann(1, false));
    for number in 0..20 {
        world.done(token(&format!("login-{number}"), None, world.now));
    }
    assert_eq!(world.ledger.tokens().count(), 16);
    assert_eq!(world.ledger.token(&Digest::of(b"login-3")), None);
    let taken = world.refused(token("login-4", None, world.now));
    assert_eq!(taken.code, ErrorCode::AlreadyExists);
    world.done(put_ann(2, true));
    assert_eq!(world.ledger.tokens().count(), 0);
    let late = world.refused(token("late", None, world.now));
    assert_eq!(late.code, ErrorCode::Unauthenticated);
}

#[test]
fn a_command_carries_its_owner_and_its_audit_entry() {
    let mut world = World::new();
    world.call = Some(Box::new(entry(Principal::User(ann()), AuditResult::Ok)));
    let due = Timestamp::from_millis(5_000);
    let create = || Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), due)),
        if_not_exists: false,
    };
    world.done(create());
    world.refused(create());
    assert_eq!(world.ledger.audit().count(), 1, "a refusal changes nothing");
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu", "us"], 20)));
    let newest = world.ledger.audit().next().expect("an entry");
    assert_eq!((newest.id, newest.job), (2, Some(job)));
    assert_eq!(newest.source, "app");

    // The leader submits a run, without a caller.
    world.call = None;
    let mut run = world.submission(JobSpec::Backup(specs::full("app", &["eu", "us"], 30)));
    if let Action::SubmitJob { request, .. } = &mut run {
        *request = Some(RequestKey::of_run(ScheduleId(7), due));
    }
    world.apply(run);
    let owners: Vec<_> = world
        .ledger
        .jobs()
        .map(|job| job.owner().to_string())
        .collect();
    assert_eq!(owners, ["ann", "ann"]);
}

#[test]
fn refused_attempts_displace_no_change() {
    let mut world = World::new();
    let mut change = entry(Principal::Root, AuditResult::Ok);
    change.detail = "ü".repeat(1000);
    world.done(record(vec![change], ""));
    let stranger = entry(Principal::Anonymous, AuditResult::Unauthenticated);
    let kept = AuditResult::Unauthenticated.kept();
    world.done(record(vec![stranger; 2 * kept], ""));
    let ids: Vec<_> = world.ledger.audit().map(|entry| entry.id).collect();
    assert_eq!((ids.len(), ids[0]), (kept + 1, 2 * kept as u64 + 1));
    assert!(ids.is_sorted_by(|newer, older| newer > older));
    let oldest = world.ledger.audit().last().expect("an entry");
    assert_eq!((oldest.id, oldest.detail.len()), (1, 512));
}
