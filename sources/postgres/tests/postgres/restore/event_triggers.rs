//! Backups of databases whose event triggers would fire on the hold's publication.

use holdfast_env::Env;
use holdfast_postgres::backup::Limits;
use holdfast_postgres::backup::preflight::{Mode, Request, check};
use holdfast_postgres_testing::{Options, Server, Version, client_tools_18};
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};

use crate::collection::Chain;
use crate::restore::{member, member_with, renamed, restorer, rows_of};

/// The trigger fails under an empty search path.
const AUDITED: &str = "CREATE TABLE audit (id serial PRIMARY KEY, tag text);
    CREATE FUNCTION record() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit (tag) VALUES (tg_tag); END';
    CREATE EVENT TRIGGER audited ON ddl_command_end EXECUTE FUNCTION record()";

const ALWAYS: &str = "ALTER EVENT TRIGGER audited ENABLE ALWAYS";

const LEFT: &str = "SELECT count(*), (SELECT count(*) FROM pg_publication) FROM pg_replication_slots WHERE NOT temporary";

fn audited(options: Options) -> (Server, String, Target) {
    let server = Server::start(options);
    let database = server.create_database("audited");
    server.psql(&database, AUDITED);
    let target = Target::Databases(vec![database.clone()]);
    (server, database, target)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_fires_no_event_trigger() {
    for (options, enable) in [
        (Options::default(), "SELECT"),
        (Options::of(Version::V18), ALWAYS),
    ] {
        let (server, database, target) = audited(options);
        server.psql(&database, enable);
        let limits = Limits {
            tools: Some(client_tools_18().display().to_string()),
            ..Limits::default()
        };
        let source = member_with(&server, "audited", limits);
        let mut store = Chain::default();
        store.start_publishing(&source, 1, target.clone()).await;
        server.psql(&database, "CREATE TABLE later (id int PRIMARY KEY)");
        store.backup(&source, 1, target, false, |_| {}).await;
        assert_eq!(
            server.psql(&database, "SELECT count(*) FROM pg_publication_rel"),
            "2"
        );
        source.release(HoldId(1)).await.expect("released");
        assert_eq!(server.psql(&database, "TABLE audit"), "1|CREATE TABLE");
        assert_eq!(server.psql(&database, LEFT), "0|0");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trigger_that_cannot_be_stopped_leads_to_snapshot_mode() {
    let (server, database, target) = audited(Options::default());
    server.psql(&database, &format!("CREATE ROLE backup LOGIN REPLICATION IN ROLE pg_read_all_data; ALTER DATABASE {database} OWNER TO backup"));
    let report = async || {
        let dsn = server
            .dsn_as("backup", &database)
            .parse()
            .expect("an address");
        let report = check(
            &Env::system(),
            &dsn,
            Some(&[&database]),
            &Request {
                publication: true,
                ..Request::default()
            },
        )
        .await;
        report.expect("a report")
    };
    let reasons = report().await.reasons.concat();
    assert!(
        reasons.contains("an event trigger rejects publications: relation \"audit\""),
        "{reasons}"
    );
    server.psql(
        "postgres",
        "GRANT SET ON PARAMETER session_replication_role TO backup",
    );
    assert_eq!(report().await.mode, Mode::Log);

    let source = member(&server, "always");
    Chain::default()
        .start_publishing(&source, 1, target.clone())
        .await;
    server.psql(&database, &format!("CREATE TABLE later (); {ALWAYS}"));
    source
        .release(HoldId(1))
        .await
        .expect("the slot is dropped");
    assert_eq!(server.psql(&database, LEFT), "0|1");

    let mut store = Chain::default();
    store.start_publishing(&source, 2, target).await;
    assert_eq!(server.psql(&database, LEFT), "0|1");
    let request = renamed(1, &database, "again", None);
    store
        .restore(&restorer(&server), &request)
        .await
        .expect("restored");
    assert_eq!(rows_of(&server, "again"), rows_of(&server, &database));
}
