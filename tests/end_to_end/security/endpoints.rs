//! Every client of a store or a key management service obeys the address policy.
//!
//! These tests never name a real link-local or metadata address. They inject a policy that refuses
//! the loopback address of their own server.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_collection::{CollectionStore, StoreOptions, StoreProvider, SystemStores};
use holdfast_env::{AddressPolicy, Env};
use holdfast_keys::{KeyRing, KeyService};
use holdfast_store_testing::encoded;
use holdfast_types::{ErrorCode, Fault, Secret};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const AWS_KEYS: &str = "AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=b";
const DENIED: &str = "403 Forbidden";
/// An answer that the credential providers of all three clouds accept. AWS's also takes it as a
/// token and as a role's name, so it has no white space.
const CREDENTIALS: &str = concat!(
    r#"{"access_token":"t","expires_in":3600,"expires_on":"4102444800","#,
    r#""AccessKeyId":"a","SecretAccessKey":"b","Token":"c","Expiration":"2100-01-01T00:00:00Z"}"#
);

/// An HTTP server that gives the same answer to every request, and counts connections.
struct MockService {
    port: u16,
    url: String,
    connections: Arc<AtomicUsize>,
}

impl MockService {
    /// `head` is the status, followed by any headers.
    async fn start(host: &str, head: &str, body: &str) -> Self {
        let listener = TcpListener::bind((host, 0)).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let length = body.len();
        let answer = format!(
            "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::SeqCst);
                // The client may hang up at any point.
                let _ = stream.read_u8().await;
                let _ = stream.write_all(answer.as_bytes()).await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        Self {
            port,
            url: format!("http://{host}:{port}"),
            connections,
        }
    }

    fn take_connections(&self) -> usize {
        self.connections.swap(0, Ordering::SeqCst)
    }
}

/// An environment that refuses the addresses of `localhost`, apart from the exceptions.
fn refusing_localhost(exceptions: &[&str]) -> Env {
    let parse = |range: &str| range.parse().expect("a range");
    let exceptions: Vec<_> = exceptions.iter().copied().map(parse).collect();
    Env {
        addresses: AddressPolicy::refusing(["127.0.0.1", "::1"].map(parse)).allowing(&exceptions),
        ..Env::system()
    }
}

async fn list(env: &Env, uri: &str) -> Fault {
    let provider: Arc<dyn StoreProvider> =
        Arc::new(SystemStores::with_options(env, StoreOptions::default()));
    let store = CollectionStore::open(&provider, &uri.parse().expect(uri), env).await;
    store.expect(uri).list_chains().await.expect_err(uri)
}

async fn wrap(env: &Env, uri: &str) -> Fault {
    let ring = KeyRing::read(None, &[Secret::new(uri)], "").expect(uri);
    let service = KeyService::new(env.clone());
    let created = service.create("2026/11/23-190800.50", &ring).await;
    created.expect_err(uri)
}

/// Calls `url` in every way that a URI can name an endpoint, and returns the errors.
async fn call_in_every_way(env: &Env, url: &str, other: &str) -> Vec<Fault> {
    let at = encoded(url);
    let other = encoded(other);
    let role = format!("ASSUME_ROLE=r&AWS_ENDPOINT={other}");
    let lock = "HOLDFAST_OBJECT_LOCK_MODE=GOVERNANCE&HOLDFAST_OBJECT_LOCK_RETAIN_DAYS=1";
    let mut faults = Vec::new();
    for uri in [
        format!("s3://b/x?{AWS_KEYS}&AWS_ENDPOINT={at}"),
        format!("s3://b/x?{AWS_KEYS}&AWS_ENDPOINT={at}&{lock}"),
        format!("s3://b/x?{AWS_KEYS}&{role}&HOLDFAST_STS_ENDPOINT={at}"),
        format!("gs://b/x?BEARER_TOKEN=t&HOLDFAST_ENDPOINT={at}"),
        format!(
            "azure-blob://c/x?AZURE_ACCOUNT_NAME=a&AZURE_ACCOUNT_KEY=aGk%3D&HOLDFAST_ENDPOINT={at}"
        ),
    ] {
        faults.push(list(env, &uri).await);
    }
    let host = url.trim_start_matches("http://");
    for uri in [
        format!("aws:///key?REGION=r&{AWS_KEYS}&AWS_ENDPOINT={at}"),
        format!("aws:///key?REGION=r&{AWS_KEYS}&{role}&AWS_STS_ENDPOINT={at}"),
        format!("vault://{host}/transit/key?VAULT_TLS=disable&VAULT_TOKEN=hvs.token"),
    ] {
        faults.push(wrap(env, &uri).await);
    }
    faults
}

fn is_refusal(fault: &Fault) -> bool {
    let hint = fault.hint.as_deref().unwrap_or_default();
    fault.code == ErrorCode::FailedPrecondition && hint.contains("--external-io-allow-address")
}

#[tokio::test]
async fn a_refused_address_is_not_reached_by_number_name_or_redirect() {
    let refused = MockService::start("127.0.0.1", DENIED, "").await;
    // Reserves the port at the other address of `localhost`, if the machine has one.
    let _ipv6 = TcpListener::bind(("::1", refused.port)).await;
    let other = MockService::start("127.0.0.2", DENIED, "").await;
    let env = refusing_localhost(&[]);
    for host in ["127.0.0.1", "0x7f000001", "[::ffff:127.0.0.1]", "localhost"] {
        let url = format!("http://{host}:{}", refused.port);
        let head = format!("307 Temporary Redirect\r\nlocation: {url}/");
        let redirect = MockService::start("127.0.0.2", &head, "").await;
        for url in [&url, &redirect.url] {
            for fault in call_in_every_way(&env, url, &other.url).await {
                assert!(is_refusal(&fault), "{host}: {fault}");
            }
        }
        assert_ne!(redirect.take_connections(), 0);
    }
    assert_eq!(refused.take_connections(), 0);
}

#[tokio::test]
async fn an_endpoint_inside_credentials_is_checked() {
    let refused = MockService::start("127.0.0.1", DENIED, "").await;
    let account = serde_json::json!({
        "private_key": "", "private_key_id": "", "client_email": "",
        "disable_oauth": true, "gcs_base_url": refused.url.replace("http:", "https:"),
    });
    let account = encoded(&STANDARD.encode(account.to_string()));
    let fault = list(
        &refusing_localhost(&[]),
        &format!("gs://b/x?CREDENTIALS={account}"),
    )
    .await;
    assert!(is_refusal(&fault), "{fault}");
    assert_eq!(refused.take_connections(), 0);
}

#[tokio::test]
async fn an_allowed_address_is_reached_also_by_redirect() {
    let service = MockService::start("127.0.0.1", DENIED, "").await;
    let head = format!(
        "307 Temporary Redirect\r\nlocation: http://localhost:{}/",
        service.port
    );
    let redirect = MockService::start("127.0.0.2", &head, "").await;
    let env = refusing_localhost(&["127.0.0.1"]);
    for url in [&service.url, &redirect.url] {
        let faults = call_in_every_way(&env, url, url).await;
        assert!(!faults.iter().any(is_refusal), "{faults:?}");
        assert!(service.take_connections() >= faults.len());
    }
}

/// Credential providers read the environment, so the test runs itself again with another one.
#[tokio::test(flavor = "multi_thread")]
async fn the_process_gets_its_own_credentials_from_a_refused_address() {
    if let Ok(metadata) = std::env::var("AWS_EC2_METADATA_SERVICE_ENDPOINT")
        && std::env::var_os("HOLDFAST_TEST_CHILD").is_some()
    {
        let store = MockService::start("127.0.0.2", DENIED, "").await;
        let env = refusing_localhost(&[]);
        for start in [
            "s3://b/x?AWS_ENDPOINT",
            "gs://b/x?HOLDFAST_ENDPOINT",
            "azure-blob://c/x?AZURE_ACCOUNT_NAME=a&HOLDFAST_ENDPOINT",
        ] {
            let uri = |url: &str| format!("{start}={}&AUTH=implicit", encoded(url));
            let fault = list(&env, &uri(&store.url)).await;
            assert_ne!(store.take_connections(), 0, "{fault}");
            let fault = list(&env, &uri(&metadata)).await;
            assert!(is_refusal(&fault), "{fault}");
        }
        return;
    }
    let head = "200 OK\r\nx-aws-ec2-metadata-token-ttl-seconds: 21600";
    let metadata = MockService::start("127.0.0.1", head, CREDENTIALS).await;
    // If a provider ignored its variable, its request would end here instead of leaving the test.
    let proxy = MockService::start("127.0.0.1", DENIED, "").await;
    let host = metadata.url.trim_start_matches("http://");
    let output = Command::new(std::env::current_exe().expect("a path"))
        .arg("the_process_gets_its_own_credentials_from_a_refused_address")
        .env_clear()
        .envs([
            ("HOLDFAST_TEST_CHILD", "1"),
            ("ALL_PROXY", &proxy.url),
            ("NO_PROXY", "127.0.0.0/8"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata.url),
            ("GCE_METADATA_HOST", host),
            ("GCE_METADATA_IP", host),
            ("IDENTITY_ENDPOINT", &metadata.url),
        ])
        .output()
        .expect("the test starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    assert!(metadata.take_connections() >= 3);
    assert_eq!(proxy.take_connections(), 0);
}
