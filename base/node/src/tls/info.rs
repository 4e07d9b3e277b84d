//! What people need to know about a certificate.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_env::Disk;
use holdfast_types::{Fault, Millis, Timestamp};
use std::net::IpAddr;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::pem_file::{PemFile, unusable};

/// The longest notice that a certificate's expiry gets.
const NOTICE: Millis = Millis(30 * 24 * 60 * 60 * 1000);

/// The description of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Its common name.
    pub name: String,
    /// The host names and addresses that it is valid for.
    pub hosts: Vec<String>,
    /// Whether it may sign other certificates.
    pub is_authority: bool,
    /// The start of its validity.
    pub valid_from: Timestamp,
    /// The end of its validity.
    pub expires_at: Timestamp,
    /// The SHA-256 digest of its public key, in hexadecimal digits. Unlike a digest of the whole
    /// certificate, it is the same for every copy of the authority that a cluster key yields.
    pub fingerprint: String,
}

impl CertificateInfo {
    /// Describes the certificates in a PEM file.
    ///
    /// # Errors
    /// The file is missing or unusable.
    pub fn read(disk: &dyn Disk, path: &str) -> Result<Vec<Self>, Fault> {
        Self::all_in(&PemFile::read(disk, path)?)
    }

    pub(super) fn all_in(file: &PemFile) -> Result<Vec<Self>, Fault> {
        let all = file.certificates()?;
        let described = all.iter().map(|der| Self::of(der));
        (described.collect::<Option<_>>())
            .ok_or_else(|| unusable(&file.path, "a certificate in it is damaged"))
    }

    pub(super) fn of(der: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let name = certificate.subject().iter_common_name().next();
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Some(Self {
            name: (name.and_then(|name| name.as_str().ok()).unwrap_or_default()).to_owned(),
            hosts: names.filter_map(host).collect(),
            is_authority: certificate.is_ca(),
            valid_from: timestamp(certificate.validity().not_before),
            expires_at: timestamp(certificate.validity().not_after),
            fingerprint: fingerprint(certificate.public_key().raw),
        })
    }

    /// Whether it has expired, or expires within 30 days and within the last fifth of its life.
    /// Short-lived certificates that are renewed in time thus cause no warnings.
    #[must_use]
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        let life = self.expires_at.since(self.valid_from);
        self.expires_at.since(now).0 <= NOTICE.0.min(life.0 / 5)
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => (<[u8; 4]>::try_from(bytes).map(IpAddr::from))
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .map(|address| address.to_string())
            .ok(),
        _ => None,
    }
}

pub(super) fn timestamp(time: ASN1Time) -> Timestamp {
    let seconds = u64::try_from(time.timestamp()).unwrap_or_default();
    Timestamp::from_millis(seconds * 1000)
}

pub(super) fn fingerprint(public_key: &[u8]) -> String {
    let digest = digest(&SHA256, public_key);
    let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}
