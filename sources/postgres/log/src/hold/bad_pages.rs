//! Tells the end of a backup that a worker has given up a relation's page ranges.
//!
//! With a publication, the relation leaves it. Otherwise the worker writes a message to the WAL, under
//! the slot's name. Either way the relation is then copied in full.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::{HoldNames, publication, slot};

/// The transaction id makes the commit flush the message.
const EMIT: &str =
    "SELECT pg_catalog.pg_logical_emit_message(false, $1, $2::pg_catalog.text)::pg_catalog.text,
    pg_catalog.pg_current_xact_id()::pg_catalog.text";

/// Records durably that a relation cannot be read at about a page.
///
/// # Errors
/// `Unavailable` if a published relation stays locked. Any other server error.
pub async fn give_up_relation(
    session: &Session,
    names: &HoldNames,
    relation: Oid,
    page: u32,
) -> Result<(), Fault> {
    session.execute("SET synchronous_commit = local").await?;
    let state = slot::state(session, &names.slot).await?;
    if state.is_some_and(|state| state.known_plugin().is_some_and(Plugin::prints_text)) {
        let content = format!("{relation} {page}");
        return session
            .query(EMIT, &[&names.slot, &content])
            .await
            .map(drop);
    }
    publication::unpublish(session, &names.publication, relation).await?;
    publication::note_bad_page(session, &names.publication, relation, page).await;
    Ok(())
}

/// Returns the relation and the page, if `test_decoding` has printed such a message for a slot.
pub(crate) fn parse_bad_page(slot: &str, message: &[u8]) -> Option<(Oid, u32)> {
    let rest = message
        .strip_prefix(slot.as_bytes())?
        .strip_prefix(b", sz: ")?;
    let (_, content) = str::from_utf8(rest).ok()?.split_once(" content:")?;
    let (relation, page) = content.split_once(' ')?;
    Some((Oid(relation.parse().ok()?), page.parse().ok()?))
}
