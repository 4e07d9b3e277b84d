//! An incremental copies its parent's schema only if no definition has changed.

use bytes::Bytes;
use holdfast_postgres::layer::catalog::DatabaseCatalog;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;

use crate::backup::support::{Job, limits};

const OBJECTS: &str = "
CREATE ROLE reader; CREATE TYPE mood AS ENUM ('glad'); CREATE SEQUENCE nth;
CREATE TABLE t (id int PRIMARY KEY, v text, m mood); CREATE INDEX t_v ON t (v);
CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FOREIGN DATA WRAPPER nowhere; CREATE SERVER far FOREIGN DATA WRAPPER nowhere;
CREATE USER MAPPING FOR reader SERVER far; GRANT SELECT ON t TO reader;
COMMENT ON TABLE t IS 'a table'; INSERT INTO t VALUES (1, 'one')";

/// Stands in for the parent's archive, to show whether the next layer copies it.
const MARKER: Bytes = Bytes::from_static(b"the parent's schema");

/// Starts a server of the test's own. Other tests' roles and databases would change the shared
/// catalogs.
fn server() -> (&'static Server, String) {
    let server = Server::start_alike(Options::default()).keep_for_test();
    let database = server.create_database("schema");
    server.psql(&database, OBJECTS);
    (server, database)
}

async fn newest(job: &Job) -> DatabaseCatalog {
    let mut catalogs = job.catalogs().await.pop().expect("a layer");
    catalogs.pop().expect("a database")
}

/// Replaces the newest layer's archive, or removes it. Then takes an incremental, and returns
/// whether that ran pg_dump.
async fn dumps_after(job: &mut Job, archive: Option<Bytes>) -> bool {
    let name = newest(job).await.schema;
    let parent = job.chain.0.last().expect("a layer").clone();
    parent.get().blobs.remove(&name).expect("an archive");
    parent
        .get()
        .blobs
        .extend(archive.map(|archive| (name, archive)));
    job.run(false).await.expect("an incremental");
    let name = newest(job).await.schema;
    let layer = job.chain.0.last().expect("a layer");
    let archive = layer.get().blobs[&name].clone();
    assert!(archive == MARKER || archive.starts_with(b"PGDMP"));
    archive != MARKER
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_schema_is_dumped_again_after_any_change_to_the_catalogs() {
    let (server, database) = server();
    let mut job = Job::new(server, &database, 1);
    job.run(false).await.expect("a full");
    let marks = newest(&job).await.definitions.expect("marks").objects;
    server.psql(
        &database,
        "UPDATE t SET v = 'two'; SELECT nextval('nth'), lo_create(0); ANALYZE t",
    );
    assert!(!dumps_after(&mut job, Some(MARKER)).await, "only data");
    let copied = newest(&job).await.definitions.expect("marks").objects;
    assert_eq!(copied, marks);
    job.compare(&[&database]).await;
    let setting = format!("ALTER DATABASE {database} SET work_mem = '5MB'");
    for change in [
        "ALTER TABLE t ALTER v SET DEFAULT 'none'",
        "DROP INDEX t_v",
        "COMMENT ON TABLE t IS NULL",
        "ALTER TYPE mood ADD VALUE 'sad'",
        "ALTER SEQUENCE nth INCREMENT 2",
        "CREATE OR REPLACE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 2'",
        "ALTER USER MAPPING FOR reader SERVER far OPTIONS (ADD secret 'x')",
        "ALTER ROLE reader RENAME TO viewer",
        "ALTER TABLE t RENAME TO u; ALTER TABLE u RENAME TO t",
        &setting,
    ] {
        server.psql(&database, change);
        assert!(dumps_after(&mut job, Some(MARKER)).await, "{change}");
    }
    assert!(!dumps_after(&mut job, Some(MARKER)).await, "nothing");
    assert!(dumps_after(&mut job, None).await, "a lost archive");
    job.member.release(job.hold).await.expect("released");
    server.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_role_that_cannot_read_all_catalogs_dumps_every_schema() {
    let (server, database) = server();
    server.psql(
        &database,
        &format!(
            "CREATE ROLE keeper LOGIN REPLICATION; GRANT CREATE ON DATABASE {database} TO keeper;
             ALTER TABLE t OWNER TO keeper; GRANT SELECT ON nth TO keeper"
        ),
    );
    let dsn = server.dsn_as("keeper", &database);
    let mut job = Job::over(server, &dsn, &database, 2, limits());
    job.run(false).await.expect("a full");
    assert!(dumps_after(&mut job, Some(MARKER)).await);
    assert_eq!(newest(&job).await.schema_digest, None);
    server.psql(&database, "GRANT pg_read_all_data TO keeper");
    assert!(dumps_after(&mut job, Some(MARKER)).await);
    assert!(!dumps_after(&mut job, Some(MARKER)).await);
    job.member.release(job.hold).await.expect("released");
    server.stop();
}
