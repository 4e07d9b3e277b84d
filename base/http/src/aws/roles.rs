//! Assumes the roles that a URI names.

use aws_config::retry::RetryConfig;
use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_sdk_sts::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_sts::operation::assume_role::AssumeRoleError;
use holdfast_types::{AwsRole, Cause, Fault};
use object_store::client::HttpClient;
use std::time::SystemTime;

use super::ExpiredToken;
use super::transport::adapt_client;
use crate::{describe_causes, policy_error};

/// The session name that AWS shows in its logs.
const SESSION_NAME: &str = "holdfast";
/// The length of a session, which every role permits.
const SESSION_SECONDS: i32 = 3600;
/// The error codes with a status of 4xx after which the same request may succeed.
const PASSING_CODES: [&str; 6] = [
    "IDPCommunicationError",
    "RequestExpired",
    "RequestLimitExceeded",
    "RequestTimeTooSkewed",
    "Throttling",
    "ThrottlingException",
];

/// Roles, each of which is assumed with the session of the one before.
#[derive(Debug)]
pub struct RoleChain {
    /// The roles in order.
    pub roles: Vec<AwsRole>,
    /// The address of the token service.
    pub endpoint: String,
    /// The region for which requests are signed.
    pub region: String,
    /// A client that obeys the address policy, because a URI may name the endpoint.
    pub client: HttpClient,
}

impl RoleChain {
    pub(super) async fn assume_all(&self, first: Credentials) -> Result<Credentials, Fault> {
        let mut credentials = first;
        for role in &self.roles {
            credentials = self
                .assume_role(role, credentials)
                .await
                .map_err(|fault| fault.context(format!("assuming the role {}", role.arn)))?;
        }
        Ok(credentials)
    }

    async fn assume_role(&self, role: &AwsRole, with: Credentials) -> Result<Credentials, Fault> {
        let config = aws_sdk_sts::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new(self.region.clone()))
            .endpoint_url(&self.endpoint)
            .credentials_provider(with)
            .retry_config(RetryConfig::standard())
            .http_client(adapt_client(&self.client))
            .build();
        let answer = aws_sdk_sts::Client::from_conf(config)
            .assume_role()
            .role_arn(&role.arn)
            .role_session_name(SESSION_NAME)
            .duration_seconds(SESSION_SECONDS)
            .set_external_id(role.external_id().map(str::to_owned))
            .send()
            .await
            .map_err(|error| explain_failure(&error))?;
        let session = answer.credentials.ok_or_else(unreadable_answer)?;
        let Ok(expires) = SystemTime::try_from(session.expiration) else {
            return Err(unreadable_answer());
        };
        Ok(Credentials::new(
            session.access_key_id,
            session.secret_access_key,
            Some(session.session_token),
            Some(expires),
            "ASSUME_ROLE",
        ))
    }
}

/// The answer may hold a secret, so the error does not quote it.
fn unreadable_answer() -> Fault {
    Fault::unavailable("the token service sent a response that cannot be parsed")
}

fn explain_failure(error: &SdkError<AssumeRoleError>) -> Fault {
    if let Some(fault) = policy_error(error) {
        return fault;
    }
    let Some(status) = error.raw_response().map(|response| response.status()) else {
        let cause = describe_causes(error);
        return Fault::unavailable(format!("the token service cannot be reached: {cause}"));
    };
    if status.is_success() {
        return unreadable_answer();
    }
    let code = error.code().unwrap_or_default();
    let words = error.message().unwrap_or_default();
    let answer = format!("{status} {code} {words}");
    let answer = answer.trim_end();
    if code.starts_with("ExpiredToken") {
        return Fault::unavailable(format!("the session token has expired: {answer}"))
            .caused_by(Cause::new(ExpiredToken));
    }
    let may_pass = PASSING_CODES.contains(&code) || matches!(status.as_u16(), 408 | 429 | 500..);
    if may_pass {
        return Fault::unavailable(format!("the token service is busy: {answer}"));
    }
    Fault::precondition(format!("the token service refuses: {answer}"))
        .hint("check the credentials, the role's trust policy and any external_id in ASSUME_ROLE")
}
