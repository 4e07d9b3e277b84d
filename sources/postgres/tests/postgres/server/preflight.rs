use holdfast_postgres::backup::preflight::{
    Finding, Mode, PreflightReport, Request, Severity, check,
};
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::layout::{Handling, WholeReason};
use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_types::Fault;

use crate::server::{dsn, dsn_as, env};

async fn check_only(dsn: &Dsn, database: &str) -> Result<PreflightReport, Fault> {
    check(&env(), dsn, Some(&[database]), &Request::default()).await
}

async fn check_as(server: &Server, role: &str, database: &str) -> PreflightReport {
    check_only(&dsn_as(server, role, database), database)
        .await
        .expect("a report")
}

fn about<'a>(report: &'a PreflightReport, about: &str) -> Vec<&'a Finding> {
    report
        .all_findings()
        .filter(|finding| finding.about == about)
        .collect()
}

/// Runs the suggested fix for every finding that prevents log mode or the backup itself.
fn manual_sql(server: &Server, database: &str, report: &PreflightReport) {
    for finding in report
        .all_findings()
        .filter(|finding| finding.severity >= Severity::NoLog)
    {
        let remedy = finding
            .remedy
            .as_deref()
            .expect("everything that blocks can be mended");
        server.psql(database, remedy);
    }
}

/// Privileges are checked before anything is read, and the suggested statements fix the findings.
#[tokio::test]
async fn a_role_without_rights_is_told_what_it_lacks() {
    let server = Server::of_test();
    let database = server.create_database("rights");
    server.psql(
        &database,
        "CREATE ROLE \"poor role\" LOGIN; CREATE ROLE owner;
         CREATE SCHEMA hidden; CREATE TABLE hidden.t (id int PRIMARY KEY); CREATE TABLE open (id int PRIMARY KEY);
         CREATE TABLE secret (id int PRIMARY KEY); ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
         CREATE MATERIALIZED VIEW seen AS SELECT 1;
         SELECT lo_create(0);
         ALTER TABLE open OWNER TO owner; ALTER TABLE secret OWNER TO owner; ALTER TABLE hidden.t OWNER TO owner",
    );
    let session = connect(server, &database).await;
    let escaped = server
        .dsn_as("poor%20role", &database)
        .parse()
        .expect("a connection string");
    let report = check_only(&escaped, &database).await.expect("a report");
    assert_eq!(report.mode, Mode::Snapshot, "{report}");
    assert!(
        report
            .reasons
            .iter()
            .any(|reason| reason.contains("replication slots")),
        "{report}"
    );

    let blocking: Vec<&str> = report
        .blocking()
        .map(|finding| finding.about.as_str())
        .collect();
    assert_eq!(
        blocking,
        [
            "hidden.t",
            "hidden.t",
            "public.open",
            "public.secret",
            "public.secret"
        ],
        "{report}"
    );
    assert_eq!(about(&report, "large objects").len(), 2, "{report}");

    manual_sql(server, &database, &report);
    let report = check_only(&escaped, &database).await.expect("a report");
    assert_eq!(report.mode, Mode::Log, "{report}");
    assert_eq!(report.blocking().count(), 0, "{report}");
    // Only a publication needs the owner's rights.
    let handling = async |publication| {
        let request = Request {
            publication,
            ..Request::default()
        };
        let report = check(&env(), &escaped, Some(&[&database]), &request)
            .await
            .expect("a report");
        manual_sql(server, &database, &report);
        let mut relations = report.databases[0].relations.iter();
        let open = relations.find(|relation| relation.layout.name == "open");
        open.expect("it is there").layout.handling
    };
    assert_eq!(handling(false).await, Handling::Keyed);
    assert_eq!(handling(true).await, Handling::Whole(WholeReason::NotOwner));
    server.psql(&database, "GRANT owner TO \"poor role\"");
    assert_eq!(handling(true).await, Handling::Keyed);
    drop(session);
}

#[tokio::test]
async fn what_is_handled_is_told() {
    let server = Server::of_test();
    let database = server.create_database("told");
    server.psql(
        &database,
        "CREATE TABLE fine (id int PRIMARY KEY); CREATE TABLE keyless (a int); CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
         CREATE TABLE odd (id int PRIMARY KEY, a aclitem, b oid, c int GENERATED ALWAYS AS (id + 1) STORED)",
    );
    let report = check_as(server, "postgres", &database).await;
    assert_eq!(
        (report.mode, report.reasons.len()),
        (Mode::Log, 0),
        "{report}"
    );
    assert_eq!(report.blocking().count(), 0, "{report}");
    assert!(about(&report, "public.fine").is_empty());
    assert!(
        about(&report, "public.keyless")[0]
            .remedy
            .as_deref()
            .is_some_and(|remedy| remedy.contains("REPLICA IDENTITY FULL"))
    );
    // Four findings: stored as text, recomputed, values of type oid, and role names, which force a
    // full copy.
    assert_eq!(about(&report, "public.odd").len(), 4, "{report}");
    // If no database is named, all are checked. A missing one is an error.
    let report = check(&env(), &dsn(server, &database), None, &Request::default())
        .await
        .expect("a report");
    assert!(report.databases.iter().any(|found| found.name == database));
    assert!(
        !report
            .databases
            .iter()
            .any(|found| found.name.starts_with("template"))
    );
    check_only(&dsn(server, &database), "nowhere")
        .await
        .expect_err("no such database");
    let wanted = Request {
        snapshot_mode: true,
        ..Request::default()
    };
    let report = check(&env(), &dsn(server, &database), Some(&[&database]), &wanted)
        .await
        .expect("a report");
    assert_eq!(report.mode, Mode::Snapshot);
    let handlings: Vec<Handling> = report.databases[0]
        .relations
        .iter()
        .map(|relation| relation.layout.handling)
        .collect();
    assert!(
        !handlings.contains(&Handling::Keyed)
            && handlings.contains(&Handling::Whole(WholeReason::SnapshotMode))
    );
}

