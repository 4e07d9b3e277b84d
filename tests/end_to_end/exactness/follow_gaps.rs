//! What the collected log does not cover is refused by name, and a new layer closes the gap.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_tests::{Process, clock, eventually, is_over, run, wait_for_sql};
use holdfast_types::{Millis, Timestamp};

use crate::exactness::cluster::SLOT;
use crate::exactness::follow::{FollowingCluster, segments_in};
use crate::exactness::followed_database::{FollowedDatabase, ORDERS, SCHEMA};

/// The tables of the cases that restore from the log. None of them has a gap.
const LOGGED_TABLES: &str = "CREATE MATERIALIZED VIEW totals AS SELECT id FROM orders;
    CREATE UNIQUE INDEX ON totals (id);
    CREATE TABLE scratch_1 (id int); CREATE TABLE scratch_2 (id int); CREATE TABLE receipts (id int PRIMARY KEY);
    CREATE TABLE bag AS SELECT i % 2 AS n FROM generate_series(1, 6) i; ALTER TABLE bag REPLICA IDENTITY FULL;
    CREATE TABLE residents (id int PRIMARY KEY);
    CREATE TABLE letters (id int PRIMARY KEY, state text, body text);
    ALTER TABLE letters ALTER body SET STORAGE EXTERNAL;
    INSERT INTO letters SELECT n, 'new', repeat(n::text, 9000) FROM generate_series(1, 3) n;
    CREATE TABLE readings (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE readings_0 PARTITION OF readings FOR VALUES FROM (0) TO (10)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_log_restores_what_it_covers_and_refuses_the_rest() {
    let mut shop = FollowedDatabase::with(LOGGED_TABLES, &[("exclude_tables", "scratch_*")]).await;
    a_concurrent_refresh_and_changes_to_excluded_tables_are_no_gaps(&mut shop).await;
    the_residency_report_counts_the_log(&shop).await;
    a_table_that_logs_its_old_rows_is_exact_between_points(&mut shop).await;
    unlogged_values_sequences_and_rewrites_are_known(&mut shop).await;
    unchanged_toast_values_come_from_any_layer_or_segment(&mut shop).await;
    // These make gaps, so no restore of the whole database may follow.
    a_partition_that_lives_within_one_segment_is_noticed(&mut shop).await;
    a_partition_that_leaves_no_trace_is_never_silently_missing(&mut shop).await;
}

async fn unlogged_values_sequences_and_rewrites_are_known(shop: &mut FollowedDatabase) {
    shop.run("UPDATE orders SET state = 'paid'").await;
    shop.run("VACUUM FULL orders").await;
    let sql = "UPDATE orders SET id = 20 WHERE id = 2; INSERT INTO orders (state) VALUES ('late');
               INSERT INTO victims VALUES (1); TRUNCATE victims; INSERT INTO victims VALUES (2);
               SELECT nextval('orders_id_seq') FROM generate_series(1, 100)";
    let time = shop.run(sql).await;
    let expected = shop.server.psql(&shop.database, ORDERS);
    shop.run("DELETE FROM orders").await;
    let copy = shop.restore(time, &[]).await.expect("a restore");
    let server = shop.server;
    assert_eq!(server.psql(&copy, ORDERS), expected);
    assert_eq!(server.psql(&copy, "TABLE victims"), "2");
    assert_eq!(server.psql(&copy, "SELECT nextval('orders_id_seq')"), "105");

    let cluster = &shop.followed.system.cluster;
    let too_late = clock(server).plus(Millis(3_600_000));
    let mut request = cluster.restore_request(&too_late.to_string(), "later");
    request.target = shop.followed.system.target();
    let refused = cluster.client().submit_restore(request).await;
    let hint = refused.expect_err("not covered").hint.unwrap_or_default();
    assert!(hint.contains("as_of 'latest'"), "{hint}");
}

async fn a_table_that_logs_its_old_rows_is_exact_between_points(shop: &mut FollowedDatabase) {
    let sql = "DELETE FROM bag WHERE ctid = '(0,1)'; UPDATE bag SET n = NULL WHERE ctid = '(0,2)'";
    let time = shop.run(sql).await;
    shop.run("DELETE FROM bag").await;
    let copy = shop.restore(time, &[]).await.expect("no gap");
    let rows = "SELECT array_agg(n ORDER BY n) FROM bag";
    assert_eq!(shop.server.psql(&copy, rows), "{0,0,1,1,NULL}");
}

async fn unchanged_toast_values_come_from_any_layer_or_segment(shop: &mut FollowedDatabase) {
    let insert =
        |id: u32| format!("INSERT INTO letters VALUES ({id}, 'new', repeat('{id}', 9000))");
    // The incremental gets one value that it lacks, one that is replaced and one that is new.
    let updates = "UPDATE letters SET state = 'paid' WHERE id = 2;
                   UPDATE letters SET body = repeat('y', 9000) WHERE id = 3";
    shop.run(&format!("{updates}; {}", insert(4))).await;
    shop.followed.append().await;
    shop.run(&insert(5)).await;
    shop.run("UPDATE letters SET state = 'sent'").await;
    let time = shop.run("UPDATE letters SET id = id + 10").await;
    let copy = shop.restore(time, &[]).await.expect("a restore");
    let letters = "SELECT id, state, md5(body) FROM letters ORDER BY id";
    let expected = shop.server.psql(&shop.database, letters);
    assert_eq!(shop.server.psql(&copy, letters), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_position_after_an_invisible_commit_of_ddl_is_refused() {
    let mut shop = FollowedDatabase::new("").await;
    let server = shop.server;
    // Only the session that asks for it waits for the standby, which never comes.
    server.psql("postgres", "ALTER SYSTEM SET synchronous_commit = local");
    server.psql(
        "postgres",
        "ALTER SYSTEM SET synchronous_standby_names = 'absent'",
    );
    server.psql("postgres", "SELECT pg_reload_conf()");
    // The checkpointer enables the wait when it has read the settings, before its next checkpoint.
    let names = || server.psql("postgres", "SHOW synchronous_standby_names");
    eventually("a reload", || async { (names() == "absent").then_some(()) }).await;
    server.psql("postgres", "CHECKPOINT");
    let writer = connect(server, &shop.database).await;
    let sql = "SET synchronous_commit = on; ALTER TABLE victims ADD COLUMN extra int";
    let altering = tokio::spawn(async move { writer.batch_execute(sql).await });
    let waiters = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let count = || server.psql("postgres", &format!("SELECT count(*) {waiters}"));
    eventually("it waits", || async { (count() == "1").then_some(()) }).await;
    let position = server.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let time = shop.run("UPDATE orders SET state = 'paid'").await;

    // This ends the wait. Restores into the same server would wait too.
    server.psql("postgres", "ALTER SYSTEM RESET synchronous_standby_names");
    server.psql("postgres", "SELECT pg_reload_conf()");
    altering.await.expect("no panic").expect("committed");
    shop.run("UPDATE orders SET state = 'sent'").await;

    let refused = shop.restore(&position, &["victims"]).await;
    let fault = refused.expect_err("the commit precedes the position");
    assert!(fault.message.contains("public.victims ("), "{fault:?}");
    shop.restore(&position, &["orders"])
        .await
        .expect("unchanged");
    // No client could see the column at that time.
    let copy = shop.restore(time, &["victims"]).await.expect("a time");
    assert_eq!(server.psql(&copy, "SELECT count(*) FROM victims"), "0");
    assert!(server.try_psql(&copy, "SELECT extra FROM victims").is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_position_is_restorable_once_its_open_transactions_have_ended() {
    let mut shop = FollowedDatabase::new("").await;
    let server = shop.server;
    let writer = connect(server, &shop.database).await;
    let begin = "BEGIN; INSERT INTO victims VALUES (1)";
    writer.batch_execute(begin).await.expect("a transaction");
    shop.run("INSERT INTO victims VALUES (2)").await;
    let position = server.psql("postgres", "SELECT pg_current_wal_insert_lsn()");
    shop.run("INSERT INTO victims VALUES (4)").await;
    let refused = shop.restore(&position, &["victims"]).await;
    let fault = refused.expect_err("it may have committed");
    assert!(fault.message.contains("still open"), "{fault:?}");

    writer.batch_execute("COMMIT").await.expect("a commit");
    shop.run("INSERT INTO victims VALUES (8)").await;
    let copy = shop.restore(&position, &["victims"]).await.expect("ended");
    assert_eq!(server.psql(&copy, "SELECT sum(id) FROM victims"), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sequence_is_never_behind_the_restore_point() {
    let mut shop = FollowedDatabase::new("").await;
    // The server has logged this value in advance, so nothing commits.
    let time = shop.run("SELECT nextval('orders_id_seq')").await;
    let next = "SELECT nextval('orders_id_seq')";
    let copy = shop.restore(time, &[]).await.expect("a restore");
    assert_eq!(shop.server.psql(&copy, next), "5");

    // The round that finds the restart ends before the time.
    let stalled = shop.stall_round().await;
    let time = clock(shop.server);
    (shop.server).psql(&shop.database, "TRUNCATE orders RESTART IDENTITY");
    drop(stalled);
    shop.followed.reach(time).await;
    shop.refusal(time, &[], "orders_id_seq").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_tables_are_never_silently_missing() {
    let mut shop = FollowedDatabase::new("").await;
    // An open writer keeps the automatic incremental from ending before the time is read.
    let writer = connect(shop.server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    let sql = "CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (10) TO (20);
               INSERT INTO events VALUES (15); CREATE TABLE fresh (id int PRIMARY KEY)";
    let time = shop.run(sql).await;
    shop.refusal(time, &["events"], "public.events_1").await;
    shop.refusal(time, &["*"], "public.fresh").await;
    shop.restore(time, &["orders"]).await.expect("unchanged");
    writer.batch_execute("COMMIT").await.expect("a commit");

    shop.automatic_layer().await;
    let time = shop.run("INSERT INTO events VALUES (16)").await;
    let copy = shop.restore(time, &[]).await.expect("after the layer");
    assert_eq!(shop.server.psql(&copy, "SELECT sum(id) FROM events"), "31");
}

async fn a_partition_that_lives_within_one_segment_is_noticed(shop: &mut FollowedDatabase) {
    let mut times = Vec::new();
    let writer = connect(shop.server, &shop.database).await;
    for sql in [
        "CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (10) TO (20);
         INSERT INTO events VALUES (5), (15)",
        "DROP TABLE events_1",
    ] {
        writer.batch_execute(sql).await.expect("a commit");
        let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8";
        let micros: i64 = writer.query_one(sql, &[]).await.expect("a time").get(0);
        times.push(Timestamp::from_micros(micros.unsigned_abs()));
    }
    shop.followed.reach(times[1]).await;
    shop.refusal(times[0], &["events"], "public.events_1").await;
    let orders = shop.restore(times[0], &["orders"]).await;
    orders.expect("it has no partitions");

    // Two segments later, it is certain that the partition is gone.
    shop.run("INSERT INTO events VALUES (6)").await;
    let time = shop.run("INSERT INTO events VALUES (7)").await;
    let copy = shop.restore(time, &["events"]).await.expect("a restore");
    assert_eq!(shop.server.psql(&copy, "SELECT sum(id) FROM events"), "18");
}

async fn a_partition_that_leaves_no_trace_is_never_silently_missing(shop: &mut FollowedDatabase) {
    shop.run_to_point("INSERT INTO readings VALUES (1)").await;
    let writer = connect(shop.server, &shop.database).await;
    // The log has none of its rows, and hardly any description has the table.
    let sql = "CREATE TABLE readings_1 (id int PRIMARY KEY); INSERT INTO readings_1 VALUES (15);
               ALTER TABLE readings ATTACH PARTITION readings_1 FOR VALUES FROM (10) TO (20)";
    writer.batch_execute(sql).await.expect("a commit");
    let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8";
    let micros: i64 = writer.query_one(sql, &[]).await.expect("a time").get(0);
    writer
        .batch_execute("DROP TABLE readings_1")
        .await
        .expect("a commit");
    let time = Timestamp::from_micros(micros.unsigned_abs());
    shop.followed.reach(time).await;
    let refusal = shop
        .restore(time, &["readings"])
        .await
        .expect_err("unknown");
    assert!(refusal.message.contains("public.readings"), "{refusal:?}");
    shop.restore(time, &["orders"])
        .await
        .expect("it has no partitions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_only_an_earlier_segment_describes_is_noticed() {
    let mut shop = FollowedDatabase::new("").await;
    // This delays the automatic layer.
    let writer = connect(shop.server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    // The log has none of its rows.
    let sql = "CREATE TABLE events_1 (id int PRIMARY KEY); INSERT INTO events_1 VALUES (15);
               ALTER TABLE events ATTACH PARTITION events_1 FOR VALUES FROM (10) TO (20)";
    shop.run(sql).await;
    let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8; DROP TABLE events_1";
    let output = shop.server.psql(&shop.database, sql);
    let micros = output.lines().next().and_then(|line| line.parse().ok());
    let time = Timestamp::from_micros(micros.expect("a time"));
    shop.followed.reach(clock(shop.server)).await;
    shop.refusal(time, &["events"], "public.events_1").await;
    writer.batch_execute("COMMIT").await.expect("a commit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_is_emptied_after_the_point_is_not_restored_empty() {
    let mut shop = FollowedDatabase::new("CREATE MATERIALIZED VIEW totals AS SELECT 1").await;
    let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8";
    let sql = format!("{sql}; REFRESH MATERIALIZED VIEW totals WITH NO DATA");
    let output = shop.server.psql(&shop.database, &sql);
    let micros = output.lines().next().and_then(|line| line.parse().ok());
    let time = Timestamp::from_micros(micros.expect("a time"));
    shop.followed.reach(clock(shop.server)).await;
    // A segment may end between the time and the commit.
    match shop.restore(time, &[]).await {
        Ok(copy) => assert_eq!(shop.server.psql(&copy, "TABLE totals"), "1"),
        Err(fault) => assert!(fault.message.contains("public.totals ("), "{fault:?}"),
    }
}

async fn a_concurrent_refresh_and_changes_to_excluded_tables_are_no_gaps(
    shop: &mut FollowedDatabase,
) {
    let sql = "REFRESH MATERIALIZED VIEW CONCURRENTLY totals; ALTER TABLE scratch_1 ADD y int;
               DROP TABLE scratch_2; CREATE TABLE scratch_2 (id int); INSERT INTO receipts VALUES (1)";
    let time = shop.run(sql).await;
    assert_eq!(shop.followed.reach(time).await.gaps, []);
    let copy = shop.restore(time, &[]).await.expect("a restore");
    assert_eq!(shop.server.psql(&copy, "TABLE receipts"), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_without_a_key_is_a_gap_that_starts_no_layer() {
    let mut shop = FollowedDatabase::new("CREATE TABLE notes (line text)").await;
    let time = shop.run("INSERT INTO notes VALUES ('x')").await;
    let database = shop.followed.reach(time).await;
    let gaps: Vec<&str> = database
        .gaps
        .iter()
        .map(|gap| gap.object.as_str())
        .collect();
    assert_eq!(gaps, ["public.notes"]);
    shop.refusal(time, &[], "public.notes").await;
    let client = shop.followed.system.cluster.client();
    let jobs = client.list_jobs(v1::ListJobsRequest::default()).await;
    let jobs = jobs.expect("jobs").jobs;
    assert_eq!(jobs.iter().filter(|job| job.kind == "BACKUP").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incremental_joins_the_collected_log_and_the_slot() {
    let mut shop = FollowedDatabase::new("").await;
    shop.run("UPDATE orders SET state = 'collected'").await;
    let cluster = &shop.followed.system.cluster;
    let job = shop.followed.job;
    cluster.control(job, "pause").await.expect("a pause");
    let is_paused = |job: &v1::Job| job.state == "paused";
    cluster.until(job, "it is paused", is_paused).await;
    let sql = "UPDATE orders SET state = 'in the slot' WHERE id = 1";
    shop.server.psql(&shop.database, sql);
    shop.followed.append().await;
    cluster.control(job, "resume").await.expect("a resumption");

    let time = shop.run("DELETE FROM orders WHERE id = 3").await;
    let copy = shop.restore(time, &[]).await.expect("a restore");
    let expected = shop.server.psql(&shop.database, ORDERS);
    assert_eq!(shop.server.psql(&copy, ORDERS), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_quiet_database_gets_a_segment_in_every_round_while_an_incremental_waits() {
    let options = Options::default().set("log_statement", "all");
    let server = Server::start(options).keep_for_test();
    let database = server.create_database("shop");
    server.psql(&database, SCHEMA);
    let followed = FollowingCluster::start(server, &database, Millis(10_000)).await;
    followed.append().await;
    assert!(server.log().contains("pg_try_advisory_lock_shared"));

    // Hold the incremental's lock for longer. Without it, segments are at least five seconds apart.
    let waiting = connect(server, &database).await;
    let lock = "SELECT pg_advisory_lock_shared(x'686f6c64'::int, x'66617374'::int)";
    waiting.batch_execute(lock).await.expect("a lock");
    let since = followed.reach(clock(server)).await.restorable_until;
    let since: Timestamp = since.parse().expect("a time");
    eventually("three close segments", || async {
        let segments = segments_in(&followed.system.cluster.collection()).into_iter();
        let times = segments.map(|(segment, _)| segment.until);
        let times: Vec<Timestamp> = times.filter(|until| *until >= since).collect();
        let mut spans = times
            .array_windows()
            .map(|[first, _, last]| last.since(*first));
        spans.find(|span| *span < Millis(7000))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_promoted_server_that_has_the_slot_continues_the_chain() {
    let shop = FollowedDatabase::new("").await;
    let before = shop.run("INSERT INTO victims VALUES (1)").await;
    check_promotion(shop, before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_incremental_goes_on_after_a_promotion() {
    let shop = FollowedDatabase::new("").await;
    let server = shop.server;
    let before = shop.run("INSERT INTO victims VALUES (1)").await;
    // An open writer keeps the automatic incremental from taking its snapshot.
    let writer = connect(server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    shop.run("CREATE TABLE fresh (id int PRIMARY KEY)").await;
    let waiters = "count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'transactionid'";
    wait_for_sql(server, "postgres", waiters).await;
    check_promotion(shop, before).await;
}

/// Promotes the server, and restores a time before that and one after it.
async fn check_promotion(mut shop: FollowedDatabase, before: Timestamp) {
    let server = shop.server;
    // The server becomes its own standby, so it has the slot as if it had synchronised it.
    server.stop();
    server.put_file("standby.signal", b"");
    server.launch();
    assert_eq!(server.psql("postgres", "SELECT pg_promote()"), "t");
    server.psql(&shop.database, "INSERT INTO victims VALUES (2)");
    shop.automatic_layer().await;
    let time = shop.run("INSERT INTO victims VALUES (4)").await;
    for (time, sum) in [(before, "1"), (time, "7")] {
        let copy = shop.restore(time, &[]).await.expect("a restore");
        assert_eq!(server.psql(&copy, "SELECT sum(id) FROM victims"), sum);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verification_finds_damaged_and_missing_segments() {
    let shop = FollowedDatabase::new("").await;
    for id in 0..4 {
        shop.run(&format!("INSERT INTO victims VALUES ({id})"))
            .await;
    }
    let cluster = &shop.followed.system.cluster;
    let verify = |check_files| async move {
        let request = v1::SubmitVerifyRequest {
            from: cluster.collection(),
            check_files,
            ..v1::SubmitVerifyRequest::default()
        };
        let job = cluster.client().submit_verify(request).await;
        let job = cluster.until(job.expect("a job").job, "it ends", is_over);
        job.await.error.map(|fault| fault.message)
    };
    assert_eq!(verify(false).await, None);

    let mut segments = segments_in(&cluster.collection());
    segments.retain(|(id, _)| id.start < id.end);
    let (_, path) = &segments[1];
    std::fs::write(path, "damage").expect("written");
    assert_eq!(verify(true).await, None);
    let message = verify(false).await.expect("damage");
    assert!(message.contains(&segments[1].0.to_string()), "{message}");

    std::fs::remove_file(path).expect("removed");
    let message = verify(true).await.expect("a hole");
    let missing = format!("{} is missing", segments[2].0);
    assert!(message.contains(&missing), "{message}");
}

async fn the_residency_report_counts_the_log(shop: &FollowedDatabase) {
    let cluster = &shop.followed.system.cluster;
    let objects = || async {
        let request = v1::CheckResidencyRequest {
            collections: vec![cluster.collection()],
            ..v1::CheckResidencyRequest::default()
        };
        let report = cluster.client().check_residency(request).await;
        let report = report.expect("a report");
        assert_eq!(report.violations_total, 0, "{report:?}");
        report.stores[0].members[0].objects
    };
    let before = objects().await;
    shop.run("INSERT INTO residents VALUES (1)").await;
    shop.run("INSERT INTO residents VALUES (2)").await;
    assert!(objects().await > before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_segment_refuses_restores_and_ends_the_chain() {
    let mut shop = FollowedDatabase::new("").await;
    let collection = shop.followed.system.cluster.collection();
    let first = shop.run("UPDATE orders SET state = 'lost'").await;
    let reported = shop.followed.reach(first).await;
    let end = &reported.position;
    let released = format!("({SLOT})::pg_lsn >= '{end}'");
    wait_for_sql(shop.server, "postgres", &released).await;
    // If a later upload failed, the follower would find the gap first.
    let until: Timestamp = reported.restorable_until.parse().expect("a time");
    let mut lost = segments_in(&collection);
    lost.retain(|(id, _)| id.until <= until);
    let removed = std::process::Command::new("rm")
        .args(lost.iter().map(|(_, path)| path))
        .status();
    assert!(removed.expect("rm starts").success());
    let time = shop
        .run("UPDATE orders SET state = 'kept' WHERE id = 1")
        .await;

    let system = &mut shop.followed.system;
    let request = v1::SubmitRestoreRequest {
        target: system.target(),
        ..system.cluster.restore_request(&time.to_string(), "copy")
    };
    let refused = system.cluster.client().submit_restore(request).await;
    assert_eq!(
        refused.expect_err("a gap").code,
        holdfast_types::ErrorCode::NotCovered
    );
    let request = v1::SubmitBackupRequest {
        source: crate::exactness::cluster::SOURCE.to_owned(),
        target: system.target(),
        ..system.cluster.backup_request(true, false)
    };
    let backup = system.cluster.client().submit_backup(request).await;
    let job = backup.expect("a backup").job;
    let job = system.cluster.until_over(job, "failed").await;
    assert_eq!(job.error.expect("an error").code, "history-gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_follows_and_continues_after_a_kill() {
    let server = Server::start(Options::default());
    let database = server.create_database("shop");
    server.psql(&database, SCHEMA);
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let dsn = server.dsn(&database);
    let into = path("backups");
    let state = path("state");
    let options = ["--recovery-point", "1s", "--state-dir", &state];
    let arguments = [&["backup", &dsn, "INTO", &into], &options[..]].concat();
    let arguments = arguments.into_iter().map(str::to_owned).collect();
    let mut process = Process::start("follow", directory.path(), arguments);
    let is_following = || async { process.log().contains("following the log:").then_some(()) };
    eventually("the command follows", is_following).await;

    process.kill();
    server.psql(&database, "UPDATE orders SET state = 'paid'");
    let end = server.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    process.restart();
    let released = format!("({SLOT})::pg_lsn >= '{end}'");
    wait_for_sql(&server, "postgres", &released).await;
    process.kill();
    assert!(
        process.log().contains("continuing the chain"),
        "{}",
        process.log()
    );

    let to = server.dsn("postgres");
    let names = ["--database", &database, "--new-db-name", "copy"];
    let restore = ["restore", "FROM", &into, "--as-of", "latest", "--to", &to];
    let output = run(&[&restore[..], &names[..]].concat());
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(server.psql("copy", ORDERS), server.psql(&database, ORDERS));
}
