//! Asks the source for complete points, concurrently with the reader of a database's log.
//!
//! # Invariants
//! A segment names a point only if it reaches the point's position and time. The point's objects
//! are queued before that segment, so they are durable first.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_format::SegmentPoints;
use holdfast_source::{LogRound, PointAttempt, PointMaker, PointSink};
use holdfast_types::{CompletePoint, Fault, LogGap, Millis, RelationId, Timestamp};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

use super::data_writer::DataWriter;
use super::point_budget::SpoiltAttempts;
use super::ticks::next_tick;
use super::{BaseLayer, MemberFollower};
use crate::task::logged::point_objects::encode_name;

/// The number of attempts per recovery point after one has failed.
const RETRIES: u32 = 5;

/// The longest interval of attempts that DDL spoils while somebody waits for a point.
const REQUESTED_RETRY: Duration = Duration::from_secs(1);

/// The rest between two points while an application waits for them.
const HURRIED_REST: Duration = Duration::from_millis(20);

/// The bytes that points may add to the spool in one outage. The rest of the spool is for the log.
const SPOOLED_BYTES: u64 = 256 << 20;

const BEHIND: &str = "the follower has not caught up with the server's log";
const DISCARDED: &str = "a restore could not have read the changes before the last complete point, \
                         so another one is being made";
const SLOW: &str = "complete points take long, because the server or the store answers slowly, or a \
                    table needs its first copy";

/// A point that waits for its log.
struct WaitingPoint {
    point: CompletePoint,
    /// The request that it fulfils.
    request: u64,
    is_unchanged: bool,
}

impl WaitingPoint {
    fn is_reached_by(&self, round: &LogRound) -> bool {
        self.point.end <= round.end && self.point.time <= round.until
    }
}

/// The effect of a round on the newest point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PointUpdate {
    None,
    /// The point only has a later time, and may replace the previous point.
    Later,
    /// The point differs from the previous point, or a user has requested it.
    Changed,
}

struct PointState {
    /// The points that the next segment records.
    stored: SegmentPoints,
    waiting: Option<WaitingPoint>,
    /// Whether DDL has spoilt the last point while it waited, so that the next one is due at once.
    is_discarded: bool,
    is_making: bool,
    /// The time of the last round before the last attempt.
    attempted_after: Timestamp,
    /// Whether the last round has left a part of the log unread.
    is_behind: bool,
    /// Whether a point was made since the last round began.
    needs_round: bool,
    /// The time to which rounds have extended the maker's last point.
    extended_until: Option<Timestamp>,
    /// Why the last attempt failed, or the next one has to wait.
    hindrance: Option<String>,
    /// By the names of objects, the statements after which the log would have their changes.
    remedies: BTreeMap<String, String>,
    /// Whether points are made without a request.
    is_wanted: bool,
    /// Whether an application waits for the next point, so that neither the cadence nor the budget applies.
    is_hurried: bool,
}

/// The complete points of one database, on their way from their maker into segments.
pub(super) struct Points {
    state: watch::Sender<PointState>,
}

impl Points {
    /// Continues from what the last segment of the collected log records.
    pub(super) fn new(recovery_point: Millis, previous: Option<SegmentPoints>) -> Self {
        let stored = SegmentPoints {
            recovery_point,
            request: previous.as_ref().map_or(0, |points| points.request),
            newest: previous.and_then(|points| points.newest),
            objects: Vec::new(),
        };
        let state = watch::Sender::new(PointState {
            stored,
            waiting: None,
            is_discarded: false,
            is_making: false,
            attempted_after: Timestamp::default(),
            is_behind: false,
            needs_round: false,
            extended_until: None,
            hindrance: None,
            remedies: BTreeMap::new(),
            is_wanted: false,
            is_hurried: false,
        });
        Self { state }
    }

    pub(super) fn newest(&self) -> Option<CompletePoint> {
        self.state.borrow().stored.newest.clone()
    }

