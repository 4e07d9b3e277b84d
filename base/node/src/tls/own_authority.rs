//! An operator's own certificate authority, as `holdfast cert` makes and uses it.

use holdfast_env::Env;
use holdfast_types::{Fault, Millis, Timestamp};
use rcgen::string::{Ia5String, PrintableString};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, Issuer,
    KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use super::NODE_USER;
use super::authority::{
    NODE_USAGES, authority_params, cannot_issue, holder_params, is_host, set_validity,
};
use super::info::{fingerprint, timestamp};
use super::pem_file::{PemFile, unusable};

/// A new certificate is already valid this long before it was made, for machines with slow clocks.
const BACKDATED: Millis = Millis(24 * 60 * 60 * 1000);

/// A new certificate and its private key, in PEM format.
pub struct NewCertificate {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: Zeroizing<String>,
}

impl std::fmt::Debug for NewCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewCertificate").finish_non_exhaustive()
    }
}

/// An authority with its private key. Its functions read files, and therefore block.
pub struct OwnAuthority {
    env: Env,
    issuer: Issuer<'static, KeyPair>,
    /// The encoded subject of its certificate.
    subject: Vec<u8>,
    /// The file of its certificate.
    path: String,
    expires_at: Timestamp,
}

impl std::fmt::Debug for OwnAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OwnAuthority").finish_non_exhaustive()
    }
}

impl OwnAuthority {
    /// Makes the certificate of an authority, with the key in `key_file` or with a new one.
    ///
    /// # Errors
    /// The key file is unusable.
    pub fn create(
        env: &Env,
        key_file: Option<&str>,
        lifetime: Millis,
    ) -> Result<NewCertificate, Fault> {
        let pair = match key_file {
            Some(path) => read_key(env, path)?,
            None => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(cannot_issue)?,
        };
        // Clients choose their certificate by the authority's name, so each key has its own.
        let id: String = (fingerprint(&pair.subject_public_key_info()).chars())
            .take(8)
            .collect();
        let mut params = authority_params(&format!("Holdfast CA {id}"));
        let now = env.clock.now();
        set_validity(&mut params, now.minus(BACKDATED), now.plus(lifetime));
        Ok(NewCertificate {
            certificate: params.self_signed(&pair).map_err(cannot_issue)?.pem(),
            key: Zeroizing::new(pair.serialize_pem()),
        })
    }

    /// Reads a private key, and finds its certificate among those in `path`.
    ///
    /// # Errors
    /// A file is unusable, or the two do not belong together.
    pub fn read(env: &Env, path: &str, key_file: &str) -> Result<Self, Fault> {
        let all = PemFile::read(env.disk.as_ref(), path)?.certificates()?;
        let pair = read_key(env, key_file)?;
        let parsed = all
            .iter()
            .filter_map(|der| parse_x509_certificate(der).ok());
        let own = parsed
            .map(|(_, certificate)| certificate)
            .find(|certificate| {
                certificate.is_ca()
                    && certificate.public_key().subject_public_key.data.as_ref() == pair.der_bytes()
            });
        let own = own.ok_or_else(|| {
            let reason = format_args!("it is not the key of an authority in {path}");
            unusable(key_file, reason).hint("give the key that `holdfast cert create-ca` made")
        })?;
        Ok(Self {
            env: env.clone(),
            issuer: Issuer::new(issuer_params(&own), pair),
            subject: own.subject().as_raw().to_vec(),
            path: path.to_owned(),
            expires_at: timestamp(own.validity().not_after),
        })
    }

    /// Issues the certificate of a process that is reached under these host names and addresses.
    ///
    /// # Errors
    /// A host is malformed, or the authority has expired.
    pub fn node(&self, hosts: &[String], lifetime: Millis) -> Result<NewCertificate, Fault> {
        if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
            let message = format!("\"{}\" is not a host", host.escape_debug());
            return Err(
                Fault::invalid(message).hint("give host names or IP addresses, without ports")
            );
        }
        let params = holder_params(NODE_USER, hosts.to_vec(), &NODE_USAGES)?;
        self.issue(params, lifetime)
    }

    /// Issues the certificate of a user. No server can use it.
    ///
    /// # Errors
    /// The authority has expired.
    pub fn client(&self, user: &str, lifetime: Millis) -> Result<NewCertificate, Fault> {
        let params = holder_params(user, Vec::new(), &[ExtendedKeyUsagePurpose::ClientAuth])?;
        self.issue(params, lifetime)
    }

    /// The certificate expires with the authority at the latest.
    fn issue(
        &self,
        mut params: CertificateParams,
        lifetime: Millis,
    ) -> Result<NewCertificate, Fault> {
        let now = self.env.clock.now();
        if self.expires_at <= now {
            return Err(unusable(&self.path, "the authority has expired")
                .hint("renew it with `holdfast cert create-ca --overwrite --allow-ca-key-reuse`"));
        }
        let until = now.plus(lifetime).min(self.expires_at);
        set_validity(&mut params, now.minus(BACKDATED), until);
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(cannot_issue)?;
        let issued = params.signed_by(&pair, &self.issuer);
        let issued = issued.map_err(cannot_issue)?;
        // Verifiers compare names byte by byte.
        let parsed = parse_x509_certificate(issued.der());
        if !parsed.is_ok_and(|(_, parsed)| parsed.issuer().as_raw() == self.subject) {
            return Err(unusable(&self.path, "its name has an unsupported form")
                .hint("issue the certificate with the tool that made the authority"));
        }
        Ok(NewCertificate {
            certificate: issued.pem(),
            key: Zeroizing::new(pair.serialize_pem()),
        })
    }
}

fn read_key(env: &Env, path: &str) -> Result<KeyPair, Fault> {
    let der = PemFile::read(env.disk.as_ref(), path)?.private_key()?;
    KeyPair::try_from(&der).map_err(|error| unusable(path, error))
}

/// Returns the name and key identifier of an authority, which another tool may have made.
fn issuer_params(authority: &X509Certificate<'_>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let attributes = authority.subject().iter_attributes();
    let parts = attributes.filter_map(|attribute| {
        let kind: Vec<u64> = attribute.attr_type().iter()?.collect();
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::PrintableString => DnValue::PrintableString(PrintableString::try_from(text).ok()?),
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text).ok()?),
            _ => DnValue::Utf8String(text.to_owned()),
        };
        Some((DnType::from_oid(&kind), value))
    });
    for (kind, value) in parts {
        params.distinguished_name.push(kind, value);
    }
    for extension in authority.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    params
}
