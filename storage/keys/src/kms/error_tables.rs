//! Classifies each service's error responses, with one table per service, based on its
//! documentation.

use super::response::KmsResponse;

/// The class of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorClass {
    /// The service is busy, or not ready yet: the same request may succeed a moment later.
    Busy,
    /// The wrap was made by another key, or for another chain, or was changed.
    NotMine,
    /// The key exists, but is disabled, expired or pending deletion.
    KeyUnusable,
    /// The user must change the credentials, permissions or URI.
    Refused,
}

/// An HTTP status, a substring of the error code, and the class. An empty substring matches any
/// code.
type ErrorRule = (u16, &'static str, ErrorClass);

/// The rules that classify one service's errors.
pub(super) struct ErrorTable {
    /// Extracts the error code from a response.
    code: fn(&KmsResponse) -> String,
    /// The first matching rule wins.
    rows: &'static [ErrorRule],
}

impl ErrorTable {
    /// Classifies an error. Without a matching rule it is a refusal, unless its HTTP status is
    /// retryable.
    pub(super) fn meaning(&self, answer: &KmsResponse) -> ErrorClass {
        let code = (self.code)(answer);
        let fits = |(status, part, _): &&ErrorRule| *status == answer.status && code.contains(part);
        match (self.rows.iter().find(fits), answer.status) {
            (Some((_, _, meaning)), _) => *meaning,
            (None, 408 | 429 | 500..=599) => ErrorClass::Busy,
            (None, _) => ErrorClass::Refused,
        }
    }
}

/// AWS KMS: the code is in `__type`, sometimes with a prefix.
pub(super) const AWS_KMS: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/__type"),
    rows: &[
        (400, "InvalidCiphertextException", ErrorClass::NotMine),
        (400, "IncorrectKeyException", ErrorClass::NotMine),
        (400, "Throttl", ErrorClass::Busy),
        (400, "LimitExceededException", ErrorClass::Busy),
        (400, "RequestAbortedException", ErrorClass::Busy),
        (400, "DisabledException", ErrorClass::KeyUnusable),
        (400, "KMSInvalidStateException", ErrorClass::KeyUnusable),
    ],
};

/// Google Cloud KMS: the name of a `google.rpc.Code`. Several of them share a status.
pub(super) const GOOGLE_KMS: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/error/status"),
    rows: &[
        (400, "INVALID_ARGUMENT", ErrorClass::NotMine),
        (400, "FAILED_PRECONDITION", ErrorClass::KeyUnusable),
        (409, "ABORTED", ErrorClass::Busy),
        (499, "CANCELLED", ErrorClass::Busy),
        (501, "UNIMPLEMENTED", ErrorClass::Refused),
    ],
};

/// Azure Key Vault: an outer and an inner code.
pub(super) const AZURE_VAULT: ErrorTable = ErrorTable {
    code: |answer| {
        let inner = answer.text_at("/error/innererror/code");
        format!("{} {inner}", answer.text_at("/error/code"))
    },
    rows: &[
        (400, "BadParameter", ErrorClass::NotMine),
        (403, "KeyDisabled", ErrorClass::KeyUnusable),
        (403, "KeyExpired", ErrorClass::KeyUnusable),
        (403, "KeyNotYetValid", ErrorClass::KeyUnusable),
        (409, "", ErrorClass::KeyUnusable),
    ],
};

/// Microsoft's login service: an OAuth 2.0 error.
pub(super) const AZURE_LOGIN: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/error"),
    rows: &[(400, "temporarily_unavailable", ErrorClass::Busy)],
};

/// The identity service of Azure machines, which is unavailable for a minute while it is updated.
pub(super) const AZURE_MACHINE: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/error"),
    rows: &[(404, "", ErrorClass::Busy), (410, "", ErrorClass::Busy)],
};

/// Vault and OpenBao: messages that vary between versions, and custom statuses. 412 means that a
/// node has not yet seen a recent write; 472 and 473 mean a standby node.
pub(super) const VAULT: ErrorTable = ErrorTable {
    code: KmsResponse::describe,
    rows: &[
        (400, "authentication failed", ErrorClass::NotMine),
        (400, "invalid ciphertext", ErrorClass::NotMine),
        (400, "unable to decrypt", ErrorClass::NotMine),
        (412, "", ErrorClass::Busy),
        (472, "", ErrorClass::Busy),
        (473, "", ErrorClass::Busy),
    ],
};

#[cfg(test)]
mod tests {
    use super::*;
    use zeroize::Zeroizing;

    fn meaning(answers: &ErrorTable, status: u16, body: &str) -> ErrorClass {
        let body = Zeroizing::new(body.as_bytes().to_vec());
        answers.meaning(&KmsResponse { status, body })
    }

    #[test]
    fn one_status_means_several_things() {
        let aws = |kind: &str| meaning(&AWS_KMS, 400, &format!("{{\"__type\":\"{kind}\"}}"));
        assert_eq!(aws("ThrottlingException"), ErrorClass::Busy);
        assert_eq!(
            aws("com.amazonaws.kms#IncorrectKeyException"),
            ErrorClass::NotMine
        );
        assert_eq!(aws("DisabledException"), ErrorClass::KeyUnusable);
        assert_eq!(aws("AccessDeniedException"), ErrorClass::Refused);
        let google = |status: &str| {
            let body = format!("{{\"error\":{{\"code\":400,\"status\":\"{status}\"}}}}");
            meaning(&GOOGLE_KMS, 400, &body)
        };
        assert_eq!(google("INVALID_ARGUMENT"), ErrorClass::NotMine);
        assert_eq!(google("FAILED_PRECONDITION"), ErrorClass::KeyUnusable);
        assert_eq!(google("OUT_OF_RANGE"), ErrorClass::Refused);
    }

    #[test]
    fn http_statuses_mean_the_same_for_every_service() {
        for answers in [&AWS_KMS, &GOOGLE_KMS, &AZURE_VAULT, &AZURE_LOGIN, &VAULT] {
            assert_eq!(meaning(answers, 429, "no JSON"), ErrorClass::Busy);
            assert_eq!(meaning(answers, 503, ""), ErrorClass::Busy);
            assert_eq!(meaning(answers, 403, ""), ErrorClass::Refused);
        }
        assert_eq!(meaning(&VAULT, 412, ""), ErrorClass::Busy);
        assert_eq!(meaning(&VAULT, 473, ""), ErrorClass::Busy);
        assert_eq!(meaning(&AZURE_MACHINE, 410, ""), ErrorClass::Busy);
    }
}
