//! Restores into a newer major version.

use crate::destination::support::{
    Backup, Watch, contents, make_everything, restore_of, run, schema_text, sums,
};
use holdfast_postgres::schema::globals::Globals;
use holdfast_postgres::schema::{Entry, Section};
use holdfast_postgres::server::layout::Oid;
use holdfast_postgres_testing::{Options, Server, Version};
use holdfast_types::ErrorCode;
use std::sync::OnceLock;

fn newest() -> &'static Server {
    static NEWEST: OnceLock<Server> = OnceLock::new();
    NEWEST.get_or_init(|| Server::start_alike(Options::of(Version::V18)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_database_of_15_comes_back_on_18() {
    let old = Server::of_test();
    let new = newest();
    let database = make_everything(old);
    let backup = Backup::take(old, &database).await;
    let globals = Globals::capture(&crate::destination::support::session(old, "postgres").await)
        .await
        .expect("globals");
    let session = crate::destination::support::session(new, "postgres").await;
    for statement in globals.statements(&["postgres".to_owned()].into(), &[].into(), 18) {
        // The other test in this file also creates some of the roles.
        match session.execute(&statement.sql).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {}
            outcome => outcome.expect(&statement.name),
        }
    }
    let name = format!("{database}_from_15");
    let watch = Watch::default();
    run(&backup, &restore_of(new, &backup, 1, &name), &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    assert_eq!(contents(old, &database), contents(new, &name));
    // The new server prints views and not-null constraints differently, so the reference is the old
    // schema as loaded there by psql.
    let tools = holdfast_postgres_testing::client_tools_18();
    let reference = new.create_database("reference");
    new.psql(
        "postgres",
        &format!("ALTER DATABASE {reference} SET timezone = 'Asia/Tokyo'"),
    );
    new.psql(&reference, &schema_text(old, &database, None, false));
    assert_eq!(
        schema_text(new, &reference, Some(&tools), false),
        schema_text(new, &name, Some(&tools), false)
    );
}

/// Features that version 18 has and 15 lacks, in an archive of the newest format.
const NEW_THINGS: &str = "
    CREATE TABLE app.virtual (id integer PRIMARY KEY, half integer GENERATED ALWAYS AS (id / 2) VIRTUAL, s text UNIQUE NULLS NOT DISTINCT);
    INSERT INTO app.virtual VALUES (1, DEFAULT, NULL), (8, DEFAULT, 'x');
    CREATE TABLE app.periods (room integer, during daterange, PRIMARY KEY (room, during WITHOUT OVERLAPS));
    INSERT INTO app.periods VALUES (1, '[2024-01-01, 2024-02-01)'), (1, '[2024-02-01, 2024-03-01)');
    CREATE TABLE app.lenient (id integer CONSTRAINT unchecked CHECK (app.even(id)) NOT ENFORCED, p integer REFERENCES app.virtual NOT ENFORCED,
        q integer, CONSTRAINT \"odd \"\" null\" NOT NULL id);
    INSERT INTO app.lenient VALUES (1, 77, NULL);
    ALTER TABLE app.lenient ADD CONSTRAINT later NOT NULL q NOT VALID;
    CREATE TABLE app.split (id integer, at date, PRIMARY KEY (id, at)) PARTITION BY RANGE (at);
    CREATE TABLE app.split_a PARTITION OF app.split FOR VALUES FROM ('2024-01-01') TO ('2025-01-01');
    ALTER TABLE app.split ADD CONSTRAINT split_virtual FOREIGN KEY (id) REFERENCES app.virtual NOT VALID;
    CREATE PUBLICATION in_schema FOR TABLES IN SCHEMA far, TABLE app.hen WHERE (id > 0);
    CREATE PUBLICATION of_columns FOR TABLE app.tree (id) WITH (publish_generated_columns = stored);
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_database_of_18_comes_back_on_18_and_19() {
    let server = newest();
    let database = make_everything(server);
    server.psql(
        &database,
        &format!(
            "ALTER EVENT TRIGGER no_ddl DISABLE; {NEW_THINGS} ALTER EVENT TRIGGER no_ddl ENABLE"
        ),
    );
    let backup = Backup::take(server, &database).await;
    let name = format!("{database}_again");
    let watch = Watch::default();
    run(&backup, &restore_of(server, &backup, 2, &name), &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    let tools = holdfast_postgres_testing::client_tools_18();
    assert_eq!(
        schema_text(server, &database, Some(&tools), false),
        schema_text(server, &name, Some(&tools), false)
    );
    assert_eq!(contents(server, &database), contents(server, &name));
    assert_eq!(
        sums(server, &database, &backup).await,
        sums(server, &name, &backup).await
    );

    let next = Server::start_alike(Options::of(Version::V19));
    for role in ["hf_owner", "hf_reader", "\"hf Odd\"\"Role\""] {
        next.psql("postgres", &format!("CREATE ROLE {role}"));
    }
    // Object kinds unknown to this program, one with an owner and one without.
    let mut backup = backup;
    for (id, drop) in [
        (1_000_000, "FUNCTION app.new_kind()"),
        (1_000_001, "NEW THING app.new_thing"),
    ] {
        backup.archive.entries.push(Entry {
            id,
            catalog: Oid(0),
            oid: Oid(0),
            name: "new".to_owned(),
            label: "NEW KIND".to_owned(),
            section: Section::Before,
            definition: format!("CREATE OR REPLACE FUNCTION app.new_kind() RETURNS integer LANGUAGE sql AS 'SELECT {id}'"),
            drop: format!("DROP {drop};\n"),
            schema: Some("app".to_owned()),
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: Some("hf_owner".to_owned()),
            needs: Vec::new(),
        });
    }
    let watch = Watch::default();
    run(&backup, &restore_of(&next, &backup, 4, &name), &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    let made = "SELECT proowner::regrole, prosrc FROM pg_proc WHERE proname = 'new_kind'";
    assert_eq!(next.psql(&name, made), "hf_owner|SELECT 1000001");
    next.psql(&name, "ALTER EVENT TRIGGER no_ddl DISABLE; DROP FUNCTION app.new_kind(); ALTER EVENT TRIGGER no_ddl ENABLE");
    assert_eq!(contents(server, &database), contents(&next, &name));
    let reference = next.create_database("reference");
    next.psql(
        "postgres",
        &format!("ALTER DATABASE {reference} SET timezone = 'Asia/Tokyo'"),
    );
    next.psql(
        &reference,
        &schema_text(server, &database, Some(&tools), false),
    );
    let definitions = include_str!("../../fixtures/definitions.sql");
    assert_eq!(
        next.psql(&reference, definitions),
        next.psql(&name, definitions)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_database_of_14_comes_back_on_14_by_a_newer_pg_dump() {
    let server = Server::start(Options::of(Version::V14));
    let database = make_everything(&server);
    let backup = Backup::take(&server, &database).await;
    let name = format!("{database}_again");
    let watch = Watch::default();
    run(&backup, &restore_of(&server, &backup, 3, &name), &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    let tools = Server::of_test().binaries();
    assert_eq!(
        schema_text(&server, &database, Some(tools), false),
        schema_text(&server, &name, Some(tools), false)
    );
    assert_eq!(contents(&server, &database), contents(&server, &name));
}
