//! Substitutes for `pg_dump`: one for PostgreSQL 19, which no package registry has, and one that a
//! test can pause.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::binaries::client_tools_18;
use crate::server::Server;

/// Writes a fake `pg_dump` into `directory` and returns the directory. The program reports version
/// 19, but dumps a database of `twin`, a version 18 server. Its archive is usable if objects have
/// the same names and OIDs on both servers.
///
/// # Panics
/// If the file cannot be written.
#[must_use]
pub fn pg_dump_19(twin: &Server, database: &str, directory: &str) -> String {
    let script = format!(
        r#"#!/bin/sh
if [ "$1" = --version ]; then echo "pg_dump (PostgreSQL) 19.0"; exit; fi
for argument; do
    shift
    case "$argument" in --snapshot=*) ;; *) set -- "$@" "$argument" ;; esac
done
PGPORT={} PGDATABASE={database} exec {}/pg_dump "$@"
"#,
        twin.port(),
        client_tools_18().display()
    );
    install(&script, directory)
}

/// Writes a `pg_dump` to `directory`, and returns that. When it dumps a schema, it waits for the
/// database's advisory lock 1 before it starts, and for lock 2 before it exits.
///
/// # Panics
/// If the file cannot be written.
#[must_use]
pub fn gated_pg_dump(server: &Server, directory: &str) -> String {
    let script = format!(
        r#"#!/bin/sh
gate() {{ {bin}/psql -Xqc "SELECT pg_advisory_lock($1)" >/dev/null; }}
case "$*" in *--format=custom*) ;; *) exec {bin}/pg_dump "$@" ;; esac
gate 1 && {bin}/pg_dump "$@" && gate 2
"#,
        bin = server.binaries().display()
    );
    install(&script, directory)
}

fn install(script: &str, directory: &str) -> String {
    let path = format!("{directory}/pg_dump");
    fs::write(&path, script).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("chmod");
    directory.to_owned()
}
