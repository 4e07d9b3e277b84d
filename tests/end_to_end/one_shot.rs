//! Backups and restores of one PostgreSQL server without any cluster: one command, as a person
//! would type it.

use holdfast_postgres_testing::{Options, Pooler, Server};
use holdfast_tests::{
    Process, SmallDisk, TestDirectory, backup_line, content, find_files, holdfast_binary,
    left_behind, prepare_command, run, server_with_bank,
};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

#[test]
fn back_up_and_restore_with_one_command_each() {
    let (server, bank) = server_with_bank(2);
    server.psql(&bank, "CREATE TABLE numbered (id int PRIMARY KEY, o oid)");
    let place = TestDirectory::create();
    let dsn = server.dsn(&bank);
    let into = place.collection();
    let state = place.path("state");
    let line = backup_line(&dsn, &into, &state, &[]);
    let output = run(&line);
    output.assert_ok();
    assert!(output.stdout.contains("succeeded"), "{}", output.stdout);
    let note = format!("note: database {bank}: public.numbered: columns of type oid");
    assert!(output.stderr.contains(&note), "{}", output.stderr);
    assert_eq!(left_behind(&server, &bank), "", "no chain was asked for");
    assert!(!place.exists("state"), "nothing is left to do");

    let other = Server::start(Options::default());
    let to = other.dsn("postgres");
    let output = run(&["restore", "FROM", &into, "--to", &to]);
    output.assert_ok();
    assert_eq!(content(&other, &bank), content(&server, &bank));
    let output = run(&["restore", "FROM", &into, "--to", &to]);
    assert_eq!(output.code, 1, "it exists: {}", output.stderr);
    assert!(output.stderr.contains(&bank), "{}", output.stderr);
    let name = ["--database", &bank, "--new-db-name", "copy"];
    let output = run(&[&["restore", "FROM", &into, "--to", &to], &name[..]].concat());
    output.assert_ok();
    assert_eq!(content(&other, "copy"), content(&server, &bank));
}

#[test]
#[ignore = "long"]
fn the_same_command_goes_on_where_a_killed_one_stopped() {
    let (server, bank) = server_with_bank(10);
    let place = TestDirectory::create();
    let dsn = server.dsn(&bank);
    let into = place.collection();
    let state = place.path("state");
    let line = backup_line(&dsn, &into, &state, &["--streams", "1"]);
    let words = line.iter().map(ToString::to_string).collect();
    let mut process = Process::start("backup", place.root(), words);
    let data = place.path("backups");
    let begun = std::time::Instant::now();
    while find_files(&data, ".hft").len() < 2 {
        assert!(begun.elapsed() < Duration::from_secs(60), "no part came");
        std::thread::sleep(Duration::from_millis(5));
    }
    process.kill();
    let before = find_files(&data, ".hft").len();
    let output = run(&line);
    output.assert_ok();
    assert!(
        output.stderr.contains("resuming the unfinished job"),
        "{}",
        output.stderr
    );
    assert!(before >= 2);
    assert_eq!(left_behind(&server, &bank), "");
    let other = Server::start(Options::default());
    run(&["restore", "FROM", &into, "--to", &other.dsn("postgres")]).assert_ok();
    assert_eq!(content(&other, &bank), content(&server, &bank));
}

#[test]
fn a_full_disk_is_waited_for_and_a_second_command_is_told_by_whom() {
    const MIB: usize = 1 << 20;
    let Some([disk]) = SmallDisk::mount_all([64 * MIB]) else {
        return;
    };
    let server = Server::start(Options::default());
    let bank = server.create_database("bank");
    // Add rows that do not compress well.
    let noise = "CREATE TABLE noise AS SELECT n AS id, md5(n::text) AS noise FROM generate_series(1, 50000) AS n";
    server.psql(&bank, noise);
    disk.fill_up_to(100 << 10);
    let place = TestDirectory::create();
    let dsn = server.dsn(&bank);
    let state = place.path("state");
    let into = format!("file://{}/backups", disk.path().display());
    let line = backup_line(&dsn, &into, &state, &[]);
    let words = line.iter().map(ToString::to_string).collect();
    let mut process = Process::start("backup", place.root(), words);
    process.wait_for_output("waiting: store file://");
    assert!(
        process.log().contains("the store is full"),
        "{}",
        process.log()
    );
    let second = run(&line);
    assert_eq!(second.code, 4, "{}", second.stderr);
    let who = format!("process {} is already running this job", process.pid());
    assert!(second.stderr.contains(&who), "{}", second.stderr);
    disk.free();
    assert_eq!(
        process.wait(Duration::from_secs(60)),
        0,
        "{}",
        process.log()
    );
    assert!(!place.exists("state"), "nothing is left to do");
    let verify = run(&["verify", "--local", "--from", &into]);
    verify.assert_ok();
}

