//! The certificates, private keys and authorities that a process's options name.

use holdfast_env::{Disk, Env};
use holdfast_types::{Fault, Timestamp};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use zeroize::Zeroizing;

use super::info::CertificateInfo;
use super::pem_file::{PemFile, unusable};
use super::{NODE_USER, TlsOptions};

/// What messages call [`TlsOptions::ca_pem`].
pub(super) const GIVEN_AUTHORITY: &str =
    "the certificate authority given to this command or stored by its login";

/// The content of the files that [`TlsOptions`] names.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct CertificateBytes {
    /// Authorities for the certificates of servers.
    pub(super) server_authorities: Vec<PemFile>,
    /// Authorities for the certificates of clients.
    pub(super) client_authorities: Option<PemFile>,
    /// The certificate that is shown to clients.
    pub(super) server: Option<KeyFiles>,
    /// The certificate that is shown to servers.
    pub(super) client: Option<KeyFiles>,
}

/// A certificate with its chain, and its private key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct KeyFiles {
    pub(super) certificate: PemFile,
    key: PemFile,
}

impl CertificateBytes {
    pub(super) async fn read(env: &Env, options: &TlsOptions) -> Result<Self, Fault> {
        let disk = Arc::clone(&env.disk);
        let options = options.clone();
        env.blocking(move || Self::read_from(disk.as_ref(), &options))
            .await
    }

    /// Logs a warning for each certificate that needs to be renewed.
    pub(super) fn warn_of_expiry(&self, now: Timestamp) {
        let own = [&self.server, &self.client].into_iter().flatten();
        let mut files: Vec<&PemFile> = own.map(|files| &files.certificate).collect();
        files.extend(
            self.server_authorities
                .iter()
                .chain(&self.client_authorities),
        );
        files.dedup();
        for file in files {
            let all = CertificateInfo::all_in(file).unwrap_or_default();
            for info in all.iter().filter(|info| info.needs_renewal(now)) {
                let state = if info.expires_at <= now {
                    "has expired"
                } else {
                    "expires soon"
                };
                tracing::warn!(
                    file = file.path,
                    name = info.name,
                    expires_at = %info.expires_at,
                    "a certificate {state}: replace it, which needs no restart"
                );
            }
        }
    }

    fn read_from(disk: &dyn Disk, options: &TlsOptions) -> Result<Self, Fault> {
        let mut files = Self::default();
        if let Some(path) = &options.ca_file {
            files.server_authorities.push(PemFile::read(disk, path)?);
        }
        files
            .server_authorities
            .extend(options.ca_pem.iter().map(|text| PemFile {
                path: GIVEN_AUTHORITY.to_owned(),
                text: Zeroizing::new(text.clone()),
            }));
        let Some(directory) = &options.certs_dir else {
            return Ok(files);
        };
        let path = |name: &str| format!("{}/{name}", directory.trim_end_matches('/'));
        let exists = |name: &str| disk.exists(&path(name)).unwrap_or(true);
        let pair = |name: &str| {
            Ok::<_, Fault>(KeyFiles {
                certificate: PemFile::read(disk, &path(&format!("{name}.crt")))?,
                key: PemFile::read(disk, &path(&format!("{name}.key")))?,
            })
        };
        let authorities = PemFile::read(disk, &path("ca.crt"))?;
        files.server_authorities.push(authorities.clone());
        let client = format!("client.{}", options.user.as_deref().unwrap_or(NODE_USER));
        if exists(&format!("{client}.crt")) {
            files.client = Some(pair(&client)?);
        }
        // A user without a certificate logs in with a password or a token.
        if options.user.is_none() {
            let node = pair(NODE_USER)?;
            files.client.get_or_insert_with(|| node.clone());
            files.server = Some(node);
            files.client_authorities = Some(if exists("ca-client.crt") {
                PemFile::read(disk, &path("ca-client.crt"))?
            } else {
                authorities
            });
        }
        Ok(files)
    }
}

impl KeyFiles {
    pub(super) fn certified(&self, provider: &CryptoProvider) -> Result<CertifiedKey, Fault> {
        let Self { certificate, key } = self;
        let der = key.private_key()?;
        CertifiedKey::from_der(certificate.certificates()?, der, provider).map_err(|error| {
            match error {
                rustls::Error::InconsistentKeys(_) => unusable(
                    &key.path,
                    format_args!("it is not the key of {}", certificate.path),
                ),
                error => unusable(&certificate.path, error),
            }
        })
    }
}
