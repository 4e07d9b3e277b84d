//! Checks a database: access, the privilege to publish, large objects and relations.

use holdfast_env::Env;
use holdfast_postgres_log::hold::{PREFIX, try_publishing};
use holdfast_postgres_schema::large_objects::can_read_pages;
use holdfast_postgres_schema::system_catalog::Database;
use holdfast_postgres_schema::{sequences, system_catalog};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::lock_capacity::LockCapacity;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session, sql_state};
use holdfast_postgres_server::throttle::LowLimit;
use holdfast_types::{Fault, TableName, Target, TargetIndex};
use std::collections::BTreeSet;

use super::grantee::{Grantee, find_foreign_owners};
use super::report::{DatabaseReport, Finding, Severity, about_database};
use super::{Request, plugin, relation};

pub(super) async fn check_database(
    env: &Env,
    dsn: &Dsn,
    database: &Database,
    low_limit: Option<&LowLimit>,
    request: &Request,
    reuse: &(dyn Fn(Session) + Sync),
) -> Result<DatabaseReport, Fault> {
    let mut report = DatabaseReport {
        name: database.name.clone(),
        plugin: Plugin::TestDecoding,
        findings: Vec::new(),
        relations: Vec::new(),
        foreign_owners: Vec::new(),
    };
    let about = about_database(&database.name);
    if let Some(closure) = database.find_closure(&dsn.user) {
        let finding = Finding::new(Severity::Blocks, about, closure.reason);
        report.findings.push(finding.with_remedy(closure.remedy));
        return Ok(report);
    }
    if let Some(limit) = low_limit {
        let finding = Finding::new(Severity::Blocks, about, &limit.message);
        report.findings.push(finding.with_remedy(&limit.remedy));
        return Ok(report);
    }
    if database.encoding == "SQL_ASCII" {
        report.findings.push(Finding::new(
            Severity::Note,
            about.clone(),
            "its encoding is SQL_ASCII: text is backed up byte for byte",
        ));
    }
    let dsn = dsn.with_database(&database.name);
    match inside(env, &dsn, database, request, &mut report).await {
        Ok(session) => reuse(session),
        // This SQLSTATE is the only sign of catalog names that are not UTF-8, before they are read.
        Err(fault) if sql_state(&fault) == Some("22021") => report.findings.push(
            Finding::new(
                Severity::Blocks,
                about,
                "a name in its catalogs is not valid UTF-8",
            )
            .with_remedy("rename the object"),
        ),
        Err(fault) if fault.is_retryable() => return Err(fault),
        Err(fault) => report.findings.push(Finding::new(
            Severity::Blocks,
            about,
            format!("it cannot be looked at: {}", fault.message),
        )),
    }
    Ok(report)
}

async fn inside(
    env: &Env,
    dsn: &Dsn,
    database: &Database,
    request: &Request,
    report: &mut DatabaseReport,
) -> Result<Session, Fault> {
    let session = Session::connect(env, dsn, Purpose::Control).await?;
    match request.continued.get(&database.oid) {
        Some(plugin) => report.plugin = *plugin,
        None => {
            let (plugin, finding) = plugin::choose(&session, request).await?;
            report.plugin = plugin;
            report.findings.extend(finding);
        }
    }
    let is_published = report.plugin.needs_publication();
    if is_published && session.info().in_recovery {
        let what = "its log needs a publication, which a standby cannot create";
        let finding = Finding::new(Severity::NoLog, about_database(&database.name), what);
        report
            .findings
            .push(finding.with_remedy("register the primary, and this standby as its --replica"));
    } else if is_published && !database.may_create {
        let name = quote(&database.name);
        let role = quote(&dsn.user);
        let what = "the role may not create a publication in it";
        let finding = Finding::new(Severity::NoLog, about_database(&database.name), what);
        report
            .findings
            .push(finding.with_remedy(format!("GRANT CREATE ON DATABASE {name} TO {role};")));
    }
    session
        .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        .await?;
    let row = session
        .query_one(
            "SELECT count(*), count(*) FILTER (WHERE NOT pg_catalog.pg_has_role(m.lomowner, 'USAGE'))
             FROM pg_catalog.pg_largeobject_metadata m",
            &[],
        )
        .await?;
    let grantee = Grantee::find(&session).await?;
    let objects: i64 = row.get(0);
    let foreign: i64 = row.get(1);
    if objects > 0 {
        report.findings.push(Finding::new(
            Severity::Note,
            "large objects",
            format!(
                "{objects} are read under one snapshot by every backup: logical decoding does not report their changes"
            ),
        ));
    }
    if foreign > 0 && !can_read_pages(&session).await? {
        report.findings.push(
            Finding::new(
                Severity::Warning,
                "large objects",
                format!("{foreign} belong to other roles, and may not be readable"),
            )
            .with_remedy(grantee.write_grant_of_all()),
        );
    }
    report.findings.extend(publications(&session).await?);
    let locks = locks(&session, &report.name, request.has_exclusions).await?;
    report.findings.extend(locks);
    let is_new = !request.continued.contains_key(&database.oid);
    let is_copied = |layout: &Layout| is_new || !layout.is_tracked();
    for facts in system_catalog::read_measuring(&session, report.plugin, is_copied).await? {
        report
            .relations
            .push(relation::check_relation(&grantee, report.plugin, facts));
    }
    sequences(&session, &grantee, &request.target, report).await?;
    if request.finds_owners {
        report.foreign_owners = find_foreign_owners(&session).await?;
    }
    session.execute("COMMIT").await?;
    if is_new && is_published && database.may_create && !session.info().in_recovery {
        report
            .findings
            .extend(event_triggers(&session, &database.name).await?);
    }
    Ok(session)
}

