//! Backups by roles that are not superusers, rows hidden from them, and exclusions.

use holdfast_postgres_testing::{Options, Server};
use holdfast_source::{LoggedSource, Notes};
use holdfast_types::{ErrorCode, Exclusions, Fault, TableName, Target};
use std::collections::BTreeSet;

use crate::backup::support::{Job, limits};

const TABLES: &str = "CREATE SCHEMA app; CREATE TABLE app.t (id int PRIMARY KEY, v text); INSERT INTO app.t SELECT i, md5(i::text) FROM generate_series(1, 300) i;
    CREATE TABLE app.loose (v int); INSERT INTO app.loose SELECT generate_series(1, 50)";

fn as_role(server: &'static Server, role: &str, database: &str, hold: u64) -> Job {
    Job::over(
        server,
        &server.dsn_as(role, database),
        database,
        hold,
        limits(),
    )
}

/// Runs the repair statements that the problems suggest. Returns the distinct problems.
fn manual_sql(server: &Server, database: &str, job: &Job) -> Vec<String> {
    let problems: BTreeSet<String> = job.problems().into_iter().collect();
    for problem in &problems {
        if let Some((_, statement)) = problem.split_once("; to fix it: ") {
            server.psql(database, statement);
        }
    }
    problems.into_iter().collect()
}

async fn refused(job: &Job) -> Fault {
    let begun = job.member.begin(&job.backup(false)).await;
    let fault = begun.expect_err("refused");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    fault
}

async fn tables(job: &Job) -> Vec<String> {
    let names = job.content().await.into_keys();
    let short = |name: String| name.split_once('.').map(|(_, table)| table.to_owned());
    names.filter_map(short).collect()
}

#[tokio::test]
async fn a_role_without_rights_is_told_the_statements_and_needs_no_more() {
    let server = Server::of_test();
    let database = server.create_database("rights");
    server.psql(
        &database,
        &format!("CREATE ROLE hf_plain LOGIN; {TABLES}; REVOKE ALL ON SCHEMA app FROM public"),
    );
    let mut job = as_role(server, "hf_plain", &database, 60);
    // The role may not create slots, so the backup uses snapshot mode.
    let check = job.member.check().await.expect("a check");
    assert!(check.mode.contains("full backups only"), "{check:?}");
    assert!(check.mode.contains("replication slots"), "{check:?}");
    job.run(false).await.expect("it goes on without the tables");
    assert!(tables(&job).await.is_empty());
    let said = manual_sql(server, &database, &job);
    assert_eq!(said.len(), 4, "schema and table, of two: {said:#?}");
    job.chain.0.clear();
    job.run(false).await.expect("a full");
    assert_eq!(job.problems(), Vec::<String>::new());
    job.compare(&[&database]).await;
    // These privileges allow log mode. Other roles' tables are copied in full.
    server.psql(
        &database,
        &format!("ALTER ROLE hf_plain REPLICATION; GRANT CREATE ON DATABASE {database} TO hf_plain; ALTER TABLE app.t OWNER TO hf_plain"),
    );
    job.chain.0.clear();
    job.run(false).await.expect("a full");
    server.psql(
        &database,
        "DELETE FROM app.t WHERE id % 3 = 0; INSERT INTO app.loose VALUES (0)",
    );
    job.run(false).await.expect("an incremental");
    job.compare(&[&database]).await;
    assert_eq!(job.problems(), Vec::<String>::new());
    // Revoke a privilege in the middle of a chain, then grant it again.
    server.psql(&database, "REVOKE ALL ON app.loose FROM hf_plain");
    job.run(false).await.expect("it goes on without it");
    assert_eq!(tables(&job).await, ["app.t"]);
    let said = manual_sql(server, &database, &job);
    assert!(
        matches!(said.as_slice(), [one] if one.contains("app.loose")),
        "{said:?}"
    );
    job.run(false).await.expect("an incremental");
    job.compare(&[&database]).await;
    job.member.release(job.hold).await.expect("released");
}

