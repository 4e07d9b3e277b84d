//! The meaning of each service's error responses, from its documentation: one table for each.

use super::response::KmsResponse;

/// The class of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorClass {
    /// The service is busy, or not ready yet: the same request may succeed a moment later.
    Busy,
    /// The wrap was made by another key, or for another chain, or was changed.
    NotMine,
    /// The key exists, and is disabled, expired, or to be deleted.
    KeyUnusable,
    /// Somebody has to change credentials, rights or the URI.
    Refused,
}

/// A status, a part of the error's code, and the meaning; an empty code stands for any.
type ErrorRule = (u16, &'static str, ErrorClass);

/// How a service words its errors.
pub(super) struct ErrorTable {
    /// Takes the error's code out of an answer.
    code: fn(&KmsResponse) -> String,
    /// The first row that fits counts.
    rows: &'static [ErrorRule],
}

impl ErrorTable {
    /// What an error means. What no row has is a refusal, except what HTTP itself says is worth another attempt.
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

/// AWS KMS: `__type`, some with a prefix before the name.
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

/// AWS STS: XML with a `Code`.
pub(super) const AWS_STS: ErrorTable = ErrorTable {
    code: KmsResponse::words,
    rows: &[
        (400, "<Code>Throttling", ErrorClass::Busy),
        (400, "<Code>IDPCommunicationError", ErrorClass::Busy),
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

/// Azure Key Vault: a code, and a further one inside it.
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

/// Microsoft's logins: an error of OAuth 2.0.
pub(super) const AZURE_LOGIN: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/error"),
    rows: &[(400, "temporarily_unavailable", ErrorClass::Busy)],
};

/// The identity service of Azure's machines, which is away for a minute when it is renewed.
pub(super) const AZURE_MACHINE: ErrorTable = ErrorTable {
    code: |answer| answer.text_at("/error"),
    rows: &[(404, "", ErrorClass::Busy), (410, "", ErrorClass::Busy)],
};

/// Vault and OpenBao: words that have changed over the versions, and statuses of their own: 412 for a node that does not know of a recent write yet,
/// 472 and 473 for one that stands by.
pub(super) const VAULT: ErrorTable = ErrorTable {
    code: KmsResponse::words,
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
        assert_eq!(
            meaning(&AWS_STS, 400, "<E><Code>Throttling</Code></E>"),
            ErrorClass::Busy
        );
    }

    #[test]
    fn what_http_says_holds_for_all() {
        for answers in [
            &AWS_KMS,
            &AWS_STS,
            &GOOGLE_KMS,
            &AZURE_VAULT,
            &AZURE_LOGIN,
            &VAULT,
        ] {
            assert_eq!(meaning(answers, 429, "no JSON"), ErrorClass::Busy);
            assert_eq!(meaning(answers, 503, ""), ErrorClass::Busy);
            assert_eq!(meaning(answers, 403, ""), ErrorClass::Refused);
        }
        assert_eq!(meaning(&VAULT, 412, ""), ErrorClass::Busy);
        assert_eq!(meaning(&VAULT, 473, ""), ErrorClass::Busy);
        assert_eq!(meaning(&AZURE_MACHINE, 410, ""), ErrorClass::Busy);
    }
}
