//! The transit engine of HashiCorp Vault and OpenBao.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_env::{Env, PathUse, without_mark};
use holdfast_types::{Fault, Secret};
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use url::Url;
use zeroize::Zeroizing;

use super::error_tables::{ErrorClass, VAULT};
use super::exchange::{KmsClient, KmsEnvironment, from_base64, refused, request, to_base64};
use super::parameters::{KmsParameters, invalid};
use super::response::KmsResponse;
use super::{Kms, UnwrapOutcome};

/// The default mount for AppRole logins.
const APPROLE: &str = "approle";

/// A Vault key, parsed from a URI.
#[derive(Clone)]
pub(super) struct VaultKey {
    authority: String,
    is_tls: bool,
    mount: String,
    key: String,
    namespace: Option<String>,
    /// A file on the coordinators with certificates to trust besides the system's.
    certificates: Option<String>,
    login: VaultLogin,
}

/// How to authenticate to Vault.
#[derive(Clone)]
enum VaultLogin {
    /// The coordinators' `VAULT_TOKEN`.
    Implicit,
    Token(Secret),
    AppRole {
        mount: String,
        role: String,
        secret: Secret,
    },
}

impl VaultKey {
    pub(super) fn read(
        url: &Url,
        path: String,
        parameters: &mut KmsParameters,
    ) -> Result<Self, Fault> {
        let host = url.host_str().unwrap_or_default();
        if host.is_empty() {
            return Err(invalid("a vault: URI must name the service's host"));
        }
        let authority = match url.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        let (mount, key) = path.rsplit_once('/').ok_or_else(|| {
            invalid(
                "a vault: URI must name the engine's mount and the key: vault://HOST/transit/KEY",
            )
        })?;
        let is_name = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && !text.split('/').any(|part| part.is_empty() || part == "..")
        };
        if !is_name(mount) || !is_name(key) {
            return Err(invalid(
                "the mount and the key in a vault: URI may contain only letters, digits, - _ and .",
            ));
        }
        let is_tls = match parameters.take("VAULT_TLS").as_deref() {
            None | Some("require") => true,
            Some("disable") => false,
            Some(_) => {
                return Err(invalid(
                    "VAULT_TLS must be require (the default) or disable",
                ));
            }
        };
        let names = [
            "VAULT_TOKEN",
            "VAULT_ROLE_ID",
            "VAULT_SECRET_ID",
            "VAULT_APPROLE_MOUNT",
        ];
        let login = if parameters.is_implicit()? {
            parameters.refuse_with_implicit(&names)?;
            VaultLogin::Implicit
        } else {
            match (
                parameters.take_secret("VAULT_TOKEN"),
                parameters.take("VAULT_ROLE_ID"),
            ) {
                (Some(_), Some(_)) => {
                    return Err(invalid("give VAULT_TOKEN or VAULT_ROLE_ID, but not both"));
                }
                (Some(token), None) => VaultLogin::Token(token),
                (None, Some(role)) => VaultLogin::AppRole {
                    mount: parameters
                        .take("VAULT_APPROLE_MOUNT")
                        .unwrap_or_else(|| APPROLE.to_owned()),
                    role,
                    secret: parameters.need_secret("VAULT_SECRET_ID")?,
                },
                (None, None) => {
                    return Err(invalid(
                        "a vault: URI needs the parameter VAULT_TOKEN, or VAULT_ROLE_ID and VAULT_SECRET_ID, or AUTH=implicit",
                    ));
                }
            }
        };
        Ok(Self {
            authority,
            is_tls,
            mount: mount.to_owned(),
            key: key.to_owned(),
            namespace: parameters.take("VAULT_NAMESPACE"),
            certificates: parameters.take("VAULT_CACERT"),
            login,
        })
    }

    pub(super) fn label(&self) -> String {
        let namespace = self.namespace.as_ref();
        let namespace = namespace.map(|namespace| format!("?VAULT_NAMESPACE={namespace}"));
        format!(
            "vault://{}/{}/{}{}",
            self.authority,
            self.mount,
            self.key,
            namespace.unwrap_or_default()
        )
    }

    pub(super) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let allowed = |path: &str| env.paths.check(&*env.disk, path, PathUse::File);
        let certificates = match &self.certificates {
            None => None,
            Some(path) => Some(env.disk.read(&allowed(path)?).map_err(|error| {
                Fault::not_found(format!(
                    "the certificates in VAULT_CACERT cannot be read on the coordinator: {error}"
                ))
            })?),
        };
        let login = match &self.login {
            VaultLogin::Implicit => {
                VaultLogin::Token(environment.vault_token.clone().ok_or_else(|| {
                    Fault::precondition("the coordinator has no VAULT_TOKEN in its environment",
                    )
                    .hint("start it with VAULT_TOKEN set, or give a token or an AppRole in the URI")
                })?)
            }
            other => other.clone(),
        };
        Ok(Box::new(Vault {
            key: self.clone(),
            login,
            kms_client: environment.kms_client(env, certificates.as_deref().map(without_mark))?,
        }))
    }

    fn address(&self, path: &str) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}/v1/{path}", self.authority)
    }
}

