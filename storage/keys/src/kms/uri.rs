//! KMS URIs in CockroachDB's syntax, plus two schemes of our own.

use holdfast_env::Env;
use holdfast_format::WrapKind;
use holdfast_types::{Fault, Secret};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::str::FromStr;
use url::Url;

use super::exchange::KmsEnvironment;
use super::parameters::{KmsParameters, invalid};
use super::{Kms, aws, azure, gcp, vault};

/// The replacement for a secret.
const REDACTED: &str = "redacted";

/// A validated KMS key and the means to access it. Displayed without its secrets.
#[derive(Clone)]
pub struct KmsUri {
    kind: WrapKind,
    label: String,
    service: KmsService,
    /// The secrets to redact from the service's errors.
    secrets: Vec<Secret>,
}

#[derive(Clone)]
enum KmsService {
    Aws(aws::AwsKey),
    Vault(vault::VaultKey),
    Gcp(gcp::GcpKey),
    Azure(azure::AzureKey),
    #[cfg(feature = "pkcs11")]
    Pkcs11(super::pkcs11::TokenKey),
}

impl fmt::Debug for KmsUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KmsUri({})", self.label)
    }
}

impl KmsUri {
    /// Returns the kind of service.
    #[must_use]
    pub fn kind(&self) -> WrapKind {
        self.kind
    }

    /// Returns only the parts of the URI that identify the key, for display, storage and
    /// comparison.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Creates a client for the key.
    pub(crate) fn connect(
        &self,
        environment: &KmsEnvironment,
        env: &Env,
    ) -> Result<Box<dyn Kms>, Fault> {
        let named = |fault: Fault| self.redact(fault.context(&self.label));
        match &self.service {
            KmsService::Aws(key) => key.connect(environment, env).map_err(named),
            KmsService::Vault(key) => key.connect(environment, env).map_err(named),
            KmsService::Gcp(key) => key.connect(environment, env).map_err(named),
            KmsService::Azure(key) => key.connect(environment, env).map_err(named),
            #[cfg(feature = "pkcs11")]
            KmsService::Pkcs11(key) => Ok(key.connect(env)),
        }
    }

    /// Removes the URI's secrets from an error.
    pub(crate) fn redact(&self, mut fault: Fault) -> Fault {
        for secret in &self.secrets {
            if !secret.expose().is_empty() {
                fault.message = fault.message.replace(secret.expose(), REDACTED);
            }
        }
        fault
    }
}

/// Returns the decoded path without its leading slash.
fn path_of(url: &Url) -> Result<String, Fault> {
    let path = url.path().strip_prefix('/').unwrap_or(url.path());
    let decoded = percent_decode_str(path).decode_utf8();
    let decoded = decoded.map_err(|_| invalid("the name of a key must be UTF-8"))?;
    let decoded = decoded.trim_end_matches('/');
    if decoded.is_empty() || decoded.chars().any(|c| c.is_control() || c.is_whitespace()) {
        Err(invalid(format!("a {}: URI must name a key", url.scheme())))
    } else {
        Ok(decoded.to_owned())
    }
}

fn refuse_host(url: &Url) -> Result<(), Fault> {
    match url.host_str().unwrap_or_default() {
        "" => Ok(()),
        _ => Err(invalid(format!(
            "a {}: URI is written with three slashes: {}:///KEY",
            url.scheme(),
            url.scheme()
        ))),
    }
}

impl FromStr for KmsUri {
    type Err = Fault;

    /// Parses a URI. Rejects unknown and contradictory parameters, and never quotes a value in an
    /// error.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        if text.starts_with("pkcs11:") {
            return pkcs11(text);
        }
        let url = Url::parse(text).map_err(|_| invalid("a KMS key must be given as a URI"))?;
        if !url.username().is_empty() || url.password().is_some() || url.fragment().is_some() {
            return Err(invalid(
                "a KMS URI cannot have a user, password or fragment",
            ));
        }
        let mut parameters = KmsParameters::read(&url)?;
        let (kind, label, service) = match url.scheme() {
            "aws" | "aws-kms" => {
                refuse_host(&url)?;
                let key = aws::AwsKey::read(path_of(&url)?, &mut parameters)?;
                (WrapKind::Aws, key.label(), KmsService::Aws(key))
            }
            "vault" | "openbao" => {
                let key = vault::VaultKey::read(&url, path_of(&url)?, &mut parameters)?;
                (WrapKind::Vault, key.label(), KmsService::Vault(key))
            }
            "gs" | "gcp-kms" => {
                refuse_host(&url)?;
                let key = gcp::GcpKey::read(path_of(&url)?, &mut parameters)?;
                (WrapKind::Gcp, key.label(), KmsService::Gcp(key))
            }
            "azure-kms" => {
                refuse_host(&url)?;
                let key = azure::AzureKey::read(&path_of(&url)?, &mut parameters)?;
                (WrapKind::Azure, key.label(), KmsService::Azure(key))
            }
            "external" => {
                return Err(Fault::unsupported(
                    "an external connection cannot be used as a KMS key",
                )
                .hint("give the key's own URI"));
            }
            other => {
                return Err(invalid(format!(
                    "\"{}:\" is not a known key management service",
                    other.escape_debug()
                )));
            }
        };
        Ok(Self {
            kind,
            label,
            service,
            secrets: parameters.finish()?,
        })
    }
}

