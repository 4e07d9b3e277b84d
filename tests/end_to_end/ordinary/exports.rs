//! Takes the databases through `holdfast export` and PostgreSQL's own programs.

use holdfast_postgres_testing::Server;
use holdfast_tests::{TestDirectory, backup_line, run};
use std::process::Command;

use super::compare::{differences, dump_and_restore};
use super::files::{Database, databases};
use super::server;

/// The databases and formats that are known to be worse. See `docs/guides/EXPORT.md`.
const KNOWN: [(&str, &[&str]); 3] = [
    ("backslashes_as_escapes", &["directory", "custom", "plain"]),
    ("postgis_odd_values", &["directory", "custom", "plain"]),
    // As in pg_dump's script, psql misreads what follows the rows of a table that it cannot create.
    ("order_of_definitions", &["plain"]),
];

/// Returns what is worse than after `pg_dump | pg_restore`.
fn compare_exports(databases: &[Database], formats: &[&str], jobs: &str) -> Vec<String> {
    let (source, peer, place) = (server(), server(), TestDirectory::create());
    for database in databases {
        database.create(&source);
        dump_and_restore(&source, &peer, database);
    }
    let (from, state) = (source.dsn("postgres"), place.path("state"));
    run(&backup_line(&from, &place.collection(), &state, &[])).assert_ok();
    let mut wrong = Vec::new();
    for format in formats {
        let target = server();
        for database in databases {
            let name = &database.name;
            let path = place.path(&format!("{name}-{format}"));
            let exported = run(&[
                "export",
                &place.collection(),
                "--local",
                "--database",
                name,
                "--format",
                format,
                "-o",
                &path,
            ]);
            database.create_empty(&target);
            let errors = load(&target, name, (format, jobs), &path);
            let mut worse = differences(&source, &target, name);
            if !worse.is_empty() {
                let theirs = differences(&source, &peer, name);
                // A script cannot have rows that no scratch database takes, and says so.
                let is_named = |it: &str| {
                    *format == "plain"
                        && it.split(' ').nth(2).is_some_and(|table| {
                            exported.stderr.contains(&format!("{table} are missing"))
                        })
                };
                worse.retain(|it| !theirs.contains(it) && !is_named(it));
            }
            let is_known = KNOWN
                .iter()
                .any(|(known, formats)| known == name && formats.contains(format));
            if worse.is_empty() == is_known || ![0, 8].contains(&exported.code) {
                wrong.push(format!(
                    "{name} as {format}: {worse:?}\n{}\n{errors}",
                    exported.stderr
                ));
            }
        }
    }
    wrong
}

/// Loads an export, and returns the errors.
fn load(target: &Server, database: &str, (format, jobs): (&str, &str), path: &str) -> String {
    let (program, options): (_, &[&str]) = match format {
        "plain" => ("psql", &["-Xq", "-f"]),
        _ => ("pg_restore", &[jobs]),
    };
    let mut command = Command::new(target.binaries().join(program));
    let output = command
        .args(["-d", &target.dsn(database)])
        .args(options)
        .arg(path)
        .output();
    String::from_utf8_lossy(&output.expect(program).stderr).into_owned()
}

#[test]
fn every_kind_of_object_is_exported_as_well_as_by_pg_dump() {
    let every_kind = Vec::from_iter(databases().pop());
    let wrong = compare_exports(&every_kind, &["directory", "plain"], "-j2");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long"]
fn no_export_is_worse_than_that_of_pg_dump() {
    // With several jobs, `pg_restore` grants privileges in any order, also from an archive of pg_dump.
    let wrong = compare_exports(&databases(), &["directory", "custom", "plain"], "-j1");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
