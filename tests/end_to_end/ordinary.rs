//! Backs up and restores a server with realistic databases, and compares the result with `pg_dump |
//! pg_restore`.
//!
//! Each file in `sources/postgres/tests/ordinary/` creates one database, named after the file. Its
//! first lines may contain:
//!
//! * `-- needs: EXTENSION …`: extensions that must be installed;
//! * `-- encoding: SQL_ASCII`: the database's encoding, in which case the file is read as bytes;
//! * `-- left out: WORDS`: an object that cannot be recreated, as `pg_dump` names it, one per line.
//!   The restore must report it as a problem.
//!
//! `HOLDFAST_ORDINARY=FILE:FILE` tests other files instead.

pub(crate) mod compare;
mod exports;
mod files;
mod standbys;

use compare::{differences, dump_and_restore};
use files::{Database, databases};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::run;

/// The libraries that the files' extensions need preloaded.
const PRELOADED: &str = "pg_cron,pg_stat_statements";

/// The only database in which pg_cron can be installed.
const OF_PG_CRON: &str = "pg_cron";

fn server() -> Server {
    let options = Options::default()
        .set("shared_preload_libraries", PRELOADED)
        .set("cron.database_name", OF_PG_CRON);
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE ROLE app LOGIN; CREATE ROLE app2 LOGIN; CREATE ROLE dba LOGIN CREATEDB;
             CREATE ROLE hf_owner; CREATE ROLE hf_reader; CREATE ROLE \"hf Odd\"\"Role\"",
    );
    server
}

#[test]
fn whole_databases_come_back_as_they_were_and_never_worse_than_with_pg_restore() {
    compare_restores(None);
}

#[test]
#[ignore = "long: 1 min"]
fn databases_that_open_early_end_no_worse_than_with_pg_restore() {
    compare_restores(Some("opens_first"));
}

/// Adds `first_table` to each database, and lets all other tables follow it.
fn compare_restores(first_table: Option<&str>) {
    let source = server();
    let target = server();
    let peer = server();
    let databases = databases();
    for database in &databases {
        database.create(&source);
        if let Some(table) = first_table {
            let create = format!(
                "SET session_replication_role = replica; SET default_transaction_read_only = off; CREATE SCHEMA {table}; CREATE TABLE {table}.{table} ()"
            );
            source.psql(&database.name, &create);
        }
    }
    let place = tempfile::tempdir().expect("a temporary directory");
    let collection = format!("file://{}/backups", place.path().display());
    let state = format!("{}/state", place.path().display());
    let from = source.dsn("postgres");
    let backup = [
        "backup",
        "--source",
        &from,
        "INTO",
        &collection,
        "--state-dir",
        &state,
    ];
    let backup = run(&backup);
    assert_eq!(backup.code, 0, "{}\n{}", backup.stdout, backup.stderr);
    let to = target.dsn("postgres");
    let mut line = vec!["restore", "FROM", &collection, "--to", &to];
    line.extend(
        first_table
            .iter()
            .flat_map(|table| ["--first-table", table]),
    );
    let restore = run(&line);
    let activation = "UPDATE cron.job SET active = true WHERE jobid IN (1);";
    assert!(restore.stderr.contains(activation), "{restore:?}");
    target.psql(OF_PG_CRON, activation);
    let mut wrong: Vec<String> = Vec::new();
    for database in &databases {
        let ours = differences(&source, &target, &database.name);
        let unexpected = ours
            .iter()
            .filter(|difference| !database.leaves_out(difference));
        wrong.extend(unexpected.map(|difference| format!("{}: {difference}", database.name)));
        let unnamed = database.left_out.iter();
        let unnamed = unnamed.filter(|object| !is_named(&restore.stderr, object));
        wrong.extend(unnamed.map(|object| format!("{}: {object}: not named", database.name)));
        if !ours.is_empty() {
            dump_and_restore(&source, &peer, database, "custom");
            let theirs = differences(&source, &peer, &database.name);
            let worse = ours
                .iter()
                .filter(|difference| !theirs.contains(difference));
            wrong.extend(worse.map(|difference| {
                format!("{}: worse than pg_restore: {difference}", database.name)
            }));
        }
    }
    assert!(
        wrong.is_empty(),
        "{}\n{}\n{}",
        wrong.join("\n"),
        restore.stdout,
        restore.stderr
    );
}

/// Returns whether a restore's messages mention an object. The last word of `object` is its name.
fn is_named(messages: &str, object: &str) -> bool {
    let name = object.split_whitespace().last().unwrap_or(object);
    messages.contains(name)
}

#[test]
fn every_file_says_what_it_needs() {
    for Database { name, needs, .. } in databases() {
        let plain = |word: &String| {
            word.chars()
                .all(|letter| letter.is_alphanumeric() || "_-".contains(letter))
        };
        assert!(needs.iter().all(plain), "{name}: {needs:?}");
    }
}
