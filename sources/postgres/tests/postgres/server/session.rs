use holdfast_env::LeaseScope;
use holdfast_postgres::log::pages::{OpenOutcome, PageRange, copy_statement, open_range};
use holdfast_postgres::log::snapshot::import;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::plugin::Plugin;
use holdfast_postgres::server::replication::ReplicationSession;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Options, Server, Version, connect};
use holdfast_types::{Epoch, ErrorCode, JobId, TaskId};
use std::time::Duration;

use crate::server::{control, copied, data, dsn, dsn_as, env, layout};
use crate::waiting::eventually;

/// Role and database settings do not affect our sessions.
#[tokio::test]
async fn settings_of_roles_and_databases_are_overruled() {
    let server = Server::of_test();
    let database = server.create_database("settings");
    server.psql(
        &database,
        &format!(
            "CREATE ROLE odd LOGIN;
             ALTER ROLE odd SET statement_timeout = '1s';
             ALTER ROLE odd SET datestyle = 'German';
             ALTER ROLE odd SET bytea_output = 'escape';
             ALTER ROLE odd SET search_path = 'nonsense';
             ALTER ROLE odd SET standard_conforming_strings = off;
             ALTER ROLE odd SET default_transaction_read_only = on;
             ALTER DATABASE {database} SET extra_float_digits = -15;
             ALTER DATABASE {database} SET idle_in_transaction_session_timeout = '1s'"
        ),
    );
    let session = Session::connect(&env(), &dsn_as(server, "odd", &database), Purpose::Control)
        .await
        .expect("a session");
    let row = session
        .query_one(
            "SELECT '2026-11-23'::date::text, '\\x00ff'::bytea::text, (0.1::float8 + 0.2::float8)::text,
                    current_setting('statement_timeout'), current_setting('transaction_read_only'), pg_sleep(1.2)::text",
            &[],
        )
        .await
        .expect("it is not cut off");
    let texts: Vec<&str> = (0..5).map(|index| row.get(index)).collect();
    assert_eq!(
        texts,
        ["2026-11-23", "\\x00ff", "0.30000000000000004", "0", "off"]
    );
}

#[tokio::test]
async fn an_idle_transaction_keeps_no_snapshot_of_its_last_query() {
    let server = Server::of_test();
    let session = control(server, "postgres").await;
    session.execute("BEGIN").await.expect("a transaction");
    let pid = session.info().pid;
    let xmin = format!("SELECT backend_xmin FROM pg_stat_activity WHERE pid = {pid}");
    session
        .query("SELECT FROM pg_class", &[])
        .await
        .expect("rows");
    assert_eq!(server.psql("postgres", &xmin), "");
    session
        .query_one("SELECT $1::int", &[&pid])
        .await
        .expect("a row");
    assert_eq!(server.psql("postgres", &xmin), "");
}

/// A worker that wakes up after its lease must not end its successor's sessions.
#[tokio::test]
async fn a_lease_ends_only_the_sessions_of_earlier_leases_of_its_task() {
    let server = Server::of_test();
    let open = |index, epoch| {
        let task = TaskId {
            job: JobId(7),
            index,
        };
        LeaseScope::run(task, Epoch(epoch), control(server, "postgres"))
    };
    let other_task = open(1, 65_535).await;
    let earlier = open(0, 65_535).await;
    let mut reused = open(0, 65_535).await;
    reused.join_current_lease().await.expect("no lease");
    let later = open(0, 65_536).await;
    let is_gone = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE pid = {}",
        earlier.info().pid
    );
    eventually(server, "postgres", &is_gone, "0").await;
    let late = open(0, 65_535).await;
    for session in [other_task, reused, later, late] {
        session.execute("SELECT").await.expect("it was not ended");
    }
}

/// Text is never converted, and non-ASCII names are still found.
#[tokio::test]
async fn text_stays_in_the_encoding_of_the_database() {
    let server = Server::of_test();
    server.psql(
        "postgres",
        "CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C';
         CREATE DATABASE bytes TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'",
    );
    server.psql("latin", "CREATE TABLE \"tä\\b\" (\"ö\" text PRIMARY KEY); INSERT INTO \"tä\\b\" VALUES (U&'\\00e9')");
    let table = layout(server, "latin", "tä\\b").await;
    let session = data(server, "latin").await;
    let copy = copied(
        &session,
        &copy_statement(&table, Some(PageRange::ALL), session.spelling()),
    )
    .await;
    assert!(
        copy.windows(5).any(|window| window == [0, 0, 0, 1, 0xE9]),
        "one byte, as it is stored"
    );
    let OpenOutcome::Reading(_) = open_range(session, &table, PageRange::ALL)
        .await
        .expect("opens")
    else {
        panic!("the table is as planned");
    };

    server.psql(
        "bytes",
        "CREATE TABLE t (v text PRIMARY KEY); INSERT INTO t VALUES (E'\\xff\\xfe')",
    );
    let table = layout(server, "bytes", "t").await;
    let session = data(server, "bytes").await;
    let copy = copied(&session, &copy_statement(&table, None, session.spelling())).await;
    assert!(
        copy.windows(2).any(|window| window == [0xFF, 0xFE]),
        "no valid UTF-8, and kept"
    );
}

