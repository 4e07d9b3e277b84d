//! The certificate authority that is derived from the cluster key.

use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use std::time::Duration;
use zeroize::Zeroizing;

use super::NODE_USER;
use crate::ClusterKey;

/// The host name in every certificate that a process issues itself. It makes the certificate valid
/// at any address. No public authority signs a name without a dot.
pub(super) const NODE_HOST: &str = "holdfast-node";

/// A process's certificate is valid for this long before and after it was issued. The clocks of a
/// cluster may therefore differ by almost as much.
const VALIDITY: Duration = Duration::from_secs(24 * 60 * 60);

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
}

impl Authority {
    pub(super) fn of(key: &ClusterKey) -> Result<Self, Fault> {
        let pair = key_pair(&key.authority_seed())?;
        let id = key.id();
        let mut params = CertificateParams::default();
        params.distinguished_name = name(&format!("Holdfast cluster {id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&pair).map_err(cannot_issue)?;
        Ok(Self {
            certificate: certificate.der().clone(),
            issuer: Issuer::new(params, pair),
        })
    }

    /// Issues a certificate for this process. Returns its chain and its private key.
    pub(super) fn issue(
        &self,
        env: &Env,
        hosts: &[String],
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Fault> {
        let mut seed = Zeroizing::new([0; 32]);
        env.entropy.fill(seed.as_mut());
        let pair = key_pair(&seed)?;
        let mut names = [NODE_HOST, "localhost", "127.0.0.1", "::1"]
            .map(String::from)
            .to_vec();
        names.extend(hosts.iter().filter(|host| host.is_ascii()).cloned());
        let mut params = CertificateParams::new(names).map_err(cannot_issue)?;
        let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(env.clock.now().as_millis());
        params.not_before = (now - VALIDITY).max(date_time_ymd(1970, 1, 1));
        params.not_after = now + VALIDITY;
        params.distinguished_name = name(NODE_USER);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let issued = params.signed_by(&pair, &self.issuer);
        let chain = vec![
            issued.map_err(cannot_issue)?.der().clone(),
            self.certificate.clone(),
        ];
        let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
        Ok((chain, key.into()))
    }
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

fn cannot_issue(error: rcgen::Error) -> Fault {
    let message = format!("cannot issue a certificate: {error}");
    Fault::new(ErrorCode::Internal, message)
}
