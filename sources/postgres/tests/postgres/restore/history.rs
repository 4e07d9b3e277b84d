//! Restores to commits inside a layer with history.

use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedRestore, LoggedSource};
use holdfast_types::{ErrorCode, Hlc, HoldId, Lsn, Position, TableName, Target, Timestamp};

use crate::collection::Chain;
use crate::restore::chains::{TABLES, change};
use crate::restore::{hidden, member, renamed, restorer, rows_of};

pub(crate) fn log_end(server: &Server) -> Position {
    let lsn = server.psql(
        "postgres",
        "SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn",
    );
    Position::Lsn(Lsn::at(lsn.trim().parse().expect("a number")))
}

pub(crate) fn now(server: &Server) -> Position {
    let micros = server.psql(
        "postgres",
        "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint",
    );
    Position::Hlc(Hlc::at(Timestamp::from_micros(
        micros.trim().parse().expect("a number"),
    )))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn every_commit_of_a_history_is_as_it_was() {
    let server = Server::of_test();
    let database = server.create_database("history");
    server.psql(&database, TABLES);
    let source = member(server, "history1");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store
        .backup(&source, 3, target(), false, |number| {
            change(server, &database, number)
        })
        .await;
    // Put a folded layer in between. Unchanged values come from it, or from the base below it.
    for number in [0, 1, 3] {
        change(server, &database, number);
    }
    store.backup(&source, 3, target(), false, |_| {}).await;
    let before = log_end(server);
    let mut truths = Vec::new();
    for number in 0..10 {
        change(server, &database, number);
        let truth = rows_of(server, &database);
        let at = match number % 2 {
            0 => log_end(server),
            _ => now(server),
        };
        truths.push((at, truth));
    }
    store.backup(&source, 3, target(), true, |_| {}).await;
    source.release(HoldId(3)).await.expect("released");
    for (number, (at, truth)) in truths.iter().enumerate() {
        let name = format!("{database}_{number}");
        let restore = renamed(530 + number as u64, &database, &name, Some(*at));
        store
            .restore(&restorer(server), &restore)
            .await
            .expect("restored");
        assert_eq!(&rows_of(server, &name), truth, "after change {number}");
        server.psql("postgres", &format!("DROP DATABASE {name}"));
    }
    // A position that no layer covers is rejected before anything is created.
    let older = Chain(store.0[..2].to_vec());
    let restore = renamed(550, &database, "never", Some(before));
    let refused = older.restore(&restorer(server), &restore).await;
    assert_eq!(refused.expect_err("no history").code, ErrorCode::NotCovered);
    assert_eq!(hidden(server, 550, &[]), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_history_has_only_at_its_end_is_named() {
    let server = Server::of_test();
    let database = server.create_database("keyless");
    server.psql(
        &database,
        "CREATE TABLE keyed (id integer PRIMARY KEY); CREATE TABLE keyless (v integer); CREATE TABLE gone (id integer PRIMARY KEY)",
    );
    let source = member(server, "history2");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 4, target(), false, |_| {}).await;
    server.psql(&database, "INSERT INTO keyed VALUES (1)");
    let at = log_end(server);
    server.psql(&database, "INSERT INTO keyed VALUES (2); DROP TABLE gone; INSERT INTO keyless VALUES (1); DELETE FROM keyless");
    store.backup(&source, 4, target(), true, |_| {}).await;
    source.release(HoldId(4)).await.expect("released");
    let restore = renamed(560, &database, &format!("{database}_no"), Some(at));
    let refused = restorer(server).begin(&restore, &store).await;
    let refused = refused.expect_err("not all of it is known");
    assert_eq!(refused.code, ErrorCode::NotCovered);
    for name in ["public.keyless", "public.gone"] {
        assert!(refused.message.contains(name), "{refused:?}");
    }
    assert!(!refused.message.contains("public.keyed"), "{refused:?}");
}

/// The rows of a lost partition are in none of the partitions that the table has at the layer's
/// end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_lost_a_partition_in_the_layer_is_refused() {
    let server = Server::of_test();
    let database = server.create_database("lost");
    server.psql(
        &database,
        "CREATE TABLE p (id integer PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
         CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20); INSERT INTO p VALUES (1), (11)",
    );
    let source = member(server, "history3");
    let mut store = Chain::default();
    let table = TableName {
        database: database.clone(),
        table: "public.p".to_owned(),
    };
    let target = || Target::Tables(vec![table.clone()]);
    store.backup(&source, 6, target(), false, |_| {}).await;
    server.psql(&database, "INSERT INTO p VALUES (2)");
    let at = log_end(server);
    server.psql(&database, "ALTER TABLE p DETACH PARTITION high");
    store.backup(&source, 6, target(), true, |_| {}).await;
    source.release(HoldId(6)).await.expect("released");
    let restore = LoggedRestore {
        target: target(),
        ..renamed(561, &database, &format!("{database}_no"), Some(at))
    };
    let refused = restorer(server).begin(&restore, &store).await;
    let refused = refused.expect_err("its rows are not known");
    assert_eq!(refused.code, ErrorCode::NotCovered);
    assert!(refused.message.contains("public.high"), "{refused:?}");
}

