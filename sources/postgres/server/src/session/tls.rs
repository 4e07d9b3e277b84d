//! TLS with rustls, supporting libpq's modes.

mod certificate;
mod chain;
mod end_point;
mod verifier;

use holdfast_env::{Env, PathUse, Socket, without_mark};
use holdfast_types::Fault;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use std::sync::Arc;

use super::error::unreachable;
use crate::dsn::{Dsn, TlsMode};
use verifier::PostgresVerifier;

/// Applies the process's path policy to the files that a connection string names.
pub(super) async fn check_files(env: &Env, dsn: &Dsn) -> Result<(), Fault> {
    if !env.paths.is_confined() {
        return Ok(());
    }
    let dsn = dsn.clone();
    let disk = env.disk.clone();
    let paths = env.paths.clone();
    env.blocking(move || {
        let places = [
            dsn.root_certificates
                .as_deref()
                .filter(|place| *place != "system"),
            dsn.client_certificate.as_deref(),
            dsn.client_key.as_ref().map(|key| key.expose()),
        ];
        for place in places.into_iter().flatten() {
            if !is_pem_text(place) {
                paths.check(&*disk, place, PathUse::File)?;
            }
        }
        Ok(())
    })
    .await
}

/// Loads the TLS settings of a connection string.
///
/// # Errors
/// `FailedPrecondition` if a file is unusable.
pub(super) async fn load(env: &Env, dsn: &Dsn) -> Result<ClientConfig, Fault> {
    let dsn = dsn.clone();
    let disk = env.disk.clone();
    env.blocking(move || {
        let read = |place: &str| {
            if is_pem_text(place) {
                return Ok(place.as_bytes().to_vec());
            }
            let bytes = disk.read(place).map_err(|error| {
                refused(format!("the file {} cannot be read: {error}", place.escape_debug()))
                    .hint("the file must be on the worker that connects; or put its contents in the connection string instead")
            })?;
            Ok(without_mark(&bytes).to_vec())
        };
        let is_absent = |place| !is_pem_text(place) && !disk.exists(place).unwrap_or(false);
        let trusted = match (dsn.tls, dsn.root_certificates.as_deref()) {
            (TlsMode::VerifyCa | TlsMode::VerifyFull, None) | (_, Some("system")) => {
                Some(system_roots()?)
            }
            (_, None) => None,
            // Like libpq, these use a root file only if it exists.
            (TlsMode::Prefer | TlsMode::Require, Some(place)) if is_absent(place) => None,
            (_, Some(place)) => Some(certificates(&read(place)?)?),
        };
        configuration(&dsn, trusted, &read)
    })
    .await
}

/// Whether a setting holds PEM instead of a file name. The output of `openssl -text` may precede
/// it.
fn is_pem_text(place: &str) -> bool {
    place.contains("-----BEGIN ")
}

/// Encrypts a stream; gives it with the digest for channel binding.
///
/// # Errors
/// `FailedPrecondition` if the certificate is not trusted, `Unavailable` if the handshake breaks
/// off.
pub(super) async fn wrap(
    config: ClientConfig,
    dsn: &Dsn,
    host: &str,
    socket: Box<dyn Socket>,
) -> Result<(Box<dyn Socket>, Option<Vec<u8>>), Fault> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| refused(format!("{host} is neither a host name nor an address")))?;
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect(name, socket)
        .await
        .map_err(|error| handshake_failed(dsn, &error))?;
    let certificates = stream.get_ref().1.peer_certificates();
    let digest = certificates
        .and_then(<[_]>::first)
        .and_then(|certificate| end_point::digest(certificate));
    Ok((Box::new(stream), digest))
}

fn handshake_failed(dsn: &Dsn, error: &std::io::Error) -> Fault {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(reason)) => refused(format!(
            "the certificate of {} is not trusted: {reason}",
            dsn.address()
        ))
        .hint("sslrootcert must contain the root CA, no certificate may have expired, and for sslmode=verify-full the certificate must name the host"),
        Some(reason) => refused(format!("cannot use TLS with {}: {reason}", dsn.address())),
        None => unreachable(dsn, format!("the TLS handshake failed: {error}")),
    }
}

fn refused(message: String) -> Fault {
    Fault::precondition(message)
}

fn configuration(
    dsn: &Dsn,
    trusted: Option<Vec<CertificateDer<'static>>>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, Fault>,
) -> Result<ClientConfig, Fault> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(PostgresVerifier {
        algorithms: provider.signature_verification_algorithms,
        trusted,
        check_name: dsn.tls == TlsMode::VerifyFull,
    });
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| refused(format!("no TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match (&dsn.client_certificate, &dsn.client_key) {
        (Some(certificate), Some(key)) => {
            let chain = certificates(&read(certificate)?)?;
            let key = PrivateKeyDer::from_pem_slice(&read(key.expose())?).map_err(|_| {
                refused("sslkey must contain a PEM private key without a passphrase".to_owned())
            })?;
            builder
                .with_client_auth_cert(chain, key)
                .map_err(|error| refused(format!("the client certificate is invalid: {error}")))?
        }
        (None, None) => builder.with_no_client_auth(),
        (Some(_), None) | (None, Some(_)) => {
            return Err(refused(
                "sslcert and sslkey must be given together".to_owned(),
            ));
        }
    };
    // PostgreSQL 17 and later require ALPN for direct negotiation. Older versions ignore it.
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(config)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Fault> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match read {
        Ok(list) if !list.is_empty() => Ok(list),
        Ok(_) | Err(_) => Err(refused(
            "a certificate file contains no PEM certificates".to_owned(),
        )),
    }
}

fn system_roots() -> Result<Vec<CertificateDer<'static>>, Fault> {
    let list = rustls_native_certs::load_native_certs().certs;
    if list.is_empty() {
        return Err(refused(
            "there are no root certificates to verify the server's certificate with".to_owned(),
        )
        .hint("give a certificate file in sslrootcert"));
    }
    Ok(list)
}
