//! AWS KMS: signed JSON requests.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_env::Env;
use holdfast_http::aws::{
    AwsLogin, AwsProfile, AwsService, ExpiredToken, RoleChain, read_ca_bundle_variable,
};
use holdfast_http::policy_error;
use holdfast_types::{AwsRole, Fault, Secret, aws_domain};
use http::Method;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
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
use super::{Kms, UnwrapOutcome};

/// The timeout for fetching credentials and assuming roles.
const CREDENTIALS_WITHIN: Duration = Duration::from_secs(30);
/// The encryption context key that binds a wrap to its chain.
const CONTEXT: &str = "holdfast-chain";

/// An AWS key, parsed from a URI.
#[derive(Clone)]
pub(super) struct AwsKey {
    key: String,
    /// With the process's own credentials, the process's settings replace any `None` of these three.
    region: Option<String>,
    endpoint: Option<String>,
    sts_endpoint: Option<String>,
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
        let is_implicit = parameters.is_implicit()?;
        let region = if is_implicit {
            parameters.take("REGION")
        } else {
            Some(parameters.need("REGION")?)
        };
        if let Some(region) = &region {
            check_region(region)?;
        }
        let credentials = if is_implicit {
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
        let mut take_endpoint = |name: &str| {
            let given = parameters.take(name);
            given.map(|text| endpoint(name, &text)).transpose()
        };
        let kms = take_endpoint("AWS_ENDPOINT")?;
        let sts = take_endpoint("AWS_STS_ENDPOINT")?;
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
        match &self.region {
            Some(region) => format!("aws:///{}?REGION={region}", self.key),
            None => format!("aws:///{}", self.key),
        }
    }

    pub(super) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let is_implicit = self.credentials.is_none();
        let profile = is_implicit.then(AwsProfile::load).transpose()?;
        let own_region = profile.as_ref().and_then(AwsProfile::find_region);
        let region = self.region.as_ref().or(own_region.as_ref());
        let region = region.ok_or_else(|| {
            Fault::precondition("neither the URI nor the coordinator's AWS settings name a region")
                .hint("add REGION to the URI")
        })?;
        check_region(region)?;
        let ca_bundle = match &profile {
            Some(profile) => profile.read_ca_bundle(&*env.disk)?,
            None => read_ca_bundle_variable(&*env.disk),
        };
        let certificates = (!ca_bundle.is_empty()).then_some(ca_bundle.as_slice());
        let kms_client = environment.kms_client(env, certificates)?;
        let login = match &self.credentials {
            Some((id, secret, token)) => AwsLogin::Keys(AwsCredential {
                key_id: id.clone(),
                secret_key: secret.expose().to_owned(),
                token: token.as_ref().map(|token| token.expose().to_owned()),
            }),
            None => AwsLogin::Implicit {
                region: own_region.as_ref().unwrap_or(region).clone(),
                client: environment
                    .metadata_client(env, certificates)?
                    .to_http_client(),
            },
        };
        let choose_endpoint = |given: &Option<String>, service, host: &str| {
            let custom = match (given, &profile) {
                (None, Some(profile)) => profile.find_endpoint(service)?,
                _ => given.clone(),
            };
            let amazon = format!("https://{host}.{region}.{}", aws_domain(region));
            Ok::<_, Fault>(custom.unwrap_or(amazon))
        };
        let roles = RoleChain {
            roles: self.roles.clone(),
            endpoint: choose_endpoint(&self.sts_endpoint, AwsService::Sts, "sts")?,
            region: region.clone(),
            client: kms_client.to_http_client(),
        };
        Ok(Box::new(Aws {
            key: self.clone(),
            endpoint: choose_endpoint(&self.endpoint, AwsService::Kms, "kms")?,
            region: region.clone(),
            kms_client,
            credentials: login.into_provider(Some(roles), Arc::clone(&env.clock)),
        }))
    }
}

/// Checks a region, which becomes part of a host name.
fn check_region(region: &str) -> Result<(), Fault> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if region.chars().all(is_name) {
        Ok(())
    } else {
        Err(invalid("REGION must be a region name, such as eu-west-1"))
    }
}

/// Parses the `ASSUME_ROLE` parameter.
fn read_roles(text: &str) -> Result<Vec<AwsRole>, Fault> {
    AwsRole::parse_chain(text).ok_or_else(|| {
        invalid("ASSUME_ROLE must be ROLE[;external_id=ID], or a comma-separated list of these")
    })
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
    region: String,
    endpoint: String,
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
        let fault = match tokio::time::timeout(CREDENTIALS_WITHIN, getting).await {
            Ok(Ok(credential)) => return Ok(credential),
            Ok(Err(error)) => {
                policy_error(&error).unwrap_or_else(|| Fault::unavailable(error.to_string()))
            }
            Err(_) => Fault::unavailable("the lookup of AWS credentials timed out"),
        };
        if fault.cause.get::<ExpiredToken>().is_some() {
            let message = format!("{}: {}", self.key.label(), fault.message);
            return Err(Fault::precondition(message).hint("renew AWS_SESSION_TOKEN"));
        }
        Err(fault.context(self.key.label()))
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
            let uri = format!("{}/", self.endpoint);
            let mut request = request(Method::POST, &uri, &headers, body.as_str().to_owned())?;
            sign(&mut request, &credential, &self.region)?;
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
