use holdfast_postgres::schema::{DumpTool, try_connection};
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::replication::ReplicationSession;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Options, Server};
use holdfast_types::{ErrorCode, Fault};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::server::env;

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "test authority");
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate and its key.
    fn issue(&self, names: &[&str], common_name: &str) -> (String, String) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("parameters");
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }
}

pub(crate) async fn both(text: &str) -> Result<bool, Fault> {
    let dsn: Dsn = text.parse()?;
    let session = Session::connect(&env(), &dsn, Purpose::Control).await?;
    ReplicationSession::connect(&env(), &dsn)
        .await?
        .identify()
        .await?;
    let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    Ok(session.query_one(sql, &[]).await?.get(0))
}

fn escape(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

#[tokio::test]
async fn every_mode_means_what_it_means_to_libpq() {
    let authority = Authority::new();
    let stranger = Authority::new();
    let (certificate, key) = authority.issue(&["localhost"], "db");
    let hba = "local all all trust
               hostssl all scram 127.0.0.1/32 scram-sha-256
               hostssl all alice 127.0.0.1/32 cert
               hostssl all ssl 127.0.0.1/32 trust
               host all postgres 127.0.0.1/32 trust";
    let options = Options::default()
        .set("ssl", "on")
        .set("ssl_ca_file", "root.crt")
        .hba(hba)
        .file("root.crt", authority.pem())
        .file("server.crt", certificate.as_str())
        .file("server.key", key);
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE ROLE scram LOGIN REPLICATION PASSWORD 'pw'; CREATE ROLE alice LOGIN REPLICATION; CREATE ROLE ssl LOGIN REPLICATION",
    );
    let port = server.port();
    let root = server.directory().join("root.pem");
    let root = root.to_str().expect("a plain path");
    env()
        .disk
        .write_atomically(root, authority.pem().as_bytes())
        .expect("a file");
    let at = |role: &str, host: &str, rest: &str| {
        format!("postgres://{role}@{host}:{port}/postgres?{rest}")
    };

    assert!(
        !both(&at("postgres", "127.0.0.1", "sslmode=disable"))
            .await
            .expect("plain")
    );
    assert!(
        both(&at("postgres", "127.0.0.1", "sslmode=prefer"))
            .await
            .expect("encrypted")
    );
    assert!(
        both(&at("ssl", "127.0.0.1", "sslmode=require"))
            .await
            .expect("encrypted")
    );
    let fault = both(&at("ssl", "127.0.0.1", "sslmode=disable"))
        .await
        .expect_err("the server insists");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");

    // The chain is valid, but 127.0.0.1 is not among the certificate's names.
    assert!(
        both(&at(
            "ssl",
            "127.0.0.1",
            &format!("sslmode=verify-ca&sslrootcert={root}")
        ))
        .await
        .expect("trusted")
    );
    let wrong_name = format!("sslmode=verify-full&sslrootcert={root}");
    let fault = both(&at("ssl", "127.0.0.1", &wrong_name))
        .await
        .expect_err("another name");
    assert!(fault.message.contains("not trusted"), "{fault}");
    assert!(
        both(&at("ssl", "localhost", &wrong_name))
            .await
            .expect("the name is right")
    );
    // Connect by address, and verify by name.
    let by_address = format!("{wrong_name}&hostaddr=127.0.0.1");
    assert!(
        both(&at("ssl", "localhost", &by_address))
            .await
            .expect("the name is right")
    );
    both(&at("ssl", "127.0.0.1", &by_address))
        .await
        .expect_err("another name");

    // Try an authority that did not sign the certificate, then trust the certificate itself.
    let strange = format!("sslmode=verify-ca&sslrootcert={}", escape(&stranger.pem()));
    let fault = both(&at("ssl", "localhost", &strange))
        .await
        .expect_err("a stranger's");
    assert!(fault.message.contains("not trusted"), "{fault}");
    let require = strange.replace("verify-ca", "require");
    both(&at("ssl", "localhost", &require))
        .await
        .expect_err("authorities that are named are asked");
    let pinned = format!("sslmode=verify-full&sslrootcert={}", escape(&certificate));
    both(&at("ssl", "localhost", &pinned))
        .await
        .expect_err("libpq wants the root");
    both(&at("ssl", "localhost", "sslmode=verify-full"))
        .await
        .expect_err("no public authority signed it");
    both(&at(
        "ssl",
        "localhost",
        "sslmode=verify-full&sslrootcert=/nowhere",
    ))
    .await
    .expect_err("no file");

    // Channel binding.
    let bound = at(
        "scram:pw",
        "127.0.0.1",
        "sslmode=require&channel_binding=require",
    );
    assert!(both(&bound).await.expect("bound"));
    both(&at(
        "ssl",
        "127.0.0.1",
        "sslmode=require&channel_binding=require",
    ))
    .await
    .expect_err("trust binds nothing");

    // Client certificates.
    let (certificate, key) = authority.issue(&[], "alice");
    let certificate = escape(&certificate);
    let key = escape(&key);
    let with = format!("sslmode=require&sslcert={certificate}&sslkey={key}");
    assert!(
        both(&at("alice", "127.0.0.1", &with))
            .await
            .expect("her certificate")
    );
    both(&at("alice", "127.0.0.1", "sslmode=require"))
        .await
        .expect_err("no certificate");
    let (certificate, key) = stranger.issue(&[], "alice");
    let with = format!(
        "sslmode=require&sslcert={}&sslkey={}",
        escape(&certificate),
        escape(&key)
    );
    both(&at("alice", "127.0.0.1", &with))
        .await
        .expect_err("a stranger's certificate");
}

