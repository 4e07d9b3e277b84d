//! The clients that came without credentials.

use holdfast_types::Timestamp;
use std::collections::BTreeMap;

use super::CallerOrigin;

/// The maximum number of clients that a coordinator lists. A further client replaces the least
/// recently seen.
const MAX_CLIENTS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Visits {
    pub(super) calls: u64,
    pub(super) last_action: &'static str,
    pub(super) last_seen: Timestamp,
}

/// The clients that came without credentials, by host and interface.
#[derive(Debug, Default)]
pub(super) struct AnonymousClients(pub(super) BTreeMap<(String, String), Visits>);

impl AnonymousClients {
    pub(super) fn note(&mut self, session: &CallerOrigin, action: &'static str, now: Timestamp) {
        let key = (session.host().to_owned(), session.interface.clone());
        let visits = self.0.entry(key).or_default();
        (visits.last_action, visits.last_seen) = (action, now);
        visits.calls += 1;
        if self.0.len() > MAX_CLIENTS {
            let oldest = self.0.iter().min_by_key(|(_, visits)| visits.last_seen);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.0.remove(&oldest);
            }
        }
    }
}
