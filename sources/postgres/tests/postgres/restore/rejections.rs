//! Restores of rows and tables that the source had, and that the target rejects.

use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedRestore, LoggedSource, Notes};
use holdfast_types::{Fault, HoldId, TableName, Target};

use crate::collection::Chain;
use crate::restore::driver::LoadCounter;
use crate::restore::{member_with, renamed, restorer};

/// Takes a full backup after `full`, and an incremental after `later`. Tables of a few rows are
/// restored in a group, and larger ones in several parts.
async fn back_up(full: &str, later: &str) -> (&'static Server, String, Chain) {
    let server = Server::of_test();
    let database = server.create_database("rejected");
    let limits = Limits {
        small_relation: 64 << 10,
        ..Limits::default()
    };
    let source = member_with(server, &database, limits);
    let mut store = Chain::default();
    for sql in [full, later] {
        server.psql(&database, sql);
        let target = Target::Databases(vec![database.clone()]);
        Box::pin(store.backup(&source, 72, target, false, |_| {})).await;
    }
    source.release(HoldId(72)).await.expect("released");
    (server, database, store)
}

/// Restores with the retries of a job, and loads every span twice. Returns the number of rows and
/// the notes.
async fn restore(
    server: &Server,
    store: &Chain,
    request: &LoggedRestore,
) -> Result<(u64, String), Fault> {
    let mut loads = 0;
    while loads < 2 {
        match Box::pin(store.load(&restorer(server), request, &mut LoadCounter::default())).await {
            Ok(_) => loads += 1,
            Err(fault) if fault.message.starts_with("retrying without check") => {}
            Err(fault) => return Err(fault),
        }
    }
    let sum = Box::pin(restorer(server).finish(request, store)).await?;
    Ok((sum.rows.0, request.notes.take().join("\n")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn only_the_rejected_rows_are_missing() {
    // A subquery without rows gets a null past a domain's `NOT NULL`.
    let (server, database, store) = back_up(
        "CREATE DOMAIN given AS int NOT NULL;
         CREATE TABLE large (id int PRIMARY KEY, v given); INSERT INTO large SELECT n, n FROM generate_series(1, 9000) n;
         CREATE TABLE small (LIKE large INCLUDING ALL); INSERT INTO small VALUES (1, 1), (2, (SELECT v FROM large WHERE false));
         CREATE TABLE sound (id int PRIMARY KEY); INSERT INTO sound VALUES (1);
         UPDATE large SET v = (SELECT v FROM large WHERE false) WHERE id IN (4000, 9000)",
        "UPDATE large SET v = -v WHERE id < 3000; INSERT INTO sound VALUES (2);
         UPDATE large SET v = (SELECT v FROM large WHERE false) WHERE id = 1",
    ).await;
    let (rows, notes) = restore(server, &store, &renamed(7201, &database, "lacking", None))
        .await
        .expect("the rest is restored");
    assert_eq!(rows, 8997 + 1 + 2);
    for lack in ["public.large lacks 3", "public.small lacks 1"] {
        let problem = format!(
            "{lack} of its rows, which the server rejects: domain given does not allow null"
        );
        assert!(notes.contains(&problem), "{notes}");
    }
    let large = "SELECT * FROM large WHERE v IS NOT NULL ORDER BY id";
    assert_eq!(server.psql("lacking", large), server.psql(&database, large));
    assert_eq!(
        server.psql("lacking", "TABLE small; SELECT sum(id) FROM sound"),
        "1|1\n3"
    );

    let existing = server.create_database("existing");
    let table = LoggedRestore {
        target: Target::Tables(vec![TableName {
            database: database.clone(),
            table: "public.large".to_owned(),
        }]),
        into_existing: true,
        ..renamed(7202, &database, &existing, None)
    };
    let (_, notes) = restore(server, &store, &table).await.expect("restored");
    assert!(notes.contains("public.large lacks 3"), "{notes}");
    assert_eq!(server.psql(&existing, large), server.psql(&database, large));

    let strict = LoggedRestore {
        notes: Notes::strict(),
        ..renamed(7203, &database, "lacking_strictly", None)
    };
    let fault = restore(server, &store, &strict).await.expect_err("strict");
    assert!(fault.message.contains("public.large lacks 3"), "{fault}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_a_plain_copy_cannot_load_come_back() {
    let labels: Vec<String> = (0..60).map(|number| format!("'{number}'")).collect();
    let full = format!(
        "CREATE TYPE shard AS ENUM ({}); CREATE TABLE spread (k shard PRIMARY KEY) PARTITION BY HASH (k);
         CREATE TABLE even PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE odd PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 1);
         CREATE TABLE parent (n int NOT NULL); CREATE TABLE child () INHERITS (parent);
         ALTER TABLE child ALTER n DROP NOT NULL; INSERT INTO child VALUES (NULL);
         CREATE TABLE page (x xml); INSERT INTO page VALUES (E'\\n\\n<a/>')",
        labels.join(", ")
    );
    let (server, database, store) = back_up(
        &full,
        "INSERT INTO spread SELECT unnest(enum_range(NULL::shard))",
    )
    .await;
    let request = LoggedRestore {
        notes: Notes::strict(),
        ..renamed(7204, &database, "moved", None)
    };
    let (rows, notes) = restore(server, &store, &request).await.expect("restored");
    assert_eq!(rows, 62);
    assert!(
        notes.contains("keys differently: public.even, public.odd"),
        "{notes}"
    );
    let all =
        "TABLE spread ORDER BY k; SELECT n IS NULL FROM child; SELECT xpath('/a', x) FROM page";
    assert_eq!(server.psql("moved", all), server.psql(&database, all));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_cannot_be_created_does_not_stop_the_others() {
    let (server, database, store) = back_up(
        "CREATE FUNCTION same(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1; END';
         CREATE TABLE lost (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int GENERATED ALWAYS AS (same(id)) STORED);
         CREATE TABLE sound (id serial PRIMARY KEY); INSERT INTO lost DEFAULT VALUES; INSERT INTO sound DEFAULT VALUES",
        "ALTER FUNCTION same VOLATILE",
    ).await;
    let request = renamed(7205, &database, "without_one", None);
    let (rows, notes) = restore(server, &store, &request)
        .await
        .expect("the rest is restored");
    assert_eq!(rows, 1);
    assert!(
        notes.contains("table public.lost is missing: generation expression is not immutable"),
        "{notes}"
    );
    assert!(
        notes.contains("the rows of public.lost are missing"),
        "{notes}"
    );
    assert_eq!(
        server.psql(
            "without_one",
            "SELECT id, nextval('sound_id_seq') FROM sound"
        ),
        "1|2"
    );
    let again = Box::pin(restorer(server).finish(&request, &store)).await;
    assert_eq!(again.expect("finishing can be repeated").rows.0, 1);

    let strict = LoggedRestore {
        notes: Notes::strict(),
        ..renamed(7206, &database, "without_one_strictly", None)
    };
    let fault = restore(server, &store, &strict).await.expect_err("strict");
    assert!(fault.message.contains("table public.lost"), "{fault}");
}
