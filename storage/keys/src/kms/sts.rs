//! Assumes an AWS role, or a chain of roles in order.

use holdfast_types::{AssumeRoleResponse, AwsRole, Fault};
use http::Method;
use object_store::aws::AwsCredential;
use std::sync::Arc;

use super::aws_signature::sign;
use super::error_tables::AWS_STS;
use super::exchange::{KmsClient, encode_form, refused, request};
use super::parameters::invalid;

/// The duration of a session, in seconds: the shortest that AWS allows.
const SESSION: &str = "900";

/// Parses the `ASSUME_ROLE` parameter.
pub(super) fn read_roles(text: &str) -> Result<Vec<AwsRole>, Fault> {
    AwsRole::parse_chain(text).ok_or_else(|| {
        invalid("ASSUME_ROLE must be ROLE[;external_id=ID], or a comma-separated list of these")
    })
}

/// Assumes a role and returns its credentials.
pub(super) async fn assume(
    kms_client: &KmsClient,
    endpoint: &str,
    region: &str,
    credential: &AwsCredential,
    role: &AwsRole,
) -> Result<Arc<AwsCredential>, Fault> {
    let body = encode_form(&role.request_fields(SESSION));
    let who = format!("AWS STS for {}", role.arn);
    let make = || {
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let mut request = request(
            Method::POST,
            &format!("{endpoint}/"),
            &headers,
            body.as_str().to_owned(),
        )?;
        sign(&mut request, credential, "sts", region)?;
        Ok(request)
    };
    let answer = kms_client.send_request(&who, &AWS_STS, make).await?;
    if !answer.is_success() {
        return Err(refused(&who, "assume a role", &AWS_STS, &answer));
    }
    let text = std::str::from_utf8(&answer.body).unwrap_or_default();
    let assumed: AssumeRoleResponse = quick_xml::de::from_str(text)
        .map_err(|_| Fault::precondition(format!("{who} sent a response that cannot be parsed")))?;
    let session = assumed.into_credentials();
    Ok(Arc::new(AwsCredential {
        key_id: session.access_key_id,
        secret_key: session.secret_access_key,
        token: Some(session.session_token),
    }))
}
