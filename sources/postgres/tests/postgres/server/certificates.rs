//! Our sessions, `pg_dump` as we start it, and `psql` must agree about every server certificate.
#![expect(
    clippy::disallowed_methods,
    reason = "the test writes the files of a server and of libpq"
)]

use holdfast_postgres::schema::{DumpTool, try_connection};
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres_testing::{Options, Server};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use std::fs;
use std::process::Command;

use crate::server::env;
use crate::server::tls::both;

const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";

/// A certificate with its key.
struct Identity {
    params: CertificateParams,
    key: KeyPair,
    pem: String,
}

type Change = fn(&mut CertificateParams);

/// Makes a certificate of version 3. It is self-signed if there is no issuer.
fn issue(name: &str, issuer: Option<&Identity>, changes: &[Change]) -> Identity {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    for change in changes {
        change(&mut params);
    }
    let key = KeyPair::generate().expect("a key");
    let certificate = match issuer {
        None => params.self_signed(&key),
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
    };
    let pem = certificate.expect("a certificate").pem();
    Identity { params, key, pem }
}

/// Makes a certificate without extensions, as PostgreSQL's manual does. OpenSSL before 3.2 gives it
/// version 1.
fn issue_plain(name: &str, issuer: Option<&Identity>) -> Identity {
    let mut identity = issue(name, None, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).expect(name);
    let request = identity.params.serialize_request(&identity.key);
    write("request", &request.expect("a request").pem().expect("PEM"));
    write("key", &issuer.unwrap_or(&identity).key.serialize_pem());
    let mut openssl = Command::new("openssl");
    openssl.current_dir(directory.path());
    openssl.args(["x509", "-req", "-in", "request", "-days", "9"]);
    match issuer {
        None => openssl.args(["-signkey", "key"]),
        Some(issuer) => {
            write("issuer", &issuer.pem);
            openssl.args(["-CA", "issuer", "-CAkey", "key", "-CAcreateserial"])
        }
    };
    let output = openssl.output().expect("openssl starts");
    assert!(output.status.success(), "{output:?}");
    identity.pem = String::from_utf8(output.stdout).expect("PEM");
    identity
}

const CA: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const LAST_CA: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
const NO_CA: Change = |params| params.is_ca = IsCa::ExplicitNoCa;
const EXPIRED: Change = |params| params.not_after = date_time_ymd(2001, 1, 1);
const FUTURE: Change = |params| params.not_before = date_time_ymd(3001, 1, 1);
const NO_SIGNING: Change = |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
const CLIENT: Change =
    |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
const LOCALHOST: Change = |params| add_name(params, "localhost");
const LOOPBACK: Change = |params| add_name(params, "127.0.0.1");
const WILDCARD: Change = |params| add_name(params, "*.db.example");
const CONSTRAINED: Change = |params| {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("db.example".to_owned())],
        excluded_subtrees: Vec::new(),
    });
};

fn add_name(params: &mut CertificateParams, name: &str) {
    let named = CertificateParams::new([name.to_owned()]).expect(name);
    params.subject_alt_names.extend(named.subject_alt_names);
}

fn bundle(identities: &[&Identity]) -> String {
    identities
        .iter()
        .map(|identity| identity.pem.as_str())
        .collect()
}

/// A server whose certificate can be changed. The role `secure` needs TLS, and `postgres` does not.
struct TlsServer(Server);

impl TlsServer {
    fn start() -> Self {
        let first = issue("first", None, &[]);
        let options = Options::default()
            .set("ssl", "on")
            .hba("local all all trust\nhostssl all all 127.0.0.1/32 trust\nhost all postgres 127.0.0.1/32 trust")
            .file("server.crt", first.pem)
            .file("server.key", first.key.serialize_pem());
        let server = Server::start_alike(options);
        server.psql("postgres", "CREATE ROLE secure LOGIN SUPERUSER");
        Self(server)
    }

    /// Makes the server send `chain`, and the clients trust `roots`.
    fn present(&self, chain: &[&Identity], roots: &[&Identity]) -> &Self {
        let data = self.0.data();
        self.0.stop();
        fs::write(data.join("server.crt"), bundle(chain)).expect("the chain");
        fs::write(data.join("server.key"), chain[0].key.serialize_pem()).expect("the key");
        fs::write(self.0.directory().join("roots.pem"), bundle(roots)).expect("the roots");
        self.0.launch();
        self
    }

    /// Returns whether the connection is encrypted, or `None` if it fails. Panics if the clients
    /// disagree.
    async fn connect(&self, role: &str, host: &str, mode: &str) -> Option<bool> {
        let port = self.0.port();
        let directory = self.0.directory().display();
        let text = format!(
            "postgres://{role}@{host}:{port}/postgres?hostaddr=127.0.0.1&sslmode={mode}\
             &sslrootcert={directory}/roots.pem"
        );
        let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        let mut psql = Command::new(format!("{PROGRAMS}/psql"));
        let psql = psql.args(["-XAtc", sql, &text]).output().expect("psql");
        let expected = psql.status.success().then(|| psql.stdout == b"t\n");
        let ours = both(&text).await;
        assert_eq!(ours.clone().ok(), expected, "{text}: {ours:?}, {psql:?}");
        let tool = DumpTool::find(&env(), 15, Some(PROGRAMS)).await;
        let dsn: Dsn = text.parse().expect("a connection string");
        let dump = try_connection(&tool.expect("pg_dump"), &dsn).await;
        assert_eq!(dump.is_ok(), expected.is_some(), "{text}: {dump:?}");
        expected
    }

