//! Azure Key Vault over REST: an RSA key wraps with OAEP. Tested only against a stub, because no
//! emulator exists.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use holdfast_env::Env;
use holdfast_types::{Fault, Secret};
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::fmt;
use zeroize::Zeroizing;

use super::azure_login::{AzureApplication, AzureLogin};
use super::error_tables::{AZURE_VAULT, ErrorClass};
use super::exchange::{KmsClient, KmsEnvironment, refused, request};
use super::parameters::{KmsParameters, invalid};
use super::response::KmsResponse;
use super::{Kms, UnwrapOutcome};

const ALGORITHM: &str = "RSA-OAEP-256";
const API: &str = "api-version=7.4";

/// The Azure clouds: name, vault domain and login URL.
const CLOUDS: [(&str, &str, &str); 3] = [
    (
        "AzurePublicCloud",
        "vault.azure.net",
        "https://login.microsoftonline.com",
    ),
    (
        "AzureUSGovernmentCloud",
        "vault.usgovcloudapi.net",
        "https://login.microsoftonline.us",
    ),
    (
        "AzureChinaCloud",
        "vault.azure.cn",
        "https://login.chinacloudapi.cn",
    ),
];

/// An Azure key, parsed from a URI.
#[derive(Clone)]
pub(super) struct AzureKey {
    key: String,
    version: String,
    vault: String,
    domain: &'static str,
    login_address: &'static str,
    /// `None` uses the process's own identity.
    login: Option<AzureLogin>,
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

impl AzureKey {
    pub(super) fn read(path: &str, parameters: &mut KmsParameters) -> Result<Self, Fault> {
        let (key, version) = match path.split_once('/') {
            Some((key, version)) if is_name(key) && is_name(version) => (key, version),
            _ => {
                return Err(invalid(
                    "an Azure Key Vault key must include its version: azure-kms:///KEY/VERSION",
                ));
            }
        };
        let vault = parameters.need("AZURE_VAULT_NAME")?;
        if !is_name(&vault) {
            return Err(invalid(
                "AZURE_VAULT_NAME must be a vault name of letters, digits and -",
            ));
        }
        let cloud = parameters.take("AZURE_ENVIRONMENT");
        let cloud = cloud.as_deref().unwrap_or("AzurePublicCloud");
        let found = CLOUDS.iter().find(|(name, ..)| *name == cloud);
        let (_, domain, login_address) = *found.ok_or_else(|| {
            let names: Vec<&str> = CLOUDS.iter().map(|(name, ..)| *name).collect();
            invalid(format!(
                "AZURE_ENVIRONMENT must be one of {}",
                names.join(", ")
            ))
        })?;
        let names = ["AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"];
        let login = if parameters.is_implicit()? {
            parameters.refuse_with_implicit(&names)?;
            None
        } else {
            let tenant = parameters.need("AZURE_TENANT_ID")?;
            if !tenant
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
            {
                return Err(invalid("AZURE_TENANT_ID must be a tenant id or domain"));
            }
            let application = AzureApplication {
                authority: login_address.to_owned(),
                tenant,
                client: parameters.need("AZURE_CLIENT_ID")?,
            };
            let secret = parameters.need_secret("AZURE_CLIENT_SECRET")?;
            Some(AzureLogin::ClientSecret(application, secret))
        };
        Ok(Self {
            key: key.to_owned(),
            version: version.to_owned(),
            vault,
            domain,
            login_address,
            login,
        })
    }

    pub(super) fn label(&self) -> String {
        format!(
            "azure-kms:///{}/{}?AZURE_VAULT_NAME={}",
            self.key, self.version, self.vault
        )
    }

    pub(super) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let kms_client = environment.kms_client(env, None)?;
        let (login, login_client) = match &self.login {
            Some(login) => (login.clone(), kms_client.clone()),
            None => (
                AzureLogin::choose_own(self.login_address, |name| environment.read_variable(name)),
                environment.metadata_client(env, None)?,
            ),
        };
        Ok(Box::new(Azure {
            key: self.clone(),
            env: env.clone(),
            login,
            login_client,
            kms_client,
        }))
    }
}

struct Azure {
    key: AzureKey,
    env: Env,
    login: AzureLogin,
    login_client: KmsClient,
    kms_client: KmsClient,
}

impl fmt::Debug for Azure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Azure({})", self.key.label())
    }
}

#[derive(Deserialize)]
struct AzureToken {
    access_token: Secret,
}

/// The response to a key operation.
#[derive(Deserialize)]
struct KeyOperationResponse {
    value: Secret,
}

impl Azure {
    async fn token(&self) -> Result<Secret, Fault> {
        let label = self.key.label();
        let resource = format!("https://{}", self.key.domain);
        let request = self.login.prepare_request(&self.env, &resource).await?;
        let response = self
            .login_client
            .send_request(request.service, request.errors, || request.build())
            .await
            .map_err(|fault| fault.context(&label))?;
        if !response.is_success() {
            return Err(refused(&label, "log in", request.errors, &response));
        }
        Ok(response.json::<AzureToken>(&label)?.access_token)
    }

    async fn call(&self, action: &str, value: &[u8]) -> Result<KmsResponse, Fault> {
        let token = self.token().await?;
        let key = &self.key;
        let uri = format!(
            "https://{}.{}/keys/{}/{}/{action}?{API}",
            key.vault, key.domain, key.key, key.version
        );
        let value = Zeroizing::new(URL_SAFE_NO_PAD.encode(value));
        let body = json!({ "alg": ALGORITHM, "value": value.as_str() });
        let body = Zeroizing::new(body.to_string());
        let bearer = Zeroizing::new(format!("Bearer {}", token.expose()));
        let make = || {
            let headers = [
                ("content-type", "application/json"),
                ("authorization", bearer.as_str()),
            ];
            request(Method::POST, &uri, &headers, body.as_str().to_owned())
        };
        self.kms_client
            .send_request(&key.label(), &AZURE_VAULT, make)
            .await
    }

    fn value(&self, response: &KmsResponse) -> Result<Zeroizing<Vec<u8>>, Fault> {
        let done: KeyOperationResponse = response.json(&self.key.label())?;
        let value = URL_SAFE_NO_PAD.decode(done.value.expose().trim_end_matches('='));
        value.map(Zeroizing::new).map_err(|_| {
            Fault::precondition(format!(
                "{} sent a response that cannot be parsed",
                self.key.label()
            ))
        })
    }
}

#[async_trait]
impl Kms for Azure {
    /// RSA-OAEP binds no context. The key's id and the signature of the key info object bind the
    /// key to its chain.
    async fn wrap(&self, _context: &str, key: &[u8; 32]) -> Result<Bytes, Fault> {
        let response = self.call("wrapkey", key).await?;
        if !response.is_success() {
            return Err(refused(
                &self.key.label(),
                "wrap a key",
                &AZURE_VAULT,
                &response,
            ));
        }
        Ok(Bytes::copy_from_slice(&self.value(&response)?))
    }

    async fn unwrap(&self, _context: &str, wrapped: &[u8]) -> Result<UnwrapOutcome, Fault> {
        let response = self.call("unwrapkey", wrapped).await?;
        if response.is_success() {
            return self.value(&response).map(UnwrapOutcome::Key);
        }
        match AZURE_VAULT.meaning(&response) {
            ErrorClass::NotMine => Ok(UnwrapOutcome::NotMine),
            _ => Err(refused(
                &self.key.label(),
                "unwrap a key",
                &AZURE_VAULT,
                &response,
            )),
        }
    }
}