/// pg_dump locks every table that it dumps, including partitioned ones. Tables that the role cannot
/// read are excluded, and are reported only if the backup covers them.
#[tokio::test]
async fn what_is_not_covered_is_in_nobodys_way() {
    let server = Server::of_test();
    let database = server.create_database("late");
    server.psql(
        &database,
        &format!("{TABLES}; CREATE ROLE hf_late LOGIN; GRANT USAGE ON SCHEMA app TO hf_late; GRANT SELECT ON app.t, app.loose TO hf_late;
            CREATE SEQUENCE app.free; CREATE TABLE app.numbered (id serial PRIMARY KEY); GRANT SELECT ON app.numbered TO hf_late;
            CREATE TABLE app.parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE app.leaf PARTITION OF app.parted FOR VALUES FROM (0) TO (9); GRANT SELECT ON app.leaf TO hf_late;
            CREATE SCHEMA hidden; CREATE TABLE hidden.x (id int PRIMARY KEY)"),
    );
    let mut job = as_role(server, "hf_late", &database, 62);
    let everything = job.target.clone();
    let table = |name: &str| TableName {
        database: database.clone(),
        table: name.to_owned(),
    };
    job.target = Target::Tables(vec![table("app.t"), table("app.numbered")]);
    job.run(false).await.expect("a full");
    assert_eq!(tables(&job).await, ["app.numbered", "app.t"]);
    let said = manual_sql(server, &database, &job);
    assert!(
        matches!(said.as_slice(), [one] if one.contains("the value of sequence app.numbered_id_seq")),
        "{said:#?}"
    );
    job.target = everything;
    job.chain.0.clear();
    job.run(false).await.expect("a full");
    assert_eq!(tables(&job).await, ["app.loose", "app.numbered", "app.t"]);
    let said = manual_sql(server, &database, &job).join("\n");
    for name in ["app.parted", "app.leaf", "hidden.x", "app.free"] {
        assert!(said.contains(name), "{name}: {said}");
    }
    job.chain.0.clear();
    job.run(false).await.expect("no other right is missing");
    assert_eq!(job.problems(), Vec::<String>::new());
    job.compare(&[&database]).await;
    // None of the requested tables is readable.
    server.psql(&database, "REVOKE ALL ON app.t FROM hf_late");
    job.target = Target::Tables(vec![table("app.t")]);
    job.chain.0.clear();
    let fault = refused(&job).await;
    assert!(
        fault.message.contains("app.t") && fault.hint.is_some(),
        "{fault}"
    );
}

#[tokio::test]
async fn rows_that_are_hidden_are_told_and_never_missing() {
    let server = Server::of_test();
    let database = server.create_database("hidden");
    server.psql(
        &database,
        &format!("CREATE ROLE hf_rls LOGIN; GRANT pg_read_all_data TO hf_rls; {TABLES}; ALTER TABLE app.t ENABLE ROW LEVEL SECURITY; CREATE POLICY half ON app.t USING (id % 2 = 0)"),
    );
    let mut job = as_role(server, "hf_rls", &database, 61);
    job.notes = Notes::strict();
    let fault = refused(&job).await;
    assert!(fault.message.contains("row-level security"), "{fault}");
    job.notes = Notes::default();
    job.run(false).await.expect("it goes on without the table");
    assert_eq!(tables(&job).await, ["app.loose"], "and not with half of it");
    let said = manual_sql(server, &database, &job).join("\n");
    assert!(said.contains("row-level security"), "{said}");
    job.chain.0.clear();
    job.run(false).await.expect("a full");
    job.compare(&[&database]).await;
    assert_eq!(job.content().await[&format!("{database}.app.t")].len(), 300);
    // The privilege is revoked after the backup has begun.
    job.chain.0.clear();
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    server.psql(&database, "ALTER ROLE hf_rls NOBYPASSRLS");
    let layer = crate::collection::SharedLayer::default();
    let settled = job.settle_all(&backup, &relations, &layer).await;
    settled.expect("it goes on without the table");
    job.chain.0.push(layer);
    assert_eq!(tables(&job).await, ["app.loose"]);
}

/// Starts a dedicated server, because these tests back up the whole server.
fn own_server() -> &'static Server {
    Server::start_alike(Options::default()).keep_for_test()
}

