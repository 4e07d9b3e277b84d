//! AWS Signature Version 4, for requests to KMS.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_types::Fault;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;

/// Signs a request with a JSON body.
pub(super) fn sign(
    request: &mut HttpRequest,
    credential: &AwsCredential,
    region: &str,
) -> Result<(), Fault> {
    let hash = digest(
        &SHA256,
        request.body().as_bytes().map_or(&[], |body| body.as_ref()),
    );
    AwsAuthorizer::new(credential, "kms", region)
        .try_authorize(request, Some(hash.as_ref()))
        .map_err(|error| Fault::internal(format!("a request cannot be signed: {error}")))
}
