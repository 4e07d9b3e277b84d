//! Verifies a server's certificate chain by the rules of OpenSSL, which libpq uses.
//!
//! webpki alone differs in both directions. It trusts every certificate in the root file, whether
//! or not it is a root, an authority or still valid. And it cannot verify a certificate of X.509
//! version 1, or one that is marked as an authority. This module therefore finds the chain, and
//! webpki verifies it again wherever it can.

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The most issuers that one search tries, so that a server cannot keep a worker busy.
const MAX_ATTEMPTS: usize = 64;

/// A parsed certificate.
pub(super) struct LinkCertificate<'a> {
    der: &'a CertificateDer<'a>,
    pub(super) x509: X509Certificate<'a>,
    /// Whether the certificate is in the root file.
    is_listed: bool,
}

impl<'a> LinkCertificate<'a> {
    pub(super) fn read(der: &'a CertificateDer<'a>, is_listed: bool) -> Option<Self> {
        let (_, x509) = X509Certificate::from_der(der).ok()?;
        Some(Self {
            der,
            x509,
            is_listed,
        })
    }

    fn names_as_issuer(&self, issuer: &Self) -> bool {
        self.x509.issuer().as_raw() == issuer.x509.subject().as_raw()
    }

    /// Whether a chain may end here.
    fn is_root(&self) -> bool {
        self.is_listed && self.names_as_issuer(self)
    }

    fn extensions(&self) -> impl Iterator<Item = &ParsedExtension<'a>> {
        self.x509
            .extensions()
            .iter()
            .map(|extension| extension.parsed_extension())
    }

    /// Checks what every certificate of a chain must satisfy.
    fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.x509.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > self.x509.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        for extension in self.x509.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::ExtendedKeyUsage(usage) if !usage.server_auth => {
                    return Err(CertificateError::InvalidPurpose);
                }
                parsed
                    if extension.critical && (parsed.unsupported() || parsed.error().is_some()) =>
                {
                    return Err(CertificateError::UnhandledCriticalExtension);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether it may sign a chain that has `below` other authorities under it.
    fn may_issue(&self, below: usize) -> bool {
        let (Ok(usage), Ok(constraints)) = (self.x509.key_usage(), self.x509.basic_constraints())
        else {
            return false;
        };
        let is_authority = match constraints {
            Some(constraints) => {
                let limit = constraints.value.path_len_constraint;
                constraints.value.ca && limit.is_none_or(|limit| below <= limit as usize)
            }
            // Only the user can vouch for a certificate that does not call itself an authority.
            None => self.is_root() && (self.x509.version() == X509Version::V1 || usage.is_some()),
        };
        is_authority && usage.is_none_or(|usage| usage.value.key_cert_sign())
    }

    fn may_serve(&self) -> bool {
        self.extensions().all(|extension| match extension {
            ParsedExtension::KeyUsage(usage) => {
                usage.digital_signature() || usage.key_encipherment() || usage.key_agreement()
            }
            _ => true,
        })
    }

    fn is_signed_by(&self, issuer: &Self, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let key = &issuer.x509.public_key().subject_public_key.data;
        let signed = self.x509.tbs_certificate.as_ref();
        let signature = &self.x509.signature_value;
        algorithms.all.iter().any(|algorithm| {
            algorithm
                .verify_signature(key, signed, &signature.data)
                .is_ok()
        })
    }
}

/// A depth-first search for the chain from a server's certificate to a root.
struct TrustSearch<'a> {
    candidates: &'a [LinkCertificate<'a>],
    algorithms: &'a WebPkiSupportedAlgorithms,
    now: UnixTime,
    attempts: usize,
}

impl<'a> TrustSearch<'a> {
    /// Returns `chain`, which starts with the server's certificate, extended up to a root.
    fn complete(
        &mut self,
        chain: &[&'a LinkCertificate<'a>],
    ) -> Result<Vec<&'a LinkCertificate<'a>>, CertificateError> {
        let mut error = CertificateError::UnknownIssuer;
        let Some((last, below)) = chain.split_last() else {
            return Err(error);
        };
        last.check(self.now)?;
        if last.is_root() {
            return Ok(chain.to_vec());
        }
        for issuer in self.candidates {
            if !last.names_as_issuer(issuer) || chain.iter().any(|link| link.der == issuer.der) {
                continue;
            }
            self.attempts += 1;
            if self.attempts > MAX_ATTEMPTS {
                break;
            }
            if issuer.may_issue(below.len()) && last.is_signed_by(issuer, self.algorithms) {
                match self.complete(&[chain, &[issuer]].concat()) {
                    Ok(complete) => return Ok(complete),
                    Err(reason) => error = reason,
                }
            }
        }
        Err(error)
    }
}

/// Verifies that `server` leads to a root among `trusted`. Returns whether an authority of the
/// chain has name constraints.
pub(super) fn verify(
    server: &LinkCertificate<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
    now: UnixTime,
) -> Result<bool, Error> {
    if !server.may_serve() {
        return Err(CertificateError::InvalidPurpose.into());
    }
    let listed = trusted
        .iter()
        .filter_map(|der| LinkCertificate::read(der, true));
    let sent = intermediates
        .iter()
        .filter_map(|der| LinkCertificate::read(der, false));
    let candidates: Vec<_> = listed.chain(sent).collect();
    let mut search = TrustSearch {
        candidates: &candidates,
        algorithms,
        now,
        attempts: 0,
    };
    let chain = search.complete(&[server])?;
    let [_, between @ .., root] = chain.as_slice() else {
        // The server's certificate is self-signed, and in the root file.
        return Ok(false);
    };
    let is_constrained = between
        .iter()
        .chain([root])
        .flat_map(|link| link.extensions())
        .any(|extension| matches!(extension, ParsedExtension::NameConstraints(_)));
    let suits_webpki = server.x509.version() == X509Version::V3 && !server.x509.is_ca();
    // Only webpki evaluates name constraints, so a constrained chain has to suit it.
    if suits_webpki || is_constrained {
        let mut roots = RootCertStore::empty();
        roots.add(root.der.clone())?;
        let between: Vec<_> = between.iter().map(|link| link.der.clone()).collect();
        let server = ParsedCertificate::try_from(server.der)?;
        verify_server_cert_signed_by_trust_anchor(&server, &roots, &between, now, algorithms.all)?;
    }
    Ok(is_constrained)
}
