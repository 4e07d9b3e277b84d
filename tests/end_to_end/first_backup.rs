//! A first backup by a user with one PostgreSQL server, a shell and no cluster, who has read no
//! documentation. The directory name contains a space.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Output, Process, STEP_TIMEOUT, left_behind, make_bank, type_line};
use std::process::Command;

/// Starts a server with these databases, each with a table that contains its name.
fn server_with(databases: &[&str]) -> Server {
    let server = Server::start_alike(Options::default());
    for database in databases {
        server.psql("postgres", &format!("CREATE DATABASE {database}"));
        let table = "CREATE TABLE names (id int PRIMARY KEY, name text)";
        let row = format!("INSERT INTO names VALUES (1, '{database}')");
        server.psql(database, &format!("{table}; {row}"));
    }
    server
}

/// Returns the name that a database had when it was backed up.
fn name_in(server: &Server, database: &str) -> String {
    server.psql(database, "SELECT name FROM names")
}

struct Shell(tempfile::TempDir);

impl Shell {
    fn new() -> Self {
        let mut builder = tempfile::Builder::new();
        let directory = builder.prefix("my backups ").tempdir();
        Self(directory.expect("a temporary directory"))
    }

    fn types(&self, line: &str) -> Output {
        type_line(self.0.path(), line)
    }

    fn succeeds(&self, line: &str) -> Output {
        let output = self.types(line);
        assert_eq!(output.code, 0, "{line}: {}{}", output.stdout, output.stderr);
        output
    }

    /// Asserts that a line fails with this exit code and these words.
    fn fails(&self, line: &str, code: i32, words: &[&str]) -> String {
        let output = self.types(line);
        assert_eq!(
            output.code, code,
            "{line}: {}{}",
            output.stdout, output.stderr
        );
        for word in words {
            let is_there = output.stderr.contains(word);
            assert!(is_there, "{line}: \"{word}\" is not in: {}", output.stderr);
        }
        output.stderr
    }
}

/// Returns the restore command that a backup printed.
fn restore_line(output: &Output) -> String {
    let mut lines = output.stdout.lines();
    let line = lines.find_map(|line| line.strip_prefix("restore:"));
    line.expect("a command").trim().to_owned()
}

#[test]
fn a_backup_takes_one_line_and_says_how_it_is_restored() {
    let server = server_with(&["shop", "bank"]);
    let shell = Shell::new();
    let port = server.port();
    let address = format!("postgres://postgres@localhost:{port}/shop");
    let output = shell.succeeds(&format!("holdfast backup {address} INTO ./shop"));
    assert!(
        output.stdout.contains("backup:   full, in /"),
        "{}",
        output.stdout
    );
    assert_eq!(left_behind(&server, "shop"), "", "the server keeps nothing");
    shell.succeeds(&restore_line(&output));
    assert_eq!(name_in(&server, "shop_restored"), "shop");
    let databases = "SELECT count(*) FROM pg_database WHERE datname LIKE '%restored'";
    assert_eq!(server.psql("postgres", databases), "1");

    // A second run takes another full, and the printed command names it.
    server.psql("postgres", "DROP DATABASE shop_restored");
    server.psql("shop", "UPDATE names SET name = 'later'");
    let output = shell.succeeds(&format!("holdfast --json backup {address} INTO ./shop"));
    let reported = output.json();
    assert_eq!(reported["backup_type"], "full");
    assert!(reported["stored_bytes"].as_u64() > Some(0), "{reported}");
    assert!(reported["seconds"].as_f64() > Some(0.0), "{reported}");
    let location = reported["location"].as_str().expect("a directory");
    assert!(
        location.ends_with("/shop") && location.contains("/my backups "),
        "{location}"
    );
    let command = reported["restore_command"].as_str().expect("a command");
    assert!(command.contains(" --subdir "), "{command}");
    shell.succeeds(command);
    assert_eq!(name_in(&server, "shop_restored"), "later");
}

