//! Targets that match the current and future tables of a schema.

use holdfast_postgres::layer::catalog::RelationEntry;
use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedBackup, LoggedSource};
use holdfast_types::{ErrorCode, TableName, Target};

use crate::backup::support::{Job, State};
use crate::collection::SharedLayer;

fn table(database: &str, table: &str) -> TableName {
    TableName {
        database: database.to_owned(),
        table: table.to_owned(),
    }
}

/// Returns the actual contents of a schema on the server.
async fn truth_of(job: &Job, database: &str, schema: &str) -> State {
    let mut truth = job.truth(database).await;
    let prefix = format!("{database}.{schema}.");
    truth.retain(|name, _| name.starts_with(&prefix));
    truth
}

#[tokio::test]
#[ignore = "long"]
async fn a_schema_is_covered_with_tables_that_come_later() {
    let server = Server::of_test();
    let database = server.create_database("patterns");
    server.psql(
        &database,
        "CREATE SCHEMA a; CREATE SCHEMA ab; CREATE TABLE a.t (id int PRIMARY KEY, v text); CREATE TABLE ab.t (LIKE a.t INCLUDING ALL);
         CREATE TABLE a.loose (v int); CREATE TABLE public.t (LIKE a.t INCLUDING ALL);
         INSERT INTO a.t SELECT i, md5(i::text) FROM generate_series(1, 500) i; INSERT INTO ab.t SELECT * FROM a.t; INSERT INTO a.loose VALUES (1)",
    );
    let mut job = Job::new(server, &database, 30);
    job.target = Target::Tables(vec![table(&database, "a.*")]);
    job.run(false).await.expect("a full");
    assert!(job.content().await == truth_of(&job, &database, "a").await);
    for (number, history) in [(1, false), (2, true)] {
        server.psql(
            &database,
            &format!(
                "CREATE TABLE a.later_{number} (id int PRIMARY KEY); INSERT INTO a.later_{number} VALUES (1), (2);
                 CREATE TABLE ab.later_{number} (id int PRIMARY KEY); UPDATE a.t SET v = v || '{number}' WHERE id % 7 = {number}; DELETE FROM ab.t WHERE id < 100"
            ),
        );
        job.run(history).await.expect("an incremental");
        assert!(job.content().await == truth_of(&job, &database, "a").await);
        // A table added in the previous layer continues through its changes.
        server.psql(
            &database,
            &format!("INSERT INTO a.later_{number} VALUES (3)"),
        );
    }
    server.psql(&database, "DROP TABLE a.later_1");
    job.run(false).await.expect("an incremental");
    let content = job.content().await;
    let names: Vec<&str> = content.keys().map(String::as_str).collect();
    let expected = ["a.later_2", "a.loose", "a.t"].map(|name| format!("{database}.{name}"));
    assert_eq!(names, expected);
    assert!(content == truth_of(&job, &database, "a").await);
    job.member.release(job.hold).await.expect("released");
}

#[tokio::test]
async fn what_stands_for_nothing_is_refused_unless_it_is_a_whole_database() {
    let server = Server::of_test();
    let database = server.create_database("nothing");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY)");
    let mut job = Job::new(server, &database, 31);
    for name in ["public.u", "publik.*", "t"] {
        job.target = Target::Tables(vec![table(&database, "public.t"), table(&database, name)]);
        let fault = job.member.begin(&job.backup(false)).await;
        let fault = fault.expect_err(name);
        assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
        assert!(fault.message.contains(name), "{fault}");
        // A check before the job exists gives the same result.
        let missing = job.member.missing(&job.target).await.expect("an answer");
        assert_eq!(missing, [table(&database, name)]);
    }
    let elsewhere = [table("nowhere", "public.t"), table(&database, "*")];
    let tables = Target::Tables(elsewhere.to_vec());
    let missing = job.member.missing(&tables).await.expect("an answer");
    assert_eq!(missing, elsewhere[..1]);
    let databases = Target::Databases(vec![database.clone(), "nowhere".to_owned()]);
    let missing = job.member.missing(&databases).await.expect("an answer");
    assert_eq!(missing, [TableName::of_database("nowhere")]);
    server.psql(&database, "DROP TABLE t");
    job.target = Target::Tables(vec![table(&database, "*")]);
    job.run(false).await.expect("an empty database");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY)");
    job.run(false).await.expect("an incremental");
    assert_eq!(job.content().await.len(), 1);
    job.member.release(job.hold).await.expect("released");
}

