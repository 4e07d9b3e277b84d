//! A substitute for the `pg_dump` of PostgreSQL 19, which no package registry has.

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
    let path = format!("{directory}/pg_dump");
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
    fs::write(&path, script).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("chmod");
    directory.to_owned()
}
