//! Credentials that are renewed before they expire, for as long as a job runs.

use async_trait::async_trait;
use holdfast_env::Clock;
use holdfast_types::{Fault, Millis, Timestamp};
use object_store::CredentialProvider;
use std::fmt::{self, Debug};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The remaining lifetime at which credentials are renewed.
const RENEW_BEFORE: Millis = Millis(5 * 60 * 1000);
/// The time after which credentials without an end are read again. Their file may have changed.
const REREAD_AFTER: Millis = Millis(5 * 60 * 1000);
/// The shortest time between two renewals, while the current credentials are valid.
const RETRY_AFTER: Millis = Millis(10 * 1000);

/// Credentials and their end, if they have one.
pub(crate) struct Session<C> {
    pub(crate) credential: Arc<C>,
    pub(crate) expires: Option<Timestamp>,
}

impl<C> Session<C> {
    fn is_valid(&self, now: Timestamp) -> bool {
        self.expires.is_none_or(|expires| now < expires)
    }

    fn choose_renewal(&self, now: Timestamp) -> Timestamp {
        match self.expires {
            Some(expires) => expires.minus(RENEW_BEFORE).max(now.plus(RETRY_AFTER)),
            None => now.plus(REREAD_AFTER),
        }
    }
}

/// The origin of credentials.
#[async_trait]
pub(crate) trait SessionSource: Send + Sync {
    type Credential: Send + Sync;

    async fn fetch_session(&self) -> Result<Session<Self::Credential>, Fault>;
}

/// Keeps the session of a source. The cause of each error is a [`Fault`].
pub(crate) struct SessionCache<S: SessionSource> {
    source: S,
    clock: Arc<dyn Clock>,
    /// The session, and the time of its renewal.
    held: Mutex<Option<(Session<S::Credential>, Timestamp)>>,
}

impl<S: SessionSource> SessionCache<S> {
    pub(crate) fn new(source: S, clock: Arc<dyn Clock>) -> Self {
        Self {
            source,
            clock,
            held: Mutex::default(),
        }
    }
}

impl<S: SessionSource> Debug for SessionCache<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionCache").finish_non_exhaustive()
    }
}

#[async_trait]
impl<S: SessionSource> CredentialProvider for SessionCache<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        // Hold the lock during the call, so that all callers wait for a single fetch.
        let mut held = self.held.lock().await;
        let now = self.clock.now();
        if let Some((session, renew_at)) = &*held
            && session.is_valid(now)
            && now < *renew_at
        {
            return Ok(Arc::clone(&session.credential));
        }
        match (self.source.fetch_session().await, &mut *held) {
            (Ok(session), _) => {
                let credential = Arc::clone(&session.credential);
                let renew_at = session.choose_renewal(now);
                *held = Some((session, renew_at));
                Ok(credential)
            }
            (Err(fault), Some((session, renew_at))) if session.is_valid(now) => {
                tracing::warn!(%fault, "cannot renew the credentials; using the current ones until they expire");
                *renew_at = now.plus(RETRY_AFTER);
                Ok(Arc::clone(&session.credential))
            }
            (Err(fault), _) => Err(object_store::Error::Generic {
                store: "credentials",
                source: fault.into(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering::Relaxed;
    use std::sync::atomic::{AtomicBool, AtomicU64};
    use std::time::Duration;

    const MINUTE: u64 = 60_000;

    /// A token service and a clock.
    #[derive(Debug, Default)]
    struct Service {
        session_minutes: Option<u64>,
        minute: AtomicU64,
        is_dead: AtomicBool,
        calls: AtomicU64,
    }

    impl Clock for Service {
        fn now(&self) -> Timestamp {
            Timestamp::default().plus(Millis(self.minute.load(Relaxed) * MINUTE))
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[async_trait]
    impl SessionSource for Arc<Service> {
        type Credential = ();

        async fn fetch_session(&self) -> Result<Session<()>, Fault> {
            self.calls.fetch_add(1, Relaxed);
            if self.is_dead.load(Relaxed) {
                return Err(Fault::unavailable("nobody there"));
            }
            let end = |minutes| self.now().plus(Millis(minutes * MINUTE));
            Ok(Session {
                credential: Arc::new(()),
                expires: self.session_minutes.map(end),
            })
        }
    }

    fn start(session_minutes: Option<u64>) -> SessionCache<Arc<Service>> {
        let service = Arc::new(Service {
            session_minutes,
            ..Service::default()
        });
        SessionCache::new(Arc::clone(&service), service)
    }

    /// Lets minutes pass. Returns whether there are credentials, and the calls that they took.
    async fn ask(cache: &SessionCache<Arc<Service>>, minutes: u64) -> (bool, u64) {
        cache.source.minute.fetch_add(minutes, Relaxed);
        let has_credentials = cache.get_credential().await.is_ok();
        (has_credentials, cache.source.calls.swap(0, Relaxed))
    }

    #[tokio::test]
    async fn a_session_is_renewed_before_it_ends_and_outlives_an_outage() {
        let cache = start(Some(60));
        assert_eq!(ask(&cache, 0).await, (true, 1), "the first");
        assert_eq!(ask(&cache, 54).await, (true, 0), "six minutes are left");
        assert_eq!(ask(&cache, 2).await, (true, 1), "four minutes are left");
        assert_eq!(ask(&cache, 54).await, (true, 0), "the second began then");
        cache.source.is_dead.store(true, Relaxed);
        assert_eq!(ask(&cache, 3).await, (true, 1), "three minutes are left");
        assert_eq!(ask(&cache, 0).await, (true, 0), "the service gets a pause");
        assert_eq!(ask(&cache, 4).await, (false, 1), "it has ended");
        cache.source.is_dead.store(false, Relaxed);
        assert_eq!(ask(&cache, 0).await, (true, 1), "the service is back");
    }

    #[tokio::test]
    async fn neither_short_nor_lasting_credentials_are_fetched_for_each_request() {
        for session_minutes in [Some(2), None] {
            let cache = start(session_minutes);
            assert_eq!(ask(&cache, 0).await, (true, 1));
            assert_eq!(ask(&cache, 0).await, (true, 0));
            assert_eq!(ask(&cache, 5).await, (true, 1));
        }
    }
}