/// A session that is dropped does not leave its statement running.
#[tokio::test]
async fn a_dropped_session_stops_its_statement() {
    let server = Server::of_test();
    let database = server.create_database("dropped");
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'active'
                      AND (query LIKE '%pg_sleep(1000)%' OR query LIKE 'COPY%') AND pid <> pg_backend_pid()";
    let session = control(server, &database).await;
    tokio::select! {
        _ = session.query("SELECT pg_sleep(1000)", &[]) => panic!("it sleeps"),
        () = async {
            while server.psql(&database, sleeping) != "1" {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        } => {}
    }
    assert!(session.is_spoilt());
    drop(session);
    eventually(server, &database, sleeping, "0").await;

    let session = control(server, &database).await;
    let copy = session
        .copy_out("COPY (SELECT generate_series(1, 1000000000)) TO STDOUT")
        .await
        .expect("it starts");
    drop(copy);
    eventually(server, &database, sleeping, "0").await;
}

/// SCRAM, MD5 and cleartext logins work for SQL and for the replication protocol. Errors contain no
/// secrets.
#[tokio::test]
async fn passwords_log_in_and_are_not_told() {
    let hba = "local all all trust
               host all postgres 127.0.0.1/32 trust
               host all scram 127.0.0.1/32 scram-sha-256
               host all md5 127.0.0.1/32 md5
               host all plain 127.0.0.1/32 password";
    let server = Server::start(Options::default().hba(hba));
    server.psql(
        "postgres",
        "CREATE ROLE scram LOGIN REPLICATION PASSWORD 'it''s s3cret';
         CREATE ROLE plain LOGIN REPLICATION PASSWORD 'it''s s3cret';
         SET password_encryption = 'md5'; CREATE ROLE md5 LOGIN REPLICATION PASSWORD 'it''s s3cret'",
    );
    let port = server.port();
    for role in ["scram", "md5", "plain"] {
        let connect = |password: &str| -> Dsn {
            format!("postgres://{role}:{password}@127.0.0.1:{port}/postgres")
                .parse()
                .expect("a connection string")
        };
        let right = connect("it%27s%20s3cret");
        Session::connect(&env(), &right, Purpose::Control)
            .await
            .expect("logs in");
        let mut slots = ReplicationSession::connect(&env(), &right)
            .await
            .expect("logs in");
        assert!(slots.identify().await.expect("answers").system_id > 0);

        let wrong = connect("wr0ng");
        let sql = Session::connect(&env(), &wrong, Purpose::Control)
            .await
            .expect_err("refused");
        let replication = ReplicationSession::connect(&env(), &wrong)
            .await
            .expect_err("refused");
        for fault in [sql, replication] {
            assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
            assert!(!format!("{fault:?}").contains("wr0ng"), "{fault:?}");
        }
        let none: Dsn = server
            .dsn_as(role, "postgres")
            .parse()
            .expect("a connection string");
        let fault = Session::connect(&env(), &none, Purpose::Control)
            .await
            .expect_err("a password is asked for");
        let hint = fault.hint.as_deref().unwrap_or_default();
        assert!(hint.contains("PGPASSWORD"), "{fault:?}");
        ReplicationSession::connect(&env(), &none)
            .await
            .expect_err("a password is asked for");
    }
}

#[tokio::test]
async fn a_local_socket_and_errors_of_the_way_there() {
    let server = Server::of_test();
    let directory = server.directory().display();
    let local: Dsn = format!("host={directory} port={} user=postgres", server.port())
        .parse()
        .expect("a connection string");
    Session::connect(&env(), &local, Purpose::Data)
        .await
        .expect("a session");
    ReplicationSession::connect(&env(), &local)
        .await
        .expect("a session");

    let missing = dsn(server, "nowhere");
    let fault = Session::connect(&env(), &missing, Purpose::Control)
        .await
        .expect_err("no database");
    assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
    let closed: Dsn = "postgres://postgres@127.0.0.1:1/x"
        .parse()
        .expect("a connection string");
    let fault = Session::connect(&env(), &closed, Purpose::Control)
        .await
        .expect_err("nobody");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
}

#[tokio::test]
async fn only_an_address_without_a_database_is_told_to_name_one() {
    let server = Server::of_test();
    server.psql("postgres", "CREATE ROLE homeless LOGIN");
    for (path, is_told) in [("", true), ("/homeless", false)] {
        let address: Dsn = format!("postgres://homeless@127.0.0.1:{}{path}", server.port())
            .parse()
            .expect("a connection string");
        let fault = Session::connect(&env(), &address, Purpose::Control)
            .await
            .expect_err("no database");
        assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
        let hint = fault.hint.as_deref().unwrap_or_default();
        assert_eq!(hint.contains("names no database"), is_told, "{fault:?}");
    }
}

/// The options in the DSN take effect, except for settings that sessions pin themselves.
#[tokio::test]
async fn options_of_the_address_reach_the_server() {
    let server = Server::of_test();
    let options = "-c%20work_mem%3D7MB%20-c%20datestyle%3DGerman";
    let dsn: Dsn = format!("{}?options={options}", server.dsn("postgres"))
        .parse()
        .expect("a connection string");
    let session = Session::connect(&env(), &dsn, Purpose::Control)
        .await
        .expect("a session");
    let shown = "SELECT current_setting('work_mem'), current_setting('datestyle')";
    let row = session.query_one(shown, &[]).await.expect("a row");
    let texts: Vec<&str> = (0..2).map(|index| row.get(index)).collect();
    assert_eq!(texts, ["7MB", "ISO, YMD"]);
    ReplicationSession::connect(&env(), &dsn)
        .await
        .expect("a session");
}

/// A server crash or a terminated session causes a transient error, and nothing hangs.
#[tokio::test]
async fn a_crash_in_the_middle_of_a_copy_is_an_error_that_passes() {
    use futures::StreamExt;
    let server = Server::start(Options::default());
    let endless = "COPY (SELECT generate_series(1, 1000000000)) TO STDOUT (FORMAT binary)";
    for crash in [false, true] {
        let session = data(&server, "postgres").await;
        let mut copy = session.copy_out(endless).await.expect("it starts");
        copy.next().await.expect("a chunk").expect("a row");
        if crash {
            server.kill()
        } else {
            drop(server.psql(
                "postgres",
                &format!("SELECT pg_terminate_backend({})", session.info().pid),
            ))
        }
        let fault = loop {
            match copy.next().await {
                Some(Ok(_)) => {}
                Some(Err(fault)) => break fault,
                None => panic!("it has no end"),
            }
        };
        assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
        assert!(copy.next().await.is_none());
        drop(copy);
        let fault = session
            .query("SELECT 1", &[])
            .await
            .expect_err("the connection is gone");
        assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    }
    let fault = Session::connect(&env(), &dsn(&server, "postgres"), Purpose::Control)
        .await
        .expect_err("it is down");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    server.launch();
    control(&server, "postgres").await;
}

/// An exported snapshot lives in a transaction of the connection that created the slot.
#[tokio::test]
async fn a_limit_on_transactions_does_not_end_an_exported_snapshot() {
    let server = Server::start_alike(Options::of(Version::V17));
    server.psql(
        "postgres",
        "CREATE TABLE t (id int PRIMARY KEY); CREATE ROLE hasty LOGIN REPLICATION; ALTER ROLE hasty SET transaction_timeout = '1s'",
    );
    let dsn = dsn_as(&server, "hasty", "postgres");
    let mut slots = ReplicationSession::connect(&env(), &dsn)
        .await
        .expect("a session");
    let writer = connect(&server, "postgres").await;
    let begin = "BEGIN; INSERT INTO t VALUES (1)";
    writer.batch_execute(begin).await.expect("begun");
    let ends = async {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        writer.batch_execute("COMMIT").await.expect("committed");
    };
    let minute = Duration::from_secs(60);
    let (slot, ()) = tokio::join!(
        slots.create_slot("hasty", Plugin::Pgoutput, true, minute),
        ends
    );
    let slot = slot.expect("it waits for the writer");
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let session = Session::connect(&env(), &dsn, Purpose::Control)
        .await
        .expect("a session");
    import(&session, &slot.snapshot)
        .await
        .expect("it is there still");
}

#[tokio::test]
async fn a_session_gives_way_if_another_must_wait_behind_a_copy_of_the_database() {
    let server = Server::of_test();
    let database = server.create_database("wanted");
    let env = env();
    let connect = async |database: &str| {
        Session::connect(&env, &dsn(server, database), Purpose::Control).await
    };
    let first = connect(&database).await.expect("a session");
    let application = connect("postgres").await.expect("a session");
    let copy = format!("CREATE DATABASE {database}_copy TEMPLATE {database}");
    let yielding = async {
        let lock = "SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.objid
            WHERE l.mode = 'ShareLock' AND d.datname = current_database()";
        while first.query(lock, &[]).await.expect("locks").is_empty() {}
        let second = first.unless_database_wanted(connect(&database)).await;
        drop(first);
        second
    };
    let (copied, second) = tokio::join!(application.execute(&copy), yielding);
    copied.expect("a copy");
    assert_eq!(second.expect_err("it yields").code, ErrorCode::Unavailable);
}

#[tokio::test]
async fn an_attempt_after_an_abandoned_statement_needs_no_transaction() {
    let session = Session::connect(
        &env(),
        &dsn(Server::of_test(), "postgres"),
        Purpose::Control,
    )
    .await
    .expect("a session");
    let sleeping = session.execute("SELECT pg_sleep(0.5)");
    let slept = tokio::time::timeout(Duration::from_millis(20), sleeping).await;
    assert!(slept.is_err(), "it is abandoned");
    assert_eq!(session.attempt(session.execute("SELECT")).await, Ok(Ok(())));
}
