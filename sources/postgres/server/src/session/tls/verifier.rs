//! Decides whether a server is trusted, in each of libpq's modes.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::certificate::{Version1, names_host};
use super::chain::{self, LinkCertificate};

/// Verifies a server's certificate. In every mode, the server must prove that it has the
/// certificate's key: channel binding depends on that.
#[derive(Debug)]
pub(super) struct PostgresVerifier {
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// The certificates of the root file. `None` accepts any certificate.
    pub(super) trusted: Option<Vec<CertificateDer<'static>>>,
    /// Whether the certificate must name the host.
    pub(super) check_name: bool,
}

impl ServerCertVerifier for PostgresVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trusted) = &self.trusted {
            let server = LinkCertificate::read(certificate, trusted.contains(certificate));
            let server = server.ok_or(CertificateError::BadEncoding)?;
            let is_constrained =
                chain::verify(&server, intermediates, trusted, &self.algorithms, now)?;
            // Name constraints are not applied to the common name, so it must not count under them.
            if self.check_name && !names_host(&server.x509, name, !is_constrained) {
                return Err(CertificateError::NotValidForName.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::read(certificate) {
            Some(old) => old.verify_tls12_signature(message, signature, &self.algorithms),
            None => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::read(certificate) {
            Some(old) => old.verify_tls13_signature(message, signature, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
