//! HTTP requests to a service, with deadlines, a few retries, bounded responses, and errors without
//! secrets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use holdfast_env::Env;
use holdfast_http::{GuardedConnector, describe_causes, policy_error};
use holdfast_types::{Fault, Secret};
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody, HttpResponse};
use parking_lot::Mutex;
use std::error::Error;
use std::fmt;
use std::time::Duration;
use url::form_urlencoded::Serializer;
use zeroize::Zeroizing;

use super::error_tables::{ErrorClass, ErrorTable};
use super::response::KmsResponse;

/// The maximum number of attempts per request.
const ATTEMPTS: u32 = 3;
/// The backoff before the second attempt. It then doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The timeout for one attempt.
const DEADLINE: Duration = Duration::from_secs(10);
/// The maximum length of a response, in bytes.
const MAX_RESPONSE_LENGTH: usize = 256 << 10;
/// The credentials for URIs with `AUTH=implicit`, and the client that reaches services.
pub(crate) struct KmsEnvironment {
    /// The Vault token from the process's environment.
    pub(crate) vault_token: Option<Secret>,
    /// A client supplied by a test.
    fixed: Option<HttpClient>,
    /// The shared client, created on first use.
    client: Mutex<Option<HttpClient>>,
}

impl fmt::Debug for KmsEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KmsEnvironment").finish_non_exhaustive()
    }
}

impl KmsEnvironment {
    pub(crate) fn of_process() -> Self {
        Self {
            vault_token: std::env::var("VAULT_TOKEN").ok().map(Secret::new),
            fixed: None,
            client: Mutex::default(),
        }
    }

    pub(crate) fn with_client(client: HttpClient) -> Self {
        Self {
            vault_token: None,
            fixed: Some(client),
            client: Mutex::default(),
        }
    }

    /// Returns a variable of the process. A test with its own client sees none.
    pub(crate) fn read_variable(&self, name: &str) -> Option<String> {
        match self.fixed {
            Some(_) => None,
            None => std::env::var(name).ok(),
        }
    }

    /// Returns a client that trusts the system's certificates, and `certificate` (PEM) if given.
    pub(crate) fn kms_client(
        &self,
        env: &Env,
        certificate: Option<&[u8]>,
    ) -> Result<KmsClient, Fault> {
        if let Some(client) = &self.fixed {
            return Ok(KmsClient(client.clone()));
        }
        let connector = GuardedConnector::new(env, certificate.map(Into::into));
        if let Some(pem) = certificate {
            object_store::Certificate::from_pem_bundle(pem).map_err(|error| {
                Fault::invalid(format!(
                    "the certificate of the key management service cannot be read: {error}"
                ))
            })?;
            return connect(&connector).map(KmsClient);
        }
        let mut known = self.client.lock();
        let client = match &*known {
            Some(client) => client.clone(),
            None => known.insert(connect(&connector)?).clone(),
        };
        Ok(KmsClient(client))
    }

    /// A client that may reach the machine's metadata service. Never use it for an address from a
    /// URI.
    pub(crate) fn metadata_client(
        &self,
        env: &Env,
        certificate: Option<&[u8]>,
    ) -> Result<KmsClient, Fault> {
        if let Some(client) = &self.fixed {
            return Ok(KmsClient(client.clone()));
        }
        let connector = GuardedConnector::new(env, certificate.map(Into::into));
        connect(&connector.for_own_credentials()).map(KmsClient)
    }
}

fn connect(connector: &dyn HttpConnector) -> Result<HttpClient, Fault> {
    let options = ClientOptions::new().with_allow_http(true);
    connector.connect(&options).map_err(|error| {
        Fault::unavailable(format!(
            "cannot create the client for key management services: {error}"
        ))
    })
}

/// An HTTP client for key services.
#[derive(Clone)]
pub(crate) struct KmsClient(HttpClient);

impl fmt::Debug for KmsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KmsClient").finish_non_exhaustive()
    }
}

impl KmsClient {
    /// Returns the client for requests that a library makes.
    pub(super) fn to_http_client(&self) -> HttpClient {
        self.0.clone()
    }

