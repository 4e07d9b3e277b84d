//! The preflight check, which determines whether and how a member can be backed up before any work
//! starts.
//!
//! Each finding names its object, states the consequence, and includes a remedy if there is one.
//! The check changes nothing on the server.

mod database;
mod grantee;
mod plugin;
pub(crate) mod relation;
mod report;
mod server;

pub(crate) use grantee::Grantee;
pub(crate) use plugin::find_refusal;
pub(crate) use relation::{CRON_SCHEMA, FOR_ALL_TABLES};
pub use report::{DatabaseReport, Finding, Mode, PreflightReport, RelationReport, Severity};

use futures::{StreamExt, TryStreamExt, stream, try_join};
use holdfast_env::Env;
use holdfast_postgres_schema::system_catalog::{Database, databases};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::throttle::{LEAST_BACKUP_CONNECTIONS, list_low_limits};
use holdfast_types::{Fault, Target};
use std::collections::BTreeMap;

/// The number of free connections that a backup with two streams needs, for control, two snapshot
/// holders, a change reader, the parts and similar uses.
const CONNECTIONS: usize = 8;

/// The number of databases that are checked concurrently.
const CONCURRENT_DATABASE_CHECKS: usize = 3;

/// The parameters of a preflight check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The objects that the backup covers. Findings about other relations are irrelevant, except
    /// for privileges that the whole schema needs.
    pub target: Target,
    /// Whether tables or schemas are excluded. `pg_dump` does not lock those, and their number is
    /// unknown.
    pub has_exclusions: bool,
    /// The databases whose chain continues, each with its plugin. Their keyed tables are not planned
    /// again, so estimated sizes are enough.
    pub continued: BTreeMap<Oid, Plugin>,
    /// Whether the user has asked for a publication.
    pub publication: bool,
    /// The message with which the server has refused `test_decoding`.
    pub test_decoding_refusal: Option<String>,
    /// Whether the server has refused `pgoutput`.
    pub is_pgoutput_refused: bool,
    /// Whether to find the owners whose objects the role cannot restore.
    pub finds_owners: bool,
    /// Whether a standby may decode its log. Creating a slot on a standby waits for the primary,
    /// and that wait only pays if incrementals follow.
    pub decodes_on_standby: bool,
    /// Whether to use snapshot mode even if the server supports log mode.
    pub snapshot_mode: bool,
    /// The maximum number of sessions that a backup uses.
    pub connections: usize,
}

impl Default for Request {
    fn default() -> Self {
        Self {
            target: Target::Source,
            has_exclusions: false,
            continued: BTreeMap::new(),
            publication: false,
            test_decoding_refusal: None,
            is_pgoutput_refused: false,
            finds_owners: false,
            decodes_on_standby: true,
            snapshot_mode: false,
            connections: CONNECTIONS,
        }
    }
}

/// Checks a member with the named databases. `None` stands for all that hold user data.
///
/// # Errors
/// Fails only if the check cannot run: the server is unreachable, the role is rejected, or a
/// requested database does not exist. Everything else is a finding.
pub async fn check(
    env: &Env,
    dsn: &Dsn,
    names: Option<&[&str]>,
    request: &Request,
) -> Result<PreflightReport, Fault> {
    let session = Session::connect(env, dsn, Purpose::Control).await?;
    let chosen = choose(databases(&session).await?, names)?;
    check_with(env, dsn, &session, &chosen, request, &drop).await
}

/// Like [`check`], over an open session. `reuse` receives the sessions that the check opens, after
/// their use.
pub(crate) async fn check_with(
    env: &Env,
    dsn: &Dsn,
    session: &Session,
    databases: &[Database],
    request: &Request,
    reuse: &(dyn Fn(Session) + Sync),
) -> Result<PreflightReport, Fault> {
    // This runs alone, because it counts the open sessions.
    let connections = server::connections(session, request).await?;
    let names: Vec<&str> = databases.iter().map(|database| &*database.name).collect();
    let low_limits = list_low_limits(session, &names, "a backup", LEAST_BACKUP_CONNECTIONS).await?;
    let of_server = async {
        let mut findings = server::check_server(session, databases.len(), request).await?;
        findings.extend(plugin::check_allowed(request));
        let identity = server::try_replication(env, dsn, &mut findings).await;
        Ok((findings, identity))
    };
    let mut checks = Vec::new();
    for database in databases {
        let mut limits = low_limits.iter();
        let low_limit = limits.find(|limit| limit.database.as_ref() == Some(&database.name));
        checks.push(database::check_database(
            env, dsn, database, low_limit, request, reuse,
        ));
    }
    let checks = stream::iter(checks)
        .buffered(CONCURRENT_DATABASE_CHECKS)
        .try_collect();
    let ((mut findings, identity), reports) = try_join!(of_server, checks)?;
    findings.extend(connections);
    let mut report = PreflightReport {
        version: session.info().version,
        role: session.info().user.clone(),
        mode: Mode::Log,
        reasons: Vec::new(),
        findings,
        databases: reports,
        identity,
    };
    report.settle(request.snapshot_mode);
    Ok(report)
}

fn choose(present: Vec<Database>, names: Option<&[&str]>) -> Result<Vec<Database>, Fault> {
    let Some(requested) = names else {
        let is_customers = |database: &Database| database.is_ordinary() && !database.is_providers;
        return Ok(present.into_iter().filter(is_customers).collect());
    };
    let missing = requested
        .iter()
        .find(|name| !present.iter().any(|database| database.name == **name));
    if let Some(name) = missing {
        return Err(Database::missing(name, &present));
    }
    Ok(present
        .into_iter()
        .filter(|database| requested.contains(&database.name.as_str()))
        .collect())
}
