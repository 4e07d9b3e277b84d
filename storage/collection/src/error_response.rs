//! Classifies the error responses of cloud stores. The codes are those of S3, Google Cloud
//! Storage's XML API and Azure Blob Storage. The HTTP status decides if a service gives no code.

use http::StatusCode;
use std::error::Error;

/// The prefix of the client's errors, and ours, when a server responded with an error status.
const STATUS: &str = "Server returned non-2xx status code: ";
/// The client's message for a redirect without a destination.
const BARE_REDIRECT: &str = "Received redirect without LOCATION";
/// The maximum length of a server's message in an error.
const MAX_SERVER_MESSAGE_CHARS: usize = 300;

/// The class of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseClass {
    /// The object exists and may not be replaced or removed, because of a request condition, a
    /// lock, a policy, a hold or a lease.
    Exists,
    /// The request had no effect, and a retry may succeed.
    Busy,
    /// The session token has expired.
    Expired,
    /// A clock is wrong, which may be corrected while a job waits.
    Outdated,
    /// The credentials are valid, but do not permit the operation.
    Denied,
    /// The credentials are not accepted.
    BadCredentials,
    /// The object is archived, and must be retrieved first.
    Archived,
    /// The store's own encryption key is unusable.
    KeyUnusable,
    NoBucket,
    WrongRegion,
    Full,
    /// The service does not support this operation.
    NotOffered,
    /// The service refuses the request as it is, for any other reason.
    Rejected,
}

/// The error codes of all services. No code has different meanings in two services.
const CODES: [(ResponseClass, &[&str]); 12] = [
    (
        ResponseClass::Exists,
        &[
            "BlobAlreadyExists",
            "BlobImmutableDueToPolicy",
            "LeaseIdMissing",
            "ObjectUnderActiveHold",
            "PreconditionFailed",
            "RetentionPolicyNotMet",
            "SnapshotsPresent",
        ],
    ),
    (
        ResponseClass::Busy,
        &[
            // Another write of the same name was in progress. S3 stored nothing, and expects a
            // retry.
            "ConditionalRequestConflict",
            "OperationAborted",
            "BandwidthLimitExceeded",
            "IDPCommunicationError",
            "InternalError",
            "KMS.KMSInternalException",
            "KMS.ThrottlingException",
            "OperationTimedOut",
            "RequestLimitExceeded",
            "RequestThrottled",
            "RequestTimeout",
            "ServerBusy",
            "ServiceUnavailable",
            "SlowDown",
            "Throttling",
            "ThrottlingException",
            "TooManyRequests",
            // Corrupted in transit.
            "BadDigest",
            "Crc64Mismatch",
            "IncompleteBody",
            "Md5Mismatch",
            "XAmzContentSHA256Mismatch",
            "XAmzContentChecksumMismatch",
            // A container of this name is being removed, and may be created again.
            "ContainerBeingDeleted",
        ],
    ),
    (
        ResponseClass::Expired,
        &[
            "ExpiredToken",
            "ExpiredTokenException",
            "TokenRefreshRequired",
        ],
    ),
    (
        ResponseClass::Outdated,
        &["RequestExpired", "RequestTimeTooSkewed"],
    ),
    (
        ResponseClass::Denied,
        &[
            "AccessDenied",
            "AccountIsDisabled",
            "AccountProblem",
            "AllAccessDisabled",
            "AuthorizationFailure",
            "AuthorizationPermissionMismatch",
            "AuthorizationProtocolMismatch",
            "AuthorizationResourceTypeMismatch",
            "AuthorizationServiceMismatch",
            "AuthorizationSourceIPMismatch",
            "InsufficientAccountPermissions",
            "UnauthorizedBlobOverwrite",
        ],
    ),
    (
        ResponseClass::BadCredentials,
        &[
            "AuthenticationFailed",
            "AuthenticationRequired",
            "InvalidAccessKeyId",
            "InvalidAuthenticationInfo",
            "InvalidClientTokenId",
            "InvalidToken",
            "NoAuthenticationInformation",
            "SignatureDoesNotMatch",
        ],
    ),
    (
        ResponseClass::Archived,
        &["BlobArchived", "BlobBeingRehydrated", "InvalidObjectState"],
    ),
    (
        ResponseClass::KeyUnusable,
        &[
            "KMS.DisabledException",
            "KMS.InvalidKeyUsageException",
            "KMS.KMSInvalidStateException",
            "KMS.NotFoundException",
        ],
    ),
    (
        ResponseClass::NoBucket,
        &["ContainerNotFound", "NoSuchBucket"],
    ),
    (
        ResponseClass::WrongRegion,
        &[
            "AuthorizationHeaderMalformed",
            "IllegalLocationConstraintException",
            "PermanentRedirect",
            "TemporaryRedirect",
        ],
    ),
    (ResponseClass::Full, &["QuotaExceeded", "XMinioStorageFull"]),
    (
        ResponseClass::NotOffered,
        &["MethodNotAllowed", "NotImplemented", "UnsupportedHttpVerb"],
    ),
];

/// The response of a server that refused a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ErrorResponse {
    status: Option<StatusCode>,
    /// The service's error code.
    code: Option<String>,
    message: Option<String>,
}