    /// Sends a request, and retries if there is no response or a transient error. Calls `request`
    /// for each attempt.
    pub(super) async fn send_request(
        &self,
        who: &str,
        error_table: &ErrorTable,
        request: impl Fn() -> Result<HttpRequest, Fault>,
    ) -> Result<KmsResponse, Fault> {
        let mut pause = FIRST_PAUSE;
        let mut attempt = 1;
        loop {
            let answer = match tokio::time::timeout(DEADLINE, self.once(request()?)).await {
                Ok(answer) => answer,
                Err(_) => Err("the request timed out".into()),
            };
            let why = match answer {
                Ok(answer) if answer.is_success() => return Ok(answer),
                Ok(answer) if error_table.meaning(&answer) != ErrorClass::Busy => {
                    return Ok(answer);
                }
                Ok(answer) => format!("it responded with {} {}", answer.status, answer.describe()),
                Err(error) => match policy_error(&*error) {
                    Some(fault) => return Err(fault.context(who)),
                    None => describe_causes(&*error),
                },
            };
            if attempt == ATTEMPTS {
                return Err(Fault::unavailable(format!(
                    "{who} cannot be reached or is busy: {why}"
                ))
                .hint(
                    "the coordinators call the key management service: check that they can reach \
                     it",
                ));
            }
            attempt += 1;
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2);
        }
    }

    async fn once(
        &self,
        request: HttpRequest,
    ) -> Result<KmsResponse, Box<dyn Error + Send + Sync>> {
        let response: HttpResponse = self.0.execute(request).await?;
        let status = response.status().as_u16();
        let mut stream = response.into_body().bytes_stream();
        let mut body = BytesMut::new();
        while let Some(piece) = stream.try_next().await? {
            body.extend_from_slice(&piece);
            if body.len() > MAX_RESPONSE_LENGTH {
                return Err("its response is too long".into());
            }
        }
        Ok(KmsResponse {
            status,
            body: Zeroizing::new(body.to_vec()),
        })
    }
}

/// Builds a request. An invalid request is reported as an error in the KMS URI.
pub(crate) fn request(
    method: http::Method,
    uri: &str,
    headers: &[(&str, &str)],
    body: impl Into<HttpRequestBody>,
) -> Result<HttpRequest, Fault> {
    let mut request = http::Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.into()).map_err(|_| {
        Fault::invalid("the KMS URI contains a value that is not valid in an HTTP request")
    })
}

/// Builds the error for a refused request.
pub(super) fn refused(
    who: &str,
    what: &str,
    error_table: &ErrorTable,
    answer: &KmsResponse,
) -> Fault {
    let hint = match error_table.meaning(answer) {
        ErrorClass::KeyUnusable => {
            "the key is disabled, expired or pending deletion: enable it in the key management service, or use another of the chain's keys"
        }
        _ => {
            "check the credentials in the KMS URI, and that the key's policy allows them to use it"
        }
    };
    Fault::precondition(format!(
        "{who} refused to {what}: {} {}",
        answer.status,
        answer.describe()
    ))
    .hint(hint)
}

/// Encodes a form body, in a string that is zeroed on drop.
pub(crate) fn encode_form(fields: &[(&str, &str)]) -> Zeroizing<String> {
    let mut form = Serializer::new(String::new());
    form.extend_pairs(fields);
    Zeroizing::new(form.finish())
}

/// Encodes bytes as base64, in a string that is zeroed on drop.
pub(crate) fn to_base64(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(STANDARD.encode(bytes))
}

/// Decodes base64, into a buffer that is zeroed on drop.
pub(crate) fn from_base64(who: &str, text: &str) -> Result<Zeroizing<Vec<u8>>, Fault> {
    STANDARD
        .decode(text)
        .map(Zeroizing::new)
        .map_err(|_| Fault::precondition(format!("{who} sent a response that cannot be parsed")))
}

/// Decodes a wrapped key from a response.
pub(crate) fn wrapped(who: &str, text: &str) -> Result<Bytes, Fault> {
    from_base64(who, text).map(|bytes| Bytes::copy_from_slice(&bytes))
}
