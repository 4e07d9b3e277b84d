//! Tests users, passwords and TLS through `psql`.

use super::node::SqlNode;
use holdfast_test_ports::free_port;
use holdfast_tests::{TestDirectory, run, wait_until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Passwords that must not appear anywhere.
const CANARIES: [&str; 3] = [
    "canary-of-ann-7d1f",
    "canary-of-bob-93ab",
    "canary-of-bob-c042",
];

/// Creates certificate and password files outside the cluster's directory. Of the two authorities,
/// the first signs the server's certificate.
fn create_files() -> TestDirectory {
    let files = TestDirectory::create();
    let put = |name: &str, text: &str| std::fs::write(files.path(name), text).expect("a file");
    let authority = authority("test authority");
    put("ca.pem", &authority.pem());
    put("stranger.pem", &self::authority("stranger").pem());
    let (certificate, key) = issue(&authority);
    put("server.pem", &certificate);
    put("server.key", &key);
    put("password", &format!("{}\n", CANARIES[0]));
    files
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(params, key).expect("a certificate")
}

fn issue(authority: &CertifiedIssuer<'static, KeyPair>) -> (String, String) {
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("parameters");
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, authority).expect("a certificate");
    (certificate.pem(), key.serialize_pem())
}

/// Runs a statement in `psql` as `user`, and returns its results and errors.
fn psql(place: &SqlNode, user: &str, password: &str, how: &str, statement: &str) -> String {
    let port = place.sql_port();
    let at = format!("host=localhost hostaddr=127.0.0.1 port={port} user={user} dbname=bank {how}");
    let output = Command::new("psql")
        .args(["-X", "-w", "-At", "-d", &at, "-c", statement])
        .env("PGCONNECT_TIMEOUT", "20")
        .env("PGPASSWORD", password)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .output()
        .expect("psql starts: run `apt-get install postgresql-15`");
    let said = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&said).trim().to_owned()
}

/// Asserts that no file below a directory contains any of `texts`.
fn nowhere_below(directory: &Path, texts: &[&str]) {
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            nowhere_below(&path, texts);
            continue;
        }
        let bytes = std::fs::read(&path).expect("a file");
        for text in texts {
            let found = bytes
                .windows(text.len())
                .any(|part| part == text.as_bytes());
            assert!(!found, "{text} is in {}", path.display());
        }
    }
}

#[test]
fn users_log_in_over_tls_and_leave_no_password_behind() {
    let files = create_files();
    let address = format!("127.0.0.1:{}", free_port());
    let certificate = files.path("server.pem");
    let key = files.path("server.key");
    let mut place = SqlNode::start(&[
        "--sql-addr",
        &address,
        "--sql-cert",
        &certificate,
        "--sql-key",
        &key,
    ]);
    let full = format!("sslmode=verify-full sslrootcert={}", files.path("ca.pem"));
    let [ann, bob, bob_next] = CANARIES;
    let current = "SELECT current_user";

    let said = psql(&place, "ann", ann, &full, current);
    assert!(said.contains("there are no users yet"), "{said}");
    let added = place.holdfast(&[
        "user",
        "add",
        "ann",
        "--password-file",
        &files.path("password"),
    ]);
    assert_eq!(added.code, 0, "{}", added.stderr);
    let again = place.holdfast(&[
        "user",
        "add",
        "ann",
        "--password-file",
        &files.path("password"),
    ]);
    assert_eq!(again.code, 0, "{}", again.stderr);
    let other = place.holdfast(&["user", "add", "ann", "--no-password"]);
    assert_eq!(other.code, 4, "{}", other.stderr);
    let listed = place.holdfast(&["--json", "user", "list"]);
    assert_eq!(listed.json()["users"][0]["name"], "ann");

    for how in ["", " channel_binding=require", " channel_binding=disable"] {
        let said = psql(&place, "ann", ann, &format!("{full}{how}"), current);
        assert_eq!(said, "ann", "{how}");
    }
    let clear = psql(&place, "ann", ann, "sslmode=disable", current);
    assert_eq!(clear, "ann", "from this machine");
    for (user, password) in [("ann", bob), ("nobody", ann)] {
        let said = psql(&place, user, password, &full, current);
        let expected = format!("password authentication failed for user \"{user}\"");
        assert!(said.contains(&expected), "{said}");
    }
    let stranger = format!(
        "sslmode=verify-full sslrootcert={}",
        files.path("stranger.pem")
    );
    let said = psql(&place, "ann", ann, &stranger, current);
    assert!(said.contains("certificate verify failed"), "{said}");

    let made = psql(
        &place,
        "ann",
        ann,
        &full,
        &format!("CREATE USER bob PASSWORD '{bob}'"),
    );
    assert_eq!(made, "CREATE ROLE");
    assert_eq!(psql(&place, "bob", bob, &full, current), "bob");
    change_password(&place, &full);
    let said = psql(&place, "bob", bob, &full, current);
    assert!(said.contains("password authentication failed"), "{said}");

    place.restart();
    wait_until("bob is served again", || {
        psql(&place, "bob", bob_next, &full, current) == "bob"
    });
    assert_eq!(psql(&place, "ann", ann, &full, current), "ann");
    let users = psql(
        &place,
        "bob",
        bob_next,
        &full,
        "SELECT username FROM [SHOW USERS]",
    );
    assert_eq!(users, "ann\nbob");
    let dropped = psql(&place, "bob", bob_next, &full, "DROP USER ann");
    assert_eq!(dropped, "DROP ROLE");
    let said = psql(&place, "ann", ann, &full, current);
    assert!(said.contains("password authentication failed"), "{said}");

    let seen = [added.stdout, added.stderr, again.stderr, listed.stdout].concat();
    assert!(CANARIES.iter().all(|canary| !seen.contains(canary)));
    let log = place.log();
    assert!(log.contains("refused a caller"), "{log}");
    // Neither passwords nor their verifiers appear in any file.
    nowhere_below(place.directory(), &[ann, bob, bob_next, "SCRAM-SHA-256$"]);
}

