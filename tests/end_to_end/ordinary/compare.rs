//! Compares two databases of the same name: their schemas, their rows, and what an unprivileged
//! role sees.

use crate::ordinary::files::Database;
use holdfast_postgres_testing::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};

/// Generates a query for each table's rows, each large object and each sequence's state. Row hashes are
/// summed, so their order does not matter.
const QUERIES: &str = "SELECT format('SELECT %L, count(*), coalesce(sum((''x'' || substr(md5(t::text), 1, 15))::bit(60)::bigint::numeric), 0) FROM ONLY %I.%I AS t;', \
       n.nspname || '.' || c.relname, n.nspname, c.relname) \
     FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace \
     WHERE c.relkind IN ('r', 'm') AND c.relispopulated AND n.nspname !~ '^(pg_|information_schema$)' \
   UNION ALL SELECT format('SELECT ''large object %s'', md5(lo_get(%1$s)), %L, %L;', oid, lomowner::regrole, obj_description(oid, 'pg_largeobject')) \
     FROM pg_largeobject_metadata \
   UNION ALL SELECT format('SELECT %L, last_value, is_called FROM %I.%I;', n.nspname || '.' || c.relname, n.nspname, c.relname) \
     FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace WHERE c.relkind = 'S' AND n.nspname !~ '^pg_' ORDER BY 1";

/// Returns the names of the objects that differ between a database and its copy of the same name on
/// another server.
///
/// # Panics
/// If a program does not start.
pub(crate) fn differences(source: &Server, copy: &Server, database: &str) -> Vec<String> {
    let mut found = of_maps(&schema(source, database), &schema(copy, database));
    for role in ["postgres", "app"] {
        let there = rows(source, database, role);
        let here = rows(copy, database, role);
        let names = of_maps(&there, &here).into_iter();
        found.extend(names.map(|name| format!("rows of {name} as {role} sees them")));
    }
    found
}

/// Returns the keys whose values differ.
fn of_maps<T: PartialEq>(one: &BTreeMap<String, T>, other: &BTreeMap<String, T>) -> Vec<String> {
    let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let differs = names
        .into_iter()
        .filter(|name| one.get(*name) != other.get(*name));
    differs.cloned().collect()
}

/// Returns the definitions, keyed by their `pg_dump` heading.
fn schema(server: &Server, database: &str) -> BTreeMap<String, Vec<String>> {
    let output = Command::new(server.binaries().join("pg_dump"))
        .args(["--schema-only", "--dbname"])
        .arg(server.dsn(database))
        .output()
        .expect("pg_dump starts");
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        return BTreeMap::from([(format!("pg_dump: {error}"), Vec::new())]);
    }
    let text: String = String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter(|line| {
            !["\\restrict", "\\unrestrict", "-- Dumped"]
                .iter()
                .any(|prefix| line.starts_with(prefix))
        })
        .fold(String::new(), |text, line| text + line + "\n");
    let mut definitions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in text.split("\n--\n-- Name: ") {
        let (heading, definition) = part.split_once('\n').unwrap_or((part, ""));
        let definition = definition.trim_matches(['-', '\n', ' ']).to_owned();
        definitions
            .entry(heading.to_owned())
            .or_default()
            .push(definition);
    }
    definitions
        .values_mut()
        .for_each(|definition| definition.sort());
    definitions
}

/// Returns what a role sees of each table, large object and sequence. An error counts as a result.
fn rows(server: &Server, database: &str, role: &str) -> BTreeMap<String, String> {
    let Ok(queries) = server.try_psql(database, QUERIES) else {
        return BTreeMap::new();
    };
    // Run the statements one by one from a file, so that a permission error does not stop the rest.
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), queries).expect("the file can be written");
    let output = Command::new(server.binaries().join("psql"))
        .args(["-X", "-q", "-A", "-t", "-d"])
        .arg(server.dsn_as(role, database))
        .arg("-f")
        .arg(file.path())
        .env("PGOPTIONS", "-c extra_float_digits=3")
        .output()
        .expect("psql starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let seen = text.lines().filter_map(|line| line.split_once('|'));
    seen.map(|(name, state)| (name.to_owned(), state.to_owned()))
        .collect()
}

/// Copies a database to another server with PostgreSQL's own tools. Objects that they cannot copy
/// are ignored.
///
/// # Panics
/// If a program does not start.
pub(crate) fn dump_and_restore(
    source: &Server,
    target: &Server,
    database: &Database,
    format: &str,
) {
    database.create_empty(target);
    let mut dump = Command::new(source.binaries().join("pg_dump"))
        .args(["--format", format, "--dbname"])
        .arg(source.dsn(&database.name))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("pg_dump starts");
    let archive = dump.stdout.take().expect("its output is a pipe");
    let (loader, options): (_, &[&str]) = match format {
        "plain" => ("psql", &["-Xq", "--output=/dev/null"]),
        _ => ("pg_restore", &[]),
    };
    let _ = Command::new(target.binaries().join(loader))
        .args(options)
        .arg("--dbname")
        .arg(target.dsn(&database.name))
        .stdin(archive)
        .stderr(Stdio::null())
        .status()
        .expect("pg_restore starts");
    let _ = dump.wait();
}