    pub(super) fn begin_round(&self) {
        self.state.send_modify(|state| state.needs_round = false);
    }

    /// Waits for a point that is later than the start of the last round.
    pub(super) async fn wait_for_new(&self) {
        // The wait cannot fail, because the sender lives as long as this call.
        let _ = self
            .state
            .subscribe()
            .wait_for(|state| state.needs_round)
            .await;
    }

    /// Discards the waiting point if a restore would refuse it. `confirms` is asked once the round has
    /// reached the point.
    pub(super) fn discard_spoilt(
        &self,
        round: &LogRound,
        confirms: impl Fn(&CompletePoint) -> bool,
    ) {
        let is_spoilt = |waiting: &WaitingPoint| {
            Some(waiting.point.time) <= round.spoilt_until
                || waiting.is_reached_by(round) && !confirms(&waiting.point)
        };
        if !self.state.borrow().waiting.as_ref().is_some_and(is_spoilt) {
            return;
        }
        self.state.send_modify(|state| {
            state.waiting = None;
            state.is_discarded = true;
            state.hindrance = Some(DISCARDED.to_owned());
        });
    }

    /// Makes the waiting point the newest point, if the round has reached it. If the database
    /// `is_still_at` the newest point, that point gets the round's time, and no new point is
    /// needed.
    pub(super) fn adopt(
        &self,
        round: &LogRound,
        is_still_at: impl Fn(&CompletePoint) -> bool,
    ) -> PointUpdate {
        let mut update = PointUpdate::None;
        self.state.send_modify(|state| {
            state.is_wanted = !round.is_costly || !round.gaps.is_empty();
            // Without gaps, the log alone restores the present.
            state.is_hurried = round.is_hurried && !round.gaps.is_empty();
            state.is_behind = round.is_behind;
            if !state.is_making {
                state.attempted_after = round.until;
            }
            let is_reached = |waiting: &mut WaitingPoint| waiting.is_reached_by(round);
            let stored = &mut state.stored;
            if let Some(reached) = state.waiting.take_if(is_reached) {
                update = if reached.is_unchanged && reached.request <= stored.request {
                    PointUpdate::Later
                } else {
                    PointUpdate::Changed
                };
                state.is_wanted &= !is_still_at(&reached.point);
                stored.newest = Some(reached.point);
                stored.request = stored.request.max(reached.request);
            } else if state.waiting.is_none()
                && let Some(newest) = stored.newest.as_mut().filter(|point| is_still_at(point))
            {
                state.is_wanted = false;
                // A point that is being made may have an earlier time, and times must not go back.
                if !state.is_making {
                    update = PointUpdate::Later;
                    newest.time = newest.time.max(round.until);
                    state.extended_until = Some(newest.time);
                }
            }
        });
        update
    }

    /// Returns whether the next segment must name objects of points.
    pub(super) fn has_objects(&self) -> bool {
        !self.state.borrow().stored.objects.is_empty()
    }

    /// Returns what the next segment records.
    pub(super) fn take_for_segment(&self) -> SegmentPoints {
        let points = self.state.borrow().stored.clone();
        self.state.send_modify(|state| state.stored.objects.clear());
        points
    }

    /// Returns why no point has followed the newest one, or a layer's time, within the recovery
    /// point before `now`.
    pub(super) fn hindrance(&self, layer: Timestamp, now: Timestamp) -> Option<String> {
        let state = self.state.borrow();
        let newest = state.stored.newest.as_ref();
        let last = newest.map_or(layer, |point| point.time.max(layer));
        let recovery_point = state.stored.recovery_point;
        if now.since(last) <= recovery_point {
            return None;
        }
        if state.is_behind && state.waiting.is_some() {
            return Some(BEHIND.to_owned());
        }
        let is_slow = state.is_making && now.since(state.attempted_after) > recovery_point;
        let slow = is_slow.then(|| SLOW.to_owned());
        state.hindrance.clone().or(slow)
    }

