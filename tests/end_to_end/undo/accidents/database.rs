//! The database of an accident or of its twin.

use holdfast_postgres_testing::{Server, connect, run_psql};
use std::collections::BTreeMap;
use tokio_postgres::Client;

use super::script::Accident;

/// The role that owns the tables, deploys and repairs. It is no superuser.
pub(super) use holdfast_test_application::OWNER;

/// The roles of a server. The test application's schema needs both.
pub(super) const ROLES: &str = "
    CREATE ROLE shop_owner LOGIN CREATEDB;
    CREATE ROLE shop_reader;
    ALTER ROLE shop_owner SET search_path = shop, public";

/// How often a database has each row and each definition.
pub(super) type Content = BTreeMap<String, usize>;

/// Creates and fills the database, and returns a session of its owner.
pub(super) async fn create_database(server: &Server, accident: &Accident) -> Client {
    let Accident { name, schema, .. } = accident;
    server.psql("postgres", &format!("CREATE DATABASE {name} OWNER {OWNER}"));
    let script = format!("CREATE EXTENSION citext;\n{schema}");
    run_psql(&server.dsn_as(OWNER, name), &script).expect("the owner creates the schema");
    let session = connect(server, name).await;
    let settings = format!("SET ROLE {OWNER}; SET search_path = shop, public");
    session.batch_execute(&settings).await.expect("a session");
    session
}

/// Reads all rows and definitions.
pub(super) fn read_content(server: &Server, database: &str) -> Content {
    let mut content = Content::new();
    for line in server.psql(database, include_str!("content.sql")).lines() {
        *content.entry(line.to_owned()).or_default() += 1;
    }
    content
}

/// Returns the lines that `content` has more often than `other`.
pub(super) fn find_surplus<'a>(content: &'a Content, other: &Content) -> Vec<&'a str> {
    let surplus = content
        .iter()
        .filter(|(line, count)| other.get(*line) < Some(count));
    surplus.map(|(line, _)| line.as_str()).collect()
}
