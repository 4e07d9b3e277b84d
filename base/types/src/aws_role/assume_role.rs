//! The request and response of AWS STS `AssumeRole`. Holdfast does not use them, but has released them.
#![expect(deprecated, reason = "this module defines the deprecated items")]

use std::fmt;

use serde::Deserialize;

use super::AwsRole;

/// The session name that AWS shows in its logs.
const SESSION_NAME: &str = "holdfast";

impl AwsRole {
    /// The form fields that request a session of `seconds`, not yet percent-encoded.
    #[must_use]
    #[deprecated(since = "0.6.0", note = "use the crate `aws-config`")]
    pub fn request_fields<'a>(&'a self, seconds: &'a str) -> Vec<(&'static str, &'a str)> {
        let mut fields = vec![
            ("Action", "AssumeRole"),
            ("Version", "2011-06-15"),
            ("RoleArn", self.arn.as_str()),
            ("RoleSessionName", SESSION_NAME),
            ("DurationSeconds", seconds),
        ];
        fields.extend(self.external_id.as_deref().map(|id| ("ExternalId", id)));
        fields
    }
}

/// The XML response to `AssumeRole`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[deprecated(since = "0.6.0", note = "use the crate `aws-config`")]
pub struct AssumeRoleResponse {
    assume_role_result: AssumeRoleResult,
}

impl AssumeRoleResponse {
    /// The credentials of the new session.
    #[must_use]
    pub fn into_credentials(self) -> RoleCredentials {
        self.assume_role_result.credentials
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResult {
    credentials: RoleCredentials,
}

/// The temporary credentials of an assumed role. Debug output omits them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
#[deprecated(since = "0.6.0", note = "use the crate `aws-config`")]
pub struct RoleCredentials {
    /// The ID of the access key.
    pub access_key_id: String,
    /// The secret of the access key.
    pub secret_access_key: String,
    /// The token that accompanies every request.
    pub session_token: String,
    /// The end of the session, in RFC 3339 format.
    pub expiration: Option<String>,
}

impl fmt::Debug for RoleCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoleCredentials").finish_non_exhaustive()
    }
}
