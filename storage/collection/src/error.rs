//! Converts store errors to our own errors.

use holdfast_http::aws::ExpiredToken;
use holdfast_types::{Cause, ErrorCode, Fault, Party};
use object_store::Error;
use std::error::Error as _;
use std::io;

use crate::error_response::{ErrorResponse, ResponseClass};

/// The only action that a store may refuse without failing a job.
pub(crate) const REMOVING: &str = "removing";

/// The hint for a request that a store does not take as it is.
const CHECK_PARAMETERS: &str = "check that the store, and any proxy before it, supports the URI's parameters, such as HOLDFAST_CHECKSUM, the storage class, encryption and object lock; docs/reference/STORAGE.md lists them";

/// Converts a store's error. `action` is the failed operation: `writing`, `reading`, `listing` or
/// `removing`.
pub(crate) fn fault(action: &str, place: &str, error: &Error) -> Fault {
    let at = |code, what: &str| Fault::new(code, format!("{action} {place}: {what}"));
    if let Some(fault) = holdfast_http::policy_error(error) {
        return fault.context(format!("{action} {place}"));
    }
    if let Some(response) = ErrorResponse::of(error)
        && let Some(meaning) = response.meaning()
    {
        return fault_of(action, place, meaning, &response.describe());
    }
    match error {
        Error::NotFound { .. } => at(ErrorCode::NotFound, "the object does not exist"),
        Error::AlreadyExists { .. } | Error::Precondition { .. } => {
            fault_of(action, place, ResponseClass::Exists, "")
        }
        Error::PermissionDenied { .. } => fault_of(action, place, ResponseClass::Denied, ""),
        Error::Unauthenticated { .. } => fault_of(action, place, ResponseClass::BadCredentials, ""),
        Error::NotSupported { .. } | Error::NotImplemented { .. } => {
            fault_of(action, place, ResponseClass::NotOffered, "")
        }
        Error::InvalidPath { .. } | Error::UnknownConfigurationKey { .. } => {
            at(ErrorCode::InvalidArgument, &error.to_string())
        }
        _ => match io_error(error).map(io::Error::kind) {
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                fault_of(action, place, ResponseClass::Full, "")
            }
            Some(io::ErrorKind::PermissionDenied) => {
                fault_of(action, place, ResponseClass::Denied, "")
            }
            Some(io::ErrorKind::ReadOnlyFilesystem) => at(
                ErrorCode::FailedPrecondition,
                "the file system is read-only",
            )
            .hint("check the disk, which an I/O error may have made so, and mount it for writing"),
            Some(io::ErrorKind::NotFound) => at(ErrorCode::NotFound, "the object does not exist"),
            Some(io::ErrorKind::NotADirectory | io::ErrorKind::IsADirectory) => at(
                ErrorCode::FailedPrecondition,
                "found a file where a directory was expected, or the reverse",
            )
            .hint("choose another location, or remove the conflicting file or directory"),
            Some(kind @ (io::ErrorKind::InvalidFilename | io::ErrorKind::FileTooLarge)) => {
                at(ErrorCode::FailedPrecondition, &kind.to_string())
                    .hint("choose a shorter path, or another file system")
            }
            // Everything else may be transient: network errors, busy disks, server restarts and
            // session renewals.
            _ => at(ErrorCode::Unavailable, &describe_with_cause(error)),
        },
    }
}

/// Begins with an error's deepest cause, such as a certificate's issuer, if its own text lacks that.
fn describe_with_cause(error: &Error) -> String {
    let text = error.to_string();
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let cause = causes.last().map(ToString::to_string);
    shortened(match cause.filter(|cause| !text.contains(cause)) {
        Some(cause) => format!("{cause}: {text}"),
        None => text,
    })
}

