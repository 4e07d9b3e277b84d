//! The server's TLS certificate.

use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{self, SHA256, SHA384, SHA512};
use holdfast_env::{Env, without_mark};
use holdfast_node::Tls;
use holdfast_types::{EndPointHash, Fault};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The maximum age of the cached file contents.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// PostgreSQL's ALPN protocol name.
pub(super) const PROTOCOL: &[u8] = b"postgresql";

/// The paths of the certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The PEM certificate, followed by the intermediates that lead to its authority.
    pub certificate: String,
    /// The PEM private key, without a password.
    pub key: String,
}

/// The data needed for a TLS handshake.
#[derive(Clone)]
pub(super) struct ServerCertificate {
    pub(super) config: Arc<ServerConfig>,
    /// The certificate's digest for channel binding, or `None` if its signature algorithm defines
    /// none.
    pub(super) end_point: Option<Arc<[u8]>>,
}

impl ServerCertificate {
    /// Verifies clients as the process does. Shows the port's own certificate, if it has one.
    pub(super) fn of_process(tls: &Tls, own: Option<Self>) -> Option<Self> {
        let (mut config, certificate) = tls.server_config(PROTOCOL)?;
        let mut end_point = end_point(&certificate);
        if let Some(own) = own {
            config.cert_resolver = Arc::clone(&own.config.cert_resolver);
            end_point = own.end_point;
        }
        let config = Arc::new(config);
        Some(Self { config, end_point })
    }
}

fn end_point(certificate: &CertificateDer<'_>) -> Option<Arc<[u8]>> {
    let algorithm = match EndPointHash::of(certificate)? {
        EndPointHash::Sha256 => &SHA256,
        EndPointHash::Sha384 => &SHA384,
        EndPointHash::Sha512 => &SHA512,
    };
    Some(Arc::from(digest::digest(algorithm, certificate).as_ref()))
}

impl fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// The certificate files and their cached contents. They are rechecked every few seconds while
/// clients connect, so a renewed certificate needs no restart.
#[derive(Debug)]
pub(super) struct Certificate {
    files: CertificateFiles,
    env: Env,
    known: Mutex<CachedIdentity>,
}

/// The identity from the files, and when they were last checked.
#[derive(Debug, Clone)]
struct CachedIdentity {
    identity: ServerCertificate,
    /// The digest of both files.
    mark: Vec<u8>,
    /// The monotonic time of the last check. `None` forces a check now.
    looked: Option<Duration>,
}

impl Certificate {
    /// Reads the files.
    ///
    /// # Errors
    /// If a file is unreadable or invalid, or the key does not match the certificate.
    pub(super) async fn read(env: &Env, files: CertificateFiles) -> Result<Self, Fault> {
        let (mark, identity) = read(env, files.clone(), Vec::new()).await?;
        let identity = identity.ok_or_else(|| unusable(&files.certificate, "it is empty"))?;
        let known = CachedIdentity {
            identity,
            mark,
            looked: Some(env.clock.monotonic()),
        };
        Ok(Self {
            files,
            env: env.clone(),
            known: Mutex::new(known),
        })
    }

    fn lock_identity(&self) -> parking_lot::MutexGuard<'_, CachedIdentity> {
        self.known.lock()
    }

    /// Returns the current identity. While the files are unusable, returns the previous one.
    pub(super) async fn identity(&self) -> ServerCertificate {
        let now = self.env.clock.monotonic();
        let before = {
            let mut known = self.lock_identity();
            let age = known.looked.map(|looked| now.saturating_sub(looked));
            if age.is_some_and(|age| age < RECHECK_INTERVAL) {
                return known.identity.clone();
            }
            known.looked = Some(now);
            known.clone()
        };
        match read(&self.env, self.files.clone(), before.mark).await {
            Ok((_, None)) => before.identity,
            Ok((mark, Some(identity))) => {
                tracing::info!(file = %self.files.certificate, "SQL certificate reloaded");
                let mut known = self.lock_identity();
                known.mark = mark;
                known.identity = identity.clone();
                identity
            }
            Err(fault) => {
                tracing::warn!(%fault, "cannot reload the SQL certificate; the previous one stays in use");
                before.identity
            }
        }
    }
}

/// Returns the digest of both files, and their parsed contents unless the digest equals `before`.
async fn read(
    env: &Env,
    files: CertificateFiles,
    before: Vec<u8>,
) -> Result<(Vec<u8>, Option<ServerCertificate>), Fault> {
    let disk = Arc::clone(&env.disk);
    env.blocking(move || {
        let read = |path: &str| {
            disk.read(path)
                .map_err(|error| Fault::not_found(format!("cannot read the file {path}: {error}")))
        };
        let certificate = read(&files.certificate)?;
        let key = read(&files.key)?;
        let mut both = digest::Context::new(&SHA256);
        both.update(&certificate);
        both.update(&key);
        let mark = both.finish().as_ref().to_vec();
        if mark == before {
            return Ok((mark, None));
        }
        let identity = parse(&files, without_mark(&certificate), without_mark(&key))?;
        Ok((mark, Some(identity)))
    })
    .await
}

