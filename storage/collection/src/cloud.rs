//! Cloud stores: the meaning of their URIs, and their clients.
//!
//! `object_store` does its own network I/O, retries and backoff. Only this module allows it to.

mod azure;
mod azure_store;
mod google;
mod impersonation;
mod object_lock;
mod s3;
mod s3_store;

use holdfast_env::{Clock, Disk, Env};
use holdfast_http::aws::has_token_variable;
use holdfast_http::{CONNECT_TIMEOUT, GuardedConnector, READ_TIMEOUT};
use holdfast_types::Fault;
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

use crate::options::StoreOptions;
use crate::uri::parameters::{Parameters, invalid, name};
use crate::uri::{CollectionUri, Scheme};

/// The number of retries within the client. Calls are retried on top of these, and jobs on top of
/// calls.
const RETRIES: usize = 3;
/// The time limit for the client's own retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const LONGEST_BACKOFF: Duration = Duration::from_secs(5);
/// The ways to supply credentials.
pub(crate) const AUTH: [&str; 2] = ["specified", "implicit"];
const IMPLICIT: &str = "implicit";

/// The clock and options that store clients are built with.
#[derive(Debug, Clone)]
pub(crate) struct ClientContext {
    pub(crate) clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    /// Every client uses it, except those that fetch the process's own credentials.
    connector: GuardedConnector,
    options: StoreOptions,
}

impl ClientContext {
    pub(crate) fn new(env: &Env, options: &StoreOptions) -> Self {
        Self {
            clock: Arc::clone(&env.clock),
            disk: Arc::clone(&env.disk),
            connector: GuardedConnector::new(env, options.certificates.clone()),
            options: options.clone(),
        }
    }

    /// Returns a context whose clients also trust these certificates (PEM).
    fn trusting(&self, pem: &[u8]) -> Self {
        Self {
            connector: self.connector.trusting(pem),
            ..self.clone()
        }
    }

    /// Returns the settings common to all clients.
    ///
    /// # Errors
    /// `InvalidArgument` if the process's certificates cannot be parsed.
    fn client(&self, endpoint: Option<&str>) -> Result<ClientOptions, Fault> {
        let mut options = ClientOptions::new()
            .with_timeout_disabled()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_read_timeout(READ_TIMEOUT)
            .with_allow_http(endpoint.is_some_and(is_plain));
        if let Some(pem) = &self.options.certificates {
            let found = Certificate::from_pem_bundle(pem);
            let found = found.map_err(|_| {
                Fault::invalid("the additional store certificates are not in PEM format")
                    .hint("see --store-ca")
            })?;
            for certificate in found {
                options = options.with_root_certificate(certificate);
            }
        }
        Ok(options)
    }

    /// A client for the requests that `object_store` does not make itself.
    fn http(&self, uri: &CollectionUri, endpoint: Option<&str>) -> Result<HttpClient, Fault> {
        let client = self.connector.connect(&self.client(endpoint)?);
        client.map_err(|error| refused(uri, &error))
    }

    /// A client for the process's own credentials, which may come from the metadata service.
    fn login_client(&self, uri: &CollectionUri) -> Result<HttpClient, Fault> {
        let options = self.client(None)?.with_allow_http(true);
        let client = self.connector.for_own_credentials().connect(&options);
        client.map_err(|error| refused(uri, &error))
    }

    /// Checks that credentials may come from the process's environment.
    fn check_implicit(&self) -> Result<(), Fault> {
        if self.options.implicit_credentials {
            Ok(())
        } else {
            Err(Fault::precondition("AUTH=implicit is disabled for this process",
            )
            .hint("give credentials in the URI, or start without --external-io-disable-implicit-credentials"))
        }
    }

    /// Checks that a custom endpoint is allowed, if one is given.
    fn check_endpoint(&self, endpoint: Option<&str>) -> Result<(), Fault> {
        match endpoint {
            Some(_) if !self.options.custom_endpoints => Err(Fault::precondition(
                "custom endpoints are disabled for this process",
            )
            .hint("remove the endpoint, or start without --external-io-disable-http")),
            _ => Ok(()),
        }
    }
}

/// Returns whether an endpoint has no TLS.
fn is_plain(endpoint: &str) -> bool {
    endpoint.starts_with("http://")
}

