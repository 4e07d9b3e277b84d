//! Handshakes over real loopback sockets.

use holdfast_env::{Clock, Connection, Env, Identity, Net};
use holdfast_env_testing::MemoryDisk;
use holdfast_types::{ErrorCode, Fault, Timestamp};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::errors::{is_first_contact, tls_error};
use super::{Tls, TlsOptions, presented_authority};
use crate::{ClusterKey, authority_of};

const HOUR: i64 = 3_600_000;
/// Like an HTTP/2 server's first frame, it cannot be taken for TLS.
const GREETING: &[u8; 6] = b"\0hello";

fn key(byte: u8) -> ClusterKey {
    ClusterKey::from_bytes(&[byte; 32])
}

fn strict(tls: &Tls) -> Arc<dyn Net> {
    tls.net()
}

/// Connects a client to a server. Returns the client's result and the server's connection.
async fn meet(client: &dyn Net, server: &dyn Net) -> Result<(Connection, Connection), Fault> {
    let mut listener = server.listen("127.0.0.1:0").await.expect("a port");
    let address = listener.local_address();
    let serving = async {
        // Failed connections stay open, so that the client reads the answer and not a reset.
        let mut failed = Vec::new();
        loop {
            let mut served = listener.accept().await.expect("a connection");
            let greeted = served.socket.write_all(GREETING).await;
            if greeted.is_ok() && served.socket.read_u8().await.is_ok_and(|byte| byte == b'P') {
                return served;
            }
            failed.push(served);
        }
    };
    let connecting = async {
        let mut connection = client.connect(&address).await?;
        connection.socket.write_all(b"P").await?;
        let mut greeting = [0; 6];
        connection.socket.read_exact(&mut greeting).await?;
        assert_eq!(&greeting, GREETING);
        Ok::<_, io::Error>(connection)
    };
    let both = tokio::try_join!(connecting, async { Ok(serving.await) });
    both.map_err(|error| error.downcast::<Fault>().expect("an explained error"))
}

async fn identity_of(client: &Tls, server: &Tls) -> Result<Identity, Fault> {
    let (_, served) = meet(&*strict(client), &*strict(server)).await?;
    Ok(served.identity.get().clone())
}

#[tokio::test]
async fn the_cluster_key_alone_proves_membership() {
    let env = Env::system();
    let [client, server, stranger] = [1, 1, 2].map(|byte| Tls::of_key(&env, &key(byte)));
    assert_eq!(identity_of(&client, &server).await, Ok(Identity::Node));
    for (from, to) in [(&stranger, &server), (&client, &stranger)] {
        let fault = identity_of(from, to).await.expect_err("another key");
        assert_eq!(fault.code, ErrorCode::WrongCluster, "{fault}");
    }
}

#[tokio::test]
async fn a_client_with_an_outdated_authority_is_told_to_get_the_new_one() {
    let env = Env::system();
    let options = TlsOptions {
        ca_pem: Some(authority_of(&key(1)).expect("an authority").0),
        ..TlsOptions::default()
    };
    let client = Tls::start(&env, options).await.expect("a client");
    let result = identity_of(&client, &Tls::of_key(&env, &key(2))).await;
    let hint = result.expect_err("another authority").hint.expect("a hint");
    assert!(hint.contains("--ca-file"), "{hint}");
}

#[tokio::test]
async fn fetching_the_authority_is_not_taken_for_another_cluster() {
    let env = Env::system();
    let net = strict(&Tls::of_key(&env, &key(1)));
    let mut listener = net.listen("127.0.0.1:0").await.expect("a port");
    let address = listener.local_address();
    let serving = async {
        let mut served = listener.accept().await.expect("a connection");
        served.socket.read_u8().await.expect_err("no handshake")
    };
    let (presented, error) = tokio::join!(presented_authority(&env, &address), serving);
    assert!(presented.expect("an authority").1.is_authority);
    assert!(tls_error(&error).is_some_and(is_first_contact), "{error}");
}

