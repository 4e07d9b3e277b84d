//! AWS KMS: signed JSON requests.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_env::Env;
use holdfast_types::{AwsRole, Fault, Secret, aws_domain};
use http::Method;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::StaticCredentialProvider;
use serde::Deserialize;
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

use super::aws_signature::sign;
use super::error_tables::{AWS_KMS, ErrorClass};
use super::exchange::{
    KmsClient, KmsEnvironment, from_base64, refused, request, to_base64, wrapped,
};
use super::parameters::{KmsParameters, invalid};
use super::response::KmsResponse;
use super::sts::{assume, read_roles};
use super::{Kms, UnwrapOutcome};

/// The timeout for fetching the machine's credentials.
const CREDENTIALS_WITHIN: Duration = Duration::from_secs(10);
/// The encryption context key that binds a wrap to its chain.
const CONTEXT: &str = "holdfast-chain";

/// An AWS key, parsed from a URI.
#[derive(Clone)]
pub(super) struct AwsKey {
    key: String,
    region: String,
    endpoint: String,
    sts_endpoint: String,
    /// The access key, secret key and session token; `None` uses the machine's credentials.
    credentials: Option<(String, Secret, Option<Secret>)>,
    roles: Vec<AwsRole>,
}

/// Checks that a value is safe to put into a header.
fn visible(name: &str, text: &str) -> Result<(), Fault> {
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(())
    } else {
        Err(invalid(format!("{name} contains invalid characters")))
    }
}

impl AwsKey {
    pub(super) fn read(key: String, parameters: &mut KmsParameters) -> Result<Self, Fault> {
        let region = parameters.need("REGION")?;
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
        if !region.chars().all(is_name) {
            return Err(invalid("REGION must be a region name, such as eu-west-1"));
        }
        let credentials = if parameters.is_implicit()? {
            parameters.refuse_with_implicit(&[
                "AWS_ACCESS_KEY_ID",
                "AWS_SECRET_ACCESS_KEY",
                "AWS_SESSION_TOKEN",
            ])?;
            None
        } else {
            let id = parameters.need("AWS_ACCESS_KEY_ID")?;
            visible("AWS_ACCESS_KEY_ID", &id)?;
            // An unencoded plus was decoded as a space, and secret keys have no spaces.
            let secret = parameters.need_secret("AWS_SECRET_ACCESS_KEY")?;
            let secret = Secret::new(secret.expose().replace(' ', "+"));
            let token = parameters.take_secret("AWS_SESSION_TOKEN");
            let token = token.map(|token| Secret::new(token.expose().replace(' ', "+")));
            if let Some(token) = &token {
                visible("AWS_SESSION_TOKEN", token.expose())?;
            }
            Some((id, secret, token))
        };
        let domain = aws_domain(&region);
        let mut address = |name: &str, service: &str| {
            let given = parameters.take(name).map(|text| endpoint(name, &text));
            given.unwrap_or_else(|| Ok(format!("https://{service}.{region}.{domain}")))
        };
        let kms = address("AWS_ENDPOINT", "kms")?;
        let sts = address("AWS_STS_ENDPOINT", "sts")?;
        let roles = parameters.take("ASSUME_ROLE");
        Ok(Self {
            key,
            endpoint: kms,
            sts_endpoint: sts,
            credentials,
            roles: roles.map_or_else(|| Ok(Vec::new()), |text| read_roles(&text))?,
            region,
        })
    }

    pub(super) fn label(&self) -> String {
        format!("aws:///{}?REGION={}", self.key, self.region)
    }

    pub(super) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let credentials: AwsCredentialProvider = match &self.credentials {
            Some((id, secret, token)) => {
                let credential = AwsCredential {
                    key_id: id.clone(),
                    secret_key: secret.expose().to_owned(),
                    token: token.as_ref().map(|token| token.expose().to_owned()),
                };
                Arc::new(StaticCredentialProvider::new(credential))
            }
            // Use the S3 client's credential chain. Its builder requires a bucket name, but never
            // accesses the bucket.
            None => {
                let builder = AmazonS3Builder::from_env()
                    .with_region(&self.region)
                    .with_bucket_name("none");
                let client = builder
                    .build()
                    .map_err(|error| Fault::precondition(format!("no AWS credentials: {error}")))?;
                Arc::clone(client.credentials())
            }
        };
        Ok(Box::new(Aws {
            key: self.clone(),
            kms_client: environment.kms_client(env, None)?,
            credentials,
        }))
    }
}

