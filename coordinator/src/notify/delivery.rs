//! Delivers the queued messages. Each channel has its own loop, so none waits for another.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_ledger::{
    Action, ChannelDefinition, ChannelRecord, Ledger, NotifyChange, QueuedMessage,
};
use holdfast_notify::{ALERT_REPEAT_INTERVAL, ChannelSettings, Destination, Message, Status};
use holdfast_types::{ChannelKind, ChannelName, Fault, Notification, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{heartbeat, shortened};
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// The interval between checks for new channels and messages.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The backoff after a channel's first failure. It doubles with each further one.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// How long a resolved alert is repeated. Alertmanager asks for this, because it keeps alerts only
/// in memory.
const RESOLVED_REPEATS: Duration = Duration::from_secs(300);

/// Starts the deliveries of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("notification sender", core, term, |core, _| async move {
        let mut served = BTreeSet::new();
        let mut loops = FuturesUnordered::new();
        loop {
            let names: Vec<ChannelName> = core.replica.read(|ledger| {
                let channels = ledger.channels();
                channels
                    .map(|channel| channel.definition.name.clone())
                    .collect()
            });
            for name in names {
                if served.insert(name.clone()) {
                    loops.push(serve(Arc::clone(&core), name));
                }
            }
            tokio::select! {
                biased;
                Some(dropped) = loops.next() => { served.remove(&dropped); }
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    })
}

/// Opens a channel's settings, and sends messages to it.
pub(super) async fn send(
    core: &Core,
    channel: &ChannelDefinition,
    messages: &[Message],
) -> Result<(), Fault> {
    let Some(transport) = &core.config.notification_transport else {
        let message = "this coordinator was started without a transport for notifications";
        return Err(Fault::unsupported(message));
    };
    let seal_name = ChannelDefinition::seal_name(&channel.name);
    let settings = core
        .config
        .cluster_key
        .open_secret(&seal_name, &channel.sealed)?;
    let destination = Destination::new(channel.kind, &ChannelSettings::decode(&settings)?)?;
    transport.send(&destination, messages).await
}

/// Whether a channel has something to send.
enum ChannelState {
    Dropped,
    Idle,
    Due(Box<Delivery>),
}

/// Serves a channel until it is dropped, and returns its name.
async fn serve(core: Arc<Core>, name: ChannelName) -> ChannelName {
    let mut pacing = Pacing::default();
    loop {
        let now = core.env.clock.monotonic();
        let state = core.replica.read(|ledger| match ledger.channel(&name) {
            Some(channel) => match pacing.next(ledger, channel, now) {
                Some(delivery) => ChannelState::Due(Box::new(delivery)),
                None => ChannelState::Idle,
            },
            None => ChannelState::Dropped,
        });
        let delivery = match state {
            ChannelState::Dropped => return name,
            ChannelState::Idle => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            ChannelState::Due(delivery) => *delivery,
        };
        if delivery.is_beat() {
            let source = delivery.channel.definition.source.as_ref();
            if !heartbeat::may_beat(&core, source).await {
                tokio::time::sleep(heartbeat::RETRY_INTERVAL).await;
                continue;
            }
        }
        // A leader without a quorum may have a successor, which sends the same message.
        if core.replica.linearizable().await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let result = send(&core, &delivery.channel.definition, &delivery.messages).await;
        pacing.note(&delivery, &result, core.env.clock.monotonic());
        record(&core, delivery, result).await;
    }
}

