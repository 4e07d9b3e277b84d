//! Conditions that end a chain or prevent a backup, and backups without the change log.

use holdfast_env::Env;
use holdfast_env_testing::MemoryDisk;
use holdfast_postgres::backup::{Limits, PostgresMember};
use holdfast_postgres::layer::catalog::Content;
use holdfast_postgres::log::hold::HoldNames;
use holdfast_postgres::server::layout::{Handling, WalPosition};
use holdfast_postgres::server::replication::{LogStream, ReplicationSession};
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres::server::tuple::{Field, Tuple};
use holdfast_postgres_testing::{Options, Server, Version, connect};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, Target};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::backup::standby::follows;
use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT i, i FROM generate_series(1, 100) i";

#[tokio::test]
async fn a_lost_slot_ends_the_chain() {
    let server = Server::of_test();
    let database = server.create_database("lost");
    server.psql(&database, TABLE);
    let mut job = Job::new(server, &database, 10);
    job.run(false).await.expect("a full");
    assert!(job.settled.last().expect("one").keeps_history);
    let backup = job.backup(false);
    job.member.begin(&backup).await.expect("begun");
    server.psql(&database, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE starts_with(slot_name, 'holdfast_test_10_')");
    let fault = job.member.begin(&backup).await.expect_err("it is gone");
    assert_eq!(fault.code, ErrorCode::HistoryGone, "{fault}");
    job.member.release(job.hold).await.expect("released");
}

#[tokio::test]
async fn a_slot_that_is_lost_before_the_end_fails_the_backup() {
    let server = Server::of_test();
    let database = server.create_database("lost_full");
    server.psql(&database, TABLE);
    let mut job = Job::new(server, &database, 11);
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    job.member.release(job.hold).await.expect("released");
    let layer = SharedLayer::default();
    let fault = job
        .settle_all(&backup, &relations, &layer)
        .await
        .expect_err("no slot");
    assert_eq!(fault.code, ErrorCode::HistoryGone, "{fault}");
}

/// The schema is read last, and reading a large server's rows takes hours.
#[tokio::test]
async fn a_worker_without_pg_dump_says_so_before_any_row_is_read() {
    let server = Server::of_test();
    let database = server.create_database("no_tool");
    server.psql(&database, TABLE);
    let job = Job::new(server, &database, 16);
    let env = Env {
        disk: Arc::new(MemoryDisk::new()),
        ..Env::system()
    };
    let dsn = server.dsn("postgres").parse().expect("a connection string");
    let bare = PostgresMember::new(env, dsn, "test", "/room", limits()).expect("a member");
    let fault = bare.begin(&job.backup(false)).await.expect_err("no tool");
    assert_eq!(fault.code, ErrorCode::Unsupported, "{fault}");
    assert!(
        fault.message.contains("no pg_dump of version 15"),
        "{fault}"
    );
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE starts_with(slot_name, 'holdfast_test_16_')";
    assert_eq!(server.psql(&database, slots), "0");
}

#[tokio::test]
async fn another_server_and_no_log() {
    let server = Server::of_test();
    let database = server.create_database("elsewhere");
    server.psql(&database, TABLE);
    let mut job = Job::new(server, &database, 12);
    job.run(false).await.expect("a full");
    let other =
        Server::start(Options::of(Version::V15).set("wal_level", "replica")).keep_for_test();
    let name = other.create_database("elsewhere");
    other.psql(&name, TABLE);
    let mut elsewhere = Job::new(other, &name, 12);
    elsewhere.target = Target::Source;
    elsewhere.chain = job.chain.clone();
    let backup = elsewhere.backup(false);
    let fault = elsewhere
        .member
        .begin(&backup)
        .await
        .expect_err("another server");
    assert_eq!(fault.code, ErrorCode::HistoryGone, "{fault}");
    job.member.release(job.hold).await.expect("released");
    // Without logical decoding, the backup uses one snapshot and allows no incremental.
    let mut plain = Job::new(other, &name, 13);
    plain.run(false).await.expect("a full in snapshot mode");
    plain.compare(&[&name]).await;
    assert!(!plain.settled.last().expect("one").keeps_history);
    let catalog = &plain.catalogs().await[0][0];
    assert!(catalog.hold.is_none());
    assert!(
        catalog
            .relations
            .iter()
            .all(|relation| relation.layout.handling != Handling::Keyed)
    );
    let fault = plain.run(false).await.expect_err("no incremental");
    assert_eq!(fault.code, ErrorCode::ChainRule, "{fault}");
    plain.member.release(plain.hold).await.expect("released");
}

/// Neither snapshot mode nor a backup of small tables has a hold that would reveal the change.
#[tokio::test]
async fn a_backup_without_a_hold_does_not_end_on_another_server() {
    for level in ["logical", "replica"] {
        let [first, mut second] = [(); 2].map(|()| {
            let options = Options::of(Version::V15).set("wal_level", level);
            let server = Server::start(options).keep_for_test();
            // The database has the same name and OID on both.
            server.psql("postgres", "CREATE DATABASE moved");
            server.psql("moved", "CREATE TABLE small (id int PRIMARY KEY)");
            Job::over(server, &server.dsn("moved"), "moved", 14, Limits::default())
        });
        let mut backup = first.backup(false);
        backup.keeps_hold = false;
        let relations = first.member.begin(&backup).await.expect("a plan");
        let layer = SharedLayer::default();
        let settled = second.settle_all(&backup, &relations, &layer).await;
        let fault = settled.expect_err("another server");
        assert!(fault.message.contains("not the same server"), "{fault}");
    }
}

/// Snapshot mode uses a single snapshot. The parts of a large table are read in parallel with each
/// other and with other tables, and all show the same moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn parts_that_are_read_at_once_show_one_moment() {
    let server =
        Server::start(Options::of(Version::V15).set("wal_level", "replica")).keep_for_test();
    let database = server.create_database("moment");
    server.psql(
        &database,
        "CREATE TABLE wide (id int PRIMARY KEY, money int, picture bytea) WITH (fillfactor = 10);
         ALTER TABLE wide ALTER picture SET STORAGE EXTERNAL;
         INSERT INTO wide SELECT i, 1000, decode(repeat(md5(i::text), 1 << 15), 'hex') FROM generate_series(1, 400) i;
         CREATE TABLE narrow (id int, money int); INSERT INTO narrow SELECT i, 1000 FROM generate_series(1, 1000) i",
    );
    let is_over = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn({
        let over = Arc::clone(&is_over);
        let database = database.clone();
        async move {
            let client = connect(server, &database).await;
            for turn in 0.. {
                if over.load(Ordering::Relaxed) {
                    return turn;
                }
                // Transfer money between rows in different parts, and between tables.
                let from = turn * 37 % 400 + 1;
                let to = turn * 101 % 400 + 1;
                let sql = format!(
                    "BEGIN; UPDATE wide SET money = money - 3 WHERE id = {from}; UPDATE wide SET money = money + 2 WHERE id = {to};
                     UPDATE narrow SET money = money + 1 WHERE id = {to}; COMMIT"
                );
                client.batch_execute(&sql).await.expect("written");
            }
            0
        }
    });
    let mut job = Job::new(server, &database, 14);
    job.run(false).await.expect("a full");
    is_over.store(true, Ordering::Relaxed);
    assert!(writer.await.expect("a writer") > 10);
    let catalog = &job.catalogs().await[0][0];
    let wide = catalog
        .relations
        .iter()
        .find(|relation| relation.layout.name == "wide");
    let Some(Content::Whole { objects }) = wide.map(|entry| &entry.content) else {
        panic!("{catalog:?}");
    };
    assert!(objects.len() > 2, "{objects:?}");
    let mut rows = 0;
    let mut money = 0;
    for (name, table) in job.content().await {
        for row in table {
            let columns = if name.ends_with("wide") { 3 } else { 2 };
            let row = Tuple::parse(row, columns).expect("a row");
            let Some(Field::Value(value)) = row.fields().nth(1) else {
                panic!("money is not null");
            };
            money += i32::from_be_bytes(value.try_into().expect("four bytes"));
            rows += 1;
        }
    }
    assert_eq!((rows, money), (1400, 1_400_000));
    // With no writers, compare every row byte for byte.
    let mut job = Job::new(server, &database, 15);
    job.run(false).await.expect("a full");
    job.compare(&[&database]).await;
}

