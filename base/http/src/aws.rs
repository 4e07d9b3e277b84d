//! The AWS credentials and settings of stores and key services. Amazon's SDK finds them, and sends
//! its requests through our clients.

mod own_credentials;
mod profile;
mod roles;
mod transport;

pub use profile::{AwsProfile, AwsService, read_ca_bundle_variable};
pub use roles::RoleChain;

use async_trait::async_trait;
use aws_credential_types::Credentials;
use holdfast_env::Clock;
use holdfast_types::{Fault, Timestamp};
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::HttpClient;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::renewal::{Session, SessionCache, SessionSource};

/// The cause of an error with which a service calls a session token expired.
#[derive(Debug, Clone, Copy)]
pub struct ExpiredToken;

/// Returns whether the process's own credentials are a session token in its environment.
#[must_use]
pub fn has_token_variable() -> bool {
    let variables = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"];
    variables
        .into_iter()
        .all(|name| profile::read_variable(name).is_some())
}

/// The identity with which a URI starts, before it assumes any role.
#[derive(Debug)]
pub enum AwsLogin {
    /// The keys in the URI.
    Keys(AwsCredential),
    /// The credentials that the AWS CLI would use in this process.
    Implicit {
        /// The region in which tokens are exchanged.
        region: String,
        /// A client that may reach the metadata service.
        client: HttpClient,
    },
}

impl AwsLogin {
    /// Returns the credentials of the last role, or of this login if there are no roles. They are
    /// fetched at their first use, and then renewed. [`crate::policy_error`] finds the cause of a
    /// failure.
    #[must_use]
    pub fn into_provider(
        self,
        roles: Option<RoleChain>,
        clock: Arc<dyn Clock>,
    ) -> AwsCredentialProvider {
        Arc::new(SessionCache::new(AwsSource { login: self, roles }, clock))
    }
}

struct AwsSource {
    login: AwsLogin,
    roles: Option<RoleChain>,
}

#[async_trait]
impl SessionSource for AwsSource {
    type Credential = AwsCredential;

    async fn fetch_session(&self) -> Result<Session<AwsCredential>, Fault> {
        let mut credentials = match &self.login {
            AwsLogin::Keys(keys) => {
                let token = keys.token.clone();
                Credentials::new(&keys.key_id, &keys.secret_key, token, None, "URI")
            }
            AwsLogin::Implicit { region, client } => {
                Box::pin(own_credentials::find_credentials(region, client)).await?
            }
        };
        if let Some(roles) = &self.roles {
            credentials = Box::pin(roles.assume_all(credentials)).await?;
        }
        let expires = credentials.expiry().map(|time| {
            let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
            Timestamp::from_millis(since_epoch.as_secs().saturating_mul(1000))
        });
        let credential = Arc::new(AwsCredential {
            key_id: credentials.access_key_id().to_owned(),
            secret_key: credentials.secret_access_key().to_owned(),
            token: credentials.session_token().map(str::to_owned),
        });
        Ok(Session {
            credential,
            expires,
        })
    }
}