/// Refuses a value that would end the host name that it is part of, and so choose another host.
fn check_host_part(name: &str, value: &str) -> Result<(), Fault> {
    if value.contains(['/', '\\', '?', '#', '@']) {
        Err(invalid(format!("{name} must not contain / \\ ? # or @")))
    } else {
        Ok(())
    }
}

fn retry() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            init_backoff: FIRST_BACKOFF,
            max_backoff: LONGEST_BACKOFF,
            base: 2.0,
        },
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
    }
}

/// Checks that the parameters are valid in combination.
///
/// # Errors
/// `InvalidArgument`, naming the parameter.
pub(crate) fn check(uri: &CollectionUri) -> Result<(), Fault> {
    match uri.scheme() {
        Scheme::S3 => s3::S3Settings::read(uri).map(drop),
        Scheme::Google => google::GoogleSettings::read(uri).map(drop),
        Scheme::Azure => azure::AzureSettings::read(uri).map(drop),
        Scheme::File | Scheme::NodeLocal | Scheme::Memory => Ok(()),
    }
}

/// Creates a store client rooted at the collection, without sending a request.
///
/// # Errors
/// `FailedPrecondition` if credentials are missing or not allowed in this process.
pub(crate) fn open(
    uri: &CollectionUri,
    context: &ClientContext,
) -> Result<Arc<dyn ObjectStore>, Fault> {
    let store: Arc<dyn ObjectStore> = match uri.scheme() {
        Scheme::S3 => Arc::new(s3::open(uri, context)?),
        Scheme::Google => Arc::new(google::open(uri, context)?),
        Scheme::Azure => Arc::new(azure::open(uri, context)?),
        other @ (Scheme::File | Scheme::NodeLocal | Scheme::Memory) => {
            return Err(Fault::internal(format!(
                "a {other}: store is not a cloud store"
            )));
        }
    };
    let prefix = Path::from(uri.prefix());
    Ok(if prefix.as_ref().is_empty() {
        store
    } else {
        Arc::new(PrefixStore::new(store, prefix))
    })
}

/// Returns the way out if a store's session token has expired, and nothing renews it. With
/// `can_uri_change`, a running job gets new secrets from an external connection.
pub(crate) fn advise_on_fixed_token(
    uri: &CollectionUri,
    can_uri_change: bool,
) -> Option<&'static str> {
    let given = uri.parameters();
    let uses_variables = uri.scheme() == Scheme::S3 && is_implicit(given, &[]) == Ok(true);
    if given.get(name::SESSION_TOKEN).is_some() && !can_uri_change {
        Some(
            "nothing renews the AWS_SESSION_TOKEN of a URI: give a new one, or lasting keys, or use AUTH=implicit with a profile or a role",
        )
    } else if uses_variables && has_token_variable() {
        Some(
            "nothing renews the AWS_SESSION_TOKEN of a process: start it with a new one, or with AWS_PROFILE or a role instead",
        )
    } else {
        None
    }
}

/// Returns whether credentials come from the environment. If so, none of the `given` parameters may
/// be set.
fn is_implicit(parameters: &Parameters, given: &[&str]) -> Result<bool, Fault> {
    if parameters.word(name::AUTH, &AUTH)? != Some(IMPLICIT) {
        return Ok(false);
    }
    match given.iter().find(|name| parameters.get(name).is_some()) {
        None => Ok(true),
        Some(name) => Err(invalid(format!(
            "{}={IMPLICIT} conflicts with {name}: give only one of them",
            name::AUTH
        ))),
    }
}

/// Builds the error for a valid URI that lacks credentials.
fn missing(uri: &CollectionUri, needed: &str) -> Fault {
    Fault::precondition(format!("{uri} has no credentials: {needed}"))
        .hint("docs/reference/STORAGE.md explains how to give credentials, and which ones AUTH=implicit uses")
}

/// Converts an error of an `object_store` builder. Such errors name settings, but never their
/// values.
fn refused(uri: &CollectionUri, error: &object_store::Error) -> Fault {
    Fault::invalid(format!("{uri} cannot be opened: {error}"))
        .hint("docs/reference/STORAGE.md lists every scheme with its parameters")
}
