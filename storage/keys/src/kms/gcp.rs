//! Google Cloud KMS over REST. Tested only against a stub, because no emulator exists.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_env::Env;
use holdfast_http::google::find_exchanged_credentials;
use holdfast_http::{GuardedConnector, policy_error};
use holdfast_types::{Fault, Secret};
use http::Method;
use object_store::client::StaticCredentialProvider;
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder};
use serde::Deserialize;
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

use super::error_tables::{ErrorClass, GOOGLE_KMS};
use super::exchange::{
    KmsClient, KmsEnvironment, from_base64, refused, request, to_base64, wrapped,
};
use super::parameters::{KmsParameters, invalid};
use super::response::KmsResponse;
use super::{Kms, UnwrapOutcome};

const HOST: &str = "https://cloudkms.googleapis.com";
const CREDENTIALS_WITHIN: Duration = Duration::from_secs(10);

/// A Google Cloud key, parsed from a URI.
#[derive(Clone)]
pub(super) struct GcpKey {
    name: String,
    login: GcpLogin,
}

/// How to authenticate to Google Cloud.
#[derive(Clone)]
enum GcpLogin {
    /// The machine's own credentials.
    Implicit,
    /// JSON of a service account.
    Account(Secret),
    Bearer(Secret),
}

impl GcpKey {
    pub(super) fn read(name: String, parameters: &mut KmsParameters) -> Result<Self, Fault> {
        let parts: Vec<&str> = name.split('/').collect();
        let is_part = |text: &&str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte))
        };
        let is_key = matches!(
            parts.as_slice(),
            [
                "projects",
                _,
                "locations",
                _,
                "keyRings",
                _,
                "cryptoKeys",
                _
            ]
        );
        if !is_key || !parts.iter().all(is_part) {
            return Err(invalid(
                "a Google Cloud KMS key name has the form \
                 projects/P/locations/L/keyRings/R/cryptoKeys/K",
            ));
        }
        if parameters.take("ASSUME_ROLE").is_some() {
            return Err(Fault::unsupported(
                "ASSUME_ROLE is not supported for Google Cloud KMS keys",
            )
            .hint("give that account's own credentials"));
        }
        let login = if parameters.is_implicit()? {
            parameters.refuse_with_implicit(&["CREDENTIALS", "BEARER_TOKEN"])?;
            GcpLogin::Implicit
        } else {
            match (
                parameters.take_secret("CREDENTIALS"),
                parameters.take_secret("BEARER_TOKEN"),
            ) {
                (Some(_), Some(_)) => {
                    return Err(invalid("give CREDENTIALS or BEARER_TOKEN, but not both"));
                }
                (Some(encoded), None) => {
                    let malformed =
                        || invalid("CREDENTIALS must be a service account's JSON key, in base64");
                    let json = from_base64("", &encoded.expose().replace(' ', "+"))
                        .map_err(|_| malformed())?;
                    let json = std::str::from_utf8(&json).map_err(|_| malformed())?;
                    GcpLogin::Account(Secret::new(json))
                }
                (None, Some(token)) => GcpLogin::Bearer(token),
                (None, None) => {
                    return Err(invalid(
                        "a gs: key URI needs the parameter CREDENTIALS or BEARER_TOKEN, or AUTH=implicit",
                    ));
                }
            }
        };
        Ok(Self { name, login })
    }

    pub(super) fn label(&self) -> String {
        format!("gs:///{}", self.name)
    }

    pub(super) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let built = |builder: GoogleCloudStorageBuilder| {
            let client = builder.with_bucket_name("none").build().map_err(|_| {
                Fault::invalid("the Google Cloud credentials cannot be used",
                )
                .hint("CREDENTIALS must be a service account's JSON key, in base64; workload identity federation (type external_account) needs AUTH=implicit")
            })?;
            Ok::<_, Fault>(Arc::clone(client.credentials()))
        };
        let credentials: GcpCredentialProvider = match &self.login {
            GcpLogin::Implicit => match find_exchanged_credentials(&*env.disk, &env.clock) {
                Some(credentials) => credentials,
                None => built(GoogleCloudStorageBuilder::from_env())?,
            },
            GcpLogin::Account(json) => {
                let builder = GoogleCloudStorageBuilder::new()
                    .with_http_connector(GuardedConnector::new(env, None));
                built(builder.with_service_account_key(json.expose()))?
            }
            GcpLogin::Bearer(token) => Arc::new(StaticCredentialProvider::new(GcpCredential {
                bearer: token.expose().to_owned(),
            })),
        };
        Ok(Box::new(Gcp {
            name: self.name.clone(),
            kms_client: environment.kms_client(env, None)?,
            credentials,
        }))
    }
}

