//! The object definitions that a layer reports.

use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedSource, ObjectDefinition};
use holdfast_types::{HoldId, Target};

use crate::collection::Chain;
use crate::restore::member;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_are_told_with_what_belongs_to_them() {
    let server = Server::of_test();
    let database = server.create_database("defined");
    server.psql(
        &database,
        "CREATE SCHEMA app; CREATE TYPE app.mood AS ENUM ('sad', 'glad'); CREATE TABLE app.people (id serial PRIMARY KEY, m app.mood);
         CREATE TABLE app.pets (id int PRIMARY KEY, owner int REFERENCES app.people); CREATE INDEX by_mood ON app.people (m);
         CREATE FUNCTION app.old(a int) RETURNS bool LANGUAGE sql AS 'SELECT a > 9'; CREATE VIEW app.happy AS SELECT id FROM app.people;
         GRANT SELECT ON app.people TO PUBLIC; GRANT UPDATE (m) ON app.people TO PUBLIC",
    );
    let source = member(server, "defined");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 571, target, false, |_| {}).await;
    source.release(HoldId(571)).await.expect("released");
    let mut found = source.definitions(&store).await.expect("definitions");
    for object in &mut found {
        object.statement = object.statement.replace('"', "");
        object.grants = object.grants.replace('"', "");
    }
    let of = |kind: &str, name: &str| -> &ObjectDefinition {
        let mut all = found.iter();
        let found = all.find(|definition| definition.kind == kind && definition.name == name);
        found.unwrap_or_else(|| panic!("{kind} {name} is not there"))
    };
    let people = of("table", "people");
    for part in [
        "CREATE TABLE app.people",
        "ADD CONSTRAINT people_pkey PRIMARY KEY",
        "CREATE INDEX by_mood",
        "SET DEFAULT nextval",
    ] {
        assert!(people.statement.contains(part), "{}", people.statement);
    }
    assert!(!people.statement.contains("FOREIGN KEY"));
    assert_eq!(
        (people.database.as_str(), people.schema.as_str()),
        (database.as_str(), "app")
    );
    assert!(people.grants.contains("GRANT SELECT ON TABLE app.people"));
    assert!(people.grants.contains("GRANT UPDATE(m)"));
    assert!(!people.owner.is_empty() && people.relation.0 > 1 << 32);
    assert!(of("table", "pets").statement.contains("FOREIGN KEY"));
    assert!(of("view", "happy").statement.starts_with("CREATE VIEW"));
    let function = of("function", "old(integer)");
    assert_eq!(function.relation.0, 0);
    of("type", "mood");
    of("schema", "app");
}