/// Builds the error for a classified response. `words` is the server's own text.
fn fault_of(action: &str, place: &str, meaning: ResponseClass, words: &str) -> Fault {
    let (code, what, hint) = match meaning {
        ResponseClass::Exists if action == REMOVING => (
            ErrorCode::FailedPrecondition,
            "the store protects the object from deletion",
            "an object lock, hold, lease or retention rule protects it: it can be removed once that ends",
        ),
        ResponseClass::Exists => (ErrorCode::AlreadyExists, "the object already exists", ""),
        ResponseClass::Busy => (
            ErrorCode::Unavailable,
            "the store is busy and asks for a retry",
            "",
        ),
        ResponseClass::Expired => (
            ErrorCode::Unavailable,
            "the session token has expired",
            "renew it in the AWS profile, or with `holdfast connection update`",
        ),
        ResponseClass::Outdated => (
            ErrorCode::Unavailable,
            "the store takes the request for expired",
            "correct this machine's clock",
        ),
        ResponseClass::Rejected => (
            ErrorCode::FailedPrecondition,
            "the store rejects the request",
            CHECK_PARAMETERS,
        ),
        ResponseClass::Denied => (
            ErrorCode::FailedPrecondition,
            "permission denied",
            "allow the user, keys or role that holdfast uses to list, read and write the collection",
        ),
        ResponseClass::BadCredentials => (
            ErrorCode::FailedPrecondition,
            "permission denied: the store does not accept the credentials",
            "check the collection's credentials and this machine's clock",
        ),
        ResponseClass::Archived => (
            ErrorCode::FailedPrecondition,
            "the object is in an archive storage class and cannot be read",
            "move the collection's objects to an online storage class (S3: restore-object; Azure: set the tier to Hot or Cool), and try again when the store has finished",
        ),
        ResponseClass::KeyUnusable => (
            ErrorCode::FailedPrecondition,
            "the store cannot use its own encryption key",
            "check the key set on the bucket or in AWS_SERVER_KMS_ID: it must exist, be enabled, and be usable with these credentials",
        ),
        ResponseClass::NoBucket => (
            ErrorCode::FailedPrecondition,
            "the bucket or container does not exist",
            "check its name in the URI; for a new collection, create the bucket first, because Holdfast does not",
        ),
        ResponseClass::WrongRegion => (
            ErrorCode::FailedPrecondition,
            "the bucket is in another region",
            "set AWS_REGION to the bucket's region",
        ),
        ResponseClass::Full => (
            ErrorCode::StorageFull,
            "the store is full",
            "free up space in the store",
        ),
        ResponseClass::NotOffered if action == "writing" => (
            ErrorCode::Unsupported,
            "the store does not support this operation",
            CHECK_PARAMETERS,
        ),
        ResponseClass::NotOffered => (
            ErrorCode::Unsupported,
            "the store does not support this operation",
            "",
        ),
    };
    let place = if place.is_empty() {
        "the collection"
    } else {
        place
    };
    let mut fault = Fault::new(code, format!("{action} {place}: {what}{words}"));
    if meaning == ResponseClass::Expired {
        fault = fault.caused_by(Cause::new(ExpiredToken));
    }
    match hint {
        "" => fault,
        hint => fault.hint(hint),
    }
}

/// The maximum length of a store's text in an error.
const MAX_STORE_TEXT_CHARS: usize = 600;

fn shortened(text: String) -> String {
    match text.char_indices().nth(MAX_STORE_TEXT_CHARS) {
        None => text,
        Some((end, _)) => format!("{} …", text.get(..end).unwrap_or_default()),
    }
}

/// Returns whether a store permanently refuses to remove an object. Some stores allow writes but no
/// removals, and the leftovers only cost space.
pub(crate) fn is_refused_removal(fault: &Fault) -> bool {
    matches!(
        fault.code,
        ErrorCode::FailedPrecondition | ErrorCode::Unsupported
    )
}

/// Returns whether an error concerns one object and not its store, so that work on the others can
/// go on.
#[must_use]
pub fn is_damage(fault: &Fault) -> bool {
    matches!(
        fault.code,
        ErrorCode::Corrupted
            | ErrorCode::NotFound
            | ErrorCode::AlreadyExists
            | ErrorCode::Unsupported
    )
}

/// Turns an error about one object into one that calls its chain damaged, with the way out.
#[must_use]
pub fn as_damage(fault: Fault) -> Fault {
    let damage = Fault {
        code: ErrorCode::Corrupted,
        ..fault
    };
    damage.hint(
        "`holdfast verify` finds all damaged objects of a chain; restore from a copy or an \
         older chain, and take a new full backup",
    )
}

