//! Bounds the connections of a member's followers, however many databases it has.
//!
//! A follower with a *seat* keeps its connections. The others *visit*: a few at a time connect for one
//! round. A busy database takes a free seat, and one that has long been quiet gives its seat to a busy one.

use holdfast_postgres_server::throttle::{BACKUP_CONNECTIONS, Connections};
use holdfast_types::{Fault, count_of};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The connections of a seated follower: for its rounds, for its points, and for its changes or the
/// guard of their stream.
const SEAT_CONNECTIONS: i64 = 3;

/// There is one seat for this many of the server's connections.
const CONNECTIONS_PER_SEAT: i64 = 15;
const MIN_SEATS: i64 = 2;

/// The number of visitors at once for rounds, and for points.
const VISITS: u8 = 4;
const POINT_VISITS: u8 = 2;

/// The connections of a visit for a round, and for a point with its pg_dump.
const VISIT_CONNECTIONS: i64 = 2;
const POINT_VISIT_CONNECTIONS: i64 = 4;

/// The connections that all followers share: for a pg_dump, the lookout and the checks of the holds.
const SHARED_CONNECTIONS: i64 = 3;

/// How long a follower must have been quiet to give its seat away, and how long a request for one counts.
const QUIET_TIME: Duration = Duration::from_secs(60);

fn count_seats(usable: i64) -> i64 {
    (usable / CONNECTIONS_PER_SEAT).max(MIN_SEATS)
}

/// Returns the seats that leave room for a backup under each `CONNECTION LIMIT`.
fn count_limited_seats(connections: Connections) -> i64 {
    let rooms = connections
        .list_limits()
        .map(|limit| limit.count_share() - BACKUP_CONNECTIONS - SHARED_CONNECTIONS);
    rooms.min().map_or(i64::MAX, |room| room / SEAT_CONNECTIONS)
}

/// Describes the connections that the followers of `databases` keep, of `usable` ones.
pub(crate) fn describe_standing(usable: i64, databases: i64) -> String {
    let seated = databases.min(count_seats(usable));
    format!(
        "between backups, Holdfast uses up to {} and {}, and only {} while the server is idle",
        count_of(count_peak(usable, databases), "connection"),
        count_of(seated, "WAL sender"),
        count_of(seated, "connection")
    )
}

/// Returns the most connections that the followers of `databases` use, of `usable` ones.
pub(crate) fn count_peak(usable: i64, databases: i64) -> i64 {
    if databases == 0 {
        return 0;
    }
    let seated = databases.min(count_seats(usable));
    let visitors = databases - seated;
    SHARED_CONNECTIONS
        + seated * SEAT_CONNECTIONS
        + visitors.min(VISITS.into()) * VISIT_CONNECTIONS
        + visitors.min(POINT_VISITS.into()) * POINT_VISIT_CONNECTIONS
}

/// The seats and visits of one member.
#[derive(Debug)]
pub(crate) struct Seats {
    state: Mutex<SeatState>,
    visits: Arc<Semaphore>,
    point_visits: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct SeatState {
    taken: i64,
    /// When a busy follower last found no seat.
    wanted_at: Option<Duration>,
}

/// The right to keep connections, until it is dropped.
#[derive(Debug)]
pub(super) struct Seat(Arc<Seats>);

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.state.lock().taken -= 1;
    }
}

impl Default for Seats {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            visits: Arc::new(Semaphore::new(VISITS.into())),
            point_visits: Arc::new(Semaphore::new(POINT_VISITS.into())),
        }
    }
}

impl Seats {
    /// Takes a seat if one is free, and the server can easily spare its connections.
    pub(super) fn take(self: &Arc<Self>, connections: Connections) -> Option<Seat> {
        let mut state = self.state.lock();
        let has_room = connections.available >= 2 * SEAT_CONNECTIONS;
        let seats = count_seats(connections.usable).min(count_limited_seats(connections));
        if !has_room || state.taken >= seats {
            return None;
        }
        state.taken += 1;
        Some(Seat(Arc::clone(self)))
    }

    /// Records that a busy follower has found no seat.
    pub(super) fn ask(&self, now: Duration) {
        self.state.lock().wanted_at = Some(now);
    }

    /// Returns whether a follower that was last busy at `busy_at` must give its seat up.
    pub(super) fn must_leave(
        &self,
        connections: Connections,
        busy_at: Duration,
        now: Duration,
    ) -> bool {
        // The application or a backup has too few connections, so even a busy follower leaves its seat.
        if connections.available < 0 || count_limited_seats(connections) < 1 {
            return true;
        }
        if now < busy_at + QUIET_TIME {
            return false;
        }
        // The request is removed, so that only one follower leaves for each request.
        let is_recent = |at: &mut Duration| now < *at + QUIET_TIME;
        let request = self.state.lock().wanted_at.take_if(is_recent);
        request.is_some()
    }

    /// Waits for a visitor's turn to run a round.
    pub(super) async fn visit(&self) -> Result<OwnedSemaphorePermit, Fault> {
        acquire(&self.visits).await
    }

    /// Waits for a visitor's turn to make a point.
    pub(crate) async fn visit_for_point(&self) -> Result<OwnedSemaphorePermit, Fault> {
        acquire(&self.point_visits).await
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Fault> {
    let permit = Arc::clone(semaphore).acquire_owned().await;
    permit.map_err(|_| Fault::internal("the member's client was closed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FREE: Connections = Connections {
        usable: 45,
        available: 40,
        limits: [None; 2],
    };

    #[test]
    fn one_quiet_follower_leaves_for_a_busy_one_and_all_leave_for_the_application() {
        let seats = Arc::new(Seats::default());
        let mut taken: Vec<_> = std::iter::from_fn(|| seats.take(FREE)).collect();
        assert_eq!(taken.len(), 3);
        let start = Duration::ZERO;
        let later = 2 * QUIET_TIME;
        assert!(!seats.must_leave(FREE, start, later));
        seats.ask(later);
        assert!(!seats.must_leave(FREE, later, later));
        assert!(seats.must_leave(FREE, start, later));
        assert!(!seats.must_leave(FREE, start, later));
        taken.pop();
        let scarce = Connections {
            available: -1,
            ..FREE
        };
        assert!(seats.must_leave(scarce, later, later) && seats.take(scarce).is_none());
        assert!(seats.take(FREE).is_some());
    }
}
