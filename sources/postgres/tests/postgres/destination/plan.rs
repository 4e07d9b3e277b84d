//! The planned outcome for each object before a restore.

use crate::destination::support::{Backup, Watch, make_everything, run_with, session, target};
use holdfast_env::Env;
use holdfast_postgres::restore::{
    DatabaseRestore, Finding, PlanLevel, RestoreName, RestoreServer, RestoredDatabase, TargetFacts,
};
use holdfast_postgres::schema::PlanOptions;
use holdfast_postgres::schema::globals::Globals;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Options, Server};
use holdfast_types::JobId;

fn blocking(findings: &[Finding]) -> Vec<String> {
    let blocking = findings
        .iter()
        .filter(|finding| finding.level == PlanLevel::Blocks);
    blocking
        .map(|finding| format!("{}: {}", finding.object, finding.what))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_object_has_a_finding_and_what_cannot_be_is_said_before() {
    let server = Server::of_test();
    let database = make_everything(server);
    server.psql(&database, "CREATE PUBLICATION holdfast_x FOR TABLE app.hen");
    let backup = Backup::take(server, &database).await;
    let options = PlanOptions::default();
    let on = async |place: &RestoreServer, facts: &TargetFacts| {
        let restored = RestoredDatabase {
            facts: &backup.facts,
            archive: &backup.archive,
            name: "elsewhere",
            options: &options,
            target: facts,
        };
        restored.findings(place, None).await.expect("findings")
    };
    let here = TargetFacts::read(&session(server, "postgres").await)
        .await
        .expect("facts");
    let findings = on(&target(server), &here).await;
    assert_eq!(blocking(&findings), Vec::<String>::new());
    assert!(findings.len() > 150, "{}", findings.len());
    assert!(
        !findings
            .iter()
            .any(|finding| finding.object.contains("holdfast_x"))
    );

    let bare = Server::start(Options::default());
    bare.psql("postgres", "CREATE ROLE weak LOGIN");
    let mut there = TargetFacts::read(&session(&bare, "postgres").await)
        .await
        .expect("facts");
    let found = blocking(&on(&target(&bare), &there).await);
    for expected in [
        "schema app: its owner hf_owner does not exist",
        "database elsewhere: its owner hf_owner does not exist",
        "role hf Odd\\\"Role does not exist",
        "role hf_reader does not exist",
    ] {
        assert!(
            found.iter().any(|why| why.contains(expected)),
            "{expected}: {found:?}"
        );
    }
    let globals = Globals::capture(&session(server, "postgres").await)
        .await
        .expect("globals");
    let roles = globals.roles.into_iter();
    there.roles.extend(roles.map(|role| role.name));
    let found = blocking(&on(&target(&bare), &there).await);
    assert_eq!(found, Vec::<String>::new());

    let dsn: Dsn = bare
        .dsn_as("weak", "postgres")
        .parse()
        .expect("a connection string");
    let weak = Session::connect(&Env::system(), &dsn, Purpose::Control)
        .await
        .expect("connects");
    let mut facts = TargetFacts::read(&weak).await.expect("facts");
    facts.extensions.remove("citext");
    facts.major = 14;
    let findings = on(&RestoreServer::new(Env::system(), dsn), &facts).await;
    let found = blocking(&findings);
    for expected in [
        "extension citext: ",
        "the server is PostgreSQL 14, but the backup is from 15",
    ] {
        assert!(
            found.iter().any(|why| why.contains(expected)),
            "{expected}: {found:?}"
        );
    }
    // No row needs these, so they are skipped with the server's error message.
    for (object, what) in [
        (
            "event trigger no_ddl",
            "permission denied to create event trigger",
        ),
        (
            "extension postgres_fdw",
            "permission denied to create extension",
        ),
    ] {
        let found = findings.iter().find(|finding| finding.object == object);
        let found = found.expect(object);
        assert!(
            found.level == PlanLevel::Refused && found.what.contains(what),
            "{found:?}"
        );
        assert!(found.help.is_some(), "{found:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_that_may_only_create_databases_restores_what_it_may() {
    let server = Server::start(Options::default());
    server.psql(
        "postgres",
        "CREATE ROLE weak LOGIN CREATEDB; CREATE ROLE other",
    );
    let database = server.create_database("plain");
    server.psql(
        &database,
        "CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE FUNCTION ok(integer) RETURNS boolean LANGUAGE sql AS 'SELECT true';
         CREATE TABLE a (id serial PRIMARY KEY, n citext, m mood[], c integer CHECK (ok(c))); CREATE TABLE b (a integer REFERENCES a);
         ALTER TABLE a OWNER TO other; GRANT SELECT ON b TO other; COMMENT ON SCHEMA public IS 'ours';
         INSERT INTO a (n, m, c) SELECT 'N' || g, '{sad}', g FROM generate_series(1, 300) AS g; INSERT INTO b SELECT id FROM a;
         CREATE MATERIALIZED VIEW v AS SELECT count(*) FROM a; CREATE POLICY p ON b TO other USING (true); ALTER TABLE b ENABLE ROW LEVEL SECURITY",
    );
    let backup = Backup::take(&server, &database).await;
    let dsn: Dsn = server
        .dsn_as("weak", "postgres")
        .parse()
        .expect("a connection string");
    let session = Session::connect(&Env::system(), &dsn, Purpose::Control)
        .await
        .expect("connects");
    let facts = TargetFacts::read(&session).await.expect("facts");
    let options = PlanOptions {
        owners: false,
        rights: false,
        ..PlanOptions::default()
    };
    let target = RestoreServer::new(Env::system(), dsn);
    let restored = RestoredDatabase {
        facts: &backup.facts,
        archive: &backup.archive,
        name: "weakly",
        options: &options,
        target: &facts,
    };
    let findings = restored.findings(&target, None).await.expect("findings");
    assert_eq!(blocking(&findings), Vec::<String>::new());
    let name = RestoreName::new(JobId(501), 0);
    let restore = DatabaseRestore::new(target, &name, backup.facts.clone(), "weakly");
    let watch = Watch::default();
    run_with(&backup, &restore, &options, &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    for table in ["a", "b", "v"] {
        let sum = format!(
            "SELECT count(*), md5(string_agg(t::text, '|' ORDER BY t::text)) FROM {table} AS t"
        );
        assert_eq!(
            server.psql(&database, &sum),
            server.psql("weakly", &sum),
            "{table}"
        );
    }
    assert_eq!(
        server.psql(
            "weakly",
            "SELECT relowner::regrole FROM pg_class WHERE relname = 'a'"
        ),
        "weak"
    );
}