    /// Gives each gap the statement that would close it, if one is known.
    pub(super) fn add_remedies(&self, gaps: &mut [LogGap]) {
        let state = self.state.borrow();
        for gap in gaps {
            if let Some(remedy) = state.remedies.get(&gap.object) {
                gap.add_remedy(remedy);
            }
        }
    }

    /// Waits until a round needs points, or a user requests a point.
    async fn wait_until_wanted(
        &self,
        requests: &mut watch::Receiver<u64>,
        maker: &mut dyn PointMaker,
    ) {
        let mut state = self.state.subscribe();
        if state.borrow().is_wanted {
            return;
        }
        maker.disconnect();
        let fulfilled = state.borrow().stored.request;
        // The waits cannot fail, because the senders live as long as the caller.
        tokio::select! {
            biased;
            _ = state.wait_for(|state| state.is_wanted) => {}
            _ = requests.wait_for(|request| *request > fulfilled) => {}
        }
    }

    /// Makes points for ever. A failure only delays the next one.
    pub(super) async fn run(
        &self,
        member: &MemberFollower<'_>,
        layers: watch::Receiver<Arc<BaseLayer>>,
        mut maker: Box<dyn PointMaker>,
        mut sink: PointWriter<'_>,
    ) -> Infallible {
        let clock = &member.context.shared.env.clock;
        let mut requests = member.requests.subscribe();
        let mut state = self.state.subscribe();
        let mut spoilt = SpoiltAttempts::default();
        loop {
            self.wait_until_wanted(&mut requests, maker.as_mut()).await;
            let began = clock.monotonic();
            let request = *requests.borrow_and_update();
            let base = Arc::clone(&layers.borrow());
            let mut extended = None;
            self.state.send_modify(|state| {
                state.is_making = true;
                extended = state.extended_until.take();
            });
            if let Some(until) = extended {
                maker.extend_last(until);
            }
            let attempt = maker.make(&base.reader, &mut sink).await;
            spoilt.add(&attempt);
            let is_free = spoilt.excuses(&attempt);
            let is_requested = request > state.borrow().stored.request;
            let retry = member.cadence.period() / RETRIES;
            let interval = match attempt.point {
                Ok(_) => member.cadence.between_points(),
                Err(_) if is_free && is_requested => retry.min(REQUESTED_RETRY),
                Err(_) => retry,
            };
            let now = clock.monotonic();
            let debt = if is_free {
                Duration::ZERO
            } else {
                let mut budget = member.budget.lock();
                let paid = budget.draw_reserve(now, attempt.schema_cost);
                budget.spend(
                    now,
                    attempt.cost.saturating_sub(paid),
                    interval,
                    base.databases.len(),
                )
            };
            let took = now.saturating_sub(began);
            let hindrance = explain_delay(&attempt, took, debt, interval);
            tracing::debug!(cost = ?attempt.cost, ?debt, hindrance, "tried a complete point");
            self.state.send_modify(|state| {
                state.waiting = attempt.point.ok().map(|point| WaitingPoint {
                    point,
                    request,
                    is_unchanged: attempt.is_unchanged,
                });
                state.needs_round = state.waiting.is_some();
                state.is_making = false;
                state.hindrance = hindrance;
                state.is_discarded = false;
                if let Some(remedies) = attempt.remedies {
                    state.remedies = remedies;
                }
            });
            // The wait cannot fail, because the sender lives as long as this loop.
            let _ = state.wait_for(|state| state.waiting.is_none()).await;
            let next = if !state.borrow().is_discarded {
                next_tick(began, interval).max(now + debt)
            } else if is_requested {
                now
            } else {
                now + debt
            };
            let left: Duration = next.saturating_sub(clock.monotonic());
            let hurrying = async {
                tokio::time::sleep(HURRIED_REST).await;
                drop(state.wait_for(|state| state.is_hurried).await);
            };
            tokio::select! {
                biased;
                _ = requests.changed() => {}
                () = hurrying => {}
                () = tokio::time::sleep(left) => {}
            }
        }
    }
}

