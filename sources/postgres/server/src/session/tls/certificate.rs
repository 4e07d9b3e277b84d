//! Supports certificates that libpq accepts through OpenSSL but rustls does not: X.509 version 1,
//! which the PostgreSQL manual shows how to create, and those that name their host only in the
//! common name.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use std::net::IpAddr;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// A version 1 certificate. It has no extensions, so the common name is its only host name.
pub(super) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    /// Parses a certificate. Returns `None` if it is invalid or has another version.
    pub(super) fn read(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        (certificate.version() == X509Version::V1).then_some(Self(certificate))
    }

    /// Verifies that the peer has the certificate's key, in a TLS 1.2 handshake.
    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = &self.0.public_key().subject_public_key.data;
        let mut fitting = algorithms.mapping.iter();
        fitting
            .find(|(scheme, _)| *scheme == signature.scheme)
            .and_then(|(_, list)| {
                let mut list = list.iter();
                list.find(|algorithm| {
                    algorithm
                        .verify_signature(key, message, signature.signature())
                        .is_ok()
                })
            })
            .map(|_| HandshakeSignatureValid::assertion())
            .ok_or(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    /// Verifies that the peer has the certificate's key, in a TLS 1.3 handshake.
    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(self.0.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
    }
}

/// Whether a certificate names the host, by libpq's rules. The common name counts only if
/// `use_common_name` is set, and the certificate has no alternative name of the host's kind.
pub(super) fn names_host(
    certificate: &X509Certificate<'_>,
    host: &ServerName<'_>,
    use_common_name: bool,
) -> bool {
    let Ok(names) = certificate.subject_alternative_name() else {
        return false;
    };
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let host = host.to_str();
    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    // A star stands for the first label.
    let domain = host.split_once('.').map(|(_, domain)| domain);
    let is_host = |name: &str| match name.strip_prefix("*.") {
        Some(starred) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(starred)),
        None => name.eq_ignore_ascii_case(&host),
    };
    let mut use_common_name = use_common_name;
    for name in names {
        match name {
            GeneralName::DNSName(name) if is_host(name) => return true,
            GeneralName::IPAddress(octets) if address.as_deref() == Some(*octets) => return true,
            GeneralName::DNSName(_) => use_common_name &= address.is_some(),
            GeneralName::IPAddress(_) => use_common_name &= address.is_none(),
            _ => {}
        }
    }
    let common_name = certificate.subject().iter_common_name().next();
    use_common_name && common_name.is_some_and(|name| name.as_str().is_ok_and(is_host))
}