/// Changes a password with psql's `\password`, for which the client sends the verifier.
fn change_password(place: &SqlNode, how: &str) {
    let [_, bob, bob_next] = CANARIES;
    let port = place.sql_port();
    let at = format!("host=localhost hostaddr=127.0.0.1 port={port} user=bob dbname=bank {how}");
    // Without a terminal, psql prompts on its standard input.
    let mut psql = Command::new("setsid")
        .args(["--wait", "psql", "-X", "-w", "-d", &at, "-c", "\\password"])
        .env("PGPASSWORD", bob)
        .env("LC_ALL", "C")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("psql starts");
    let mut stdin = psql.stdin.take().expect("a pipe");
    write!(stdin, "{bob_next}\n{bob_next}\n").expect("psql reads");
    drop(stdin);
    let output = psql.wait_with_output().expect("ended");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !said.contains("ERROR"), "{said}");
}

#[test]
fn files_that_cannot_be_used_keep_a_process_from_starting() {
    let files = create_files();
    let certificate = files.path("server.pem");
    let key = files.path("server.key");
    let missing = files.path("missing.pem");
    let stranger = files.path("stranger.pem");
    for (certificate, key, named) in [
        (&missing, &key, &missing),
        (&certificate, &missing, &missing),
        (&key, &key, &key),
        (&certificate, &certificate, &certificate),
        (&stranger, &key, &key),
    ] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let data = directory.path().to_string_lossy().into_owned();
        let output = run(&[
            "start",
            "--single",
            "--data-dir",
            &data,
            "--listen",
            "127.0.0.1:0",
            "--sql-addr",
            "127.0.0.1:0",
            "--sql-cert",
            certificate,
            "--sql-key",
            key,
        ]);
        assert_ne!(output.code, 0, "{}", output.stdout);
        assert!(output.stderr.contains(named.as_str()), "{}", output.stderr);
        assert!(
            !output.stderr.contains("PRIVATE KEY-----\n"),
            "{}",
            output.stderr
        );
    }
}

#[test]
fn passwords_come_from_standard_input_too() {
    let place = SqlNode::start(&["--sql-addr", "127.0.0.1:0"]);
    let added = place.holdfast_with(
        &["user", "add", "ann", "--password-file", "-"],
        "hunter22\n",
    );
    assert_eq!(added.code, 0, "{}", added.stderr);
    let current = "SELECT current_user";
    assert_eq!(psql(&place, "ann", "hunter22", "", current), "ann");
    let empty = place.holdfast_with(&["user", "password", "ann", "--password-file", "-"], "");
    assert_eq!(empty.code, 2, "{}", empty.stderr);
    let changed = place.holdfast_with(
        &["user", "password", "ann", "--password-file", "-"],
        "another one\n",
    );
    assert_eq!(changed.code, 0, "{}", changed.stderr);
    assert_eq!(psql(&place, "ann", "another one", "", current), "ann");
    assert_eq!(place.holdfast(&["user", "remove", "ann"]).code, 0);
    assert_eq!(place.holdfast(&["user", "remove", "ann"]).code, 3);
    let listed = place.holdfast(&["user", "list"]);
    assert!(
        listed.stdout.contains("there are no users"),
        "{}",
        listed.stdout
    );
}
