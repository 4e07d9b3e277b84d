//! The certificate authority that is derived from the cluster key.

use holdfast_env::Env;
use holdfast_types::{Fault, Millis, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use std::time::Duration;
use zeroize::Zeroizing;

use super::NODE_USER;
use super::info::CertificateInfo;
use crate::ClusterKey;

/// The host name in every certificate that a process issues itself. It makes the certificate valid
/// at any address. No public authority signs a name without a dot.
pub(super) const NODE_HOST: &str = "holdfast-node";

/// A process's certificate is valid for this long before and after it was issued. The clocks of a
/// cluster may therefore differ by almost as much.
const VALIDITY: Millis = Millis(24 * 60 * 60 * 1000);

/// A process is both server and client.
pub(super) const NODE_USAGES: [ExtendedKeyUsagePurpose; 2] = [
    ExtendedKeyUsagePurpose::ServerAuth,
    ExtendedKeyUsagePurpose::ClientAuth,
];

/// The PKCS#8 encoding of a P-256 private key, up to the 32 bytes of the key itself (RFC 5915).
const PKCS8_PREFIX: [u8; 35] = [
    0x30, 0x41, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01,
    0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x27, 0x30, 0x25, 0x02, 0x01,
    0x01, 0x04, 0x20,
];

/// An authority. Every holder of a cluster key derives the same name and key pair.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: CertificateDer<'static>,
    pem: String,
}

impl Authority {
    pub(super) fn of(key: &ClusterKey) -> Result<Self, Fault> {
        let pair = key_pair(&key.authority_seed())?;
        let mut params = authority_params(&format!("Holdfast cluster {}", key.id()));
        // Each signature differs, and Firefox refuses two certificates with one serial number.
        let mut serial = [0; 16];
        aws_lc_rs::rand::fill(&mut serial)
            .map_err(|_| cannot_issue(rcgen::Error::RingUnspecified))?;
        params.serial_number = Some(serial.to_vec().into());
        let certificate = params.self_signed(&pair).map_err(cannot_issue)?;
        Ok(Self {
            certificate: certificate.der().clone(),
            pem: certificate.pem(),
            issuer: Issuer::new(params, pair),
        })
    }

    /// Issues a certificate for this process. Returns its chain and its private key.
    pub(super) fn issue(
        &self,
        env: &Env,
        hosts: &[String],
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Fault> {
        let pair = random_key_pair(env)?;
        let mut names = [NODE_HOST, "localhost", "127.0.0.1", "::1"]
            .map(String::from)
            .to_vec();
        names.extend(hosts.iter().filter(|host| is_host(host)).cloned());
        let mut params = holder_params(NODE_USER, names, &NODE_USAGES)?;
        let now = env.clock.now();
        set_validity(&mut params, now.minus(VALIDITY), now.plus(VALIDITY));
        let issued = params.signed_by(&pair, &self.issuer);
        let chain = vec![
            issued.map_err(cannot_issue)?.der().clone(),
            self.certificate.clone(),
        ];
        let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
        Ok((chain, key.into()))
    }
}

/// Returns the certificate of a cluster key's authority in PEM format, and its description. While
/// the key is being changed, the authorities of the other trusted keys follow in the text.
///
/// # Errors
/// The certificate cannot be signed.
pub fn authority_of(key: &ClusterKey) -> Result<(String, CertificateInfo), Fault> {
    let Authority {
        certificate,
        mut pem,
        ..
    } = Authority::of(key)?;
    for other in key.trusted().iter().skip(1) {
        pem.push_str(&Authority::of(other)?.pem);
    }
    let info = CertificateInfo::of(&certificate)
        .ok_or_else(|| cannot_issue(rcgen::Error::CouldNotParseCertificate))?;
    Ok((pem, info))
}

pub(super) fn authority_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// Describes the certificate of a process or a user.
pub(super) fn holder_params(
    common_name: &str,
    hosts: Vec<String>,
    usages: &[ExtendedKeyUsagePurpose],
) -> Result<CertificateParams, Fault> {
    let mut params = CertificateParams::new(hosts).map_err(cannot_issue)?;
    params.distinguished_name = name(common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    Ok(params)
}

pub(super) fn set_validity(params: &mut CertificateParams, from: Timestamp, until: Timestamp) {
    let date = |at: Timestamp| {
        date_time_ymd(1970, 1, 1) + Duration::from_millis(at.min(Timestamp::MAX).as_millis())
    };
    (params.not_before, params.not_after) = (date(from), date(until));
}

/// Whether a certificate can name this: a host name, a wildcard or an IP address.
pub(super) fn is_host(host: &str) -> bool {
    ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok()
}

fn random_key_pair(env: &Env) -> Result<KeyPair, Fault> {
    let mut seed = Zeroizing::new([0; 32]);
    env.entropy.fill(seed.as_mut());
    key_pair(&seed)
}

/// Makes a P-256 key pair of 32 secret bytes. Every TLS client accepts this curve; many do not
/// accept Ed25519.
fn key_pair(seed: &[u8; 32]) -> Result<KeyPair, Fault> {
    let mut der = Zeroizing::new([PKCS8_PREFIX.as_slice(), seed].concat());
    // The key must be above zero and below the order of the curve.
    der[PKCS8_PREFIX.len()] = seed[0] & 0x7f | 0x40;
    let der = PrivatePkcs8KeyDer::from(der.as_slice());
    KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(cannot_issue)
}

fn name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

pub(super) fn cannot_issue(error: rcgen::Error) -> Fault {
    let message = format!("cannot issue a certificate: {error}");
    Fault::internal(message)
}