/// Returns why an attempt delays the next point beyond `interval`, if it does. The costliest table is
/// to blame only if the cost causes the delay.
fn explain_delay(
    attempt: &PointAttempt,
    took: Duration,
    debt: Duration,
    interval: Duration,
) -> Option<String> {
    match &attempt.point {
        Err(fault) => Some(describe(fault)),
        Ok(_) if debt.max(attempt.cost) > interval => attempt.advice.clone(),
        Ok(_) => (took > interval).then(|| SLOW.to_owned()),
    }
}

fn describe(fault: &Fault) -> String {
    match &fault.hint {
        Some(hint) => format!("{}; {hint}", fault.message),
        None => fault.message.clone(),
    }
}

/// Queues the objects of one database's points.
pub(super) struct PointWriter<'a> {
    points: &'a Points,
    data: DataWriter<'a>,
    database: RelationId,
    /// The bytes that were queued since the store became unreachable.
    spooled: u64,
}

impl<'a> PointWriter<'a> {
    pub(super) fn new(points: &'a Points, data: DataWriter<'a>, database: RelationId) -> Self {
        Self {
            points,
            data,
            database,
            spooled: 0,
        }
    }
}

#[async_trait]
impl PointSink for PointWriter<'_> {
    async fn put(&mut self, bytes: Bytes) -> Result<String, Fault> {
        if !self.data.queue.is_stalled() {
            self.spooled = 0;
        } else if self.spooled > SPOOLED_BYTES {
            return Err(Fault::unavailable("the store is unreachable or too slow"));
        }
        let object = self.data.put_for_source(bytes).await?;
        self.spooled += object.length.0;
        let name = encode_name(self.database, &object);
        self.points
            .state
            .send_modify(|state| state.stored.objects.push(object));
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    #[test]
    fn a_point_waits_for_a_round_that_reaches_its_position_and_its_time() {
        let points = Points::new(Millis(10_000), None);
        let point = CompletePoint {
            time: at(5),
            end: 50,
            details: Bytes::new(),
        };
        let waiting = WaitingPoint {
            point: point.clone(),
            request: 3,
            is_unchanged: true,
        };
        points
            .state
            .send_modify(|state| state.waiting = Some(waiting));
        let adopt = |end, second| {
            let round = LogRound {
                end,
                until: at(second),
                ..LogRound::default()
            };
            points.adopt(&round, |_| false) == PointUpdate::Changed
        };
        assert!(!adopt(49, 6) && !adopt(51, 4));
        assert_eq!(points.take_for_segment().newest, None);
        assert!(adopt(50, 5) && !adopt(60, 6));
        let stored = points.take_for_segment();
        assert_eq!((stored.newest, stored.request), (Some(point), 3));
    }

    #[test]
    fn a_table_is_blamed_only_for_a_delay_that_its_cost_causes() {
        let attempt = PointAttempt {
            point: Ok(CompletePoint {
                time: at(5),
                end: 50,
                details: Bytes::new(),
            }),
            is_unchanged: false,
            is_spoilt: false,
            cost: Duration::from_millis(10),
            schema_cost: Duration::ZERO,
            advice: Some("add a key".to_owned()),
            remedies: None,
        };
        let seconds = Duration::from_secs;
        let explain =
            |took, debt| explain_delay(&attempt, seconds(took), seconds(debt), seconds(5));
        assert_eq!(explain(1, 0), None);
        assert_eq!(explain(60, 0).as_deref(), Some(SLOW));
        assert_eq!(explain(1, 60).as_deref(), Some("add a key"));
    }

    #[test]
    fn a_hindrance_counts_once_a_point_is_overdue() {
        let points = Points::new(Millis(10_000), None);
        points
            .state
            .send_modify(|state| state.hindrance = Some("locked".to_owned()));
        assert_eq!(points.hindrance(at(20), at(30)), None);
        assert_eq!(points.hindrance(at(20), at(31)).as_deref(), Some("locked"));
    }
}
