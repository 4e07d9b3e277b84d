//! Takes the databases through `holdfast export` and PostgreSQL's own programs.

use holdfast_postgres_testing::Server;
use holdfast_tests::{TestDirectory, backup_line, run};
use std::process::Command;

use super::compare::{differences, dump_and_restore};
use super::files::{Database, databases};
use super::server;

/// Returns what is worse than through pg_dump, in an archive or a script.
fn compare_exports(databases: &[Database], formats: &[&str], jobs: &str) -> Vec<String> {
    let source = server();
    let place = TestDirectory::create();
    for database in databases {
        database.create(&source);
    }
    let from = source.dsn("postgres");
    let state = place.path("state");
    run(&backup_line(&from, &place.collection(), &state, &[])).assert_ok();
    let mut wrong = Vec::new();
    for format in formats {
        let target = server();
        let peer = server();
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
                let like = if *format == "plain" {
                    "plain"
                } else {
                    "custom"
                };
                dump_and_restore(&source, &peer, database, like);
                let theirs = differences(&source, &peer, name);
                // A script cannot have rows that no scratch database takes, and says so.
                let is_named = |difference: &str| {
                    *format == "plain"
                        && difference.split(' ').nth(2).is_some_and(|table| {
                            exported.stderr.contains(&format!("{table} are missing"))
                        })
                };
                worse.retain(|difference| !theirs.contains(difference) && !is_named(difference));
            }
            if !worse.is_empty() || ![0, 8].contains(&exported.code) {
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
#[ignore = "long"]
fn every_kind_of_object_is_exported_as_well_as_by_pg_dump() {
    let every_kind: Vec<_> = databases().pop().into_iter().collect();
    let wrong = compare_exports(&every_kind, &["directory", "plain"], "-j2");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long: 4 min"]
fn no_export_is_worse_than_that_of_pg_dump() {
    // With several jobs, `pg_restore` grants privileges in any order, also from an archive of pg_dump.
    let wrong = compare_exports(&databases(), &["directory", "custom", "plain"], "-j1");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