    async fn trusts(&self, host: &str) -> bool {
        self.connect("secure", host, "verify-full").await.is_some()
    }
}

#[tokio::test]
#[ignore = "long"]
async fn chains_are_verified_as_libpq_does() {
    let server = TlsServer::start();
    let leaf = |issuer: &Identity| issue("server", Some(issuer), &[LOCALHOST]);
    let plain = |issuer: &Identity| issue_plain("localhost", Some(issuer));
    let check = async |what: &str, chain: &[&Identity], roots: &[&Identity], expected: bool| {
        println!("{what}");
        let trusted = server.present(chain, roots).trusts("localhost").await;
        assert_eq!(trusted, expected, "{what}");
    };
    let root = issue("root", None, &[CA]);
    for (what, change, expected) in [
        ("no authority", NO_CA, true),
        ("marked as an authority", CA, true),
        ("expired", EXPIRED, false),
        ("not yet valid", FUTURE, false),
        ("only for clients", CLIENT, false),
    ] {
        let signed = issue("server", Some(&root), &[LOCALHOST, change]);
        check(what, &[&signed], &[&root], expected).await;
        let own = issue("server", None, &[LOCALHOST, change]);
        check(&format!("self-signed, {what}"), &[&own], &[&own], expected).await;
    }
    for (what, changes, expected) in [
        ("an issuer", &[CA][..], true),
        ("an expired issuer", &[CA, EXPIRED], false),
        ("an issuer that is no authority", &[NO_CA], false),
        ("an issuer that may not sign", &[CA, NO_SIGNING], false),
    ] {
        let top = issue("top", None, changes);
        let middle = issue("middle", Some(&root), changes);
        check(what, &[&leaf(&top)], &[&top], expected).await;
        check(what, &[&plain(&middle), &middle], &[&root], expected).await;
    }
    let middle = issue("middle", Some(&root), &[CA]);
    let below = leaf(&middle);
    check("both listed", &[&below], &[&middle, &root], true).await;
    check("no root", &[&below, &middle], &[&middle], false).await;
    check("only the leaf", &[&below, &middle], &[&below], false).await;
    let namesake = issue("root", None, &[CA]);
    check(
        "a namesake",
        &[&plain(&namesake), &namesake],
        &[&root],
        false,
    )
    .await;
    let last = issue("last", None, &[LAST_CA]);
    let extra = issue("extra", Some(&last), &[CA]);
    check("too long", &[&leaf(&extra), &extra], &[&last], false).await;

    let old_root = issue_plain("old root", None);
    // The outcome depends on the version that OpenSSL gave the root, but the clients must agree.
    server.present(&[&plain(&old_root)], &[&old_root]);
    server.trusts("localhost").await;
    let posing = issue_plain("root", Some(&root));
    check(
        "posing as its issuer",
        &[&plain(&posing), &posing],
        &[&root],
        false,
    )
    .await;
}

#[tokio::test]
async fn hosts_are_matched_as_libpq_does() {
    let server = TlsServer::start();
    let root = issue("root", None, &[CA]);
    let constrained = issue("constrained", None, &[CA, CONSTRAINED]);
    let hosts = ["localhost", "127.0.0.1", "A.db.example", "a.b.db.example"];
    for (issuer, name, changes, expected) in [
        (&root, "localhost", &[][..], &["localhost"][..]),
        (&root, "localhost", &[WILDCARD], &["A.db.example"]),
        (&root, "localhost", &[LOOPBACK], &["localhost", "127.0.0.1"]),
        (
            &root,
            "127.0.0.1",
            &[LOCALHOST],
            &["localhost", "127.0.0.1"],
        ),
        (&constrained, "server", &[WILDCARD], &["A.db.example"]),
        (&constrained, "server", &[LOCALHOST], &[]),
    ] {
        server.present(&[&issue(name, Some(issuer), changes)], &[issuer]);
        for host in hosts {
            let trusted = server.trusts(host).await;
            assert_eq!(trusted, expected.contains(&host), "{name}: {host}");
        }
    }
    let outside = issue("other.example", Some(&constrained), &[]);
    server.present(&[&outside], &[&constrained]);
    assert!(!server.trusts("other.example").await);
}

#[tokio::test]
async fn every_mode_uses_the_root_file_as_libpq_does() {
    let server = TlsServer::start();
    let root = issue("root", None, &[CA]);
    let stranger = issue("stranger", None, &[CA]);
    let leaf = issue("server", Some(&root), &[LOCALHOST]);
    for (trusted, expected) in [(&root, Some(true)), (&stranger, None)] {
        server.present(&[&leaf], &[trusted]);
        for mode in ["allow", "prefer", "require", "verify-ca"] {
            let outcome = server.connect("secure", "other.example", mode).await;
            assert_eq!(outcome, expected, "{mode}");
        }
    }
    let fallback = server.connect("postgres", "localhost", "prefer").await;
    assert_eq!(fallback, Some(false));
    fs::remove_file(server.0.directory().join("roots.pem")).expect("the roots");
    for (mode, expected) in [("prefer", Some(true)), ("verify-ca", None)] {
        assert_eq!(server.connect("secure", "localhost", mode).await, expected);
    }
}