#[tokio::test]
async fn only_keyless_members_are_reached_without_tls() {
    let env = Env::system();
    let tls = Tls::of_key(&env, &key(1));
    let (_, served) = meet(&*env.net, &*strict(&tls)).await.expect("accepted");
    assert_eq!(served.identity.get(), &Identity::Plaintext);

    let lenient = tls.net_with_keyless_members();
    meet(&*lenient, &*env.net).await.expect("a keyless member");
    let fault = meet(&*tls.net(), &*env.net).await.expect_err("no fallback");
    assert!(fault.message.contains("does not support TLS"), "{fault}");
}

#[tokio::test]
async fn a_silent_client_holds_nobody_up_and_is_dropped() {
    let env = Env::system();
    let net = strict(&Tls::of_key(&env, &key(1)));
    let mut listener = net.listen("127.0.0.1:0").await.expect("a port");
    let mut silent = env
        .net
        .connect(&listener.local_address())
        .await
        .expect("connected");
    silent.socket.write_all(&[0x16, 3]).await.expect("written");
    let mut served = listener
        .accept()
        .await
        .expect("accepted before the handshake");
    tokio::time::pause();
    let error = served.socket.read_u8().await.expect_err("no handshake");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

/// The system's clock, off by a number of milliseconds.
#[derive(Debug)]
struct WrongClock(Arc<dyn Clock>, AtomicI64);

impl Clock for WrongClock {
    fn now(&self) -> Timestamp {
        let now = self.0.now().as_millis();
        Timestamp::from_millis(now.saturating_add_signed(self.1.load(Ordering::Relaxed)))
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test]
async fn clocks_may_differ_by_hours_and_certificates_follow_the_clock() {
    let mut env = Env::system();
    let client = Tls::of_key(&env, &key(1));
    let clock = Arc::new(WrongClock(env.clock, AtomicI64::new(0)));
    env.clock = clock.clone();
    let server = Tls::of_key(&env, &key(1));
    for (hours, error) in [
        (48, Some("not valid yet")),
        (20, None),
        (-48, Some("expired")),
        (0, None),
    ] {
        clock.1.store(hours * HOUR, Ordering::Relaxed);
        match (identity_of(&client, &server).await, error) {
            (Ok(Identity::Node), None) => {}
            (Err(fault), Some(error)) if fault.message.contains(error) => {}
            (other, _) => panic!("{hours} hours: {other:?}"),
        }
    }
}

/// An operator's own authority, which writes files to a disk in memory.
struct OwnAuthority {
    env: Env,
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl OwnAuthority {
    fn new(env: &Env, name: &str) -> Self {
        let pair = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&pair).expect("signed").pem();
        let issuer = Issuer::new(params, pair);
        let env = env.clone();
        Self { env, issuer, pem }
    }

    /// Writes `ca.crt`, and a certificate as a Windows editor would save it.
    fn write(&self, directory: &str, file: &str, common_name: &str, host: &str) {
        let pair = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new([host.to_owned()]).expect("a host");
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        let issued = params.signed_by(&pair, &self.issuer).expect("signed");
        let saved = format!("\u{feff}{}", issued.pem().replace('\n', "\r\n"));
        self.env.disk.create_dir_all(directory).expect("made");
        for (name, text) in [
            ("ca.crt".to_owned(), &self.pem),
            (format!("{file}.crt"), &saved),
            (format!("{file}.key"), &pair.serialize_pem()),
        ] {
            let path = format!("{directory}/{name}");
            let written = self.env.disk.write_atomically(&path, text.as_bytes());
            written.expect("written");
        }
    }
}

fn env_with_files() -> Env {
    Env {
        disk: Arc::new(MemoryDisk::new()),
        ..Env::system()
    }
}

async fn from_files(env: &Env, directory: &str, user: Option<&str>) -> Result<Tls, Fault> {
    let options = TlsOptions {
        key: user.is_none().then(|| key(1)),
        certs_dir: Some(directory.to_owned()),
        user: user.map(str::to_owned),
        ..TlsOptions::default()
    };
    Tls::start(env, options).await
}

#[tokio::test]
async fn own_certificates_work_beside_the_cluster_key() {
    let env = env_with_files();
    let authority = OwnAuthority::new(&env, "ours");
    authority.write("certs", "node", "node", "127.0.0.1");
    authority.write("certs", "client.ada", "ada", "ada");
    authority.write("elsewhere", "node", "node", "db.example");
    let node = from_files(&env, "certs", None).await.expect("a node");
    let by_key = Tls::of_key(&env, &key(1));
    for (from, to) in [(&node, &node), (&node, &by_key), (&by_key, &node)] {
        assert_eq!(identity_of(from, to).await, Ok(Identity::Node));
    }
    let ada = from_files(&env, "certs", Some("ada"))
        .await
        .expect("a user");
    assert_eq!(
        identity_of(&ada, &node).await,
        Ok(Identity::User("ada".into()))
    );
    let bob = from_files(&env, "certs", Some("bob"))
        .await
        .expect("a user");
    assert_eq!(identity_of(&bob, &node).await, Ok(Identity::Anonymous));

    let elsewhere = from_files(&env, "elsewhere", None).await.expect("a node");
    let fault = identity_of(&ada, &elsewhere)
        .await
        .expect_err("another host");
    assert!(fault.message.contains("for other hosts"), "{fault}");

    // This client trusts the server, but has made its own certificate.
    OwnAuthority::new(&env, "theirs").write("forged", "client.node", "node", "node");
    let trusted = env
        .disk
        .write_atomically("forged/ca.crt", authority.pem.as_bytes());
    trusted.expect("written");
    let forged = from_files(&env, "forged", Some("node"))
        .await
        .expect("a client");
    let fault = identity_of(&forged, &node).await.expect_err("not trusted");
    assert!(fault.message.contains("does not trust"), "{fault}");
}

#[tokio::test]
async fn a_replaced_authority_ends_its_connections() {
    let env = env_with_files();
    let first = OwnAuthority::new(&env, "first");
    first.write("certs", "node", "node", "127.0.0.1");
    first.write("ada", "client.ada", "ada", "ada");
    let node = from_files(&env, "certs", None).await.expect("a node");
    let ada = from_files(&env, "ada", Some("ada")).await.expect("a user");
    let (_client, mut served) = meet(&*strict(&ada), &*strict(&node))
        .await
        .expect("trusted");

    first.write("certs", "node", "node", "127.0.0.1");
    node.0.reload().await.expect("a renewed certificate");
    served.socket.write_all(b"x").await.expect("still open");

    env.disk
        .write_atomically("certs/node.key", b"half")
        .expect("written");
    let fault = node.0.reload().await.expect_err("a damaged key");
    assert!(fault.message.contains("certs/node.key"), "{fault}");
    identity_of(&ada, &node)
        .await
        .expect("the previous certificate");

    OwnAuthority::new(&env, "second").write("certs", "node", "node", "127.0.0.1");
    node.0.reload().await.expect("another authority");
    served.socket.write_all(b"x").await.expect_err("closed");
    identity_of(&ada, &node).await.expect_err("not trusted");
}

#[tokio::test]
async fn unusable_files_are_named() {
    let env = env_with_files();
    let fault = from_files(&env, "none", None).await.expect_err("no files");
    assert!(fault.message.contains("none/ca.crt"), "{fault}");

    let authority = OwnAuthority::new(&env, "ours");
    authority.write("certs", "node", "db1", "127.0.0.1");
    let fault = from_files(&env, "certs", None).await.expect_err("a user's");
    assert!(fault.message.contains("common name is not node"), "{fault}");

    authority.write("certs", "node", "node", "127.0.0.1");
    let other = KeyPair::generate().expect("a key").serialize_pem();
    env.disk
        .write_atomically("certs/node.key", other.as_bytes())
        .expect("written");
    let fault = from_files(&env, "certs", None)
        .await
        .expect_err("another key");
    assert!(
        fault.message.contains("not the key of certs/node.crt"),
        "{fault}"
    );
}

#[test]
fn no_two_certificates_of_an_authority_share_a_serial_number() {
    let serial = || {
        let (pem, _) = authority_of(&key(1)).expect("an authority");
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).expect("PEM");
        pem.parse_x509()
            .expect("a certificate")
            .raw_serial()
            .to_vec()
    };
    assert_ne!(serial(), serial());
}
