//! Restores that are stopped and resumed.

use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, HoldId, JobId, Target};

use crate::collection::Chain;
use crate::restore::chains::{TABLES, change};
use crate::restore::driver::LoadCounter;
use crate::restore::{contents, hidden, member, renamed, restorer};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_stopped_at_any_part_goes_on_and_loads_nothing_twice() {
    let server = Server::of_test();
    let database = server.create_database("stopped");
    server.psql(&database, TABLES);
    let source = member(server, "killed1");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store
        .backup(&source, 6, target(), false, |number| {
            change(server, &database, number)
        })
        .await;
    (0..8).for_each(|number| change(server, &database, number));
    store.backup(&source, 6, target(), false, |_| {}).await;
    source.release(HoldId(6)).await.expect("released");
    let name = format!("{database}_again");
    let restore = renamed(580, &database, &name, None);
    let mut stops = 0;
    // Each attempt is a new worker, and gets a little further.
    for stop_at in (1..).step_by(2) {
        let mut progress = LoadCounter {
            stop_at: Some(stop_at),
            ..LoadCounter::default()
        };
        let worker = restorer(server);
        let cut = std::time::Duration::from_millis(40 * stop_at);
        let load = store.load(&worker, &restore, &mut progress);
        let is_over = match stop_at % 4 {
            // Drop the future at an arbitrary await point.
            1 => tokio::time::timeout(cut, load)
                .await
                .is_ok_and(|outcome| outcome.is_ok()),
            _ => load.await.is_ok(),
        };
        if is_over {
            break;
        }
        stops += 1;
        if stops == 4 {
            restorer(server)
                .discard(JobId(580))
                .await
                .expect("discarded");
            assert_eq!(hidden(server, 580, &[]), "");
        }
    }
    assert!(stops > 5, "only {stops} stops");
    let sum = restorer(server)
        .finish(&restore, &store)
        .await
        .expect("finished");
    assert_eq!(contents(server, &database), contents(server, &name));
    assert!(sum.rows.0 > 2000);
    assert_eq!(hidden(server, 580, &[]), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_server_that_is_killed_while_it_is_restored_has_every_row_in_the_end() {
    let server = Server::start_alike(Options::default());
    let database = server.create_database("crashed");
    server.psql(&database, TABLES);
    server.psql(
        &database,
        "CREATE UNLOGGED TABLE unlogged (id integer PRIMARY KEY, v text); INSERT INTO unlogged SELECT n, md5(n::text) FROM generate_series(1, 900) AS n;
         CREATE INDEX ON quiet (m); ALTER TABLE pair ADD UNIQUE (a, b)",
    );
    let source = member(&server, "killed2");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 9, target(), false, |_| {}).await;
    (0..8).for_each(|number| change(&server, &database, number));
    store.backup(&source, 9, target(), false, |_| {}).await;
    source.release(HoldId(9)).await.expect("released");
    let truth = contents(&server, &database);
    let name = format!("{database}_again");
    let restore = renamed(581, &database, &name, None);
    let worker = restorer(&server);
    let crash = |after: u64| {
        let server = &server;
        async move {
            tokio::time::sleep(std::time::Duration::from_millis(after)).await;
            tokio::task::block_in_place(|| {
                server.kill();
                server.launch();
            });
        }
    };
    for after in [60, 250, 600] {
        let mut progress = LoadCounter::default();
        let (outcome, ()) =
            tokio::join!(store.load(&worker, &restore, &mut progress), crash(after));
        if let Err(fault) = outcome {
            assert_eq!(fault.code, ErrorCode::Unavailable, "{after} ms: {fault}");
        }
    }
    let mut progress = LoadCounter::default();
    let loaded = store.load(&worker, &restore, &mut progress).await;
    loaded.expect("loaded");
    // The crash empties the unlogged table.
    server.kill();
    server.launch();
    let mut crashed_at_last = false;
    for after in [30, 100, 200] {
        let mut finishing = std::pin::pin!(worker.finish(&restore, &store));
        let in_time = std::time::Duration::from_millis(after);
        if let Ok(outcome) = tokio::time::timeout(in_time, &mut finishing).await {
            // A crash from here on empties the application's own unlogged table.
            outcome.expect("finished");
            break;
        }
        let (outcome, ()) = tokio::join!(finishing, crash(0));
        match outcome {
            Ok(_) => crashed_at_last = true,
            Err(fault) => {
                assert_eq!(fault.code, ErrorCode::Unavailable, "{after} ms: {fault}");
                // Once its marks are gone, the database is complete, even if it is not yet renamed.
                let place = hidden(&server, 581, &[]);
                crashed_at_last |= place.is_empty() || hidden(&server, 581, &[&place]) == place;
            }
        }
    }
    worker.finish(&restore, &store).await.expect("finished");
    // A crash right after the end empties the application's own unlogged table.
    let lasting = |contents: &str| -> Vec<String> {
        let lines = contents.lines().map(ToOwned::to_owned);
        lines
            .filter(|line| !(crashed_at_last && line.starts_with("public.unlogged|")))
            .collect()
    };
    assert_eq!(lasting(&contents(&server, &name)), lasting(&truth));
    assert_eq!(hidden(&server, 581, &[&name]), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_finished_restore_survives_a_crash_of_the_server() {
    // Asynchronous commits stay in memory for a long time.
    let server = Server::start_alike(Options::default().set("wal_writer_delay", "10000"));
    let database = server.create_database("durable");
    server.psql(&database, TABLES);
    let source = member(&server, "killed3");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 10, target, false, |_| {}).await;
    source.release(HoldId(10)).await.expect("released");
    let truth = contents(&server, &database);
    let restore = renamed(582, &database, "again", None);
    let worker = restorer(&server);
    let mut progress = LoadCounter::default();
    let loaded = store.load(&worker, &restore, &mut progress).await;
    loaded.expect("loaded");
    worker.finish(&restore, &store).await.expect("finished");
    server.kill();
    server.launch();
    assert_eq!(hidden(&server, 582, &["again"]), "");
    assert_eq!(contents(&server, "again"), truth);
}

/// A crash between two phases fails no statement. Only the session that outlasts them shows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_may_have_missed_a_crash_is_not_published() {
    let server = Server::start(Options::default());
    let database = server.create_database("unseen");
    // Refreshing the view ends the restore's oldest session. It sees the database's final name.
    server.psql(
        &database,
        "CREATE UNLOGGED TABLE cache (id integer PRIMARY KEY); INSERT INTO cache SELECT generate_series(1, 900);
         CREATE MATERIALIZED VIEW ends_session AS SELECT coalesce(pg_terminate_backend((
             SELECT pid FROM pg_stat_activity WHERE datname = 'again' AND state = 'idle'
             ORDER BY backend_start LIMIT 1), 60000), true)",
    );
    let source = member(&server, "unseen");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 8, target, false, |_| {}).await;
    source.release(HoldId(8)).await.expect("released");
    let truth = contents(&server, &database);

    let restore = renamed(583, &database, "again", None);
    let mut counted = LoadCounter::default();
    let loaded = store.load(&restorer(&server), &restore, &mut counted).await;
    loaded.expect("loaded");
    // End the sessions of the load.
    server.stop();
    server.launch();
    let finished = restorer(&server).finish(&restore, &store).await;
    let fault = finished.expect_err("the session was lost");
    assert!(fault.is_retryable(), "{fault}");
    assert!(
        fault.message.starts_with("cannot finish the restore"),
        "{fault}"
    );

    server.kill();
    server.launch();
    let finished = restorer(&server).finish(&restore, &store).await;
    finished.expect("finished");
    assert_eq!(contents(&server, "again"), truth);
}