/// A server that lacks logical decoding or free slots, or has old open transactions.
#[tokio::test]
async fn a_server_without_logical_decoding_gets_snapshot_mode() {
    let options = Options::default()
        .set("wal_level", "replica")
        .set("max_replication_slots", "1")
        .set("max_slot_wal_keep_size", "64MB")
        .set("old_snapshot_threshold", "1h");
    let server = Server::start(options);
    server.psql(
        "postgres",
        "CREATE TABLE t (id int PRIMARY KEY); SELECT pg_create_physical_replication_slot('taken');
         BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'it''s old'",
    );
    let report = check_as(&server, "postgres", "postgres").await;
    assert_eq!(report.mode, Mode::Snapshot, "{report}");
    for name in ["wal_level", "max_replication_slots"] {
        assert_eq!(
            about(&report, name)[0].severity,
            Severity::NoLog,
            "{report}"
        );
    }
    for name in [
        "max_slot_wal_keep_size",
        "old_snapshot_threshold",
        "prepared transaction it's old",
    ] {
        assert_eq!(
            about(&report, name)[0].severity,
            Severity::Warning,
            "{report}"
        );
    }
    // Following the advice fixes it.
    for finding in report.all_findings() {
        for statement in finding
            .remedy
            .iter()
            .filter(|remedy| remedy.starts_with("ALTER SYSTEM"))
        {
            server.psql("postgres", statement);
        }
    }
    server.psql("postgres", "ROLLBACK PREPARED 'it''s old'");
    server.stop();
    server.launch();
    let report = check_as(&server, "postgres", "postgres").await;
    assert_eq!(report.mode, Mode::Log, "{report}");
    let worst = report.all_findings().map(|finding| finding.severity).max();
    assert!(worst <= Some(Severity::Note), "{report}");
}

#[tokio::test]
async fn a_server_without_room_for_wal_senders_gets_snapshot_mode() {
    let options = Options::default()
        .set("max_wal_senders", "0")
        .set("max_replication_slots", "5");
    let server = Server::start(options);
    let report = check_as(&server, "postgres", "postgres").await;
    assert_eq!(
        about(&report, "max_wal_senders")[0].severity,
        Severity::NoLog,
        "{report}"
    );
    manual_sql(&server, "postgres", &report);
    server.stop();
    server.launch();
    let report = check_as(&server, "postgres", "postgres").await;
    assert_eq!(report.mode, Mode::Log, "{report}");
}

/// A standby gets an exact backup in snapshot mode.
#[tokio::test]
async fn a_standby_gets_snapshot_mode() {
    let primary = Server::of_test();
    let database = primary.create_database("standby");
    primary.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    let standby = Server::standby_of(primary);
    let report = check_as(&standby, "postgres", &database).await;
    assert_eq!(report.mode, Mode::Snapshot, "{report}");
    assert_eq!(about(&report, "server")[0].severity, Severity::NoLog);
    let held =
        holdfast_postgres::log::snapshot::HeldSnapshot::plain(&env(), &dsn(&standby, &database))
            .await
            .expect("a snapshot");
    let session = crate::server::data(&standby, &database).await;
    holdfast_postgres::log::snapshot::import(&session, held.id().expect("held"))
        .await
        .expect("imports");
    let rows: i64 = session
        .query_one("SELECT count(*) FROM public.t", &[])
        .await
        .expect("rows")
        .get(0);
    assert_eq!(rows, 1);
}

#[tokio::test]
async fn only_a_roles_own_sessions_count_against_its_limit() {
    let server = &Server::start_alike(Options::default());
    let database = server.create_database("few_sessions");
    server.psql(
        &database,
        "CREATE ROLE few_sessions LOGIN CONNECTION LIMIT 7",
    );
    let _of_another_role = connect(server, &database).await;
    let report = check_as(server, "few_sessions", &database).await;
    let [finding] = about(&report, "connections")[..] else {
        panic!("{report}");
    };
    // The check itself has one session.
    assert!(finding.message.starts_with("6 are free"), "{report}");
}
