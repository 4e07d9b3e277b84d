//! The rustls configuration: whom to trust, and which certificate to show.

use holdfast_env::{Clock, Env, Identity};
use holdfast_types::Fault;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    version,
};
use std::sync::Arc;
use std::time::Duration;
use x509_parser::parse_x509_certificate;

use super::authority::{Authority, NODE_HOST};
use super::files::{CertificateBytes, KeyFiles};
use super::pem_file::{PemFile, unusable};
use super::{NODE_USER, TlsOptions};
use crate::ClusterKey;

/// HTTP/2, as ALPN names it. gRPC clients insist on it.
const PROTOCOL: &[u8] = b"h2";

/// The configuration of new connections.
pub(super) struct ConnectionSettings {
    pub(super) client: Arc<ClientConfig>,
    /// `None` for a client, which has no certificate to serve with.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// The certificate that `server` shows to other programs.
    pub(super) server_certificate: Option<CertificateDer<'static>>,
    /// Whether servers may have a certificate from an authority in a file.
    pub(super) trusts_files: bool,
    authorities: Vec<TrustAnchor<'static>>,
}

impl ConnectionSettings {
    pub(super) fn new(
        env: &Env,
        options: &TlsOptions,
        files: &CertificateBytes,
    ) -> Result<Self, Fault> {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        // The fastest suite comes first: all rows of `mvcc` members pass through it.
        let is_fastest = |suite: CipherSuite| suite == CipherSuite::TLS13_AES_128_GCM_SHA256;
        (provider.cipher_suites).sort_by_key(|suite| !is_fastest(suite.suite()));
        let provider = Arc::new(provider);
        let time = Arc::new(EnvTime(Arc::clone(&env.clock)));
        let mut of_key = RootCertStore::empty();
        let mut derived = None;
        for key in options.key.iter().flat_map(ClusterKey::trusted) {
            let authority = Authority::of(&key)?;
            // The current key comes first.
            if derived.is_none() {
                let (chain, key) = authority.issue(env, &options.hosts)?;
                let certified = CertifiedKey::from_der(chain, key, &provider).map_err(invalid)?;
                derived = Some(Arc::new(certified));
            }
            of_key.add(authority.certificate).map_err(invalid)?;
        }
        let servers = with_authorities(of_key.clone(), &files.server_authorities)?;
        let clients = with_authorities(of_key, files.client_authorities.as_slice())?;
        let authorities = [&servers.roots[..], &clients.roots[..]].concat();
        if let Some(files) = &files.client
            && options.user.is_none()
        {
            check_is_node(&files.certificate)?;
        }
        let choice = |files: &Option<KeyFiles>| {
            let own = files.as_ref().map(|files| files.certified(&provider));
            Ok::<_, Fault>(Arc::new(CertificateChoice {
                own: own.transpose()?.map(Arc::new),
                derived: derived.clone(),
            }))
        };

        let verifier =
            WebPkiServerVerifier::builder_with_provider(servers.into(), provider.clone());
        let verifier = HostOrNode(verifier.build().map_err(invalid)?);
        let mut client = ClientConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(choice(&files.client)?);
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        // A resumed session would skip the check against the authorities that are trusted now.
        client.resumption = Resumption::disabled();

        let shown = choice(&files.server)?.choose(false);
        let server = if clients.is_empty() {
            None
        } else {
            Some(server(
                provider.clone(),
                time,
                clients,
                choice(&files.server)?,
            )?)
        };
        Ok(Self {
            client: Arc::new(client),
            server,
            server_certificate: shown.and_then(|shown| shown.cert.first().cloned()),
            trusts_files: !files.server_authorities.is_empty(),
            authorities,
        })
    }

    pub(super) fn trusts_all_of(&self, other: &Self) -> bool {
        (other.authorities.iter()).all(|authority| self.authorities.contains(authority))
    }
}

