//! Explanations of failed handshakes.

use holdfast_types::{ErrorCode, Fault};
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io;

use super::TlsOptions;
use super::files::GIVEN_AUTHORITY;

const CHECK_CLOCKS: &str = "check the clocks of both machines, and renew an expired certificate";

/// Returns the error of TLS itself. `None` means that the network failed.
pub(super) fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether the peer answered the first message of the handshake with something other than TLS.
pub(super) fn is_not_tls(error: &Error) -> bool {
    *error == Error::InvalidMessage(InvalidMessage::InvalidContentType)
}

/// Whether the peer's certificate is from an authority that this process does not trust.
fn is_foreign(error: &Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        error,
        Error::InvalidCertificate(UnknownIssuer | BadSignature)
    )
}

/// Whether the client only fetched the server's authority, as a first `holdfast login` does.
pub(super) fn is_first_contact(error: &Error) -> bool {
    *error == Error::AlertReceived(AlertDescription::AccessDenied)
}

/// Explains why a handshake with `peer` failed, on either side.
pub(super) fn explain(error: &Error, peer: &str, options: &TlsOptions) -> Fault {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet,
        NotValidYetContext,
    };
    let refused = |message: String| Fault::new(ErrorCode::Unauthenticated, message);
    match error {
        error if is_not_tls(error) => refused(format!("{peer} does not support TLS"))
            .hint("check the address; start an mvcc member with --key-file"),
        error if is_foreign(error) => {
            let message = format!(
                "the certificate of {peer} was not issued by {}",
                trusted(options)
            );
            let hint = match options.key {
                Some(_) => "all processes of a cluster need the same key file (--key-file)",
                None => {
                    "if the cluster's key or authority has changed, get the new CA file from \
                         an admin, and give it with --ca-file"
                }
            };
            Fault::new(ErrorCode::WrongCluster, message).hint(format!("check the address; {hint}"))
        }
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            let message = format!(
                "{peer} does not trust certificates from {}",
                trusted(options)
            );
            Fault::new(ErrorCode::WrongCluster, message).hint(
                "it belongs to another cluster, or one of the two has the wrong key file \
                 (--key-file) or ca.crt",
            )
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => {
            refused(format!("the certificate of {peer} has expired")).hint(CHECK_CLOCKS)
        }
        Error::InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => {
            refused(format!("the certificate of {peer} is not valid yet")).hint(CHECK_CLOCKS)
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => refused(format!(
            "{peer} refused this process's certificate as expired or not valid yet"
        ))
        .hint(CHECK_CLOCKS),
        Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            refused(format!("the certificate of {peer} is for other hosts"))
                .hint("use an address that it names, or make one with `holdfast cert create-node`")
        }
        error => refused(format!("the TLS handshake with {peer} failed: {error}")).hint(
            "both sides need TLS 1.3, and certificates from an authority that the other trusts",
        ),
    }
}

/// Names the authorities that this process trusts.
fn trusted(options: &TlsOptions) -> String {
    let key = options.key.iter().map(|key| match key.origin() {
        "" => "this cluster's key".to_owned(),
        path => format!("the cluster key in {path}"),
    });
    let directory = options
        .certs_dir
        .iter()
        .map(|path| format!("{path}/ca.crt"));
    let all: Vec<String> = key
        .chain(directory)
        .chain(options.ca_file.clone())
        .chain(options.ca_pem.iter().map(|_| GIVEN_AUTHORITY.to_owned()))
        .collect();
    all.join(" or ")
}
