//! Notification channels and their queues.

use holdfast_ledger::{
    Action, ChannelDefinition, ChannelRecord, Command, Ledger, MAX_CHANNELS, MAX_NOTIFICATION_TEXT,
    MAX_OPEN_NOTIFICATIONS, MAX_RESOLVED_NOTIFICATIONS, NotifyChange, Outcome,
};
use holdfast_types::{ChannelKind, ErrorCode, Notification, Timestamp};

use crate::world::{World, key};

/// Builds a channel for one source, or for all if `source` is empty.
fn put_kind(name: &str, source: &str, replace: bool, kind: ChannelKind) -> Action {
    let channel = ChannelDefinition {
        name: name.parse().expect("a name"),
        kind,
        destination: "https://receiver.example".to_owned(),
        source: source.parse().ok(),
        sealed: key("settings"),
    };
    Action::Notify(NotifyChange::PutChannel { channel, replace })
}

fn put(name: &str, source: &str, replace: bool) -> Action {
    put_kind(name, source, replace, ChannelKind::Webhook)
}

fn remove(name: &str) -> Action {
    Action::Notify(NotifyChange::DropChannel(name.parse().expect("a name")))
}

fn notification(id: u64, key: &str, source: &str) -> Notification {
    Notification {
        id,
        key: key.to_owned(),
        event: "failed".to_owned(),
        level: "warning".to_owned(),
        source: source.parse().ok(),
        summary: "a run failed".to_owned(),
        remedy: "look at it".to_owned(),
        since: Timestamp::from_millis(1),
        resolved: None,
    }
}

fn update(resolved: Vec<u64>, opened: Vec<Notification>) -> Action {
    Action::Notify(NotifyChange::Update { resolved, opened })
}

fn open(id: u64, key: &str, source: &str) -> Action {
    update(Vec::new(), vec![notification(id, key, source)])
}

fn resolve(id: u64) -> Action {
    update(vec![id], Vec::new())
}

fn channel<'a>(ledger: &'a Ledger, name: &str) -> Option<&'a ChannelRecord> {
    ledger.channel(&name.parse().expect("a name"))
}

/// Builds an attempt to deliver the first message of a channel.
fn attempt(ledger: &Ledger, name: &str, error: Option<&str>) -> Action {
    let channel = channel(ledger, name);
    Action::Notify(NotifyChange::Attempt {
        channel: name.parse().expect("a name"),
        changed_at: channel
            .map(|channel| channel.changed_at)
            .unwrap_or_default(),
        message: channel.and_then(|channel| channel.queue.first().copied()),
        error: error.map(str::to_owned),
    })
}

fn deliver(world: &mut World, name: &str, error: Option<&str>) {
    world.done(attempt(&world.ledger, name, error));
}

/// Returns the ids in a queue, each with whether the message resolves it.
fn queue(world: &World, name: &str) -> Vec<(u64, bool)> {
    let queue = channel(&world.ledger, name).expect(name).queue.iter();
    queue
        .map(|message| (message.notification, message.resolved))
        .collect()
}

/// Builds a random change for the fuzzer.
pub(crate) fn drawn(a: u16, b: u16, ledger: &Ledger) -> Action {
    let name = ["one", "two"][usize::from(b % 2)];
    let source = ["", "app", "other"][usize::from(b / 2 % 3)];
    let id = u64::from(b / 6 % 4);
    match a % 12 {
        0..=2 => put(name, source, b % 5 != 1),
        3 => remove(name),
        4..=6 => open(id, name, source),
        7 | 8 => resolve(
            ledger
                .open_notifications()
                .next()
                .map_or(id, |notification| notification.id),
        ),
        9 => attempt(ledger, name, Some("refused")),
        _ => attempt(ledger, name, None),
    }
}

/// Every kind of change and every field, for the fixture.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 1 });
    for kind in ChannelKind::ALL {
        world.done(put_kind(kind.as_str(), "", false, kind));
    }
    world.done(put_kind("mail", "app", true, ChannelKind::Mail));
    world.done(put("gone", "", false));
    world.done(remove("gone"));
    world.done(open(1, "failed/schedule/7", "app"));
    world.done(open(2, "failed/schedule/8", ""));
    world.done(resolve(1));
    deliver(&mut world, "webhook", None);
    deliver(&mut world, "slack", Some("refused"));
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn each_channel_gets_the_beginning_and_the_end_once() {
    let mut world = World::new();
    assert_eq!(world.apply(open(1, "a", "app")), Outcome::NoOp);
    world.done(put("all", "", false));
    world.done(put("app", "app", false));
    world.done(open(1, "a", "app"));
    world.done(open(2, "b", "other"));
    // A second leader finds the same problem.
    assert_eq!(world.apply(open(3, "a", "app")), Outcome::NoOp);
    world.done(resolve(1));
    assert_eq!(world.apply(resolve(1)), Outcome::NoOp);
    assert_eq!(queue(&world, "all"), [(1, false), (2, false), (1, true)]);
    assert_eq!(queue(&world, "app"), [(1, false), (1, true)]);

    for name in ["all", "all", "all", "app"] {
        deliver(&mut world, name, None);
    }
    assert!(world.ledger.notification(1).is_some());
    deliver(&mut world, "app", None);
    assert_eq!(world.ledger.notification(1), None);
    world.done(open(3, "a", "app"));
    assert_eq!(queue(&world, "all"), [(3, false)]);

    world.done(remove("all"));
    world.done(remove("app"));
    assert_eq!(world.ledger.notifications().count(), 0);
}