#[tokio::test]
async fn a_standby_is_backed_up_in_snapshot_mode() {
    let primary = Server::of_test();
    let database = primary.create_database("standby");
    primary.psql(&database, TABLE);
    let standby = Server::standby_of(primary).keep_for_test();
    follows(primary, standby).await;
    let mut job = Job::new(standby, &database, 14);
    job.run(false).await.expect("a full");
    job.compare(&[&database]).await;
    job.member
        .release(job.hold)
        .await
        .expect("nothing to release");
}

#[tokio::test]
async fn a_hold_is_moved_and_ended_although_the_database_of_the_address_is_gone() {
    let server = Server::of_test();
    let database = server.create_database("stays");
    server.psql(&database, TABLE);
    let seat = server.create_database("seat");
    let mut job = Job::over(server, &server.dsn(&seat), &database, 15, limits());
    job.run(false).await.expect("a full");
    server.psql(
        "postgres",
        &format!("DROP DATABASE \"{seat}\" WITH (FORCE)"),
    );
    server.psql(&database, "INSERT INTO t VALUES (1000, 1)");
    let slot = |what: &str| {
        let slots = "FROM pg_replication_slots WHERE starts_with(slot_name, 'holdfast_test_15_')";
        server.psql("postgres", &format!("SELECT {what} {slots}"))
    };
    let now = server.psql(
        "postgres",
        "SELECT pg_current_wal_flush_lsn() - '0/0'::pg_lsn",
    );
    let now = holdfast_types::Lsn::at(now.parse().expect("a number"));
    let before = slot("confirmed_flush_lsn");
    let moved = job.member.advance_hold(job.hold, now.into()).await;
    moved.expect("moved");
    assert_ne!(slot("confirmed_flush_lsn"), before);
    let standings = job.member.look_after_hold(job.hold).await.expect("seen");
    assert_eq!(standings.len(), 1);
    job.member.release(job.hold).await.expect("released");
    assert_eq!(slot("count(*)"), "0");
    // A backup requires a correct address.
    let fault = job.member.begin(&job.backup(false)).await;
    assert_eq!(fault.expect_err("gone").code, ErrorCode::NotFound);
}

