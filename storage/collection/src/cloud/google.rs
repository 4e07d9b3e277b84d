//! Google Cloud Storage.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_http::google::find_exchanged_credentials;
use holdfast_types::Fault;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use std::sync::Arc;

use super::impersonation::ImpersonationProvider;
use super::{ClientContext, is_implicit, missing, refused, retry};
use crate::uri::CollectionUri;
use crate::uri::parameters::{invalid, name};

/// The validated settings of a URI.
pub(super) struct GoogleSettings<'a> {
    implicit: bool,
    endpoint: Option<&'a str>,
    /// A service account's key, as JSON.
    account: Option<String>,
    token: Option<&'a str>,
    /// The chain of accounts to impersonate, each through the previous one.
    roles: Vec<String>,
}

impl<'a> GoogleSettings<'a> {
    pub(super) fn read(uri: &'a CollectionUri) -> Result<Self, Fault> {
        let given = uri.parameters();
        let implicit = is_implicit(given, &[name::CREDENTIALS, name::BEARER_TOKEN])?;
        given.exclude(name::CREDENTIALS, name::BEARER_TOKEN)?;
        let roles: Vec<String> = match given.get(name::ASSUME_ROLE) {
            None => Vec::new(),
            Some(chain) => chain
                .split(',')
                .map(|role| role.trim().to_owned())
                .collect(),
        };
        if roles
            .iter()
            .any(|role| role.is_empty() || role.contains(['/', ';']))
        {
            return Err(invalid(format!(
                "{} must be a service account, or a comma-separated list of them",
                name::ASSUME_ROLE
            )));
        }
        Ok(Self {
            implicit,
            endpoint: given.endpoint(name::ENDPOINT)?,
            account: given.get(name::CREDENTIALS).map(account).transpose()?,
            token: given.get(name::BEARER_TOKEN),
            roles,
        })
    }
}

/// The credential type of workload identity federation.
const FEDERATED: &str = "external_account";

/// Such credentials name files and programs, so a URI must not carry them.
fn federated() -> Fault {
    let message = format!("{} cannot be of type {FEDERATED}", name::CREDENTIALS);
    Fault::unsupported(message).hint(
        "use AUTH=implicit, and name the file in GOOGLE_APPLICATION_CREDENTIALS of every process",
    )
}

/// Decodes a service account key, which is base64-encoded JSON. Errors never include the key.
fn account(encoded: &str) -> Result<String, Fault> {
    let decoded = STANDARD.decode(encoded.trim()).ok();
    let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
    let json = text.as_deref().and_then(|text| {
        serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(text).ok()
    });
    match (text, json) {
        (_, Some(json)) if json.get("type").is_some_and(|kind| kind == FEDERATED) => {
            Err(federated())
        }
        (Some(text), Some(_)) => Ok(text),
        _ => Err(invalid(format!(
            "{} must be a service account's JSON key, base64-encoded and then percent-encoded",
            name::CREDENTIALS
        ))),
    }
}

/// Returns the endpoint that a service account key names. The client uses it if the URI has none.
fn endpoint_of(account: &str) -> Option<String> {
    let json: serde_json::Value = serde_json::from_str(account).ok()?;
    json.get("gcs_base_url")?.as_str().map(str::to_owned)
}

/// Creates a client for the bucket.
pub(super) fn open(
    uri: &CollectionUri,
    context: &ClientContext,
) -> Result<GoogleCloudStorage, Fault> {
    let settings = GoogleSettings::read(uri)?;
    context.check_endpoint(settings.endpoint)?;
    context.check_endpoint(settings.account.as_deref().and_then(endpoint_of).as_deref())?;
    let build = || -> Result<GoogleCloudStorageBuilder, Fault> {
        let mut builder = if settings.implicit {
            context.check_implicit()?;
            GoogleCloudStorageBuilder::from_env()
        } else {
            GoogleCloudStorageBuilder::new()
        };
        builder = builder
            .with_bucket_name(uri.bucket())
            .with_client_options(context.client(settings.endpoint)?)
            // Batches go through a second API, which no server of our tests has.
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        if let Some(endpoint) = settings.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        Ok(match (&settings.account, settings.token) {
            (Some(account), _) => builder.with_service_account_key(account),
            (None, Some(token)) => builder.with_bearer_token(token),
            (None, None) if settings.implicit => {
                match find_exchanged_credentials(&*context.disk, &context.clock) {
                    Some(credentials) => builder.with_credentials(credentials),
                    None => builder,
                }
            }
            (None, None) => {
                return Err(missing(
                    uri,
                    "give CREDENTIALS, BEARER_TOKEN or AUTH=implicit",
                ));
            }
        })
    };
    let guarded = || Ok::<_, Fault>(build()?.with_http_connector(context.connector.clone()));
    // The process's own credentials may come from the metadata service, which the guard refuses.
    let first = if settings.implicit {
        build()?
    } else {
        guarded()?
    };
    let store = first.build().map_err(|error| refused(uri, &error))?;
    if settings.roles.is_empty() && !settings.implicit {
        return Ok(store);
    }
    let mut credentials = Arc::clone(store.credentials());
    if !settings.roles.is_empty() {
        credentials = Arc::new(ImpersonationProvider::new(
            settings.roles.clone(),
            credentials,
            Arc::clone(&context.clock),
            context.http(uri, None)?,
        ));
    }
    let builder = guarded()?.with_credentials(credentials);
    builder.build().map_err(|error| refused(uri, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::StoreOptions;
    use holdfast_env::Env;
    use holdfast_types::ErrorCode;

    #[test]
    fn credentials_are_decoded_and_never_repeated() {
        assert_eq!(account("e30=").expect("JSON"), "{}");
        for text in ["hunter2", "aHVudGVyMg==", "W10="] {
            let fault = account(text).expect_err(text);
            assert!(!fault.to_string().contains("hunter2"), "{fault}");
        }
        let fault = account(&STANDARD.encode(r#"{"type":"external_account"}"#));
        assert_eq!(fault.expect_err("federated").code, ErrorCode::Unsupported);
    }

    #[test]
    fn an_endpoint_inside_credentials_is_a_custom_endpoint() {
        let open = |custom_endpoints, more: &str| {
            let options = StoreOptions {
                custom_endpoints,
                ..StoreOptions::default()
            };
            let key = STANDARD.encode(format!(
                r#"{{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true{more}}}"#
            ));
            let uri = format!("gs://b/x?CREDENTIALS={}", key.replace('+', "%2B"));
            let context = ClientContext::new(&Env::system(), &options);
            open(&uri.parse().expect("a URI"), &context).map(drop)
        };
        let endpoint = r#","gcs_base_url":"https://store.invalid""#;
        assert_eq!(open(true, endpoint), Ok(()));
        assert_eq!(open(false, ""), Ok(()));
        let fault = open(false, endpoint).expect_err("switched off");
        assert_eq!(fault.code, ErrorCode::FailedPrecondition);
    }

    #[test]
    fn a_client_is_made_of_what_is_given() {
        let context = ClientContext::new(&Env::system(), &StoreOptions::default());
        let open = |text: &str| open(&text.parse().expect(text), &context);
        open("gs://b/x?BEARER_TOKEN=t").expect("opens");
        open("gs://b/x?BEARER_TOKEN=t&ASSUME_ROLE=a%40p.iam,b%40p.iam").expect("opens");
        let fault = open("gs://b/x").expect_err("no credentials");
        assert!(fault.message.contains("BEARER_TOKEN"), "{fault}");
    }
}