fn unusable(path: &str, why: impl fmt::Display) -> Fault {
    Fault::invalid(format!(
        "the file {path} cannot be used to encrypt SQL: {why}"
    ))
}

fn parse(
    files: &CertificateFiles,
    certificate: &[u8],
    key: &[u8],
) -> Result<ServerCertificate, Fault> {
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_slice_iter(certificate).collect();
    let chain = chain.unwrap_or_default();
    let Some(first) = chain.first() else {
        return Err(unusable(&files.certificate, "it holds no PEM certificate")
            .hint("a certificate begins with -----BEGIN CERTIFICATE-----"));
    };
    let end_point = end_point(first);
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
        unusable(&files.key, "it holds no PEM private key").hint(
            "a key begins with -----BEGIN PRIVATE KEY-----; if it has a password, remove that with `openssl pkey`",
        )
    })?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&files.certificate, error))?
        .with_no_client_auth()
        .with_single_cert(chain, key);
    let mut config = config.map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => unusable(
            &files.key,
            format_args!(
                "it is not the key of the certificate in {}",
                files.certificate
            ),
        ),
        error => unusable(&files.certificate, error),
    })?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(ServerCertificate {
        config: Arc::new(config),
        end_point,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Disk;

    fn pair() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]);
        let made = made.expect("a certificate");
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    async fn read_from(certificate: Option<&str>, key: Option<&str>) -> Result<Certificate, Fault> {
        let mut env = Env::system();
        let disk = holdfast_env_testing::MemoryDisk::new();
        for (path, text) in [("cert.pem", certificate), ("key.pem", key)] {
            if let Some(text) = text {
                disk.write_atomically(path, text.as_bytes())
                    .expect("written");
            }
        }
        env.disk = Arc::new(disk);
        let files = CertificateFiles {
            certificate: "cert.pem".to_owned(),
            key: "key.pem".to_owned(),
        };
        Certificate::read(&env, files).await
    }

    #[tokio::test]
    async fn files_that_cannot_be_used_are_named() {
        let (certificate, key) = pair();
        let (other, _) = pair();
        for (given, named) in [
            ((None, Some(key.as_str())), "cert.pem"),
            ((Some(certificate.as_str()), None), "key.pem"),
            ((Some(""), Some(key.as_str())), "cert.pem"),
            ((Some(key.as_str()), Some(key.as_str())), "cert.pem"),
            ((Some(certificate.as_str()), Some("")), "key.pem"),
            (
                (Some(certificate.as_str()), Some(certificate.as_str())),
                "key.pem",
            ),
            ((Some(other.as_str()), Some(key.as_str())), "key.pem"),
            (
                (
                    Some("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
                    Some(key.as_str()),
                ),
                "cert.pem",
            ),
        ] {
            let fault = read_from(given.0, given.1).await.expect_err(named);
            assert!(fault.message.contains(&format!("file {named}")), "{fault}");
            assert!(!fault.message.contains("BEGIN"), "{fault}");
        }
        // Add a byte order mark and CRLF line endings, as Windows does.
        let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for (certificate, key) in [
            (windows(&certificate), windows(&key)),
            (certificate.clone(), key.clone()),
        ] {
            let read = read_from(Some(&certificate), Some(&key)).await;
            let identity = read.expect("usable").identity().await;
            assert_eq!(identity.end_point.map(|digest| digest.len()), Some(48));
        }
    }

    #[tokio::test]
    async fn a_renewed_certificate_is_used_and_a_damaged_one_is_not() {
        let (certificate, key) = pair();
        let known = read_from(Some(&certificate), Some(&key)).await;
        let known = known.expect("usable");
        let first = known.identity().await.end_point;
        let age = || known.lock_identity().looked = None;
        let put = |path: &str, text: &str| {
            known
                .env
                .disk
                .write_atomically(path, text.as_bytes())
                .expect("written");
        };
        put("cert.pem", "nonsense");
        age();
        assert_eq!(known.identity().await.end_point, first);
        let (certificate, key) = pair();
        put("cert.pem", &certificate);
        put("key.pem", &key);
        assert_eq!(known.identity().await.end_point, first, "not looked at");
        age();
        assert_ne!(known.identity().await.end_point, first);
    }
}
