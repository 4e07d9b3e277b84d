//! Sessions, catalog, hold, pages, exact snapshots and preflight against real servers.

mod catalog;
mod certificates;
mod exact;
mod hold;
mod pages;
mod pooler;
mod preflight;
mod providers;
mod session;
mod tls;
mod versions;

use bytes::Bytes;
use futures::StreamExt;
use holdfast_env::Env;
use holdfast_postgres::schema::system_catalog::RelationFacts;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::layout::Layout;
use holdfast_postgres::server::plugin::Plugin;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::Server;
use std::time::Duration;

/// Long enough for everything on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn env() -> Env {
    Env::system()
}

fn dsn(server: &Server, database: &str) -> Dsn {
    server.dsn(database).parse().expect("a connection string")
}

fn dsn_as(server: &Server, role: &str, database: &str) -> Dsn {
    server
        .dsn_as(role, database)
        .parse()
        .expect("a connection string")
}

async fn control(server: &Server, database: &str) -> Session {
    Session::connect(&env(), &dsn(server, database), Purpose::Control)
        .await
        .expect("a session")
}

async fn data(server: &Server, database: &str) -> Session {
    Session::connect(&env(), &dsn(server, database), Purpose::Data)
        .await
        .expect("a session")
}

async fn all(server: &Server, database: &str) -> Vec<RelationFacts> {
    let session = control(server, database).await;
    holdfast_postgres::schema::system_catalog::read(&session, Plugin::Pgoutput)
        .await
        .expect("the catalogs")
}

/// Returns the layout of a table in the schema `public`.
async fn layout(server: &Server, database: &str, table: &str) -> Layout {
    let relations = all(server, database).await;
    let found = relations
        .into_iter()
        .find(|facts| facts.layout.name == table);
    found.expect("the table is there").layout
}

async fn copied(session: &Session, sql: &str) -> Vec<u8> {
    let stream = session.copy_out(sql).await.expect("a copy starts");
    let chunks: Vec<Bytes> = stream.map(|chunk| chunk.expect("a chunk")).collect().await;
    chunks.concat()
}
