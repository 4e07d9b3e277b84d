//! Looking into a backup, and taking its data away.

use holdfast_postgres_testing::{Server, local_binaries};
use holdfast_tests::{
    Output, ShopServer, TestDirectory, backup_line, eventually, holdfast_binary, prepare_command,
    run, run_with, search_path, wait_for_sql,
};
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use crate::exactness::followed_database::{FollowedDatabase, ORDERS};

const SHOP: &str = "
    CREATE ROLE clerk;
    CREATE TABLE notes (id int PRIMARY KEY, body text);
    INSERT INTO notes VALUES (1, NULL), (2, ''), (3, E'=1+1,\"\\n\\x1b[2J'), (4, '\\.');
    CREATE TABLE prices (cents int);
    INSERT INTO prices SELECT generate_series(1, 100);
    CREATE FUNCTION total() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(cents) FROM prices); END';
    CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM prices;
    CREATE SUBSCRIPTION feed CONNECTION 'dbname=none' PUBLICATION none WITH (connect = false)";
const SCRATCH_DATABASES: &str = "SELECT count(*) FROM pg_database WHERE datname LIKE 'holdfast%'";

/// An encrypted backup that was taken without a cluster.
struct Backup {
    server: Server,
    place: TestDirectory,
}

impl Backup {
    fn take() -> Self {
        let ShopServer {
            server,
            directory: place,
        } = ShopServer::new(SHOP);
        fs::write(place.path("key"), "correct horse").expect("a file");
        let keys = ["--passphrase-file", &place.path("key")];
        run(&backup_line(
            &server.dsn("shop"),
            &place.collection(),
            &place.path("state"),
            &keys,
        ))
        .assert_ok();
        Self { server, place }
    }

    fn line(&self, command: &str, more: &[&str]) -> Vec<String> {
        let own = [
            command,
            &self.place.collection(),
            "--local",
            "--passphrase-file",
            &self.place.path("key"),
        ];
        own.iter().chain(more).map(ToString::to_string).collect()
    }

    fn run(&self, command: &str, more: &[&str], input: &str) -> Output {
        run_with(
            &self
                .line(command, more)
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>(),
            input,
        )
    }

    /// Starts `open --address` with its own temporary directory. Returns it and the address.
    fn open(&self, more: &[&str]) -> (Child, String) {
        fs::create_dir_all(self.place.path("tmp")).expect("a directory");
        fs::set_permissions(self.place.root(), fs::Permissions::from_mode(0o755)).expect("our own");
        let mut command = prepare_command(&holdfast_binary());
        command
            .args(self.line("open", more))
            .arg("--address")
            .env("PATH", search_path())
            .env("TMPDIR", self.place.path("tmp"));
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let lines = BufReader::new(child.stdout.take().expect("a pipe"))
            .lines()
            .next();
        (child, lines.expect("an address").expect("text"))
    }
}

/// Runs one of PostgreSQL's programs, and returns all that it prints.
fn run_program(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(local_binaries().join(program))
        .args(arguments)
        .output()
        .expect(program);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        .trim()
        .to_owned()
}

#[test]
fn a_query_loads_what_it_reads_and_writes_nothing() {
    let backup = Backup::take();
    let server = backup.server.dsn("postgres");
    let query = |sql: &str, more: &[&str]| {
        backup.run("query", &[&["--server", &server], more].concat(), sql)
    };
    // Neither the plan nor the text names `prices`.
    let answer = backup.run(
        "query",
        &["--json", "SELECT total(), count FROM totals;"],
        "",
    );
    answer.assert_ok();
    assert_eq!(answer.json(), json!([{"total": 5050, "count": 100}]));
    let table = query("SELECT * FROM notes ORDER BY id", &[]).stdout;
    assert!(
        table.lines().count() == 6 && table.contains("NULL") && !table.contains('\u{1b}'),
        "{table}"
    );
    let safe = query(
        "SELECT body FROM notes WHERE id = 3",
        &["--spreadsheet-safe"],
    )
    .stdout;
    assert!(safe.contains("\"'=1+1"), "{safe}");
    for (sql, reason) in [
        ("DELETE FROM notes", "read-only"),
        ("SELECT 1; DROP TABLE notes", "multiple commands"),
        ("SELECT * FROM nothing", "does not exist"),
        ("", "the statement is missing"),
    ] {
        let refused = query(sql, &[]);
        assert!(
            refused.code == 2 && refused.stderr.contains(reason),
            "{sql}: {}",
            refused.stderr
        );
    }
    assert_eq!(backup.server.psql("postgres", SCRATCH_DATABASES), "0");
}

