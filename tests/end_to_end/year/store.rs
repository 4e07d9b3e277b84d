//! An S3 server. The cluster reaches it through a line that can hang, and with a key that can be revoked.

use holdfast_postgres_testing::Proxy;
use holdfast_store_testing::{Act, Behaviour, Proxy as HttpProxy, Seaweed, SeaweedOptions};
use http::StatusCode;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use std::sync::Arc;

use super::network::TEST_ADDRESS;

/// Refuses the requests of every access key but one.
#[derive(Debug)]
struct KeyCheck {
    valid_key: Mutex<&'static str>,
}

impl Behaviour for KeyCheck {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let credential = format!("Credential={}/", self.valid_key.lock());
        let header = request.headers.get(AUTHORIZATION);
        let signature = header.and_then(|value| value.to_str().ok());
        if signature.is_some_and(|text| text.contains(&credential)) {
            Act::Pass
        } else {
            Act::Refuse(StatusCode::FORBIDDEN, "InvalidAccessKeyId")
        }
    }
}

/// The store, with one bucket.
#[derive(Debug)]
pub(super) struct Store {
    line: Proxy,
    key_proxy: HttpProxy,
    key_check: Arc<KeyCheck>,
    server: Seaweed,
    bucket: String,
}

impl Store {
    pub(super) async fn start() -> Self {
        let server = Seaweed::start(SeaweedOptions::default());
        let [first_key, _] = server.access_keys();
        let key_check = Arc::new(KeyCheck {
            valid_key: Mutex::new(first_key),
        });
        let key_proxy = HttpProxy::start(server.port(), key_check.clone()).await;
        Self {
            line: Proxy::start_on(TEST_ADDRESS, key_proxy.port()).await,
            key_proxy,
            key_check,
            bucket: server.bucket(),
            server,
        }
    }

    /// Returns the collection's URI for the cluster, with the key that is valid now.
    pub(super) fn cluster_uri(&self) -> String {
        let endpoint = format!("http://{TEST_ADDRESS}:{}", self.line.port());
        let [first_key, _] = self.server.access_keys();
        let valid_key = *self.key_check.valid_key.lock();
        let uri = self.server.uri_at(&endpoint, &self.bucket, "");
        uri.replace(&format!("_ID={first_key}&"), &format!("_ID={valid_key}&"))
    }

    /// Returns the collection's URI for the judge, which no event affects.
    pub(super) fn direct_uri(&self) -> String {
        self.server.uri(&self.bucket, "")
    }

    pub(super) fn hang(&self) {
        self.line.lead_nowhere();
    }

    pub(super) fn answer_again(&self) {
        self.line.lead_to(self.key_proxy.port());
    }

    /// Lists the keys of the segments.
    pub(super) fn list_segments(&self) -> Vec<String> {
        let keys = self
            .server
            .versions(&self.bucket)
            .into_iter()
            .map(|(key, _)| key);
        keys.filter(|key| key.ends_with(".hfl")).collect()
    }

    /// Removes an object, or replaces its content.
    pub(super) fn damage(&self, key: &str, content: Option<&str>) {
        self.server.damage(&self.bucket, key, content);
    }

    /// Revokes the valid key, and makes the other one valid.
    pub(super) fn replace_key(&self) {
        let [first, second] = self.server.access_keys();
        let mut valid_key = self.key_check.valid_key.lock();
        *valid_key = if *valid_key == first { second } else { first };
    }
}
