//! Routes cancel requests to sessions.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

use holdfast_env::Entropy;
use tokio_util::sync::CancellationToken;

/// The sessions whose statements can be cancelled.
#[derive(Debug)]
pub(super) struct Registry {
    entropy: Arc<dyn Entropy>,
    sessions: Mutex<SessionList>,
}

#[derive(Debug, Default)]
struct SessionList {
    last: i32,
    known: HashMap<i32, RegistryEntry>,
}

/// A session's cancel secret and its running statement.
#[derive(Debug)]
struct RegistryEntry {
    secret: i32,
    statement: Arc<Mutex<CancellationToken>>,
}

/// A session's registration; dropping it removes the entry.
#[derive(Debug)]
pub(super) struct Registration {
    registry: Arc<super::ServerContext>,
    /// The id that the client uses to name the session.
    pub(super) number: i32,
    /// The secret that only the client knows.
    pub(super) secret: i32,
    statement: Arc<Mutex<CancellationToken>>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut sessions = self.registry.registry.lock();
        sessions.known.remove(&self.number);
    }
}

impl Registration {
    /// Starts a new statement and returns its cancellation token.
    pub(super) fn begin(&self) -> CancellationToken {
        let token = CancellationToken::new();
        let mut present = self.statement.lock();
        *present = token.clone();
        token
    }
}

impl Registry {
    pub(super) fn new(entropy: Arc<dyn Entropy>) -> Self {
        Self {
            entropy,
            sessions: Mutex::default(),
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, SessionList> {
        self.sessions.lock()
    }

    /// Registers a session.
    pub(super) fn enter(shared: &Arc<super::ServerContext>) -> Registration {
        let registry = &shared.registry;
        let mut bytes = [0; 4];
        registry.entropy.fill(&mut bytes);
        let secret = i32::from_be_bytes(bytes);
        let statement = Arc::new(Mutex::new(CancellationToken::new()));
        let mut sessions = registry.lock();
        loop {
            sessions.last = sessions.last.checked_add(1).unwrap_or(1);
            if !sessions.known.contains_key(&sessions.last) {
                break;
            }
        }
        let number = sessions.last;
        let entry = RegistryEntry {
            secret,
            statement: Arc::clone(&statement),
        };
        sessions.known.insert(number, entry);
        drop(sessions);
        Registration {
            registry: Arc::clone(shared),
            number,
            secret,
            statement,
        }
    }

    /// Cancels a session's statement if the secret matches. The requester does not learn whether it
    /// did.
    pub(super) fn cancel(&self, number: i32, secret: Option<i32>) {
        let sessions = self.lock();
        if let Some(entry) = sessions.known.get(&number)
            && secret == Some(entry.secret)
        {
            entry.statement.lock().cancel();
        }
    }
}