#[test]
fn an_incremental_needs_a_chain_and_finds_the_one_that_there_is() {
    let server = server_with(&["shop"]);
    let shell = Shell::new();
    let port = server.port();
    let full = format!("holdfast backup postgres://postgres@localhost:{port}/shop INTO ./shop");
    let start = format!("{full} --start-chain");
    let incremental = format!("{full} --append");
    shell.succeeds(&full);
    shell.fails(&incremental, 4, &["taken without --start-chain", &start]);
    shell.succeeds(&start);
    let reported = shell.succeeds(&full).stderr;
    assert!(
        reported.contains("SELECT pg_drop_replication_slot("),
        "{reported}"
    );
    let reported = shell.succeeds(&incremental).stderr;
    assert!(
        reported.contains("this backup continues the chain"),
        "{reported}"
    );
}

#[test]
fn a_path_is_a_collection_and_needs_no_cluster() {
    let server = server_with(&["shop"]);
    let shell = Shell::new();
    let address = server.dsn("shop");
    for into in ["\"$PWD/absolute\"", "./relative", "plain", "'~/mine'"] {
        shell.succeeds(&format!("holdfast backup {address} INTO {into}"));
    }
    shell.succeeds("test -d absolute && test -d relative && test -d plain && test -d mine");
    // Alternative spellings of the same command.
    shell.succeeds(&format!("holdfast backup {address} to ./relative"));
    shell.succeeds(&format!("holdfast backup {address} ./relative"));
    let listed = shell
        .succeeds("holdfast --json backups list ./relative")
        .json();
    assert_eq!(
        listed["chains"].as_array().map(Vec::len),
        Some(3),
        "{listed}"
    );
    let uri = "file://$(pwd | sed 's/ /%20/g')/relative";
    for line in [
        "holdfast backups list relative",
        "holdfast backups ./relative",
        "holdfast snapshots ./relative",
        "holdfast backups show ./relative",
        "holdfast backups show ./relative --check-files",
        "holdfast backups expire ./relative --keep-fulls 1 --dry-run",
        "holdfast backups expire ./relative --keep-fulls 1",
        "holdfast keys show ./relative",
        "holdfast verify ./relative",
        "holdfast verify FROM ./relative --check-files",
        &format!("holdfast backups list {uri}"),
    ] {
        shell.succeeds(line);
    }
    let listed = shell
        .succeeds("holdfast --json backups list ./relative")
        .json();
    assert_eq!(
        listed["chains"].as_array().map(Vec::len),
        Some(1),
        "{listed}"
    );
    shell.succeeds("holdfast init ./next");
}

#[test]
fn a_restore_goes_where_the_address_says() {
    let server = server_with(&["shop"]);
    let shell = Shell::new();
    shell.succeeds(&format!(
        "holdfast backup {} INTO ./shop",
        server.dsn("shop")
    ));
    let other = server_with(&["busy"]);
    other.psql("postgres", "CREATE DATABASE empty");
    let restore = |database: &str| {
        let line = format!("holdfast restore ./shop --to {}", other.dsn(database));
        shell.succeeds(&line)
    };
    restore("new");
    assert_eq!(name_in(&other, "new"), "shop");
    restore("empty");
    assert_eq!(name_in(&other, "empty"), "shop");
    // A database that is in use is left unchanged.
    let busy = format!("holdfast restore ./shop --to {}", other.dsn("busy"));
    shell.fails(&busy, 4, &["database busy is not empty", "--replace"]);
    restore("postgres");
    assert_eq!(name_in(&other, "busy"), "busy");
    assert_eq!(name_in(&other, "shop"), "shop");
    let again = format!("holdfast restore ./shop --to {}", other.dsn("shop"));
    shell.fails(&again, 1, &["database shop"]);
    // Restore a table by its bare name, as with pg_restore, and do a dry run.
    other.psql("new", "DROP TABLE names");
    let to = other.dsn("new");
    shell.succeeds(&format!("holdfast restore ./shop --to {to} --table names"));
    assert_eq!(name_in(&other, "new"), "shop");
    let to = other.dsn("dry");
    shell.succeeds(&format!("holdfast restore ./shop TO {to} --dry-run"));
    let databases = "SELECT count(*) FROM pg_database WHERE datname = 'dry'";
    assert_eq!(other.psql("postgres", databases), "0");
}

