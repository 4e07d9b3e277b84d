//! The schema `public` comes with every database, so no dump says whether it is missing or has lost its comment.
//!
//! As in a restore, the role may lack the right to change it.

use holdfast_postgres_restore::try_in_savepoint;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

const CONTEXT: &str = "cannot change the schema public";

/// The first major version in which `public` belongs to the database's owner, and other roles cannot create
/// objects there.
const CLOSED_SINCE: u32 = 15;

/// Gives the schema `public` the form that it has in a restore. The database must have no other objects.
pub(super) async fn reset(session: &Session, facts: &DatabaseFacts) -> Result<(), Fault> {
    let sql = if !facts.has_public {
        "DROP SCHEMA IF EXISTS public"
    } else if session.info().major() >= CLOSED_SINCE {
        "CREATE SCHEMA public AUTHORIZATION pg_database_owner; GRANT USAGE ON SCHEMA public TO PUBLIC"
    } else {
        "CREATE SCHEMA public; GRANT ALL ON SCHEMA public TO PUBLIC"
    };
    try_in_savepoint(session, CONTEXT, sql).await?;
    reset_comment(session, facts).await
}

/// Gives it the default comment, or none. Any other comment is a late definition.
pub(super) async fn reset_comment(session: &Session, facts: &DatabaseFacts) -> Result<(), Fault> {
    let comment = if facts.has_public_comment {
        "'standard public schema'"
    } else {
        "NULL"
    };
    if facts.has_public {
        try_in_savepoint(
            session,
            CONTEXT,
            &format!("COMMENT ON SCHEMA public IS {comment}"),
        )
        .await?;
    }
    Ok(())
}