fn server(
    provider: Arc<CryptoProvider>,
    time: Arc<EnvTime>,
    clients: RootCertStore,
    choice: Arc<CertificateChoice>,
) -> Result<Arc<ServerConfig>, Fault> {
    // A client without a certificate may still show a password or a token.
    let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone())
        .allow_unauthenticated();
    let mut server = ServerConfig::builder_with_details(provider, time)
        .with_protocol_versions(&[&version::TLS13])
        .map_err(invalid)?
        .with_client_cert_verifier(verifier.build().map_err(invalid)?)
        .with_cert_resolver(choice);
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}

fn with_authorities(mut store: RootCertStore, files: &[PemFile]) -> Result<RootCertStore, Fault> {
    for file in files {
        for certificate in file.certificates()? {
            let added = store.add(certificate);
            added.map_err(|error| unusable(&file.path, error))?;
        }
    }
    Ok(store)
}

fn check_is_node(file: &PemFile) -> Result<(), Fault> {
    match identity(file.certificates()?.first()) {
        Identity::Node => Ok(()),
        _ => Err(unusable(
            &file.path,
            format_args!("its common name is not {NODE_USER}"),
        )
        .hint("`holdfast cert create-node` makes a certificate for a process")),
    }
}

/// Returns whom a verified client certificate belongs to.
pub(super) fn identity(certificate: Option<&CertificateDer<'_>>) -> Identity {
    let common_name = certificate.and_then(|der| {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let mut names = certificate.subject().iter_common_name();
        let name = names.next()?.as_str().ok()?.to_owned();
        // Authorities and readers could disagree on which of several names counts.
        names.next().is_none().then_some(name)
    });
    match common_name {
        Some(name) if name == NODE_USER => Identity::Node,
        Some(name) => Identity::User(name),
        None => Identity::Anonymous,
    }
}

fn invalid(error: impl std::fmt::Display) -> Fault {
    let message = format!("cannot set up TLS: {error}");
    Fault::invalid(message)
}

/// Shows the certificate from a file, unless the peer knows only the cluster key. So the processes
/// of a cluster can change to their own certificates one by one.
#[derive(Debug)]
struct CertificateChoice {
    own: Option<Arc<CertifiedKey>>,
    derived: Option<Arc<CertifiedKey>>,
}

impl CertificateChoice {
    fn choose(&self, prefers_derived: bool) -> Option<Arc<CertifiedKey>> {
        let own = self.own.clone();
        let derived = self.derived.clone();
        if prefers_derived {
            derived.or(own)
        } else {
            own.or(derived)
        }
    }
}

impl ResolvesServerCert for CertificateChoice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.server_name() == Some(NODE_HOST))
    }
}

impl ResolvesClientCert for CertificateChoice {
    fn resolve(&self, trusted: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_trusted = |certificate: &CertificateDer<'_>| {
            let parsed = parse_x509_certificate(certificate);
            parsed.is_ok_and(|(_, parsed)| trusted.contains(&parsed.issuer().as_raw()))
        };
        let mut own_chain = self.own.iter().flat_map(|own| &own.cert);
        self.choose(!own_chain.any(is_trusted))
    }

    fn has_certs(&self) -> bool {
        self.own.is_some() || self.derived.is_some()
    }
}

/// The standard verification, which also accepts a certificate for [`NODE_HOST`] at any address.
#[derive(Debug)]
struct HostOrNode(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for HostOrNode {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify =
            |name| (self.0).verify_server_cert(certificate, intermediates, name, ocsp, now);
        let node = ServerName::try_from(NODE_HOST).expect("a valid host name");
        verify(host).or_else(|error| verify(&node).map_err(|_| error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        (self.0).verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        (self.0).verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Gives rustls the time of the environment.
#[derive(Debug)]
struct EnvTime(Arc<dyn Clock>);

impl TimeProvider for EnvTime {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_millis(self.0.now().as_millis());
        Some(UnixTime::since_unix_epoch(now))
    }
}