#[test]
fn several_databases_are_named_with_the_command_for_each() {
    let server = server_with(&["bank", "shop"]);
    let shell = Shell::new();
    let address = server.dsn("shop");
    let output = shell.succeeds(&format!("holdfast backup --source {address} INTO ./all"));
    let reported = "3 databases: bank, postgres, shop; to back up only one: --database shop";
    assert!(output.stderr.contains(reported), "{}", output.stderr);

    let other = server_with(&[]);
    let restore = format!("holdfast restore ./all --to {}", other.dsn("copy"));
    let names = "holds 2 databases: bank, shop";
    let refused = shell.fails(
        &restore,
        2,
        &[names, "--database bank", "restore FROM ./all"],
    );
    let commands = refused.lines().map(str::trim);
    let commands: Vec<&str> = commands
        .filter(|line| line.starts_with("holdfast "))
        .collect();
    assert_eq!(commands.len(), 3, "{refused}");
    shell.succeeds(commands[0]);
    assert_eq!(name_in(&other, "copy"), "bank");
    other.psql("postgres", "DROP DATABASE copy");
    shell.succeeds(commands[2]);
    assert_eq!(name_in(&other, "bank"), "bank");
    assert_eq!(name_in(&other, "shop"), "shop");
}

/// The backups are taken as by a shell loop over the databases.
#[test]
#[ignore = "long"]
fn databases_that_were_backed_up_one_by_one_are_told_apart() {
    let server = server_with(&["bank", "shop"]);
    let shell = Shell::new();
    for database in ["bank", "shop"] {
        let address = server.dsn(database);
        shell.succeeds(&format!("holdfast backup {address} INTO ./both"));
    }
    let restore = format!("holdfast restore ./both --to {}", server.dsn("copy"));
    let refused = shell.fails(&restore, 2, &["holds 2 databases: shop, bank", "--subdir"]);
    let mut commands = refused.lines().map(str::trim);
    let command = commands.find(|line| line.contains("--database bank"));
    shell.succeeds(command.expect("a command for the older one"));
    assert_eq!(name_in(&server, "copy"), "bank");
}

#[test]
fn a_malformed_command_gets_a_hint() {
    let shell = Shell::new();
    let backup = "holdfast backup shop INTO ./shop";
    shell.fails(backup, 2, &["postgres://ROLE@HOST/DATABASE"]);
    shell.fails("holdfast restore ./shop", 2, &["--to postgres://"]);
    shell.fails(
        "holdfast backup list ./shop",
        2,
        &["holdfast backups list ./shop"],
    );
    shell.fails("holdfast backups", 2, &["holdfast backups show"]);
    shell.fails("holdfast backups list ./nowhere", 3, &["nowhere"]);
    let secret = "postgres://u:s3cret@127.0.0.1:1/shop";
    for line in [
        format!("holdfast fly {secret}"),
        format!("holdfast status {secret}"),
        format!("holdfast backup a INTO ./b ./c {secret}"),
        format!("holdfast backups list {secret}"),
        format!("holdfast backup {secret}"),
        "holdfast restore ./shop INTO http://u:s3cret@h/d".to_owned(),
    ] {
        let refused = shell.fails(&line, 2, &[]);
        assert!(!refused.contains("s3cret"), "{line}: {refused}");
    }
}