#[test]
fn files_are_exact_private_and_never_replaced() {
    let backup = Backup::take();
    let csv = backup.place.path("notes.csv");
    let archive = backup.place.path("shop.dump");
    let server = backup.server.dsn("postgres");
    let options = [
        "--server",
        &server,
        "--table",
        "notes",
        "--where",
        "id < 5 -- all",
        "-o",
        &csv,
    ];
    backup.run("export", &options, "").assert_ok();
    let shop = backup.server.dsn("shop");
    let read = format!("\\copy again FROM '{csv}' (FORMAT csv, HEADER)");
    let compare = "SELECT count(*) FROM (TABLE notes INTERSECT TABLE again) t";
    assert_eq!(
        run_program(
            "psql",
            &[
                "-XqAt",
                &shop,
                "-c",
                "CREATE TABLE again (LIKE notes)",
                "-c",
                &read,
                "-c",
                compare
            ]
        ),
        "4"
    );
    assert!(
        backup
            .run("export", &options, "")
            .stderr
            .contains("already exists")
    );

    fs::write(format!("{archive}.partial"), "of a killed export").expect("a file");
    backup.run("export", &["-o", &archive], "").assert_ok();
    assert!(!backup.place.exists("shop.dump.partial"));
    let roles = format!("{archive}.roles.sql");
    assert!(
        fs::read_to_string(&roles)
            .expect("the roles")
            .contains("clerk")
    );
    for path in [&csv, &archive, &roles] {
        assert_eq!(
            fs::metadata(path).expect(path).permissions().mode() & 0o777,
            0o600
        );
    }
    assert!(run_program("pg_restore", &["-l", &archive]).contains("TABLE DATA public prices"));
    assert_eq!(
        run_program("pg_restore", &["-d", &server, "-t", "prices", &archive]),
        ""
    );
    assert_eq!(
        backup
            .server
            .psql("postgres", "SELECT sum(cents) FROM prices"),
        "5050"
    );
}

#[test]
fn a_wrong_passphrase_opens_nothing() {
    let backup = Backup::take();
    fs::write(backup.place.path("key"), "wrong horse").expect("a file");
    let server = backup.server.dsn("postgres");
    let refused = backup.run("open", &["--server", &server], "SELECT total()");
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(refused.stderr.contains("passphrase"), "{refused:?}");
    assert_eq!(backup.server.psql("postgres", SCRATCH_DATABASES), "0");
}

#[tokio::test]
async fn an_opened_backup_leaves_nothing_behind_even_if_it_is_killed() {
    let backup = Backup::take();
    let ask = |address: &str, sql: &str| run_program("psql", &["-XqAt", address, "-c", sql]);
    let (mut child, address) = backup.open(&[]);
    assert_eq!(
        ask(
            &address,
            "SELECT total(), (SELECT count(*) FROM pg_subscription)"
        ),
        "5050|0"
    );
    assert!(ask(&address, "DELETE FROM prices").contains("read-only"));
    child.kill().and_then(|()| child.wait()).expect("it ends");
    let directories = || {
        fs::read_dir(backup.place.path("tmp"))
            .expect("it exists")
            .flatten()
            .map(|entry| entry.path())
    };
    eventually("the rows are gone", || async {
        directories()
            .all(|directory| !directory.join("server/data").exists())
            .then_some(())
    })
    .await;

    let server = backup.server.dsn("postgres");
    let (mut child, address) = backup.open(&["--server", &server]);
    assert_eq!(directories().count(), 1, "only that of the running command");
    // Another command leaves a database alone that is in use.
    backup
        .run("query", &["--server", &server, "SELECT 1"], "")
        .assert_ok();
    assert_eq!(ask(&address, "SELECT total()"), "5050");
    child.kill().and_then(|()| child.wait()).expect("it ends");
    let locks = "count(*) = 0 FROM pg_locks WHERE locktype = 'advisory'";
    wait_for_sql(&backup.server, "postgres", locks).await;
    let prompt = backup.run("open", &["--server", &server], "SELECT total()");
    assert!(
        prompt.code == 0 && prompt.stdout.contains("5050"),
        "{}",
        prompt.stderr
    );
    assert_eq!(backup.server.psql("postgres", SCRATCH_DATABASES), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_exports_any_instant_of_the_log() {
    let source = FollowedDatabase::new("").await;
    let time = source
        .run("UPDATE orders SET state = 'paid' WHERE id = 1; DELETE FROM orders WHERE id = 2")
        .await
        .to_string();
    let expected = source.server.psql(&source.database, ORDERS);
    source.run("TRUNCATE orders").await;
    let cluster = &source.followed.system.cluster;
    let place = TestDirectory::create();
    cluster
        .command(&[
            "export",
            "exact",
            "--as-of",
            &time,
            "-o",
            &place.path("then"),
        ])
        .assert_ok();
    assert_eq!(
        run_program(
            "pg_restore",
            &["-d", &source.server.dsn("postgres"), &place.path("then")]
        ),
        ""
    );
    assert_eq!(source.server.psql("postgres", ORDERS), expected);
}