struct Gcp {
    name: String,
    kms_client: KmsClient,
    credentials: GcpCredentialProvider,
}

impl fmt::Debug for Gcp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Gcp({})", self.name)
    }
}

/// The response to `encrypt`.
#[derive(Deserialize)]
struct GcpEncryptResponse {
    ciphertext: String,
}

/// The response to `decrypt`.
#[derive(Deserialize)]
struct GcpDecryptResponse {
    plaintext: Secret,
}

impl Gcp {
    fn label(&self) -> String {
        format!("gs:///{}", self.name)
    }

    async fn call(&self, action: &str, body: &serde_json::Value) -> Result<KmsResponse, Fault> {
        let getting = self.credentials.get_credential();
        let credential = match tokio::time::timeout(CREDENTIALS_WITHIN, getting).await {
            Ok(Ok(credential)) => credential,
            Ok(Err(error)) if let Some(fault) = policy_error(&error) => {
                return Err(fault.context(self.label()));
            }
            Ok(Err(_)) | Err(_) => {
                return Err(Fault::unavailable(format!(
                    "{}: cannot get a Google Cloud access token",
                    self.label()
                ))
                .hint("check the credentials, and that the coordinator can reach Google Cloud"));
            }
        };
        let body = Zeroizing::new(body.to_string());
        let bearer = Zeroizing::new(format!("Bearer {}", credential.bearer));
        let uri = format!("{HOST}/v1/{}:{action}", self.name);
        let make = || {
            let headers = [
                ("content-type", "application/json"),
                ("authorization", bearer.as_str()),
            ];
            request(Method::POST, &uri, &headers, body.as_str().to_owned())
        };
        self.kms_client
            .send_request(&self.label(), &GOOGLE_KMS, make)
            .await
    }
}

#[async_trait]
impl Kms for Gcp {
    async fn wrap(&self, context: &str, key: &[u8; 32]) -> Result<Bytes, Fault> {
        let body = json!({
            "plaintext": to_base64(key).as_str(),
            "additionalAuthenticatedData": to_base64(context.as_bytes()).as_str(),
        });
        let response = self.call("encrypt", &body).await?;
        if !response.is_success() {
            return Err(refused(&self.label(), "wrap a key", &GOOGLE_KMS, &response));
        }
        let encrypted: GcpEncryptResponse = response.json(&self.label())?;
        wrapped(&self.label(), &encrypted.ciphertext)
    }

    async fn unwrap(&self, context: &str, wrapped: &[u8]) -> Result<UnwrapOutcome, Fault> {
        let body = json!({
            "ciphertext": to_base64(wrapped).as_str(),
            "additionalAuthenticatedData": to_base64(context.as_bytes()).as_str(),
        });
        let response = self.call("decrypt", &body).await?;
        if response.is_success() {
            let decrypted: GcpDecryptResponse = response.json(&self.label())?;
            return from_base64(&self.label(), decrypted.plaintext.expose())
                .map(UnwrapOutcome::Key);
        }
        match GOOGLE_KMS.meaning(&response) {
            ErrorClass::NotMine => Ok(UnwrapOutcome::NotMine),
            _ => Err(refused(
                &self.label(),
                "unwrap a key",
                &GOOGLE_KMS,
                &response,
            )),
        }
    }
}
