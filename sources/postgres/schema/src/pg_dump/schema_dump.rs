//! Dumps the schema of a database with pg_dump.

use super::exclusions::DumpExclusions;
use super::money;
use super::process::Program;
use super::tools::DumpTool;
use crate::HIDDEN;
use holdfast_postgres_server::dsn::{Binding, Dsn, Host, TlsMode};
use holdfast_postgres_server::session::{LOCK_TIMEOUT, ServerInfo, TCP_SETTINGS};
use holdfast_types::Fault;

/// The maximum archive size in bytes. A schema of a million objects fits.
const MAX_ARCHIVE_BYTES: usize = 1 << 30;

/// Selects the objects to dump and the snapshot to use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DumpOptions {
    /// An exported snapshot. `None` dumps the current schema.
    pub snapshot: Option<String>,
    /// The schemas to dump, passed to `pg_dump -n` as exact names. Empty means all. Dependencies in
    /// other schemas are not included.
    pub schemas: Vec<String>,
    /// Whether to dump text as raw bytes. Text in a database without an encoding may not be valid
    /// characters.
    pub as_bytes: bool,
    /// The objects to exclude.
    pub without: DumpExclusions,
    /// The maximum wait for a table lock, in milliseconds.
    pub lock_timeout: Option<u32>,
    /// Whether no pooler is in between, which would reject connection options.
    pub is_direct: bool,
}

impl DumpOptions {
    /// Selects a database's whole schema, except `without`.
    pub fn of_database(
        server: &ServerInfo,
        snapshot: Option<&str>,
        without: DumpExclusions,
    ) -> Self {
        Self {
            snapshot: snapshot.map(str::to_owned),
            schemas: Vec::new(),
            as_bytes: server.server_encoding == "SQL_ASCII",
            without,
            lock_timeout: Some(u32::try_from(LOCK_TIMEOUT.as_millis()).unwrap_or(u32::MAX)),
            is_direct: server.is_direct,
        }
    }
}

/// Dumps the schema in pg_dump's custom format. Every table is locked against definition changes
/// during the dump.
///
/// # Errors
/// Any pg_dump error, such as an unreadable table, a lock timeout or an expired snapshot.
pub async fn dump(tool: &DumpTool, dsn: &Dsn, options: &DumpOptions) -> Result<Vec<u8>, Fault> {
    let mut dsn = dsn.clone();
    if options.is_direct {
        dsn.options = Some(add_tcp_settings(dsn.options.as_deref()));
    }
    let dsn = &dsn;
    let archive = dump_once(tool, dsn, options).await?;
    if !money::is_in(&archive) {
        return Ok(archive);
    }
    match dump_once(tool, &money::in_c_locale(dsn), options).await {
        Err(fault) if rejects_options(&fault) => Ok(archive),
        other => other,
    }
}

/// Returns connection options with which the server ends the pg_dump of a lost machine.
fn add_tcp_settings(own: Option<&str>) -> String {
    let mut options: Vec<String> = own.map(str::to_owned).into_iter().collect();
    options.extend(TCP_SETTINGS.map(|(name, value)| format!("-c {name}={value}")));
    options.join(" ")
}

fn rejects_options(fault: &Fault) -> bool {
    let has = |words| fault.message.contains(words);
    has("connection to server") && (has("option") || has("parameter"))
}

async fn dump_once(tool: &DumpTool, dsn: &Dsn, options: &DumpOptions) -> Result<Vec<u8>, Fault> {
    let mut program = Program::new(&tool.path)
        .arg("--schema-only")
        .arg("--format=custom")
        .arg("--compress=0")
        // Request names in UTF-8, regardless of the database's encoding.
        .arg(if options.as_bytes {
            "--encoding=SQL_ASCII"
        } else {
            "--encoding=UTF8"
        })
        .arg("--quote-all-identifiers")
        .arg("--no-password")
        .envs(libpq_environment(dsn)?);
    if let Some(snapshot) = &options.snapshot {
        program = program.arg(format!("--snapshot={snapshot}"));
    }
    if let Some(milliseconds) = options.lock_timeout {
        program = program.arg(format!("--lock-wait-timeout={milliseconds}"));
    }
    if options.schemas.is_empty() {
        // Exclude the hidden schemas of restores in progress.
        program = program.arg(format!("--exclude-schema={HIDDEN}*"));
    }
    program = options.without.pass_to(program, tool.major);
    for schema in &options.schemas {
        // Quoting makes it an exact name instead of a pattern.
        let exact = holdfast_postgres_server::identifier::quote(schema);
        program = program.arg(format!("--schema={exact}"));
    }
    program
        .output(MAX_ARCHIVE_BYTES)
        .await
        .map_err(|fault| add_remedy(fault).context("cannot dump the schema"))
}

/// Adds the remedy for a limit of the server. Every translation of its message names the setting.
fn add_remedy(fault: Fault) -> Fault {
    if fault.message.contains("temp_file_limit") {
        return fault.hint("raise temp_file_limit for the role");
    }
    fault
}

