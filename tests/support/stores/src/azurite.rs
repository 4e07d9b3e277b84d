//! Azurite: Azure Blob Storage.

use holdfast_test_ports::free_port;
use http::{HeaderValue, Method};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::child::{Server, installed};
use crate::encoded;
use crate::proxy::Proxy;
use crate::signed::{plain, request};

/// The well-known account of every Azurite server, and its key.
const ACCOUNT: &str = "devstoreaccount1";
const KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A running server.
#[derive(Debug)]
pub struct Azurite {
    server: Server,
    port: u16,
    containers: AtomicU32,
}

impl Azurite {
    /// Returns this test binary's server, and starts it on first use.
    #[must_use]
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Azurite> = OnceLock::new();
        SHARED.get_or_init(Self::start)
    }

    fn start() -> Self {
        let server = Server::place("holdfast-azurite-");
        let port = free_port();
        let program = installed("azurite/node_modules/azurite/dist/src/blob/main.js");
        let mut command = Command::new("node");
        command
            .arg(program)
            .args(["--silent", "--inMemoryPersistence"]);
        command.args(["--skipApiVersionCheck", "--disableTelemetry"]);
        command.args(["--blobHost", "127.0.0.1", "--blobPort"]);
        command.arg(port.to_string());
        server.launch(&mut command);
        server.wait(port, || true);
        Self {
            server,
            port,
            containers: AtomicU32::new(0),
        }
    }

    /// Kills the server.
    pub fn kill(&self) {
        self.server.kill();
    }

    /// Returns the account's secret, for checks that it has not leaked.
    #[must_use]
    pub fn secret(&self) -> &'static str {
        KEY
    }

    /// Returns the port for plain HTTP.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{ACCOUNT}", self.port)
    }

    /// Creates a container and returns its name.
    ///
    /// # Panics
    /// If the server refuses.
    #[must_use]
    pub fn container(&self) -> String {
        let number = self.containers.fetch_add(1, Ordering::Relaxed);
        let name = format!("container-{number}");
        let url = format!("{}/{name}?restype=container", self.endpoint());
        let mut making = request(Method::PUT, &url);
        making
            .headers_mut()
            .insert("content-length", HeaderValue::from_static("0"));
        let key = AzureAccessKey::try_new(KEY).expect("a key");
        let credential = AzureCredential::AccessKey(key);
        AzureAuthorizer::new(&credential, ACCOUNT)
            .try_authorize(&mut making)
            .expect("signed");
        let answer = plain(making).expect("an answer");
        assert!(answer.0.is_success(), "container {name}: {answer:?}");
        name
    }

    /// Returns the URI of a collection in a container.
    #[must_use]
    pub fn uri(&self, container: &str) -> String {
        Self::uri_at(&self.endpoint(), container)
    }

    /// Returns the URI of a collection in a container, through a proxy.
    #[must_use]
    pub fn uri_through(proxy: &Proxy, container: &str) -> String {
        Self::uri_at(&format!("{}/{ACCOUNT}", proxy.endpoint()), container)
    }

    fn uri_at(endpoint: &str, container: &str) -> String {
        format!(
            "azure-blob://{container}/a/collection?AZURE_ACCOUNT_NAME={ACCOUNT}&AZURE_ACCOUNT_KEY={}&HOLDFAST_ENDPOINT={}",
            encoded(KEY),
            encoded(endpoint)
        )
    }
}