impl ErrorResponse {
    /// Extracts the response from a client's error. Returns `None` unless a cloud server responded.
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        // Only the innermost error is the pure response. The outer ones add names and addresses
        // that do not come from the server.
        let mut innermost = error;
        while let Some(cause) = innermost.source() {
            innermost = cause;
        }
        let text = innermost.to_string();
        if text.starts_with(BARE_REDIRECT) {
            return Some(Self {
                status: Some(StatusCode::MOVED_PERMANENTLY),
                ..Self::default()
            });
        }
        let status = text.strip_prefix(STATUS).and_then(|rest| rest.get(..3));
        let response = Self {
            status: status.and_then(|status| status.parse().ok()),
            code: element(&text, "Code"),
            message: element(&text, "Message"),
        };
        (response != Self::default()).then_some(response)
    }

    /// Classifies the response, or returns `None` if it is inconclusive.
    pub(crate) fn meaning(&self) -> Option<ResponseClass> {
        let of_code = self.code.as_deref().and_then(|code| {
            let found = CODES.iter().find(|(_, codes)| codes.contains(&code));
            found.map(|(meaning, _)| *meaning)
        });
        of_code.or_else(|| match self.status?.as_u16() {
            301 | 302 | 307 | 308 => Some(ResponseClass::WrongRegion),
            401 => Some(ResponseClass::BadCredentials),
            403 => Some(ResponseClass::Denied),
            405 | 501 => Some(ResponseClass::NotOffered),
            409 | 412 => Some(ResponseClass::Exists),
            507 => Some(ResponseClass::Full),
            // A missing object and a range beyond its end are the caller's to judge. The others
            // are timeouts, locks and throttling. So is 499, the status of a lost connection.
            404 | 408 | 416 | 421 | 423..=425 | 429 => None,
            400..=498 => Some(ResponseClass::Rejected),
            _ => None,
        })
    }

    /// Returns the server's code and message in parentheses, or else its status.
    pub(crate) fn describe(&self) -> String {
        match (&self.code, &self.message) {
            (Some(code), Some(message)) => format!(" ({code}: {message})"),
            (Some(word), None) | (None, Some(word)) => format!(" ({word})"),
            (None, None) => match self.status {
                Some(status) => format!(" ({status})"),
                None => String::new(),
            },
        }
    }
}

/// Builds the error for a response to one of our own requests, in the client's format.
pub(crate) fn error(
    store: &'static str,
    path: &str,
    status: StatusCode,
    body: &[u8],
) -> object_store::Error {
    let source = format!("{STATUS}{status}: {}", String::from_utf8_lossy(body)).into();
    match status {
        StatusCode::NOT_FOUND => object_store::Error::NotFound {
            path: path.to_owned(),
            source,
        },
        _ => object_store::Error::Generic { store, source },
    }
}

/// Returns the first line of the first XML element with this name. Azure puts the request id and
/// time on further lines of its messages.
fn element(text: &str, name: &str) -> Option<String> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (inner, _) = rest.split_once(&format!("</{name}>"))?;
    let inner = quick_xml::escape::unescape(inner).ok()?;
    let line = inner.trim().lines().next()?;
    let shown: String = line.chars().take(MAX_SERVER_MESSAGE_CHARS).collect();
    (!shown.is_empty()).then_some(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, body: &str) -> ErrorResponse {
        let status = StatusCode::from_u16(status).expect("a status");
        let error = error("S3", "a/b", status, body.as_bytes());
        ErrorResponse::of(&error).expect("a response")
    }

    #[test]
    fn the_code_goes_before_the_status() {
        let coded = |status, code: &str| {
            let body = format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
            response(status, &body).meaning()
        };
        let cases = [
            (409, "ConditionalRequestConflict", ResponseClass::Busy),
            (412, "PreconditionFailed", ResponseClass::Exists),
            (409, "BlobAlreadyExists", ResponseClass::Exists),
            (409, "BlobImmutableDueToPolicy", ResponseClass::Exists),
            (403, "AccessDenied", ResponseClass::Denied),
            (403, "InvalidObjectState", ResponseClass::Archived),
            (403, "RequestTimeTooSkewed", ResponseClass::Outdated),
            (400, "ExpiredToken", ResponseClass::Expired),
            (
                400,
                "AuthorizationHeaderMalformed",
                ResponseClass::WrongRegion,
            ),
            (404, "NoSuchBucket", ResponseClass::NoBucket),
        ];
        for (status, code, meaning) in cases {
            assert_eq!(coded(status, code), Some(meaning), "{status} {code}");
        }
        assert_eq!(coded(403, "SomethingNew"), Some(ResponseClass::Denied));
        assert_eq!(coded(400, "SomethingNew"), Some(ResponseClass::Rejected));
        assert_eq!(coded(429, "SomethingNew"), None);
        assert_eq!(
            response(501, "no XML").meaning(),
            Some(ResponseClass::NotOffered)
        );
        let mut codes: Vec<_> = CODES.iter().flat_map(|(_, codes)| *codes).collect();
        let all = codes.len();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), all, "each code means one thing");
    }

    #[test]
    fn the_servers_words_are_short_and_readable() {
        let body = "<?xml version=\"1.0\"?><Error><Code>AuthenticationFailed</Code>\
            <Message>Make sure that &apos;x&apos; is right.\nRequestId:1\nTime:2</Message></Error>";
        let words = response(403, body).describe();
        assert_eq!(
            words,
            " (AuthenticationFailed: Make sure that 'x' is right.)"
        );
        assert_eq!(response(403, "").describe(), " (403 Forbidden)");
        assert!(ErrorResponse::of(&std::io::Error::other("a broken line")).is_none());
    }
}
