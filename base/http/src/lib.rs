//! The HTTP client for stores, key management services and notification channels, whose endpoints a
//! request can name.
//!
//! The client applies the process's [`AddressPolicy`] wherever it learns an address: in the URL, in
//! each redirect, and in each answer of the resolver. It connects only to addresses that it has
//! checked, so a name cannot change between the check and the connection.
//!
//! A process fetches its own credentials without the policy, because they come from the metadata
//! service.

#![warn(missing_debug_implementations)]

pub mod aws;
pub mod google;
mod progress;
mod renewal;
mod transfer;

pub use progress::{SLOWEST_RATE, Stall, TransferProgress, unless_stalled};

use async_trait::async_trait;
use holdfast_env::{AddressPolicy, Clock, Entropy, Env, is_loopback_host};
use holdfast_types::Fault;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use url::{Host, Url};

/// The longest time to open a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for the answer to a small request. It also runs while a request is sent, so the
/// clients of stores do without it.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an unused connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const USER_AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

/// Makes clients that obey the address policy. Of the [`ClientOptions`], they use only
/// `allow_http`. Their requests have no time limit, so callers use [`unless_stalled`].
#[derive(Debug, Clone)]
pub struct GuardedConnector {
    policy: AddressPolicy,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    certificates: Option<Arc<[u8]>>,
}

impl GuardedConnector {
    /// Its clients trust `certificates` (PEM) as well as the system's authorities.
    #[must_use]
    pub fn new(env: &Env, certificates: Option<Arc<[u8]>>) -> Self {
        Self {
            policy: env.addresses.clone(),
            clock: Arc::clone(&env.clock),
            entropy: Arc::clone(&env.entropy),
            certificates,
        }
    }

    /// Returns a connector that also trusts these certificates (PEM).
    #[must_use]
    pub fn trusting(&self, pem: &[u8]) -> Self {
        let known = self.certificates.as_deref().unwrap_or_default();
        Self {
            certificates: Some([known, b"\n", pem].concat().into()),
            ..self.clone()
        }
    }

    /// Returns a connector that may reach the metadata service. Never use it for an address from a
    /// request.
    #[must_use]
    pub fn for_own_credentials(&self) -> Self {
        Self {
            policy: AddressPolicy::refusing([]),
            ..self.clone()
        }
    }

    /// Starts a request that follows no redirects. It blocks while it reads the system's
    /// authorities.
    ///
    /// # Errors
    /// The URL names a refused address, or the authorities are unusable.
    pub fn request(
        &self,
        method: reqwest::Method,
        url: &Url,
    ) -> Result<reqwest::RequestBuilder, Fault> {
        check_url(&self.policy, url)?;
        // A proxy would carry the request, and any password in it, off this machine.
        let is_local = url.host_str().is_some_and(is_loopback_host);
        let builder = self.builder(true, Policy::none());
        let client = builder.and_then(|builder| {
            if is_local {
                builder.no_proxy()
            } else {
                builder
            }
            .read_timeout(READ_TIMEOUT)
            .build()
        });
        let client = client.map_err(|error| {
            let message = format!("the HTTP client cannot be created: {error}");
            Fault::precondition(message)
                .hint("check the certificate authorities of the system, and the given ones")
        })?;
        Ok(client.request(method, url.clone()))
    }

    fn client(&self, allow_http: bool) -> reqwest::Result<reqwest::Client> {
        let policy = self.policy.clone();
        let redirects = Policy::custom(move |attempt| match check_url(&policy, attempt.url()) {
            Ok(()) => Policy::default().redirect(attempt),
            Err(fault) => attempt.error(fault),
        });
        self.builder(allow_http, redirects)?.build()
    }

    fn builder(
        &self,
        allow_http: bool,
        redirects: Policy,
    ) -> reqwest::Result<reqwest::ClientBuilder> {
        let pem = self.certificates.as_deref().unwrap_or_default();
        Ok(reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .tls_certs_merge(reqwest::Certificate::from_pem_bundle(pem)?)
            .https_only(!allow_http)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            // Stores are faster over several connections than over the streams of one.
            .http1_only()
            // Decompression would hide an object's length.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .redirect(redirects)
            .dns_resolver(Arc::new(self.clone())))
    }
}