#[test]
fn a_new_or_widened_channel_gets_only_what_it_has_missed() {
    let mut world = World::new();
    world.done(put("first", "", false));
    for (id, source) in [(1, "app"), (2, "other"), (3, "app")] {
        world.done(open(id, &id.to_string(), source));
    }
    world.done(resolve(3));
    world.done(put("late", "app", false));
    assert_eq!(queue(&world, "late"), [(1, false)]);
    deliver(&mut world, "late", None);
    world.done(put("late", "", true));
    assert_eq!(queue(&world, "late"), [(2, false)]);
    world.done(put("late", "app", true));
    assert_eq!(queue(&world, "late"), []);
}

#[test]
fn a_failure_keeps_the_message_and_lasts_until_a_success_or_a_replacement() {
    let mut world = World::new();
    world.done(put("ops", "", false));
    world.done(open(1, "a", "app"));
    let failure = |world: &World| channel(&world.ledger, "ops")?.failure.clone();
    deliver(&mut world, "ops", Some("first"));
    let since = world.now;
    deliver(&mut world, "ops", Some("second"));
    let found = failure(&world).expect("a failure");
    assert_eq!((found.since, found.error.as_str()), (since, "second"));

    let to_former_receiver = attempt(&world.ledger, "ops", None);
    world.done(put("ops", "", true));
    assert_eq!(world.apply(to_former_receiver), Outcome::NoOp);
    assert_eq!((failure(&world), queue(&world, "ops").len()), (None, 1));
    deliver(&mut world, "ops", Some("third"));
    deliver(&mut world, "ops", None);
    assert_eq!((failure(&world), queue(&world, "ops").len()), (None, 0));
}

#[test]
fn invalid_changes_are_refused() {
    let mut world = World::new();
    for number in 0..MAX_CHANNELS {
        world.done(put(&format!("c{number}"), "", false));
    }
    world.done(put("c0", "app", true));
    let long = "x".repeat(MAX_NOTIFICATION_TEXT + 1);
    for (action, code) in [
        (put("more", "", false), ErrorCode::FailedPrecondition),
        (put("c0", "", false), ErrorCode::AlreadyExists),
        (put("c0", "nowhere", true), ErrorCode::NotFound),
        (remove("more"), ErrorCode::NotFound),
        (open(1, &long, "app"), ErrorCode::InvalidArgument),
    ] {
        assert_eq!(world.refused(action).code, code);
    }
}

#[test]
fn a_dead_channel_loses_its_oldest_resolved_notifications() {
    let mut world = World::new();
    world.done(put("dead", "", false));
    let most = MAX_OPEN_NOTIFICATIONS;
    let kept = MAX_RESOLVED_NOTIFICATIONS;
    let many = (1..=most as u64 + 1).map(|id| notification(id, &id.to_string(), "app"));
    world.done(update(Vec::new(), many.collect()));
    assert_eq!(world.ledger.open_notifications().count(), most);
    let last = notification(5000, "last", "app");
    world.done(update((1..=most as u64).collect(), vec![last]));
    world.done(resolve(5000));
    assert_eq!(world.ledger.notifications().count(), kept);
    assert_eq!(queue(&world, "dead")[0], (2, false));
    assert_eq!(channel(&world.ledger, "dead").expect("dead").discarded, 2);
}

#[test]
fn the_end_of_an_old_problem_is_not_discarded_for_a_dead_channel() {
    let mut world = World::new();
    world.done(put("dead", "", false));
    world.done(update(Vec::new(), vec![notification(1, "old", "app")]));
    for id in 2..=MAX_RESOLVED_NOTIFICATIONS as u64 + 1 {
        world.done(update(Vec::new(), vec![notification(id, "short", "app")]));
        world.done(resolve(id));
    }
    world.done(resolve(1));
    assert_eq!(queue(&world, "dead").last(), Some(&(1, true)));
}

#[test]
fn the_settings_of_a_channel_are_sealed_again() {
    let mut world = World::new();
    world.done(put("ops", "", false));
    let secrets = world.ledger.secrets();
    assert!(secrets.iter().any(|(_, sealed)| *sealed == key("settings")));
    let pairs = vec![(key("settings"), key("new"))];
    world.done(Action::Reseal { pairs });
    let channel = channel(&world.ledger, "ops").expect("ops");
    assert_eq!(channel.definition.sealed, key("new"));
}