#[cfg(feature = "pkcs11")]
fn pkcs11(text: &str) -> Result<KmsUri, Fault> {
    let (key, secrets) = super::pkcs11::TokenKey::read(text)?;
    Ok(KmsUri {
        kind: WrapKind::Pkcs11,
        label: key.label(),
        service: KmsService::Pkcs11(key),
        secrets,
    })
}

#[cfg(not(feature = "pkcs11"))]
fn pkcs11(_text: &str) -> Result<KmsUri, Fault> {
    Err(
        Fault::unsupported("this build does not support PKCS#11 tokens")
            .hint("build holdfast with `--features pkcs11`"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(text: &str) -> String {
        text.parse::<KmsUri>().expect(text).label().to_owned()
    }

    #[test]
    fn uris_are_shown_by_what_tells_a_key_from_others() {
        let cases = [
            (
                "aws:///alias/backup?AUTH=specified&AWS_ACCESS_KEY_ID=AK&AWS_SECRET_ACCESS_KEY=hunter2&REGION=eu-west-1",
                "aws:///alias/backup?REGION=eu-west-1",
            ),
            (
                "aws-kms:///arn:aws:kms:eu-west-1:123:key/abc?AUTH=implicit&REGION=eu-west-1",
                "aws:///arn:aws:kms:eu-west-1:123:key/abc?REGION=eu-west-1",
            ),
            (
                "vault://vault.example:8200/transit/backup?VAULT_TOKEN=hunter2",
                "vault://vault.example:8200/transit/backup",
            ),
            (
                "openbao://b:1/a/b/backup?VAULT_ROLE_ID=r&VAULT_SECRET_ID=hunter2&VAULT_NAMESPACE=ns&VAULT_TLS=disable",
                "vault://b:1/a/b/backup?VAULT_NAMESPACE=ns",
            ),
            (
                "gs:///projects/p/locations/l/keyRings/r/cryptoKeys/k?BEARER_TOKEN=hunter2",
                "gs:///projects/p/locations/l/keyRings/r/cryptoKeys/k",
            ),
            (
                "azure-kms:///k/v1?AZURE_VAULT_NAME=vault&AZURE_TENANT_ID=t&AZURE_CLIENT_ID=c&AZURE_CLIENT_SECRET=hunter2",
                "azure-kms:///k/v1?AZURE_VAULT_NAME=vault",
            ),
        ];
        for (text, shown) in cases {
            assert_eq!(label(text), shown);
            assert!(!format!("{:?}", text.parse::<KmsUri>()).contains("hunter2"));
        }
    }

    #[test]
    fn what_is_unknown_missing_or_contradictory_is_an_error() {
        for (text, why) in [
            ("", "must be given as a URI"),
            ("alias/backup", "must be given as a URI"),
            ("s3://bucket/key", "not a known key management service"),
            ("external://kms", "external connection"),
            (
                "aws:///k?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=hunter2",
                "REGION",
            ),
            ("aws:///k?REGION=r", "AWS_ACCESS_KEY_ID"),
            (
                "aws:///k?REGION=r&AUTH=implicit&AWS_SECRET_ACCESS_KEY=hunter2",
                "conflicts with",
            ),
            ("aws:///k?REGION=r&AUTH=hunter2", "AUTH must be"),
            (
                "aws:///k?REGION=r&AUTH=implicit&hunter=2",
                "unknown parameter hunter",
            ),
            ("aws:///k?REGION=r&REGION=q&AUTH=implicit", "twice"),
            ("aws://host/k?REGION=r&AUTH=implicit", "three slashes"),
            ("aws:///?REGION=r&AUTH=implicit", "must name a key"),
            ("aws://hunter2:x@/k", "must be given as a URI"),
            ("vault://h/transit/k", "VAULT_TOKEN"),
            ("vault://h/k?VAULT_TOKEN=hunter2", "mount"),
            ("vault:///transit/k?VAULT_TOKEN=hunter2", "host"),
            (
                "vault://h/transit/k?VAULT_TOKEN=hunter2&VAULT_ROLE_ID=r",
                "not both",
            ),
            (
                "vault://h/transit/k?VAULT_TOKEN=t&VAULT_TLS=hunter2",
                "VAULT_TLS",
            ),
            ("gs:///projects/p?BEARER_TOKEN=hunter2", "cryptoKeys"),
            (
                "gs:///projects/p/locations/l/keyRings/r/cryptoKeys/k",
                "CREDENTIALS",
            ),
            (
                "gs:///projects/p/locations/l/keyRings/r/cryptoKeys/k?CREDENTIALS=hunter2",
                "base64",
            ),
            (
                "azure-kms:///k?AZURE_VAULT_NAME=v&AUTH=implicit",
                "KEY/VERSION",
            ),
            ("azure-kms:///k/v?AUTH=implicit", "AZURE_VAULT_NAME"),
            (
                "azure-kms:///k/v?AZURE_VAULT_NAME=a.b/c&AUTH=implicit",
                "AZURE_VAULT_NAME",
            ),
            (
                "azure-kms:///k/v?AZURE_VAULT_NAME=v&AUTH=implicit&AZURE_CLIENT_SECRET=hunter2",
                "conflicts with",
            ),
            (
                "azure-kms:///k/v?AZURE_VAULT_NAME=v&AUTH=implicit&AZURE_ENVIRONMENT=hunter2",
                "AZURE_ENVIRONMENT",
            ),
        ] {
            let fault = text.parse::<KmsUri>().expect_err(text);
            assert!(fault.message.contains(why), "{text}: {fault}");
            assert!(!fault.to_string().contains("hunter2"), "{fault}");
            assert!(fault.hint.is_some(), "{fault}");
        }
    }
}
