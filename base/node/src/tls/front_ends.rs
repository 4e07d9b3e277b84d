//! TLS for the ports that other programs use, and for a client's first contact with a cluster.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_env::{Env, Identity, Net};
use holdfast_types::Fault;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, DigitallySignedStruct, ServerConfig, ServerConnection, SignatureScheme, version,
};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_rustls::TlsConnector;

use super::net::TlsNet;
use super::{CertificateInfo, Tls, settings};

/// The time that a server has to show its certificates.
const FIRST_CONTACT: Duration = Duration::from_secs(5);

impl Tls {
    /// Whether the process has certificates from a directory.
    #[must_use]
    pub fn has_certs_dir(&self) -> bool {
        self.0.options.certs_dir.is_some()
    }

    /// Returns the configuration for one handshake of a server, and the certificate that it shows.
    /// `protocol` is the ALPN name. A client's [`Tls`] returns `None`.
    #[must_use]
    pub fn server_config(
        &self,
        protocol: &[u8],
    ) -> Option<(ServerConfig, CertificateDer<'static>)> {
        let (settings, _) = self.settings();
        let mut config = ServerConfig::clone(settings.server.as_ref()?);
        config.alpn_protocols = vec![protocol.to_vec()];
        Some((config, settings.server_certificate.clone()?))
    }

    /// Returns a network whose listeners serve HTTP/1.1, with and without TLS.
    #[must_use]
    pub fn http_net(&self) -> Arc<dyn Net> {
        Arc::new(TlsNet::serving(self.clone(), b"http/1.1"))
    }
}

/// Returns what a client proved in a completed handshake.
#[must_use]
pub fn client_identity(connection: &ServerConnection) -> Identity {
    settings::identity(connection.peer_certificates().and_then(<[_]>::first))
}

/// Returns the authority that a server presents, in PEM format, with its description. Nothing about
/// it is verified: the caller must compare its fingerprint before trusting it.
///
/// # Errors
/// The server cannot be reached, does not support TLS, or presents no authority.
pub async fn presented_authority(
    env: &Env,
    address: &str,
) -> Result<(String, CertificateInfo), Fault> {
    let recorder = Arc::new(ChainRecorder::default());
    let handshake = async {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(recorder.clone())
            .with_no_client_auth();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let socket = env.net.connect_within(address, FIRST_CONTACT).await?.socket;
        let connecting = TlsConnector::from(Arc::new(config)).connect(name, socket);
        tokio::time::timeout(FIRST_CONTACT, connecting).await??;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
    };
    if let (Err(error), None) = (handshake.await, recorder.0.get()) {
        let message = format!("cannot reach coordinator {address} over TLS: {error}");
        return Err(Fault::unavailable(message).hint("check the address"));
    }
    let last = recorder.0.get().and_then(|chain| chain.last());
    let described = last.and_then(|der| Some((pem(der), CertificateInfo::of(der)?)));
    described
        .filter(|(_, info)| info.is_authority)
        .ok_or_else(|| {
            let message =
                format!("coordinator {address} does not present its certificate authority");
            Fault::invalid(message).hint("give the cluster's ca.crt with --ca-file")
        })
}

fn pem(der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    let body = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

/// Records the issuers that a server presents, and trusts nobody.
#[derive(Debug, Default)]
struct ChainRecorder(OnceLock<Vec<Vec<u8>>>);

/// Ends the handshake with the alert `access_denied`, which servers do not log as a failure.
fn untrusted<T>() -> Result<T, rustls::Error> {
    Err(rustls::CertificateError::ApplicationVerificationFailure.into())
}

impl ServerCertVerifier for ChainRecorder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        (self.0).get_or_init(|| issuers.iter().map(|der| der.to_vec()).collect());
        untrusted()
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        untrusted()
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        untrusted()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