/// Returns the I/O error behind a store's error, if there is one.
pub(crate) fn io_error(error: &Error) -> Option<&io::Error> {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return Some(error);
        }
        cause = error.source();
    }
    None
}

/// Attributes an error to the store with this number.
pub(crate) fn of_store(number: usize, fault: Fault) -> Fault {
    fault.blame(Party::Store(u16::try_from(number).unwrap_or(u16::MAX)))
}

/// Returns whether an error may clear within a second. A full store stays full, but a response may
/// have been corrupted in transit.
pub(crate) fn is_transient_store_error(fault: &Fault) -> bool {
    fault.code == ErrorCode::Corrupted
        || (fault.is_retryable() && fault.code != ErrorCode::StorageFull)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: http::StatusCode, code: &str) -> Error {
        let body = format!("<Error><Code>{code}</Code><Message>no</Message></Error>");
        crate::error_response::error("S3", "x", status, body.as_bytes())
    }

    #[test]
    fn what_a_server_said_decides_where_a_client_does_not() {
        use http::StatusCode as Status;
        let cases = [
            (
                Status::FORBIDDEN,
                "AccessDenied",
                ErrorCode::FailedPrecondition,
            ),
            (
                Status::NOT_FOUND,
                "NoSuchBucket",
                ErrorCode::FailedPrecondition,
            ),
            (Status::NOT_FOUND, "NoSuchKey", ErrorCode::NotFound),
            (Status::MOVED_PERMANENTLY, "", ErrorCode::FailedPrecondition),
            (Status::BAD_REQUEST, "ExpiredToken", ErrorCode::Unavailable),
            (
                Status::CONFLICT,
                "ConditionalRequestConflict",
                ErrorCode::Unavailable,
            ),
            (
                Status::PRECONDITION_FAILED,
                "PreconditionFailed",
                ErrorCode::AlreadyExists,
            ),
            (
                Status::BAD_REQUEST,
                "InvalidRequest",
                ErrorCode::FailedPrecondition,
            ),
            (Status::PAYLOAD_TOO_LARGE, "", ErrorCode::FailedPrecondition),
            (
                Status::BAD_REQUEST,
                "RequestTimeout",
                ErrorCode::Unavailable,
            ),
            (
                Status::TOO_MANY_REQUESTS,
                "SomethingNew",
                ErrorCode::Unavailable,
            ),
        ];
        for (status, said, code) in cases {
            let fault = fault("writing", "x", &response(status, said));
            assert_eq!(fault.code, code, "{fault}");
        }
        let long = Error::Generic {
            store: "S3",
            source: "é".repeat(5000).into(),
        };
        let long = fault("listing", "x", &long);
        assert!(long.message.len() < 1500, "{}", long.message.len());
    }

    #[test]
    fn what_is_retained_cannot_be_removed_and_is_no_object_in_the_way() {
        for code in ["BlobImmutableDueToPolicy", "SomethingNew"] {
            let fault = fault(REMOVING, "x", &response(http::StatusCode::CONFLICT, code));
            assert!(is_refused_removal(&fault), "{fault}");
            assert!(fault.message.contains(code), "{fault}");
        }
    }

    #[test]
    fn the_root_of_an_error_decides() {
        let cases = [
            (io::ErrorKind::StorageFull, ErrorCode::StorageFull),
            (io::ErrorKind::QuotaExceeded, ErrorCode::StorageFull),
            (
                io::ErrorKind::PermissionDenied,
                ErrorCode::FailedPrecondition,
            ),
            (
                io::ErrorKind::ReadOnlyFilesystem,
                ErrorCode::FailedPrecondition,
            ),
            (io::ErrorKind::TimedOut, ErrorCode::Unavailable),
        ];
        for (kind, code) in cases {
            let error = Error::Generic {
                store: "test",
                source: Box::new(io::Error::from(kind)),
            };
            let fault = fault("writing", "x/MANIFEST", &error);
            assert_eq!(fault.code, code);
            assert!(fault.message.contains("x/MANIFEST"));
        }
    }
}