#[tokio::test]
async fn tls_that_is_required_and_not_offered_is_an_error() {
    let server = Server::of_test();
    let dsn = format!("{}?sslmode=require", server.dsn("postgres"));
    let fault = both(&dsn).await.expect_err("the server has no TLS");
    assert!(fault.message.contains("does not offer TLS"), "{fault}");
    let dsn = format!("{}?sslmode=prefer", server.dsn("postgres"));
    assert!(!both(&dsn).await.expect("plain"));
}

#[tokio::test]
async fn no_session_and_no_pg_dump_uses_a_method_that_require_auth_forbids() {
    let (certificate, key) = Authority::new().issue(&["localhost"], "db");
    let hba = |method: &str| {
        format!(
            "local all all trust\nhost all app 127.0.0.1/32 {method}\nhost all postgres 127.0.0.1/32 trust\n"
        )
    };
    let options = Options::default()
        .set("ssl", "on")
        .set("log_connections", "on")
        .hba(&hba("scram-sha-256"))
        .file("server.crt", certificate)
        .file("server.key", key);
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE ROLE app LOGIN REPLICATION PASSWORD 'pw'",
    );
    let at = |role: &str, methods: &str| {
        format!(
            "{}?password=pw&require_auth={methods}",
            server.dsn_as(role, "postgres")
        )
    };
    for (role, methods, is_allowed) in [
        ("app", "md5,scram-sha-256", true),
        ("app", "!password,!md5", true),
        ("app", "!scram-sha-256", false),
        ("app", "!md5,scram-sha-256", false),
        ("app", "scram", false),
        ("postgres", "none", true),
        ("postgres", "scram-sha-256", false),
    ] {
        assert_eq!(
            both(&at(role, methods)).await.is_ok(),
            is_allowed,
            "{role} {methods}"
        );
    }
    let dsn: Dsn = at("app", "scram-sha-256").parse().expect("an address");
    let major = server.psql(
        "postgres",
        "SELECT current_setting('server_version_num')::int / 10000",
    );
    let tool = DumpTool::find(&env(), major.parse().expect("a number"), None).await;
    let tool = tool.expect("pg_dump");
    let prepared = tool.prepare_login(&env(), &dsn).await.expect("a login");
    try_connection(&tool, &prepared).await.expect("SCRAM");

    server.put_file("pg_hba.conf", hba("password").as_bytes());
    server.stop();
    server.launch();
    try_connection(&tool, &prepared).await.expect_err("pg_dump");
    let session = Session::connect(&env(), &dsn, Purpose::Control).await.err();
    let sender = ReplicationSession::connect(&env(), &dsn).await.err();
    for refusal in [session, sender] {
        let fault = refusal.expect("a refusal");
        assert_eq!(fault.code, ErrorCode::FailedPrecondition);
        assert!(fault.message.contains("in clear"), "{fault}");
    }
    assert!(!server.log().contains("method=password"));
}