#[tokio::test]
async fn a_slot_that_is_being_streamed_is_left_to_its_follower() {
    let server = Server::start_alike(Options::default());
    let server = server.keep_for_test();
    let database = server.create_database("streamed");
    server.psql(&database, TABLE);
    let mut job = Job::new(server, &database, 1);
    job.run(false).await.expect("a full");
    let names = HoldNames {
        slot: server.psql(&database, "SELECT slot_name FROM pg_replication_slots"),
        publication: server.psql(&database, "SELECT pubname FROM pg_publication"),
    };
    let env = Env::system();
    let dsn = server.dsn(&database);
    let dsn = dsn.parse().expect("a connection string");
    let control = Session::connect(&env, &dsn, Purpose::Control).await;
    let control = control.expect("a session");
    let sender = ReplicationSession::connect(&env, &dsn).await;
    let sender = sender.expect("a WAL sender");
    let stream =
        LogStream::start(sender, control.info(), &names.slot, None, WalPosition::ZERO).await;
    let _stream = stream.expect("a stream");

    server.psql(&database, "INSERT INTO t VALUES (1000, 1)");
    let now = "SELECT pg_current_wal_flush_lsn() - '0/0'::pg_lsn";
    let now = holdfast_types::Lsn::at(server.psql(&database, now).parse().expect("a number"));
    let moved = job.member.advance_hold(job.hold, now.into()).await;
    assert_eq!(moved, Ok(()));
}

#[tokio::test]
async fn a_server_without_test_decoding_gets_a_publication_only_on_request() {
    let everyone = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    let libraries = tempfile::Builder::new().permissions(everyone).tempdir();
    let libraries = libraries.expect("a directory");
    let server = Server::start_alike(Options::default()).keep_for_test();
    let own = server.psql(
        "postgres",
        "SELECT setting || '/pgoutput.so' FROM pg_config WHERE name = 'PKGLIBDIR'",
    );
    std::os::unix::fs::symlink(own, libraries.path().join("pgoutput.so")).expect("a link");
    let database = server.create_database("refused");
    let path = libraries.path().display();
    server.psql(
        &database,
        &format!("{TABLE}; ALTER DATABASE {database} SET dynamic_library_path = '{path}'"),
    );

    let mut job = Job::over(server, &server.dsn(&database), &database, 17, limits());
    let check = job.member.check().await.expect("a check");
    let says_why = |what: &str| {
        what.contains("the server refuses test_decoding") && what.contains("--publication")
    };
    assert!(
        check.findings.iter().any(|finding| says_why(&finding.what)),
        "{check:?}"
    );
    assert!(check.why_no_log.is_some_and(|why| says_why(&why)));
    job.run(false).await.expect("a full in snapshot mode");
    let count = "SELECT count(*) FROM pg_publication";
    assert_eq!(server.psql(&database, count), "0");

    job.chain.0.clear();
    job.options.publication = true;
    job.run(false).await.expect("a full");
    server.psql(&database, "DELETE FROM t WHERE id = 1");
    job.run(false).await.expect("an incremental");
    job.compare(&[&database]).await;
    assert_eq!(
        server.psql(&database, "SELECT plugin FROM pg_replication_slots"),
        "pgoutput"
    );
    assert_eq!(job.member.check().await.expect("a check").why_no_log, None);
}