/// Records the result of an attempt, unless it changes nothing. It retries the proposal, because
/// the message would otherwise be sent again.
async fn record(core: &Core, delivery: Delivery, result: Result<(), Fault>) {
    let channel = delivery.channel;
    let message = delivery.queued;
    let name = channel.definition.name;
    let error = result.err().map(|fault| shortened(&fault.to_string()));
    let before = channel.failure.map(|failure| failure.error);
    match (&before, &error) {
        (None, Some(error)) => tracing::warn!(error, "notification channel {name} fails"),
        (Some(_), None) => tracing::info!("notification channel {name} works again"),
        _ => {}
    }
    if error == before && (error.is_some() || message.is_none()) {
        return;
    }
    let attempt = Action::Notify(NotifyChange::Attempt {
        channel: name,
        changed_at: channel.changed_at,
        message,
        error,
    });
    while core.replica.propose(attempt.clone()).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The content of one attempt.
struct Delivery {
    /// The channel as it was before the attempt.
    channel: ChannelRecord,
    /// The message from the queue; `None` for repeated alerts and for a beat.
    queued: Option<QueuedMessage>,
    messages: Vec<Message>,
}

impl Delivery {
    fn is_beat(&self) -> bool {
        self.channel.definition.kind == ChannelKind::Heartbeat
    }
}

/// Decides what a channel sends next, and when. Times are monotonic.
#[derive(Default)]
struct Pacing {
    /// The version of the channel that the other fields refer to.
    changed_at: Timestamp,
    backoff: Duration,
    retry_at: Duration,
    /// The messages that the receiver rejected since the last success. The next attempt skips them,
    /// so that one unacceptable message does not block the others.
    rejections: usize,
    /// When open alerts are next sent to Alertmanager again, or the next beat is due.
    repeat_at: Duration,
    /// The alerts that were resolved recently, each with the time until which it is repeated.
    resolved: Vec<(Duration, Message)>,
}

impl Pacing {
    fn next(
        &mut self,
        ledger: &Ledger,
        channel: &ChannelRecord,
        now: Duration,
    ) -> Option<Delivery> {
        if self.changed_at != channel.changed_at {
            *self = Self {
                changed_at: channel.changed_at,
                ..Self::default()
            };
        }
        // A successful test also clears the failure.
        if channel.failure.is_none() {
            (self.backoff, self.rejections) = (Duration::ZERO, 0);
        } else if now < self.retry_at {
            return None;
        }
        let message = |status, notification: &Notification| Message {
            cluster: ledger.cluster().unwrap_or_default(),
            status,
            notification: notification.clone(),
        };
        let delivery = |queued, messages| Delivery {
            channel: channel.clone(),
            queued,
            messages,
        };
        if channel.definition.kind == ChannelKind::Heartbeat {
            return (now >= self.repeat_at).then(|| delivery(None, Vec::new()));
        }
        if channel.definition.kind == ChannelKind::Alertmanager && now >= self.repeat_at {
            let unsent: BTreeSet<_> = channel
                .queue
                .iter()
                .map(|queued| queued.notification)
                .collect();
            let firing = ledger.open_notifications().filter(|notification| {
                channel.definition.covers(notification) && !unsent.contains(&notification.id)
            });
            let mut messages: Vec<_> = firing
                .map(|notification| message(Status::Firing, notification))
                .collect();
            // An alert that fires again has the same labels, and must not be resolved by a repeat.
            let open: BTreeSet<_> = ledger
                .open_notifications()
                .map(|notification| &notification.key)
                .collect();
            self.resolved.retain(|(until, message)| {
                now < *until && !open.contains(&message.notification.key)
            });
            messages.extend(self.resolved.iter().map(|(_, message)| message.clone()));
            if !messages.is_empty() {
                return Some(delivery(None, messages));
            }
            self.repeat_at = now + ALERT_REPEAT_INTERVAL;
        }
        // The messages of one problem never overtake each other.
        let mut keys = BTreeSet::new();
        let mut ready = Vec::new();
        for queued in &channel.queue {
            let Some(notification) = ledger.notification(queued.notification) else {
                continue;
            };
            let is_first = keys.insert(&notification.key);
            if is_first {
                ready.push((*queued, notification));
            }
        }
        let (queued, notification) = ready[self.rejections.checked_rem(ready.len())?];
        let status = if queued.resolved {
            Status::Resolved
        } else {
            Status::Firing
        };
        Some(delivery(Some(queued), vec![message(status, notification)]))
    }

    fn note(&mut self, delivery: &Delivery, result: &Result<(), Fault>, now: Duration) {
        if delivery.is_beat() {
            let pause = result
                .as_ref()
                .map_or(heartbeat::RETRY_INTERVAL, |()| heartbeat::INTERVAL);
            self.repeat_at = now + pause;
            return;
        }
        let queued = delivery.queued;
        let is_alertmanager = delivery.channel.definition.kind == ChannelKind::Alertmanager;
        if is_alertmanager && result.is_ok() && queued.is_some_and(|message| message.resolved) {
            let repeats = |message: &Message| (now + RESOLVED_REPEATS, message.clone());
            self.resolved.extend(delivery.messages.iter().map(repeats));
        }
        let is_rejected = result.as_ref().is_err_and(|fault| !fault.is_retryable());
        if queued.is_none() && (result.is_ok() || is_rejected) {
            self.repeat_at = now + ALERT_REPEAT_INTERVAL;
        }
        if result.is_err() {
            self.backoff = (self.backoff * 2).clamp(FIRST_BACKOFF, MAX_BACKOFF);
            self.retry_at = now + self.backoff;
            self.rejections += usize::from(is_rejected);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_ledger::{Command, LogPosition};
    use holdfast_types::ErrorCode;
    use holdfast_types::SealedBytes;

    /// A ledger with one channel, and its pacing.
    struct Fixture {
        ledger: Ledger,
        pacing: Pacing,
    }

    impl Fixture {
        /// Opens a notification for each key, with ids from 1.
        fn new(kind: ChannelKind, keys: &[&str]) -> Self {
            let mut fixture = Self {
                ledger: Ledger::new(),
                pacing: Pacing::default(),
            };
            let channel = ChannelDefinition {
                name: "ops".parse().expect("a name"),
                kind,
                destination: String::new(),
                source: None,
                sealed: SealedBytes::default(),
            };
            let replace = false;
            fixture.apply(NotifyChange::PutChannel { channel, replace });
            for (id, key) in (1..).zip(keys) {
                let test = Message::test(Default::default(), id, Timestamp::default());
                let key = (*key).to_owned();
                let opened = vec![Notification {
                    key,
                    ..test.notification
                }];
                let resolved = Vec::new();
                fixture.apply(NotifyChange::Update { resolved, opened });
            }
            fixture
        }

        fn apply(&mut self, change: NotifyChange) {
            let command = Command {
                at: Timestamp::default(),
                action: Action::Notify(change),
                call: None,
            };
            self.ledger.apply(LogPosition::default(), &command);
        }

        /// Makes the attempt that is due at this second, if any. Returns its messages.
        fn attempt(&mut self, second: u64, error: Option<ErrorCode>) -> Vec<(u64, Status)> {
            let now = Duration::from_secs(second);
            let channel = self.ledger.channels().next().expect("a channel");
            let Some(delivery) = self.pacing.next(&self.ledger, channel, now) else {
                return Vec::new();
            };
            let result = error.map_or(Ok(()), |code| Err(Fault::new(code, "no")));
            self.pacing.note(&delivery, &result, now);
            self.apply(NotifyChange::Attempt {
                channel: delivery.channel.definition.name,
                changed_at: delivery.channel.changed_at,
                message: delivery.queued,
                error: error.map(|_| "no".to_owned()),
            });
            let messages = delivery.messages.iter();
            messages
                .map(|message| (message.notification.id, message.status))
                .collect()
        }

        fn resolve(&mut self, id: u64) {
            let resolved = vec![id];
            let opened = Vec::new();
            self.apply(NotifyChange::Update { resolved, opened });
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let mut fixture = Fixture::new(ChannelKind::Webhook, &["a", "b"]);
        let attempts = (0..1200).filter(|&second| {
            let messages = fixture.attempt(second, Some(ErrorCode::Unavailable));
            assert!(messages.iter().all(|(id, _)| *id == 1));
            !messages.is_empty()
        });
        let expected = [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1111];
        assert_eq!(attempts.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_rejected_message_holds_up_only_its_own_problem() {
        let mut fixture = Fixture::new(ChannelKind::Webhook, &["a"]);
        let rejected = Some(ErrorCode::FailedPrecondition);
        fixture.resolve(1);
        assert_eq!(fixture.attempt(0, rejected), [(1, Status::Firing)]);
        assert_eq!(fixture.attempt(1, None), [(1, Status::Firing)]);
        assert_eq!(fixture.attempt(1, None), [(1, Status::Resolved)]);

        let mut fixture = Fixture::new(ChannelKind::Webhook, &["a", "b"]);
        assert_eq!(fixture.attempt(0, rejected), [(1, Status::Firing)]);
        assert_eq!(fixture.attempt(1, None), [(2, Status::Firing)]);
        assert_eq!(fixture.attempt(1, None), [(1, Status::Firing)]);
        assert_eq!(fixture.attempt(1000, None), []);
    }

    #[test]
    fn alertmanager_gets_an_alert_again_while_it_fires_and_for_a_while_afterwards() {
        let mut fixture = Fixture::new(ChannelKind::Alertmanager, &["a"]);
        let attempts = (0..150).filter(|&second| !fixture.attempt(second, None).is_empty());
        assert_eq!(attempts.collect::<Vec<_>>(), [0, 60, 120]);
        fixture.resolve(1);
        let resolved =
            (150..1000).filter(|&second| fixture.attempt(second, None) == [(1, Status::Resolved)]);
        assert_eq!(resolved.collect::<Vec<_>>(), [150, 180, 240, 300, 360, 420]);
    }
}
