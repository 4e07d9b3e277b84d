//! Finds the process's own AWS credentials, in the order of the AWS CLI.

use aws_config::Region;
use aws_config::ecs::EcsCredentialsProvider;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::web_identity_token::WebIdentityTokenCredentialsProvider;
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use holdfast_types::{ErrorCode, Fault};
use object_store::client::HttpClient;
use std::error::Error;

use super::profile::AwsProfile;
use super::transport::adapt_client;
use crate::{describe_causes, list_causes};

/// A place that may have credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CredentialOrigin {
    Variables,
    WebIdentity,
    Profile,
    Container,
    Instance,
}

impl CredentialOrigin {
    /// Only a profile that assumes a role comes before the web identity.
    fn list_in_order(profile: &AwsProfile) -> [Self; 5] {
        let [second, third] = if profile.assumes_role() {
            [Self::Profile, Self::WebIdentity]
        } else {
            [Self::WebIdentity, Self::Profile]
        };
        [
            Self::Variables,
            second,
            third,
            Self::Container,
            Self::Instance,
        ]
    }

    fn build_provider(
        self,
        config: &ProviderConfig,
        profile: &AwsProfile,
    ) -> Result<Box<dyn ProvideCredentials>, Fault> {
        Ok(match self {
            Self::Variables => Box::new(EnvironmentVariableCredentialsProvider::new()),
            Self::WebIdentity => {
                let builder = WebIdentityTokenCredentialsProvider::builder().configure(config);
                Box::new(builder.build())
            }
            Self::Profile => {
                let builder = ProfileFileCredentialsProvider::builder().configure(config);
                Box::new(builder.profile_name(profile.name()).build())
            }
            Self::Container => {
                let builder = EcsCredentialsProvider::builder().configure(config);
                Box::new(builder.build())
            }
            Self::Instance => {
                let builder = ImdsCredentialsProvider::builder().configure(config);
                Box::new(builder.build())
            }
        })
    }

    /// Returns whether an error only means that this place has no credentials. The SDK reports a
    /// profile whose source is missing in the same way, but with a cause. Going on from there would
    /// use another identity than the chosen one.
    fn is_empty(self, error: &CredentialsError) -> bool {
        let is_broken_profile = self == Self::Profile && error.source().is_some();
        matches!(error, CredentialsError::CredentialsNotLoaded(_)) && !is_broken_profile
    }

    fn explain_failure(self, error: &CredentialsError, profile: &AwsProfile) -> Fault {
        let (origin, hint) = match self {
            Self::Variables => (
                "the environment".to_owned(),
                "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ),
            Self::WebIdentity => (
                "the web identity".to_owned(),
                "check AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN and the role's trust policy",
            ),
            Self::Profile => (
                format!("the profile \"{}\"", profile.name()),
                "try `aws sts get-caller-identity` as the user that runs holdfast; `aws sso login` renews an SSO session",
            ),
            Self::Container => (
                "the container".to_owned(),
                "check the role of the task or pod",
            ),
            Self::Instance => ("the instance".to_owned(), "check the role of the instance"),
        };
        let code = if needs_user(error) {
            ErrorCode::FailedPrecondition
        } else {
            ErrorCode::Unavailable
        };
        let cause = describe_causes(error);
        Fault::new(code, format!("{origin} gives no AWS credentials: {cause}")).hint(hint)
    }
}

/// Returns whether an error lasts until somebody changes a setting or logs in.
fn needs_user(error: &CredentialsError) -> bool {
    let is_final = |cause: &CredentialsError| {
        matches!(
            cause,
            CredentialsError::InvalidConfiguration(_)
                | CredentialsError::NonRecoverable(_)
                | CredentialsError::SourceExpired(_)
        )
    };
    matches!(error, CredentialsError::CredentialsNotLoaded(_))
        || list_causes(error)
            .filter_map(<dyn Error>::downcast_ref)
            .any(is_final)
}

/// Returns the credentials of the first place that has any. It reads the files again, so a process
/// notices new keys and a new login.
pub(super) async fn find_credentials(
    region: &str,
    client: &HttpClient,
) -> Result<Credentials, Fault> {
    let profile = AwsProfile::load()?;
    let config = ProviderConfig::without_region()
        .with_region(Some(Region::new(region.to_owned())))
        .with_http_client(adapt_client(client));
    for origin in CredentialOrigin::list_in_order(&profile) {
        let provider = origin.build_provider(&config, &profile)?;
        match provider.provide_credentials().await {
            Ok(credentials) => return Ok(credentials),
            Err(error) if origin.is_empty(&error) => {}
            Err(error) => return Err(origin.explain_failure(&error, &profile)),
        }
    }
    // The metadata service may only be out of reach for a moment.
    Err(Fault::unavailable(format!(
        "this process has no AWS credentials: none in its environment or the profile \"{}\", and no web identity, container role or instance role",
        profile.name()
    ))
    .hint("set AWS_PROFILE or run `aws configure`, give the machine a role, or put keys into the URI"))
}