/// Each backup runs in its own cluster, so only the server identifies which backups belong
/// together.
#[test]
fn old_fulls_of_each_server_expire_and_the_newest_of_each_stays() {
    let place = TestDirectory::create();
    let into = place.collection();
    let secret = place.path("passphrase");
    std::fs::write(&secret, "correct horse").expect("a file");
    let keys = ["--passphrase-file", secret.as_str()];
    let servers = [(); 2].map(|()| {
        let server = Server::start(Options::default());
        server.psql("postgres", "CREATE TABLE t (id int PRIMARY KEY)");
        server
    });
    let backup = |server: &Server, more: &[&str]| {
        let dsn = server.dsn("postgres");
        let state = place.path("state");
        let line = backup_line(&dsn, &into, &state, &[]);
        run(&[&line[..], more].concat()).assert_ok();
    };
    backup(&servers[0], &[]);
    backup(&servers[0], &keys);
    backup(&servers[0], &[]);
    backup(&servers[1], &[]);
    backup(&servers[1], &[]);
    let expire = |more: &[&str]| {
        let line = [
            "--json",
            "backups",
            "expire",
            &into,
            "--local",
            "--keep-fulls",
            "1",
        ];
        let output = run(&[&line[..], more].concat());
        output.assert_ok();
        output.json()
    };
    let going = |answer: &serde_json::Value| -> Vec<bool> {
        let chains = answer["chains"].as_array().expect("chains").iter();
        chains.map(|chain| chain["expires"] == true).collect()
    };
    let without_key = expire(&["--dry-run"]);
    assert_eq!(going(&without_key), [true, false, false, true, false]);
    let with_key = expire(&[&["--dry-run"][..], &keys].concat());
    assert_eq!(going(&with_key), [true, true, false, true, false]);
    let done = expire(&keys);
    assert_eq!(done["state"], "succeeded", "{done}");
    let listed = run(&["--json", "backups", "list", &into, "--local"]).json();
    let left = listed["chains"].as_array().expect("chains");
    assert_eq!(left.len(), 2, "{listed}");
    // Only a cluster knows what retains a chain.
    assert!(left.iter().all(|chain| chain["kept"].is_null()), "{listed}");
}

#[test]
fn what_is_wrong_is_said_without_the_password() {
    let server = Server::start(Options::default());
    let place = TestDirectory::create();
    let into = place.collection();
    let port = server.port();
    for (dsn, code, text) in [
        (format!("postgres://u:s3cret@127.0.0.1:{port}"), 2, "INTO"),
        ("http://u:s3cret@h/d".to_owned(), 2, "postgres://"),
        ("postgres://u:s3cret@h:x/d".to_owned(), 2, "port"),
    ] {
        let line: &[&str] = match text {
            "INTO" => &["backup", "--source", &dsn],
            _ => &["backup", "--source", &dsn, "INTO", &into],
        };
        let output = run(line);
        assert_eq!(output.code, code, "{}", output.stderr);
        assert!(output.stderr.contains(text), "{}", output.stderr);
        assert!(!output.stderr.contains("s3cret"), "{}", output.stderr);
    }
    let output = run(&["backup", "shop", "INTO", &into, "--state-dir", "s"]);
    assert_eq!(output.code, 2, "{}", output.stderr);
    assert!(output.stderr.contains("--state-dir"), "{}", output.stderr);
    let unknown = format!("postgres://postgres:s3cret@127.0.0.1:{port}/nowhere");
    let output = run(&[
        "backup",
        "--source",
        &unknown,
        "INTO",
        &into,
        "--state-dir",
        &place.path("s"),
    ]);
    assert_ne!(output.code, 0);
    assert!(output.stderr.contains("nowhere"), "{}", output.stderr);
    assert!(!output.stderr.contains("s3cret"), "{}", output.stderr);
}