struct Vault {
    key: VaultKey,
    login: VaultLogin,
    kms_client: KmsClient,
}

impl fmt::Debug for Vault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Vault({})", self.key.label())
    }
}

/// The response to a login.
#[derive(Deserialize)]
struct LoginResponse {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    client_token: Secret,
}

#[derive(Deserialize)]
struct VaultData<T> {
    data: T,
}

/// The data of a response to `encrypt`.
#[derive(Deserialize)]
struct VaultCiphertext {
    ciphertext: String,
}

/// The data of a response to `decrypt`.
#[derive(Deserialize)]
struct VaultPlaintext {
    plaintext: Secret,
}

impl Vault {
    async fn token(&self) -> Result<Arc<Secret>, Fault> {
        match &self.login {
            VaultLogin::Token(token) => Ok(Arc::new(token.clone())),
            VaultLogin::AppRole {
                mount,
                role,
                secret,
            } => {
                let label = self.key.label();
                let body = json!({ "role_id": role, "secret_id": secret.expose() });
                let path = format!("auth/{mount}/login");
                let response = self.post(&path, None, &body).await?;
                if !response.is_success() {
                    return Err(refused(
                        &label,
                        "accept the AppRole login",
                        &VAULT,
                        &response,
                    ));
                }
                let logged: LoginResponse = response.json(&label)?;
                Ok(Arc::new(logged.auth.client_token))
            }
            VaultLogin::Implicit => Err(Fault::internal("the implicit token was not looked up")),
        }
    }

    async fn post(
        &self,
        path: &str,
        token: Option<&Secret>,
        body: &serde_json::Value,
    ) -> Result<KmsResponse, Fault> {
        let body = Zeroizing::new(body.to_string());
        let make = || {
            let mut headers = vec![("content-type", "application/json")];
            headers.extend(token.map(|token| ("x-vault-token", token.expose())));
            let namespace = self.key.namespace.as_deref();
            headers.extend(namespace.map(|namespace| ("x-vault-namespace", namespace)));
            let address = self.key.address(path);
            request(Method::POST, &address, &headers, body.as_str().to_owned())
        };
        self.kms_client
            .send_request(&self.key.label(), &VAULT, make)
            .await
    }

    async fn call(&self, action: &str, body: &serde_json::Value) -> Result<KmsResponse, Fault> {
        let token = self.token().await?;
        let path = format!("{}/{action}/{}", self.key.mount, self.key.key);
        let response = self.post(&path, Some(&token), body).await;
        response.map_err(|mut fault| {
            fault.message = fault.message.replace(token.expose(), "redacted");
            fault
        })
    }

    fn bound(context: &str) -> Zeroizing<String> {
        to_base64(format!("holdfast-chain {context}").as_bytes())
    }
}

#[async_trait]
impl Kms for Vault {
    async fn wrap(&self, context: &str, key: &[u8; 32]) -> Result<Bytes, Fault> {
        let label = self.key.label();
        let body = json!({
            "plaintext": to_base64(key).as_str(),
            "associated_data": Self::bound(context).as_str(),
        });
        let response = self.call("encrypt", &body).await?;
        if !response.is_success() {
            return Err(refused(&label, "wrap a key", &VAULT, &response));
        }
        // Vault's ciphertext is text in its own format, which includes the key version.
        let encrypted: VaultData<VaultCiphertext> = response.json(&label)?;
        Ok(encrypted.data.ciphertext.into())
    }

    async fn unwrap(&self, context: &str, wrapped: &[u8]) -> Result<UnwrapOutcome, Fault> {
        let label = self.key.label();
        let Ok(ciphertext) = std::str::from_utf8(wrapped) else {
            return Ok(UnwrapOutcome::NotMine);
        };
        let body = json!({
            "ciphertext": ciphertext,
            "associated_data": Self::bound(context).as_str(),
        });
        let response = self.call("decrypt", &body).await?;
        if response.is_success() {
            let decrypted: VaultData<VaultPlaintext> = response.json(&label)?;
            return from_base64(&label, decrypted.data.plaintext.expose()).map(UnwrapOutcome::Key);
        }
        match VAULT.meaning(&response) {
            ErrorClass::NotMine => Ok(UnwrapOutcome::NotMine),
            _ => Err(refused(&label, "unwrap a key", &VAULT, &response)),
        }
    }
}
