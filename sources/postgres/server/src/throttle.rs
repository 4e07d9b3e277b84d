//! The limits that all tasks of this process share on one member: streams, bytes per second, and
//! spare connections for the application.

use holdfast_env::Clock;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{MutexGuard, Semaphore, SemaphorePermit};

pub use crate::connections::{
    BACKUP_CONNECTIONS, ConnectionLimit, Connections, LowLimit, OpenSession, OpenSessions,
    SPARE_CONNECTIONS, check_role_limit, check_spare_connections, list_low_limits,
};
use crate::session::Session;

/// The number of a member's databases that are settled at once. Each uses up to
/// [`SETTLING_SESSIONS`] sessions.
pub const SETTLING: usize = 2;

/// Two snapshot holders, one session that creates the snapshot, and one reader each for changes,
/// relations and catalogs.
const SETTLING_SESSIONS: usize = 6;

/// The number of available connections that is needed to settle two databases at once.
const SETTLING_ROOM: i64 = 20;

/// The number of available connections that is needed to settle one database, in addition to the
/// first session.
const LEAST_SETTLING_ROOM: i64 = 6;

/// The lowest `CONNECTION LIMIT` under which a backup can end. One more session sees who waits for our
/// locks.
pub const LEAST_BACKUP_CONNECTIONS: i64 = LEAST_SETTLING_ROOM + 2;

/// The time in which the idle sessions of earlier spans close.
const POOL_DRAIN: Duration = Duration::from_millis(1500);

/// The burst allowance after a pause.
const BURST: Duration = Duration::from_millis(250);

/// The number of readers beyond the number of streams. They open the next part or finish the
/// previous one, so that the server never waits for either.
const READY: usize = 1;

/// Limits the streams and the bytes per second that this process uses on one member.
#[derive(Debug)]
pub struct MemberThrottle {
    clock: Arc<dyn Clock>,
    /// Limits the relation readers, each of which has a session.
    readers: Semaphore,
    /// Limits the readers to which the server is sending rows.
    streams: Semaphore,
    settling: Semaphore,
    /// Held while a database is settled with few free connections.
    scarce: tokio::sync::Mutex<()>,
    connecting: tokio::sync::Mutex<()>,
    /// The sessions of the readers.
    pub reader_sessions: OpenSessions,
    bytes_per_second: Option<u64>,
    /// The time until which the bytes sent so far use up the rate.
    used_until: Mutex<Duration>,
}

impl MemberThrottle {
    pub fn new(clock: Arc<dyn Clock>, streams: usize, bytes_per_second: Option<u64>) -> Self {
        Self {
            clock,
            readers: Semaphore::new(readers(streams).clamp(1, Semaphore::MAX_PERMITS)),
            streams: Semaphore::new(streams.clamp(1, Semaphore::MAX_PERMITS)),
            settling: Semaphore::new(SETTLING),
            scarce: tokio::sync::Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
            reader_sessions: OpenSessions::default(),
            bytes_per_second,
            used_until: Mutex::default(),
        }
    }

    /// Waits for a reader permit, which covers one session.
    pub async fn reader(&self) -> Result<SemaphorePermit<'_>, Fault> {
        self.readers.acquire().await.map_err(|_| closed())
    }

    /// Waits for a stream permit, which lets a reader receive a part.
    pub async fn stream(&self) -> Result<SemaphorePermit<'_>, Fault> {
        self.streams.acquire().await.map_err(|_| closed())
    }

    /// Takes up to `limit` idle streams without waiting.
    pub fn idle_streams(&self, limit: usize) -> Vec<SemaphorePermit<'_>> {
        let idle = std::iter::from_fn(|| self.streams.try_acquire().ok());
        idle.take(limit).collect()
    }

    /// Waits for a permit to settle a database.
    pub async fn settling(&self) -> Result<SemaphorePermit<'_>, Fault> {
        self.settling.acquire().await.map_err(|_| closed())
    }

    /// Opens the first session for settling a database. If the server lacks the connections for two
    /// databases, waits without a session until no other one is settled.
    ///
    /// # Errors
    /// `Unavailable` if it lacks them for one.
    pub async fn make_room_to_settle<F: Future<Output = Result<Session, Fault>>>(
        &self,
        connect: impl Fn() -> F,
    ) -> Result<(Session, Option<MutexGuard<'_, ()>>), Fault> {
        let mut session = connect().await?;
        if Connections::read(&session).await?.available >= SETTLING_ROOM {
            return Ok((session, None));
        }
        let turn = match self.scarce.try_lock() {
            Ok(turn) => turn,
            Err(_) => {
                drop(session);
                let turn = self.scarce.lock().await;
                session = connect().await?;
                turn
            }
        };
        let mut connections = Connections::read(&session).await?;
        if connections.available < LEAST_SETTLING_ROOM {
            tokio::time::sleep(POOL_DRAIN).await;
            connections = Connections::read(&session).await?;
        }
        connections.check_available(&session, LEAST_SETTLING_ROOM)?;
        Ok((session, Some(turn)))
    }

    /// Waits until no other reader is between opening its session and counting the free ones.
    pub async fn connecting(&self) -> MutexGuard<'_, ()> {
        self.connecting.lock().await
    }

    /// Waits until `bytes` of rows that were just read are within the rate limit. This also slows
    /// the server.
    pub async fn pass(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else {
            return;
        };
        let wait = {
            let now = self.clock.monotonic();
            let mut used_until = self.used_until.lock();
            let from = (*used_until).max(now.saturating_sub(BURST));
            let takes = u128::from(bytes) * 1_000_000 / u128::from(rate.max(1));
            *used_until = from + Duration::from_micros(u64::try_from(takes).unwrap_or(u64::MAX));
            used_until.saturating_sub(now)
        };
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

/// Returns the maximum number of concurrent sessions of one process on a member, for the preflight
/// check. The last two are for control, and for seeing who waits for our locks.
pub fn max_member_sessions(streams: usize) -> usize {
    readers(streams)
        .saturating_add(SETTLING * SETTLING_SESSIONS)
        .saturating_add(2)
}

fn readers(streams: usize) -> usize {
    streams.saturating_add(READY)
}

fn closed() -> Fault {
    Fault::internal("the member's client was closed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Env;

    #[tokio::test]
    async fn bytes_pass_at_the_rate_and_no_slower() {
        let clock: Arc<dyn Clock> = Env::system().clock;
        let throttle = MemberThrottle::new(Arc::clone(&clock), 1, Some(1_000_000));
        let begun = clock.monotonic();
        // The burst covers the first quarter of a second.
        for _ in 0..100 {
            throttle.pass(6_500).await;
        }
        let took = (clock.monotonic() - begun).as_millis();
        assert!((350..1500).contains(&took), "{took} ms");
        let free = MemberThrottle::new(clock, 1, None);
        free.pass(u64::MAX).await;
    }
}