/// Creates a CA and a server certificate in a directory, as the PostgreSQL manual shows. The
/// server's certificate is X.509 version 1.
fn make_certificates(directory: &Path) {
    let script = "
        set -e
        openssl req -new -nodes -text -out root.csr -keyout root.key -subj /CN=root.example
        openssl x509 -req -in root.csr -text -days 3650 -extfile /etc/ssl/openssl.cnf -extensions v3_ca -signkey root.key -out root.crt
        openssl req -new -nodes -text -out server.csr -keyout server.key -subj /CN=localhost
        openssl x509 -req -in server.csr -text -days 365 -CA root.crt -CAkey root.key -CAcreateserial -out server.crt";
    let made = Command::new("sh")
        .args(["-c", script])
        .current_dir(directory)
        .output()
        .expect("a shell starts");
    assert!(made.status.success(), "{made:?}");
}

#[test]
#[ignore = "long"]
fn authorities_of_the_system_and_the_manuals_certificates_are_enough() {
    let place = TestDirectory::create();
    make_certificates(place.root());
    let read = |name: &str| std::fs::read(place.path(name)).expect("openssl wrote it");
    let options = Options::default()
        .set("ssl", "on")
        .hba("local all all trust\nhostssl all all 127.0.0.1/32 trust")
        .file("server.crt", read("server.crt"))
        .file("server.key", read("server.key"));
    let server = Server::start_alike(options);
    server.psql("postgres", "CREATE TABLE t AS SELECT 1 AS a");
    let backup = |host: &str, parameters: &str, authorities: &str, into: &str| {
        let source = format!(
            "postgres://postgres@{host}:{}/postgres?{parameters}",
            server.port()
        );
        let into = format!("{}/{into}", place.collection());
        let state = place.path("state");
        let output = prepare_command(&holdfast_binary())
            .args([
                "backup",
                "--source",
                &source,
                "INTO",
                &into,
                "--state-dir",
                &state,
            ])
            .env("SSL_CERT_FILE", place.path(authorities))
            .output()
            .expect("the binary starts");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    for (number, parameters) in ["sslmode=verify-full", "sslmode=require", "sslmode=prefer"]
        .into_iter()
        .enumerate()
    {
        let (succeeded, messages) =
            backup("localhost", parameters, "root.crt", &number.to_string());
        assert!(succeeded, "{parameters}: {messages}");
    }
    let (succeeded, messages) = backup("127.0.0.1", "sslmode=verify-full", "root.crt", "refused");
    assert!(
        !succeeded && messages.contains("not trusted"),
        "another name: {messages}"
    );
    // Our own sessions accept a certificate as text, but pg_dump does not.
    let text: String = (read("root.crt").iter())
        .map(|byte| format!("%{byte:02x}"))
        .collect();
    let parameters = format!("sslmode=verify-full&sslrootcert={text}");
    let (succeeded, messages) = backup("localhost", &parameters, "root.crt", "refused");
    assert!(!succeeded && messages.contains("as files"), "{messages}");
}

#[test]
fn a_pooler_of_sessions_is_a_way_to_the_server() {
    let (server, bank) = server_with_bank(1);
    // pg_dump gets a connection option for this type, which the pooler rejects.
    server.psql(&bank, "CREATE DOMAIN fee AS money");
    let pooler = Pooler::of_sessions(&server);
    let place = TestDirectory::create();
    let dsn = pooler.dsn(&bank);
    let into = place.collection();
    let state = place.path("state");
    let output = run(&[
        "backup",
        "--source",
        &dsn,
        "INTO",
        &into,
        "--state-dir",
        &state,
    ]);
    output.assert_ok();
    // Debian's PgBouncer does not forward the replication protocol, and a newer one does.
    if std::env::var_os("HOLDFAST_TEST_PGBOUNCER").is_none() {
        assert!(
            output.stderr.contains("replication connection"),
            "{output:?}"
        );
    }
    let to = pooler.dsn("postgres");
    let name = ["--database", &bank, "--new-db-name", "copy"];
    run(&[&["restore", "FROM", &into, "--to", &to], &name[..]].concat()).assert_ok();
    assert_eq!(content(&server, "copy"), content(&server, &bank));
}

#[test]
#[ignore = "long"]
fn money_constants_behind_a_pooler_are_noted_with_their_remedy() {
    const REMEDY: &str = "ALTER ROLE \"postgres\" SET lc_monetary = 'C';";
    let options = Options::default().locale("es_AR");
    let server = Server::start_alike(options.set("lc_monetary", "es_AR"));
    server.psql("postgres", "CREATE DOMAIN fee AS money DEFAULT '1,50'");
    let is_noted = |dsn: &str| {
        let place = TestDirectory::create();
        let into = place.collection();
        let state = place.path("state");
        let output = run(&backup_line(dsn, &into, &state, &[]));
        output.assert_ok();
        output.stderr.contains(REMEDY)
    };
    assert!(!is_noted(&server.dsn("postgres")));
    assert!(is_noted(&Pooler::of_sessions(&server).dsn("postgres")));
    server.psql("postgres", REMEDY);
    assert!(!is_noted(&Pooler::of_sessions(&server).dsn("postgres")));
}

/// Backups and restores skip and report objects that they cannot read or create, and omit excluded
/// ones.
#[test]
fn one_bad_thing_never_stops_the_others() {
    let server = Server::start(Options::default());
    for database in ["shop", "closed", "scratch"] {
        server.psql("postgres", &format!("CREATE DATABASE {database}"));
    }
    server.psql(
        "shop",
        "CREATE TABLE orders (id int PRIMARY KEY, v text); INSERT INTO orders SELECT i, md5(i::text) FROM generate_series(1, 500) i;
         CREATE TABLE secret (id int PRIMARY KEY); CREATE TABLE pointer (id int PRIMARY KEY, s int REFERENCES secret); INSERT INTO secret VALUES (1);
         INSERT INTO pointer VALUES (1, 1); CREATE VIEW seen AS SELECT * FROM secret; CREATE VIEW twice AS SELECT * FROM seen; CREATE TABLE log (id int)",
    );
    server.psql(
        "postgres",
        "CREATE ROLE backup LOGIN REPLICATION; REVOKE CONNECT ON DATABASE closed FROM public; GRANT CREATE ON DATABASE shop, postgres TO backup",
    );
    server.psql("shop", "GRANT SELECT ON orders, pointer TO backup");
    let place = TestDirectory::create();
    let from = server.dsn_as("backup", "shop");
    let into = place.collection();
    let backup = ["backup", "--source", &from, "INTO", &into];
    let exclude = ["--exclude-database", "scr*", "--exclude-table", "log"];
    let output = run(&[&backup[..], &exclude, &["--strict"]].concat());
    assert_eq!(output.code, 1, "{}", output.stderr);
    let output = run(&[&backup[..], &exclude].concat());
    assert_eq!(output.code, 8, "{}\n{}", output.stdout, output.stderr);
    assert!(output.stdout.contains("succeeded"), "{}", output.stdout);
    let (_, problems) = output
        .stderr
        .rsplit_once(" succeeded with 2 problems:")
        .expect("a count");
    for text in [
        "database closed is not in the backup",
        "public.secret is not in the backup",
    ] {
        assert!(problems.contains(text), "{text}: {problems}");
    }
    let other = Server::start(Options::default());
    let to = other.dsn("postgres");
    let restore = ["restore", "FROM", &into, "--to", &to];
    let output = run(&[&restore[..], &["--globals-only"]].concat());
    output.assert_ok();
    let roles = "SELECT count(*) FROM pg_roles WHERE rolname = 'backup'";
    assert_eq!(other.psql("postgres", roles), "1");
    assert_eq!(
        other.psql("postgres", "SELECT count(*) FROM pg_database"),
        "3"
    );
    let accept = [
        "--accept",
        "database:closed",
        "--accept",
        "rows:public.secret",
    ];
    let output = run(&restore);
    assert_eq!(output.code, 4, "{}\n{}", output.stdout, output.stderr);
    assert!(
        output.stderr.contains(&accept.join(" ")),
        "{}",
        output.stderr
    );
    let output = run(&[&restore[..], &accept].concat());
    output.assert_ok();
    let notes = output.stderr;
    for text in [
        "database closed is missing",
        "public.secret",
        "view public.seen",
        "view public.twice",
        "foreign key public.pointer",
    ] {
        assert!(notes.contains(text), "{text}: {notes}");
    }
    let tables = "SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relkind IN ('r', 'v') AND relnamespace = 'public'::regnamespace";
    assert_eq!(other.psql("shop", tables), "orders pointer");
    let rows = "SELECT md5(string_agg(o::text, ',' ORDER BY id)) FROM orders o";
    assert_eq!(other.psql("shop", rows), server.psql("shop", rows));
    let less = [
        "--database",
        "shop",
        "--new-db-name",
        "less",
        "--exclude-table",
        "public.point*",
    ];
    let output = run(&[&restore[..], &less, &accept].concat());
    output.assert_ok();
    assert_eq!(other.psql("less", tables), "orders");
    let error = run(&[&restore[..], &["--database", "closed"]].concat()).stderr;
    assert!(error.contains("may not connect"), "{error}");
    assert!(!error.contains("similar names"), "{error}");
}

/// A damaged table affects neither the other tables nor its database. Requesting it by name fails
/// with the reason.
#[test]
fn a_damaged_table_is_left_out_and_named() {
    let server = Server::start(Options::default().set("autovacuum", "off"));
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql(
        "shop",
        "CREATE TABLE bad (id int PRIMARY KEY, v text); INSERT INTO bad SELECT i, repeat(md5(i::text), 30) FROM generate_series(1, 3000) i;
         CREATE TABLE good (LIKE bad INCLUDING ALL); INSERT INTO good SELECT * FROM bad",
    );
    server.overwrite_page("shop", "'bad'", 50, &[0xff; 24]);
    let place = TestDirectory::create();
    let from = server.dsn("shop");
    let into = place.collection();
    let backup = ["backup", "--source", &from, "INTO", &into];
    for (options, expected) in [
        (&["--table", "shop.public.bad"][..], "could be read"),
        (&["--strict"][..], "invalid page in block 50"),
    ] {
        let output = run(&[&backup[..], options].concat());
        assert_eq!(output.code, 1, "{}\n{}", output.stdout, output.stderr);
        assert!(output.stderr.contains(expected), "{}", output.stderr);
    }
    let output = run(&backup);
    assert_eq!(output.code, 8, "{}\n{}", output.stdout, output.stderr);
    let named = "public.bad is not in the backup: invalid page in block 50";
    assert!(output.stderr.contains(named), "{}", output.stderr);
    let other = Server::start(Options::default());
    let to = other.dsn("postgres");
    let restore = ["restore", "FROM", &into, "--to", &to];
    let output = run(&[&restore[..], &["--table", "shop.public.bad"]].concat());
    assert_eq!(output.code, 3, "{}\n{}", output.stdout, output.stderr);
    let refused = "the backup was made without table \"shop.public.bad\": invalid page in block 50";
    assert!(output.stderr.contains(refused), "{}", output.stderr);
    let output = run(&[&restore[..], &["--table", "shop.public.*"]].concat());
    assert_eq!(output.code, 4, "{}\n{}", output.stdout, output.stderr);
    assert!(output.stderr.contains("shop.public.bad"));
    let output = run(&[&restore[..], &["--accept", "rows:public.bad"]].concat());
    output.assert_ok();
    assert!(output.stderr.contains("public.bad"), "{}", output.stderr);
    let rows = "SELECT md5(string_agg(g::text, ',' ORDER BY id)) FROM good g";
    assert_eq!(other.psql("shop", rows), server.psql("shop", rows));
}