#[test]
fn addresses_are_typed_as_for_psql() {
    let server = server_with(&["shop"]);
    let shell = Shell::new();
    let port = server.port();
    let service = format!("[west]\nhost=localhost\nport={port}\nuser=postgres\n");
    std::fs::write(shell.0.path().join(".pg_service.conf"), service).expect("a file");
    let address = format!("host=localhost port={port} user=postgres dbname=shop");
    shell.succeeds(&format!("holdfast backup \"{address}\" INTO ./shop"));
    shell.succeeds("holdfast restore ./shop --to \"service=west dbname=x\"");
    assert_eq!(name_in(&server, "x"), "shop");
    // No database has the role's name.
    server.psql("postgres", "CREATE ROLE ann SUPERUSER LOGIN");
    let output = shell.succeeds("holdfast backup \"service=west user=ann\" INTO ./all");
    let reported = "3 databases: postgres, shop, x";
    assert!(output.stderr.contains(reported), "{}", output.stderr);
}

/// Any user of a machine can list its processes.
#[test]
fn a_password_in_the_command_is_pointed_out_and_not_repeated() {
    let server = server_with(&["shop"]);
    let shell = Shell::new();
    let port = server.port();
    let address = format!("postgres://postgres:s3cret@localhost:{port}/shop");
    let output = shell.succeeds(&format!("holdfast backup {address} INTO ./shop"));
    let reported = "keep it in PGPASSWORD or ~/.pgpass";
    assert!(output.stderr.contains(reported), "{}", output.stderr);
    assert!(!format!("{output:?}").contains("s3cret"), "{output:?}");
}

/// Starts the backup of a large database, and returns while its tables are being read.
fn start_backup(shell: &Shell, address: &str, name: &str, more: &[&str]) -> Process {
    let path = |name: &str| shell.0.path().join(name).to_string_lossy().into_owned();
    let into = path(name);
    let state = path(&format!("{name}.state"));
    let words = ["backup", address, "INTO", &into, "--state-dir", &state];
    let words = words.iter().chain(&["--streams", "1"]).chain(more);
    let words = words.map(|word| (*word).to_owned()).collect();
    let process = Process::start(name, shell.0.path(), words);
    process.wait_for_output("transferring");
    process
}

fn press_ctrl_c(process: &Process) {
    let pid = process.pid().to_string();
    let sent = Command::new("kill").args(["-INT", &pid]).status();
    assert!(sent.expect("kill runs").success());
}

#[test]
#[ignore = "long"]
fn a_server_that_goes_away_is_waited_for_as_long_as_one_likes() {
    let server = Server::start(Options::default().set("fsync", "on"));
    let bank = server.create_database("bank");
    make_bank(&server, &bank, 5);
    let shell = Shell::new();
    let address = server.dsn(&bank);

    let mut whole = start_backup(&shell, &address, "whole", &[]);
    server.kill();
    whole.wait_for_output("waiting: the server since 20");
    server.launch();
    assert_eq!(whole.wait(STEP_TIMEOUT), 0, "{}", whole.log_tail());

    let limit = ["--give-up-after", "1s"];
    let mut limited = start_backup(&shell, &address, "limited", &limit);
    server.kill();
    limited.wait_for_output("(waited for the server since 20");
    server.launch();
    assert_eq!(limited.wait(STEP_TIMEOUT), 1, "{}", limited.log_tail());

    let mut ended = start_backup(&shell, &address, "ended", &[]);
    server.kill();
    ended.wait_for_output("waiting: the server since 20");
    press_ctrl_c(&ended);
    ended.wait_for_output("waiting for the server to release");
    press_ctrl_c(&ended);
    assert_eq!(ended.wait(STEP_TIMEOUT), 130, "{}", ended.log_tail());

    // Until a job exists, the command fails instead of waiting.
    let line = format!("holdfast backup '{address}' INTO ./late");
    shell.fails(&line, 5, &["cannot be reached"]);
    server.launch();
}
