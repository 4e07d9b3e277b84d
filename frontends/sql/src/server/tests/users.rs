//! An in-memory user store.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use holdfast_client::{ControlApi, Credential, Credentials, Logins, Origin, Proof};
use holdfast_types::{ErrorCode, Fault, ScramVerifier};

use crate::exec::fake::FakeCluster;

/// The only valid token.
pub(super) const TOKEN: &str = "hft_valid";

#[derive(Debug)]
pub(super) struct FakeUsers {
    /// Users by name. A `None` verifier simulates one that is currently unreadable.
    users: Mutex<BTreeMap<String, Option<ScramVerifier>>>,
    pub(super) is_required: AtomicBool,
    cluster: Arc<FakeCluster>,
}

fn verifier(password: &str) -> ScramVerifier {
    let text = postgres_protocol::password::scram_sha_256(password.as_bytes());
    text.parse().expect("a verifier")
}

impl FakeUsers {
    pub(super) fn new(cluster: Arc<FakeCluster>) -> Self {
        Self {
            users: Mutex::default(),
            is_required: AtomicBool::default(),
            cluster,
        }
    }

    fn put(&self, user: &str, verifier: Option<ScramVerifier>) {
        let mut users = self.users.lock();
        users.insert(user.to_owned(), verifier);
    }

    pub(super) fn add(&self, user: &str, password: &str) {
        self.put(user, Some(verifier(password)));
    }

    pub(super) fn add_unreadable(&self, user: &str) {
        self.put(user, None);
    }
}

#[async_trait]
impl Logins for FakeUsers {
    fn requires_authentication(&self) -> bool {
        self.is_required.load(Ordering::Relaxed)
    }

    async fn log_in(&self, _: Origin, proof: Proof) -> Result<Arc<dyn ControlApi>, Fault> {
        let is_valid = match proof {
            Proof::Scram { matched, .. } => matched.is_some(),
            Proof::Credentials(Credentials::Token(token)) => token.expose() == TOKEN,
            Proof::Trusted => true,
            _ => false,
        };
        if is_valid {
            Ok(Arc::clone(&self.cluster) as _)
        } else {
            Err(Fault::new(ErrorCode::Unauthenticated, "wrong"))
        }
    }

    async fn credential(&self, user: &str) -> Result<Option<Credential>, Fault> {
        let users = self.users.lock();
        if users.is_empty() {
            return Ok(None);
        }
        Ok(Some(match users.get(user) {
            Some(Some(verifier)) => Credential {
                verifier: verifier.clone(),
                exists: true,
            },
            Some(None) => return Err(Fault::new(ErrorCode::NoLeader, "there is no leader")),
            None => Credential {
                verifier: verifier("nobody has this one"),
                exists: false,
            },
        }))
    }
}