/// Checks that no event trigger prevents a publication.
async fn event_triggers(session: &Session, database: &str) -> Result<Option<Finding>, Fault> {
    Ok(try_publishing(session).await?.map(|fault| {
        let what = format!("an event trigger rejects publications: {}", fault.message);
        Finding::new(Severity::NoLog, about_database(database), what).with_remedy(
            "make the trigger's function return at once if tg_tag LIKE '% PUBLICATION'",
        )
    }))
}

/// Reports Holdfast's publications, and those that no slot reads.
async fn publications(session: &Session) -> Result<Vec<Finding>, Fault> {
    if session.info().in_recovery {
        // The slots are on the primary.
        return Ok(Vec::new());
    }
    let rows = session
        .query(
            "SELECT p.pubname::text,
                    EXISTS (SELECT FROM pg_catalog.pg_replication_slots s WHERE s.slot_name::text = p.pubname || '_' || d.oid)
             FROM pg_catalog.pg_publication p JOIN pg_catalog.pg_database d ON d.datname = pg_catalog.current_database()
             WHERE pg_catalog.starts_with(p.pubname::text, $1) ORDER BY 1",&[&PREFIX],
        )
        .await?;
    let findings = rows.iter().map(|row| {
        let name: String = row.get(0);
        if row.get(1) {
            let what = format!("a chain reads it: {}", plugin::RISK);
            return Finding::new(Severity::Note, format!("publication {name}"), what);
        }
        let what = "it is orphaned: the replication slot that used it is gone";
        Finding::new(Severity::Note, format!("publication {name}"), what)
            .with_remedy(format!("DROP PUBLICATION {};", quote(&name)))
    });
    Ok(findings.collect())
}

/// Checks that the server can hold the locks of `pg_dump`, which locks every table until it ends.
/// With exclusions it needs fewer, so a shortage is only a warning.
async fn locks(
    session: &Session,
    database: &str,
    has_exclusions: bool,
) -> Result<Option<Finding>, Fault> {
    const TABLES: &str = "SELECT count(*) FROM pg_catalog.pg_class c
        WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384";
    let tables: i64 = session.query_one(TABLES, &[]).await?.get(0);
    let capacity = LockCapacity::read(session).await?;
    if tables <= capacity.locks {
        return Ok(None);
    }
    let (severity, about) = if tables / 2 > capacity.locks && !has_exclusions {
        (Severity::Blocks, about_database(database))
    } else {
        (Severity::Warning, "locks".to_owned())
    };
    let finding = Finding::new(
        severity,
        about,
        format!(
            "pg_dump locks all {tables} tables at once, but the server guarantees only {} locks",
            capacity.locks
        ),
    );
    Ok(Some(finding.with_remedy(capacity.raising_remedy(tables))))
}

/// Reports the unreadable sequences that are covered themselves or serve a covered table.
async fn sequences(
    session: &Session,
    grantee: &Grantee,
    target: &Target,
    report: &mut DatabaseReport,
) -> Result<(), Fault> {
    let covered = report.covered(target);
    let tables: BTreeSet<String> = covered
        .map(|relation| relation.layout.display_name())
        .collect();
    let target = TargetIndex::of(target);
    for facts in sequences::list(session).await? {
        let own = TableName {
            database: report.name.clone(),
            table: facts.display_name(),
        };
        if !target.covers(&own) && !facts.serves(|table| tables.contains(table)) {
            continue;
        }
        let (schema, name) = facts.name();
        report.findings.extend(relation::missing(
            "SEQUENCE",
            schema,
            name,
            facts.schema,
            facts.select,
            grantee,
        ));
        if facts.is_elsewhere {
            let what = "it is unlogged, so only the primary has its value: it restarts when restored from a backup of a standby";
            let finding = Finding::new(Severity::Warning, facts.display_name(), what);
            report.findings.push(finding);
        }
    }
    Ok(())
}