/// Inaccessible databases do not affect the others.
#[tokio::test]
#[ignore = "long"]
async fn databases_that_cannot_be_entered_are_left_out() {
    let server = own_server();
    for database in ["shop", "closed", "dropped", "rdsadmin"] {
        server.psql("postgres", &format!("CREATE DATABASE {database}"));
        server.psql(database, "CREATE TABLE t AS SELECT 1 AS id");
    }
    server.psql(
        "postgres",
        "CREATE ROLE backup LOGIN REPLICATION; GRANT pg_read_all_data TO backup; REVOKE CONNECT ON DATABASE closed, rdsadmin FROM public;
         GRANT CREATE ON DATABASE shop, closed, postgres TO backup; UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'dropped'",
    );
    let mut job = as_role(server, "backup", "postgres", 70);
    job.target = Target::Source;
    job.run(false).await.expect("a full");
    let notes = job.notes.take_all();
    let said = |text: &str| {
        let mut found = notes.iter().filter(|note| note.text.contains(text));
        found.next().map(|note| note.is_problem)
    };
    assert_eq!(said("database closed is not in the backup"), Some(true));
    assert_eq!(said("DROP DATABASE \"dropped\""), Some(false));
    assert_eq!(said("rdsadmin"), Some(false));
    let problems = notes.iter().filter(|note| note.is_problem);
    let problems: Vec<_> = problems.map(|note| note.text.as_str()).collect();
    let [closed] = problems.as_slice() else {
        panic!("{problems:#?}");
    };
    job.compare(&["shop"]).await;
    // The database is now accessible, and the next layer copies it in full.
    let (_, statement) = closed.split_once("; to fix it: ").expect("a statement");
    server.psql("postgres", statement);
    server.psql("shop", "INSERT INTO t VALUES (2)");
    job.run(false).await.expect("an incremental");
    assert_eq!(job.problems(), Vec::<String>::new());
    job.compare(&["closed", "shop"]).await;
    job.member
        .release(job.hold)
        .await
        .expect("nobody is in the way");
    // A backup of only that database would be empty.
    server.psql("postgres", "REVOKE CONNECT ON DATABASE closed FROM backup");
    job.target = Target::Databases(vec!["closed".to_owned()]);
    job.chain.0.clear();
    let fault = refused(&job).await;
    assert!(fault.message.contains("may not connect"), "{fault}");
}

/// Excluded objects are in no layer of the chain, whatever the incrementals request.
#[tokio::test]
#[ignore = "long"]
async fn patterns_leave_out_databases_schemas_and_tables() {
    let server = own_server();
    for database in ["shop", "Test", "test_1"] {
        server.psql("postgres", &format!("CREATE DATABASE \"{database}\""));
        server.psql(
            database,
            "CREATE TABLE kept (id int PRIMARY KEY); CREATE TABLE log_2026 (id int PRIMARY KEY); CREATE SCHEMA audit; CREATE TABLE audit.t (id int);
             CREATE TABLE parted (id int) PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF parted FOR VALUES FROM (0) TO (9)",
        );
    }
    let mut job = Job::new(server, "shop", 71);
    job.target = Target::Source;
    let patterns = |list: &[&str]| list.iter().map(ToString::to_string).collect();
    job.options.exclude = Exclusions {
        databases: patterns(&["test*", "nowhere"]),
        schemas: patterns(&["shop.audit"]),
        tables: patterns(&["log_*", "public.parted"]),
        table_data: Vec::new(),
    };
    job.run(false).await.expect("a full");
    let left = ["Test.audit.t", "Test.public.kept", "shop.public.kept"];
    assert_eq!(job.content().await.into_keys().collect::<Vec<_>>(), left);
    let notes = job.notes.take_all();
    assert!(notes.iter().all(|note| !note.is_problem), "{notes:#?}");
    let unused = notes
        .iter()
        .filter(|note| note.text.contains("excludes nothing"));
    let unused: Vec<_> = unused.map(|note| note.text.as_str()).collect();
    assert!(
        matches!(unused.as_slice(), [one] if one.starts_with("nowhere")),
        "{unused:?}"
    );
    server.psql("shop", "CREATE TABLE log_2027 (id int PRIMARY KEY)");
    job.options = Default::default();
    job.run(false).await.expect("an incremental");
    assert_eq!(job.content().await.into_keys().collect::<Vec<_>>(), left);
    job.member.release(job.hold).await.expect("released");
}