/// Validates an endpoint URL and strips trailing slashes.
pub(super) fn endpoint(name: &str, text: &str) -> Result<String, Fault> {
    let url = url::Url::parse(text).ok();
    let is_one = url.is_some_and(|url| {
        matches!(url.scheme(), "http" | "https") && url.has_host() && url.password().is_none()
    });
    if is_one {
        Ok(text.trim_end_matches('/').to_owned())
    } else {
        Err(invalid(format!(
            "{name} must be an address such as https://host:port"
        )))
    }
}

struct Aws {
    key: AwsKey,
    kms_client: KmsClient,
    credentials: AwsCredentialProvider,
}

impl fmt::Debug for Aws {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Aws({})", self.key.label())
    }
}

/// The response to `Encrypt`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AwsEncryptResponse {
    ciphertext_blob: String,
}

/// The response to `Decrypt`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AwsDecryptResponse {
    plaintext: Secret,
}

impl Aws {
    async fn credential(&self) -> Result<Arc<AwsCredential>, Fault> {
        let getting = self.credentials.get_credential();
        let got = tokio::time::timeout(CREDENTIALS_WITHIN, getting).await;
        let mut credential = match got {
            Ok(Ok(credential)) => credential,
            Ok(Err(error)) => {
                return Err(Fault::unavailable(format!(
                    "the coordinator has no AWS credentials of its own: {error}"
                ))
                .hint(
                    "assign a role to the coordinator's machine, or use AUTH=specified with keys",
                ));
            }
            Err(_) => {
                return Err(Fault::unavailable(
                    "the coordinator has no AWS credentials of its own: the lookup timed out",
                ));
            }
        };
        for role in &self.key.roles {
            let endpoint = &self.key.sts_endpoint;
            let region = &self.key.region;
            credential = assume(&self.kms_client, endpoint, region, &credential, role).await?;
        }
        Ok(credential)
    }

    async fn call(&self, action: &str, body: serde_json::Value) -> Result<KmsResponse, Fault> {
        let credential = self.credential().await?;
        let body = Zeroizing::new(body.to_string());
        let label = self.key.label();
        let target = format!("TrentService.{action}");
        let make = || {
            let headers = [
                ("content-type", "application/x-amz-json-1.1"),
                ("x-amz-target", target.as_str()),
            ];
            let uri = format!("{}/", self.key.endpoint);
            let mut request = request(Method::POST, &uri, &headers, body.as_str().to_owned())?;
            sign(&mut request, &credential, "kms", &self.key.region)?;
            Ok(request)
        };
        self.kms_client.send_request(&label, &AWS_KMS, make).await
    }
}

#[async_trait]
impl Kms for Aws {
    async fn wrap(&self, context: &str, key: &[u8; 32]) -> Result<Bytes, Fault> {
        let label = self.key.label();
        let body = json!({
            "KeyId": self.key.key,
            "Plaintext": to_base64(key).as_str(),
            "EncryptionContext": { CONTEXT: context },
        });
        let response = self.call("Encrypt", body).await?;
        if !response.is_success() {
            return Err(refused(&label, "wrap a key", &AWS_KMS, &response));
        }
        wrapped(
            &label,
            &response.json::<AwsEncryptResponse>(&label)?.ciphertext_blob,
        )
    }

    async fn unwrap(&self, context: &str, wrapped: &[u8]) -> Result<UnwrapOutcome, Fault> {
        let label = self.key.label();
        let body = json!({
            "KeyId": self.key.key,
            "CiphertextBlob": to_base64(wrapped).as_str(),
            "EncryptionContext": { CONTEXT: context },
        });
        let response = self.call("Decrypt", body).await?;
        if response.is_success() {
            let decrypted: AwsDecryptResponse = response.json(&label)?;
            return from_base64(&label, decrypted.plaintext.expose()).map(UnwrapOutcome::Key);
        }
        match AWS_KMS.meaning(&response) {
            ErrorClass::NotMine => Ok(UnwrapOutcome::NotMine),
            _ => Err(refused(&label, "unwrap a key", &AWS_KMS, &response)),
        }
    }
}
