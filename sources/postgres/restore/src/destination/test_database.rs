//! The scratch databases of restore tests.
//!
//! Such a database carries its mark twice: at the end of its name, and as its connection limit.
//! `CREATE DATABASE` sets both at once, so no crash leaves an unmarked one. A database that has only
//! the name belongs to somebody else, and is neither loaded nor dropped.

use super::RestoreServer;
use super::name::TEST;
use crate::finish::publish::end_sessions;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;

/// Returns the mark in a hidden database's name, if it is the name of a scratch database.
pub fn mark_in(name: &str) -> Option<i32> {
    name.rsplit_once(TEST)?.1.parse().ok()
}

impl RestoreServer {
    /// Fails if a database of this name exists without the mark. An interrupted `DROP DATABASE` has
    /// replaced the mark with -2, and left nothing usable.
    pub(super) async fn check_test_mark(&self, session: &Session, name: &str) -> Result<(), Fault> {
        let sql = format!(
            "SELECT FROM pg_catalog.pg_database WHERE datname = {} AND datconnlimit NOT IN ({}, -2)",
            literal(name),
            mark_in(name).unwrap_or(-2)
        );
        if query_rows(session, "cannot list databases", &sql)
            .await?
            .is_empty()
        {
            return Ok(());
        }
        let message = format!(
            "database {} lacks the mark of this restore test, and is left alone",
            name.escape_debug()
        );
        Err(Fault::precondition(message).hint("if nobody needs it, drop it yourself"))
    }

    /// Drops a scratch database, if it exists.
    ///
    /// # Errors
    /// The database lacks its mark, or the server returns an error.
    pub async fn drop_test_database(&self, session: &Session, name: &str) -> Result<(), Fault> {
        self.check_test_mark(session, name).await?;
        // `WITH (FORCE)` would need the right to terminate autovacuum, which a plain drop does not.
        end_sessions(session, name).await?;
        let sql = format!("DROP DATABASE IF EXISTS {}", quote(name));
        run(session, "cannot drop a scratch database", &sql).await
    }
}
