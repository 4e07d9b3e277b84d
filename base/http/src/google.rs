//! The application default credentials that `object_store` cannot read: workload identity federation
//! and impersonation. Google's library exchanges their tokens.
//!
//! Such credentials name files, programs and addresses, so they must never come from a request.

use async_trait::async_trait;
use google_cloud_auth::credentials::{external_account, impersonated};
use holdfast_env::{Clock, Disk};
use holdfast_types::{Fault, Millis};
use object_store::gcp::{
    GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder, GoogleConfigKey,
};
use serde_json::Value;
use std::sync::Arc;

use crate::renewal::{Session, SessionCache, SessionSource};
use crate::{READ_TIMEOUT, describe_causes};

/// The file that `gcloud auth application-default login` writes, below the home directory.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
/// The settings that come before application default credentials.
const OTHER_LOGINS: [GoogleConfigKey; 3] = [
    GoogleConfigKey::ServiceAccount,
    GoogleConfigKey::ServiceAccountKey,
    GoogleConfigKey::BearerToken,
];
/// The time for which a token is used. The library does not tell when it ends, and the shortest
/// lifetime that a file can ask for is ten minutes.
const TOKEN_LIFETIME: Millis = Millis(9 * 60 * 1000);

/// Returns the process's credentials if they are federated or impersonated. It blocks. With `None`,
/// `object_store` finds the credentials, and reports an unusable file.
#[must_use]
pub fn find_exchanged_credentials(
    disk: &dyn Disk,
    clock: &Arc<dyn Clock>,
) -> Option<GcpCredentialProvider> {
    let settings = GoogleCloudStorageBuilder::from_env();
    let is_set = |key| settings.get_config_value(key).is_some();
    if OTHER_LOGINS.iter().any(is_set) {
        return None;
    }
    let path = match settings.get_config_value(&GoogleConfigKey::ApplicationCredentials) {
        Some(path) => path,
        None => format!("{}/{GCLOUD_FILE}", std::env::var("HOME").ok()?),
    };
    let file: Value = serde_json::from_slice(&disk.read(&path).ok()?).ok()?;
    let kind = match file.get("type")?.as_str()? {
        "external_account" => ExchangeKind::Federation,
        "impersonated_service_account" => ExchangeKind::Impersonation,
        _ => return None,
    };
    let exchange = TokenExchange {
        kind,
        path,
        file,
        clock: Arc::clone(clock),
    };
    Some(Arc::new(SessionCache::new(exchange, Arc::clone(clock))))
}

enum ExchangeKind {
    Federation,
    Impersonation,
}

struct TokenExchange {
    kind: ExchangeKind,
    path: String,
    file: Value,
    clock: Arc<dyn Clock>,
}

impl TokenExchange {
    /// Starts anew each time, because the library's credentials never recover from a refusal.
    async fn fetch_token(&self) -> Result<String, Fault> {
        let file = self.file.clone();
        let built = match self.kind {
            ExchangeKind::Federation => {
                external_account::Builder::new(file).build_access_token_credentials()
            }
            ExchangeKind::Impersonation => {
                impersonated::Builder::new(file).build_access_token_credentials()
            }
        };
        let credentials = built.map_err(|error| Fault::precondition(describe_causes(&error)))?;
        match tokio::time::timeout(READ_TIMEOUT, credentials.access_token()).await {
            Ok(Ok(access)) => Ok(access.token),
            Ok(Err(error)) if error.is_transient() => {
                Err(Fault::unavailable(describe_causes(&error)))
            }
            Ok(Err(error)) => Err(Fault::precondition(describe_causes(&error))),
            Err(_) => Err(Fault::unavailable("the token service does not respond")),
        }
    }
}

#[async_trait]
impl SessionSource for TokenExchange {
    type Credential = GcpCredential;

    async fn fetch_session(&self) -> Result<Session<GcpCredential>, Fault> {
        let expires = self.clock.now().plus(TOKEN_LIFETIME);
        let bearer = self.fetch_token().await.map_err(|fault| {
            fault
                .context(format!("the Google credentials in {}", self.path))
                .hint("try `gcloud auth application-default print-access-token` as the user that runs holdfast")
        })?;
        Ok(Session {
            credential: Arc::new(GcpCredential { bearer }),
            expires: Some(expires),
        })
    }
}