/// Checks that pg_dump can connect to the server. It uses libpq, which has its own rules for
/// certificate files, and poolers may treat its connection differently.
///
/// # Errors
/// `FailedPrecondition` with pg_dump's message if it cannot connect.
pub async fn try_connection(tool: &DumpTool, dsn: &Dsn) -> Result<(), Fault> {
    let program = Program::new(&tool.path)
        .arg("--schema-only")
        .arg("--no-password")
        // This schema does not exist. If the connection works, pg_dump reports "no matching schemas
        // were found" before it reads any other schema.
        .arg(format!("--schema=\"{HIDDEN}\""))
        .envs(libpq_environment(dsn)?);
    match program.output(MAX_ARCHIVE_BYTES).await {
        Err(fault) if !fault.message.contains("schemas") => Err(fault
            .context("pg_dump cannot connect to the server")
            .hint("pg_dump reads the schema with the same connection string; see \"Connection strings\" in docs/reference/POSTGRES.md")),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns libpq's connection parameters as environment variables. This way no name is mistaken for
/// a connection string, and no password is visible.
///
/// `PGOPTIONS` contains only the DSN's own options. Poolers reject options, and pg_dump overrides
/// role and database limits itself.
pub fn libpq_environment(dsn: &Dsn) -> Result<Vec<(&'static str, String)>, Fault> {
    let host = match &dsn.host {
        Host::Tcp(host) => host,
        Host::Local(directory) => directory,
    };
    let binding = match dsn.binding {
        Binding::Disable => "disable",
        Binding::Prefer => "prefer",
        Binding::Require => "require",
    };
    let mut list = vec![
        (
            "PGHOST",
            dsn.certificate_name.as_ref().unwrap_or(host).clone(),
        ),
        ("PGPORT", dsn.port.to_string()),
        ("PGUSER", dsn.user.clone()),
        ("PGDATABASE", dsn.database.clone()),
        ("PGSSLMODE", dsn.tls.as_str().to_owned()),
        ("PGCHANNELBINDING", binding.to_owned()),
        ("PGAPPNAME", dsn.application_name.clone()),
        (
            "PGCONNECT_TIMEOUT",
            dsn.connect_timeout.as_secs().to_string(),
        ),
        // Our own sessions do not support GSS encryption either.
        ("PGGSSENCMODE", "disable".to_owned()),
    ];
    if dsn.certificate_name.is_some() {
        list.push(("PGHOSTADDR", host.clone()));
    }
    if let Some(password) = &dsn.password {
        list.push(("PGPASSWORD", password.expose().to_owned()));
    }
    if let Some(methods) = dsn.write_login_methods() {
        list.push(("PGREQUIREAUTH", methods));
    }
    if let Some(options) = &dsn.options {
        list.push(("PGOPTIONS", options.clone()));
    }
    let key = dsn.client_key.as_ref().map(|key| key.expose().to_owned());
    for (name, file) in [
        ("PGSSLROOTCERT", authorities(dsn)?),
        ("PGSSLCERT", dsn.client_certificate.clone()),
        ("PGSSLKEY", key),
        ("PGSSLCRL", None),
    ] {
        // Without a name, libpq would take the file from `~/.postgresql`. Our sessions do not.
        let file = file.unwrap_or_else(|| NO_FILE.to_owned());
        if file.contains("-----BEGIN") {
            return Err(Fault::unsupported(
                "pg_dump needs certificates and keys as files, not as inline text",
            )
            .hint(
                "put them in files on every worker, and give the paths in the connection string",
            ));
        }
        list.push((name, file));
    }
    Ok(list)
}

/// A path that cannot exist, so that libpq continues without the file.
const NO_FILE: &str = "/dev/null/none";

/// Returns the CA file for libpq, with the same authorities that our own sessions trust. By default
/// libpq searches the home directory, and only version 16 and later support `system`.
fn authorities(dsn: &Dsn) -> Result<Option<String>, Fault> {
    match dsn.root_certificates.as_deref() {
        _ if dsn.tls == TlsMode::Disable => Ok(None),
        None if dsn.tls < TlsMode::VerifyCa => Ok(None),
        Some(file) if file != "system" => Ok(Some(file.to_owned())),
        _ => openssl_probe::probe()
            .cert_file
            .and_then(|file| file.to_str().map(str::to_owned))
            .map(Some)
            .ok_or_else(|| {
                Fault::unsupported(
                    "pg_dump needs a file of trusted root certificates, and the system has none",
                )
                .hint("give a file in sslrootcert, or in the worker's SSL_CERT_FILE variable")
            }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dump_that_exceeds_the_limit_on_temporary_files_is_told_to_raise_it() {
        let hint = |message: &str| add_remedy(Fault::precondition(message)).hint;
        for message in [
            "ERROR:  temporary file size exceeds temp_file_limit (1kB)",
            "FEHLER:  Größe der temporären Datei überschreitet temp_file_limit (1kB)",
        ] {
            let remedy = Some("raise temp_file_limit for the role");
            assert_eq!(hint(message).as_deref(), remedy, "{message}");
        }
        assert_eq!(hint("ERROR:  out of memory"), None);
    }

    #[test]
    fn libpq_gets_the_files_of_the_connection_string_and_no_others() {
        let files = |settings: &str| {
            let dsn = format!("postgres://a@h?{settings}")
                .parse()
                .expect(settings);
            let list = libpq_environment(&dsn).expect(settings);
            ["PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY", "PGSSLCRL"].map(|name| {
                let found = list.iter().find(|(variable, _)| *variable == name);
                found.expect(name).1.clone()
            })
        };
        assert_eq!(files("sslmode=require"), [NO_FILE; 4]);
        let named = files("sslmode=prefer&sslrootcert=/r&sslcert=/c&sslkey=/k");
        assert_eq!(named, ["/r", "/c", "/k", NO_FILE]);
    }
}