/// The log shows the rows of a partition that is at neither end of the layer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_is_refused_while_it_may_have_had_a_short_lived_partition() {
    let server = Server::of_test();
    let database = server.create_database("short");
    let run = |sql: &str| {
        server.psql(&database, sql);
        log_end(server)
    };
    run("CREATE TABLE p (id integer PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
         CREATE TABLE other (id integer PRIMARY KEY); INSERT INTO p VALUES (1)");
    let source = member(server, "history4");
    let mut store = Chain::default();
    let whole = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 7, whole(), false, |_| {}).await;
    let before = run("INSERT INTO p VALUES (2)");
    run(
        "CREATE TABLE dropped PARTITION OF p FOR VALUES FROM (10) TO (20); INSERT INTO p VALUES (11)",
    );
    let during = run(
        "CREATE TABLE detached PARTITION OF p FOR VALUES FROM (20) TO (30); INSERT INTO p VALUES (21)",
    );
    run("DROP TABLE dropped; ALTER TABLE p DETACH PARTITION detached; TRUNCATE other");
    store.backup(&source, 7, whole(), true, |_| {}).await;
    source.release(HoldId(7)).await.expect("released");
    let restore = |job: u64, target: Target, at: Position| LoggedRestore {
        target,
        ..renamed(job, &database, &format!("{database}_{job}"), Some(at))
    };
    let table = |name: &str| {
        Target::Tables(vec![TableName {
            database: database.clone(),
            table: name.to_owned(),
        }])
    };

    for target in [whole(), table("public.p")] {
        let restore = restore(562, target, during);
        let refused = restorer(server).begin(&restore, &store).await;
        let refused = refused.expect_err("its rows are not known");
        assert_eq!(refused.code, ErrorCode::NotCovered);
        for name in ["public.dropped (", "public.detached ("] {
            assert!(refused.message.contains(name), "{refused:?}");
        }
    }

    let other = restore(563, table("public.other"), during);
    let restored = store.restore(&restorer(server), &other).await;
    restored.expect("it has no partitions");
    let notes = other.notes.take().concat();
    assert!(!notes.contains("partition"), "{notes}");
    assert!(notes.contains("properties of public.other: "), "{notes}");

    let earlier = restore(564, table("public.p"), before);
    let restored = store.restore(&restorer(server), &earlier).await;
    restored.expect("the partitions had no rows yet");
    let ids = server.psql(&format!("{database}_564"), "SELECT sum(id) FROM p");
    assert_eq!(ids, "3");
    let notes = earlier.notes.take().concat();
    assert!(notes.contains("partitions of public.p: "), "{notes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_was_filled_or_emptied_in_the_layer_is_refused() {
    let server = Server::of_test();
    let database = server.create_database("refilled");
    let whole = || Target::Databases(vec![database.clone()]);
    let source = member(server, "history5");
    let mut store = Chain::default();
    server.psql(
        &database,
        "CREATE MATERIALIZED VIEW filled AS SELECT 1 WITH NO DATA; CREATE MATERIALIZED VIEW emptied AS SELECT 1;
         CREATE MATERIALIZED VIEW refreshed AS SELECT 1; CREATE TABLE t (id int PRIMARY KEY)",
    );
    store.backup(&source, 8, whole(), false, |_| {}).await;
    server.psql(&database, "INSERT INTO t VALUES (1)");
    let restore = renamed(565, &database, "refilled", Some(log_end(server)));
    for view in ["filled", "emptied WITH NO DATA", "refreshed"] {
        server.psql(&database, &format!("REFRESH MATERIALIZED VIEW {view}"));
    }
    store.backup(&source, 8, whole(), true, |_| {}).await;
    source.release(HoldId(8)).await.expect("released");
    let refused = restorer(server).begin(&restore, &store).await;
    let message = refused.expect_err("their state is not known").message;
    let is_named = |view| message.contains(&format!("public.{view} ("));
    assert_eq!(
        ["filled", "emptied", "refreshed"].map(is_named),
        [true, true, false],
        "{message}"
    );
}
