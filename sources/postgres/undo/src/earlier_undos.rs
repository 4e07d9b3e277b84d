//! Tells the writes of earlier undos from those of the application.
//!
//! An undo leaves nothing in the database, not even a message in its log, which would reach every change feed. It
//! records its transaction's id in the collection. The log and a row's `xmin` have the same id.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::time::Duration;

use super::CONTEXT;

/// How long the undo's open transaction waits for the store to take the record.
const RECORD_DEADLINE: Duration = Duration::from_secs(5);

/// The low 32 bits of the recorded ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct EarlierUndos(BTreeSet<u32>);

impl EarlierUndos {
    pub(crate) async fn read(chain: &dyn LayerReader) -> Result<Self, Fault> {
        let ids = chain.list_undos().await?;
        Ok(Self(ids.into_iter().map(|id| id as u32).collect()))
    }

    pub(crate) fn has(&self, xid: u32) -> bool {
        self.0.contains(&xid)
    }

    /// Lists those that began after a transaction.
    pub(crate) fn list_after(&self, xid: u32) -> impl Iterator<Item = u32> {
        let ids = self.0.iter().copied();
        ids.filter(move |id| id.wrapping_sub(xid).cast_signed() > 0)
    }

    /// Returns the condition that one of them was the last to write the live row `l`.
    pub(crate) fn has_written_row(&self) -> String {
        let ids: Vec<String> = self.0.iter().map(u32::to_string).collect();
        format!("l.xmin::text::int8 = ANY ('{{{}}}'::int8[])", ids.join(","))
    }
}

/// Records the session's transaction. If the store refuses that, the undo goes on, and this returns a note.
pub(crate) async fn record_transaction(
    session: &Session,
    chain: &dyn LayerReader,
) -> Result<Option<String>, Fault> {
    let rows = query_rows(session, CONTEXT, "SELECT pg_catalog.pg_current_xact_id()").await?;
    let row = rows
        .first()
        .ok_or_else(|| Fault::internal("the undo has no transaction"))?;
    let recording = chain.record_undo(row.number(0)?);
    let why = match tokio::time::timeout(RECORD_DEADLINE, recording).await {
        Ok(Ok(())) => return Ok(None),
        Ok(Err(fault)) => fault.message,
        Err(_) => "the store does not answer".to_owned(),
    };
    Ok(Some(format!(
        "the collection has no record of this undo, so a later undo takes its updates for the application's, \
         and reports them as conflicts: {why}"
    )))
}