#[tokio::test]
#[ignore = "long"]
async fn a_member_of_several_plans_what_it_has_of_what_is_named() {
    let server = Server::of_test();
    let database = server.create_database("partial");
    server.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE loose (id int); INSERT INTO t VALUES (1); INSERT INTO loose VALUES (1)",
    );
    let mut job = Job::new(server, &database, 32);
    let elsewhere = format!("{database}_elsewhere");
    let tables = |names: &[(&str, &str)]| {
        Target::Tables(
            names
                .iter()
                .map(|(database, name)| table(database, name))
                .collect(),
        )
    };
    let cases = [
        (Target::Databases(vec![elsewhere.clone()]), vec![]),
        (
            tables(&[
                (&elsewhere, "public.t"),
                (&database, "public.u"),
                (&database, "publik.*"),
            ]),
            vec![],
        ),
        (
            tables(&[
                (&elsewhere, "public.*"),
                (&database, "public.u"),
                (&database, "public.loose"),
                (&database, "public.*"),
            ]),
            vec!["public.loose", "public.t", ""],
        ),
        (
            tables(&[(&database, "*"), (&database, "nowhere.*")]),
            vec!["public.t", ""],
        ),
        (
            Target::Databases(vec![elsewhere.clone(), database.clone()]),
            vec!["public.t", ""],
        ),
    ];
    for (target, expected) in cases {
        job.target = target;
        let backup = LoggedBackup {
            partial: true,
            ..job.backup(false)
        };
        let planned = job.member.begin(&backup).await.expect("a plan");
        let mut names: Vec<&str> = planned
            .iter()
            .map(|planned| planned.relation.name.table.as_str())
            .collect();
        names.sort_by_key(|name| (name.is_empty(), *name));
        assert_eq!(names, expected, "{}", job.target);
        job.member.release(job.hold).await.expect("released");
    }
    // A target that only confirms that a name exists does not affect the databases being settled.
    job.partial = true;
    job.target = tables(&[
        (&elsewhere, "public.t"),
        (&database, "public.loose"),
        (&database, "public.t"),
    ]);
    job.run(false).await.expect("a full");
    server.psql(
        &database,
        "INSERT INTO t VALUES (2); INSERT INTO loose VALUES (2)",
    );
    job.run(false).await.expect("an incremental");
    let content = job.content().await;
    assert_eq!(
        content.values().map(|rows| rows.len()).collect::<Vec<_>>(),
        [2, 2]
    );
    job.member.release(job.hold).await.expect("released");
}

/// A table without a key has no plan of its own, but is still tracked by its OID.
#[tokio::test]
async fn named_tables_that_are_renamed_meanwhile_are_in_the_backup() {
    let server = Server::of_test();
    let database = server.create_database("renamed");
    server.psql(
        &database,
        "CREATE TABLE loose (v int); INSERT INTO loose VALUES (1); CREATE TABLE keyed (id int PRIMARY KEY); INSERT INTO keyed VALUES (1)",
    );
    let mut job = Job::new(server, &database, 166);
    let named = ["public.loose", "public.keyed"].map(|name| table(&database, name));
    job.target = Target::Tables(named.to_vec());
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    server.psql(
        &database,
        "ALTER TABLE loose RENAME TO loose_now; ALTER TABLE keyed RENAME TO keyed_now",
    );
    let layer = SharedLayer::default();
    job.read_all(&relations, &layer).await;
    job.settle_all(&backup, &relations, &layer)
        .await
        .expect("settled");
    job.chain.0.push(layer);
    let names: Vec<String> = job.content().await.into_keys().collect();
    let expected = ["keyed_now", "loose_now"].map(|name| format!("{database}.public.{name}"));
    assert_eq!(names, expected);
    job.member.release(job.hold).await.expect("released");
}

