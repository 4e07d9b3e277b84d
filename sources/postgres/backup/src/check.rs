//! Converts a server's preflight report to the check format that all sources share.

use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_restore::may_create_databases;
use holdfast_postgres_server::layout::{Handling, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::throttle;
use holdfast_source::{CheckFinding, CheckLevel, DatabaseSize, MemberCheck};
use holdfast_types::Fault;
use holdfast_types::check::ScheduleScope;

use crate::preflight::{Mode, PreflightReport, Request, Severity};
use crate::{PostgresMember, hold_status, lacks, preflight, schedule_needs};

/// The maximum number of relations without findings that are listed per database. The rest are only
/// counted.
const FINE_NAMED: usize = 1000;

/// See [`holdfast_source::LoggedSource::check`], and `check_schedule` for one with a scope.
pub(crate) async fn check(
    member: &PostgresMember,
    scope: Option<&ScheduleScope>,
) -> Result<MemberCheck, Fault> {
    let env = &member.env;
    let dsn = &member.dsn;
    let refusal = preflight::find_refusal(env, dsn, Plugin::TestDecoding).await;
    let is_pgoutput_refused = match refusal {
        Some(_) => preflight::find_refusal(env, dsn, Plugin::Pgoutput)
            .await
            .is_some(),
        None => false,
    };
    let publication = match scope {
        Some(scope) => scope.has_publication,
        None => refusal.is_some() && has_published_chain(member).await?,
    };
    let request = Request {
        connections: throttle::max_member_sessions(member.limits.streams),
        is_pgoutput_refused,
        publication,
        test_decoding_refusal: refusal,
        finds_owners: scope.is_some(),
        ..Request::default()
    };
    let names = scope.into_iter().flat_map(|scope| &scope.databases);
    let names: Vec<_> = names.map(String::as_str).collect();
    let chosen = (!names.is_empty()).then_some(names.as_slice());
    let report = preflight::check(env, dsn, chosen, &request).await?;
    let major = report.version / 10_000;
    let minor = report.version % 10_000;
    let (word, mode) = mode(&report);
    let tool = tool(member, major).await?;
    let mut findings = vec![tool.clone()];
    if let Some(replica) = &member.replica {
        findings.push(replica.describe(dsn, report.mode).await);
    }
    findings.extend(report.findings.iter().map(finding));
    for database in &report.databases {
        findings.extend(of_database(database));
    }
    let session = Session::connect(&member.env, &member.dsn, Purpose::Control).await?;
    let mut check = MemberCheck {
        server: format!(
            "PostgreSQL {major}.{minor} at {}, role {}, {word}",
            member.dsn.address(),
            report.role
        ),
        mode,
        why_no_log: (report.mode == Mode::Snapshot).then(|| report.reasons.join("; ")),
        findings,
        holds: hold_status::all(member, &session).await?,
        lacks: lacks::list(&report, tool, may_create_databases(&session).await?),
        sizes: report.databases.iter().map(size).collect(),
        advice: Vec::new(),
        costs: Vec::new(),
        roles_without_password: Vec::new(),
        missing_objects: Vec::new(),
        data_as_of: None,
        shortfalls: Vec::new(),
    };
    if let Some(scope) = scope {
        Box::pin(schedule_needs::add(
            &mut check, member, &session, &report, scope,
        ))
        .await?;
    }
    Ok(check)
}

/// Whether a chain reads the server's log through a publication, so that its user has chosen one.
async fn has_published_chain(member: &PostgresMember) -> Result<bool, Fault> {
    let session = Session::connect(&member.env, &member.dsn, Purpose::Control).await?;
    let sql = "SELECT FROM pg_catalog.pg_replication_slots
        WHERE plugin = 'pgoutput' AND pg_catalog.starts_with(slot_name::text, $1)";
    Ok(!session.query(sql, &[&PREFIX]).await?.is_empty())
}

fn mode(report: &PreflightReport) -> (&'static str, String) {
    match report.mode {
        Mode::Log => (
            "log mode",
            "the server's WAL can be decoded, which allows incrementals, history, and full backups without a long snapshot".to_owned(),
        ),
        Mode::Snapshot => (
            "snapshot mode",
            format!(
                "full backups only, each under one snapshot from start to finish: {}",
                report.reasons.join("; ")
            ),
        ),
    }
}

fn size(database: &preflight::DatabaseReport) -> DatabaseSize {
    let held = database.relations.iter();
    let held = held.filter(|relation| relation.layout.handling.has_rows());
    DatabaseSize {
        database: database.name.clone(),
        tables: held.clone().count() as u64,
        bytes: held.map(|relation| relation.bytes).sum(),
    }
}

/// Checks that this worker has a working pg_dump.
async fn tool(member: &PostgresMember, major: u32) -> Result<CheckFinding, Fault> {
    let (level, what, remedy) = match member.tried_dump_tool(major).await {
        Ok(tool) => (
            CheckLevel::Fine,
            format!("version {} at {} reads the schema", tool.major, tool.path),
            None,
        ),
        Err(fault) if !fault.code.is_retryable() => (CheckLevel::Blocks, fault.message, fault.hint),
        Err(fault) => return Err(fault),
    };
    Ok(CheckFinding {
        object: "pg_dump".to_owned(),
        level,
        what,
        remedy,
    })
}

fn finding(finding: &preflight::Finding) -> CheckFinding {
    CheckFinding {
        object: finding.about.clone(),
        level: match finding.severity {
            Severity::Note | Severity::Warning | Severity::NoLog => CheckLevel::Handled,
            Severity::Blocks => CheckLevel::Blocks,
        },
        what: finding.message.clone(),
        remedy: finding.remedy.clone(),
    }
}

fn of_database(database: &preflight::DatabaseReport) -> Vec<CheckFinding> {
    let mut findings: Vec<CheckFinding> = database.findings.iter().map(finding).collect();
    for found in &mut findings {
        if !found.object.contains(&database.name) {
            found.object = format!("database {}: {}", database.name, found.object);
        }
    }
    let mut unnamed = 0_usize;
    let mut named = 0_usize;
    for relation in &database.relations {
        let object = format!("{}.{}", database.name, relation.layout.display_name());
        let own = relation.findings.iter().map(finding);
        findings.extend(own.map(|own| CheckFinding {
            object: object.clone(),
            ..own
        }));
        if !relation.findings.is_empty() {
            continue;
        }
        if named == FINE_NAMED {
            unnamed += 1;
            continue;
        }
        named += 1;
        findings.push(CheckFinding {
            object,
            level: match relation.layout.handling {
                Handling::Keyed | Handling::Whole(WholeReason::SnapshotMode) => CheckLevel::Fine,
                _ => CheckLevel::Handled,
            },
            what: format!("{}, {} MiB", relation.layout.handling, relation.bytes >> 20),
            remedy: None,
        });
    }
    if unnamed > 0 {
        findings.push(CheckFinding {
            object: format!("database {}", database.name),
            level: CheckLevel::Fine,
            what: format!("{unnamed} more relations without findings"),
            remedy: None,
        });
    }
    findings
}
