//! The store of all collections, behind a proxy that can block requests.

use holdfast_store_testing::{Act, Behaviour, Proxy, Seaweed, SeaweedOptions};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How the proxy treats requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Requests {
    /// They are answered.
    #[default]
    Answered,
    /// They are never answered, as in a network outage.
    Lost,
    /// Writes are rejected because the store's disk is full.
    RefusedForRoom,
}

#[derive(Debug, Default)]
struct Gate(Mutex<Requests>);

impl Gate {
    fn set(&self, requests: Requests) {
        *self.0.lock() = requests;
    }
}

impl Behaviour for Gate {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let requests = *self.0.lock();
        match requests {
            Requests::Lost => Act::Hang,
            Requests::RefusedForRoom if request.method == Method::PUT => {
                Act::Refuse(StatusCode::INSUFFICIENT_STORAGE, "XMinioStorageFull")
            }
            Requests::Answered | Requests::RefusedForRoom => Act::Pass,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) server: Seaweed,
    proxy: Proxy,
    gate: Arc<Gate>,
}

impl Store {
    pub(crate) async fn start() -> Self {
        let server = Seaweed::start(SeaweedOptions::default());
        let gate = Arc::<Gate>::default();
        let proxy = Proxy::start(server.port(), Arc::<Gate>::clone(&gate)).await;
        Self {
            server,
            proxy,
            gate,
        }
    }

    /// Returns the URI of a new collection.
    pub(crate) fn collection(&self) -> String {
        let endpoint = self.proxy.endpoint();
        let bucket = self.server.bucket();
        self.server.uri_at(&endpoint, &bucket, "")
    }

    /// Treats requests as `requests` for the duration `time`.
    pub(crate) async fn keep(&self, requests: Requests, time: Duration) {
        self.gate.set(requests);
        tokio::time::sleep(time).await;
        self.gate.set(Requests::Answered);
    }
}