impl HttpConnector for GuardedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allow_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let client = self.client(allow_http.as_deref() == Some("true"));
        Ok(HttpClient::new(GuardedClient {
            policy: self.policy.clone(),
            clock: Arc::clone(&self.clock),
            client: client.map_err(|error| object_store::Error::Generic {
                store: "HTTP client",
                source: error.into(),
            })?,
        }))
    }
}

impl Resolve for GuardedConnector {
    fn resolve(&self, name: Name) -> Resolving {
        let policy = self.policy.clone();
        let random = self.entropy.next_u64();
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let mut addresses = keep_allowed(&policy, found.collect())?;
            // Spread the connections over the service's servers.
            let first = usize::try_from(random).unwrap_or_default() % addresses.len().max(1);
            addresses.rotate_left(first);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

#[derive(Debug)]
struct GuardedClient {
    policy: AddressPolicy,
    clock: Arc<dyn Clock>,
    client: reqwest::Client,
}

#[async_trait]
impl HttpService for GuardedClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `object_store` does not retry errors of this kind.
        let kind = HttpErrorKind::Unknown;
        let url = Url::parse(&request.uri().to_string());
        let url = url.map_err(|error| HttpError::new(kind, error))?;
        check_url(&self.policy, &url).map_err(|fault| HttpError::new(kind, fault))?;
        let response = transfer::send(&self.client, &self.clock, url, request).await;
        response.map_err(|error| match policy_error(&error) {
            Some(fault) => HttpError::new(kind, fault),
            None => error,
        })
    }
}

/// Returns the error of a policy or of a login, if one is among the causes of `error`.
#[must_use]
pub fn policy_error(error: &(dyn Error + 'static)) -> Option<Fault> {
    list_causes(error).find_map(|cause| cause.downcast_ref().cloned())
}

/// Formats an error with its causes, which carry the details.
#[must_use]
pub fn describe_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in list_causes(error) {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
    }
    text
}

/// Returns an error and its causes.
fn list_causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Resolves a host to its allowed addresses, for protocols other than HTTP.
///
/// # Errors
/// The name is unknown, or all its addresses are refused.
pub async fn allowed_addresses(
    policy: &AddressPolicy,
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, Fault> {
    let found = tokio::net::lookup_host((host, port))
        .await
        .map_err(|error| {
            let message = format!("{host} cannot be resolved: {error}");
            Fault::unavailable(message)
        })?;
    keep_allowed(policy, found.collect())
}

/// Checks a host that is an address, which never reaches the resolver.
fn check_url(policy: &AddressPolicy, url: &Url) -> Result<(), Fault> {
    match url.host() {
        Some(Host::Ipv4(address)) => policy.check(address.into()),
        Some(Host::Ipv6(address)) => policy.check(address.into()),
        Some(Host::Domain(_)) | None => Ok(()),
    }
}

/// Drops the refused addresses of a name. Fails if it has no others.
fn keep_allowed(policy: &AddressPolicy, found: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, Fault> {
    let mut allowed = found.clone();
    allowed.retain(|address| policy.check(address.ip()).is_ok());
    if let (Some(refused), []) = (found.first(), allowed.as_slice()) {
        policy.check(refused.ip())?;
    }
    Ok(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_is_recognised() {
        let check = |host: &str| {
            let url = Url::parse(&format!("http://{host}/path")).expect(host);
            check_url(&AddressPolicy::default(), &url)
        };
        for host in [
            "169.254.169.254",
            "169.254.169.254.:8080",
            "2852039166",
            "0xa9fea9fe",
            "0251.0376.0251.0376",
            "169.254.43518",
            "%31%36%39.254.169.254",
            "１６９。254。169。254",
            "store.example@169.254.169.254",
            "[::ffff:169.254.169.254]",
            "[FD00:0EC2:0:0:0:0:0:0254]",
        ] {
            check(host).expect_err(host);
        }
        for host in ["store.example", "10.0.0.1:9000", "[::1]"] {
            check(host).expect(host);
        }
    }

    #[test]
    fn a_name_keeps_only_its_allowed_addresses() {
        let policy = AddressPolicy::default();
        let [refused, allowed] =
            ["[fe80::1]:0", "10.0.0.1:0"].map(|address| address.parse().expect(address));
        let kept = keep_allowed(&policy, vec![refused, allowed]);
        assert_eq!(kept, Ok(vec![allowed]));
        keep_allowed(&policy, vec![refused]).expect_err("no address is left");
    }
}