/// All partitions of a partitioned table are included, regardless of their name, schema or creation
/// time.
#[tokio::test]
async fn a_partitioned_table_brings_its_partitions() {
    let server = Server::of_test();
    let database = server.create_database("parted");
    server.psql(
        &database,
        "CREATE SCHEMA parts; CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
         CREATE TABLE parts.low PARTITION OF p FOR VALUES FROM (0) TO (100);
         CREATE TABLE parts.split PARTITION OF p FOR VALUES FROM (100) TO (300) PARTITION BY RANGE (id);
         CREATE TABLE parts.middle PARTITION OF parts.split FOR VALUES FROM (100) TO (200);
         CREATE TABLE parts.log_1 PARTITION OF p FOR VALUES FROM (300) TO (400);
         INSERT INTO p SELECT i, md5(i::text) FROM generate_series(0, 399) i WHERE i < 200 OR i >= 300;
         CREATE TABLE apart (id int PRIMARY KEY, v text); INSERT INTO apart SELECT i, 'apart' FROM generate_series(400, 450) i;
         CREATE TABLE base (id int PRIMARY KEY); CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (base); INSERT INTO heir VALUES (1);
         CREATE FOREIGN DATA WRAPPER nothing; CREATE SERVER nowhere FOREIGN DATA WRAPPER nothing;
         CREATE TABLE mixed (k int) PARTITION BY LIST (k); CREATE TABLE near PARTITION OF mixed FOR VALUES IN (1); INSERT INTO mixed VALUES (1);
         CREATE FOREIGN TABLE far PARTITION OF mixed FOR VALUES IN (2) SERVER nowhere",
    );
    let mut job = Job::new(server, &database, 167);
    let named = ["public.p", "public.base", "public.mixed"];
    job.target = Target::Tables(named.map(|name| table(&database, name)).to_vec());
    job.options.exclude.tables = vec!["log_*".to_owned()];
    job.run(false).await.expect("a full");
    let all = ["parts.low", "parts.middle", "public.base", "public.near"];
    holds(&job, &database, &all).await;
    let catalogs = job.catalogs().await;
    let far = |entry: &RelationEntry| entry.layout.name == "far";
    let is_there = catalogs[0][0].relations.iter().any(far);
    assert!(is_there, "a foreign partition is a definition");
    server.psql(
        &database,
        "ALTER TABLE p ATTACH PARTITION apart FOR VALUES FROM (400) TO (500); ALTER TABLE p DETACH PARTITION parts.low;
         CREATE TABLE parts.high PARTITION OF parts.split FOR VALUES FROM (200) TO (300); INSERT INTO p SELECT i, 'new' FROM generate_series(200, 250) i;
         UPDATE p SET v = 'changed' WHERE id = 150",
    );
    let all = [
        "parts.high",
        "parts.middle",
        "public.apart",
        "public.base",
        "public.near",
    ];
    for history in [false, true, false] {
        job.run(history).await.expect("an incremental");
        holds(&job, &database, &all).await;
        server.psql(
            &database,
            "UPDATE p SET v = v || '!' WHERE id % 3 = 0; DELETE FROM p WHERE id % 41 = 0; DELETE FROM parts.low WHERE id = 7",
        );
    }
    // One partition leaves and another arrives while the backup reads.
    let notes = job.notes.take().concat();
    assert!(
        notes.contains("no longer in the backup: parts.low"),
        "{notes}"
    );
    job.chain.0.clear();
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    server.psql(
        &database,
        "ALTER TABLE p DETACH PARTITION apart; ALTER TABLE p ATTACH PARTITION parts.low FOR VALUES FROM (0) TO (100); UPDATE p SET v = 'late' WHERE id < 9",
    );
    let layer = SharedLayer::default();
    job.read_all(&relations, &layer).await;
    let settled = job.settle_all(&backup, &relations, &layer).await;
    settled.expect("settled");
    let notes = job.notes.take().concat();
    assert!(
        notes.contains("no longer in the backup: public.apart"),
        "{notes}"
    );
    job.chain.0.push(layer);
    let all = [
        "parts.high",
        "parts.low",
        "parts.middle",
        "public.base",
        "public.near",
    ];
    holds(&job, &database, &all).await;
    job.member.release(job.hold).await.expect("released");
}

/// An incremental keeps every table that its chain covers directly: either by name, even after a
/// rename, or because the chain covers the whole database.
#[tokio::test]
#[ignore = "long"]
async fn partitions_that_are_covered_by_themselves_stay_when_they_are_detached() {
    let server = Server::of_test();
    let database = server.create_database("stays");
    server.psql(
        &database,
        "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
         CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20); INSERT INTO p VALUES (1), (11)",
    );
    let mut whole = Job::new(server, &database, 168);
    whole.run(false).await.expect("a full of the database");
    let tables = |names: &[&str]| {
        let names = names.iter().map(|name| table(&database, name));
        Target::Tables(names.collect())
    };
    let mut named = Job::new(server, &database, 169);
    named.target = tables(&["public.p", "public.low"]);
    named.run(false).await.expect("a full of the tables");
    server.psql(&database, "ALTER TABLE low RENAME TO low_now");
    named.run(false).await.expect("an incremental");
    server.psql(
        &database,
        "ALTER TABLE p DETACH PARTITION low_now; INSERT INTO low_now VALUES (2); INSERT INTO p VALUES (12)",
    );
    whole.target = tables(&["public.p"]);
    for mut job in [whole, named] {
        job.run(false).await.expect("an incremental");
        holds(&job, &database, &["public.high", "public.low_now"]).await;
        job.member.release(job.hold).await.expect("released");
    }
}

/// Checks that the chain contains these tables in their current state.
async fn holds(job: &Job, database: &str, tables: &[&str]) {
    let content = job.content().await;
    let truth = job.truth(database).await;
    let names: Vec<&str> = content.keys().map(String::as_str).collect();
    let expected: Vec<String> = tables
        .iter()
        .map(|name| format!("{database}.{name}"))
        .collect();
    assert_eq!(names, expected);
    for (name, rows) in &content {
        assert!(*rows == truth[name], "{name}");
    }
}
