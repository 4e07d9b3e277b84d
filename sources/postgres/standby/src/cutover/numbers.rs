//! Compares the numbers that each server gives out by itself: those of types, and those of transactions.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::surroundings::{
    describe_renumbered_types, list_transaction_columns, read_type_numbers,
};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{Fault, Shortfall};

use super::Findings;

/// The transactions that the old server may yet begin between the last check and its closing.
const HEADROOM: u64 = 100_000;

/// The step in which the remedy advances the new server, so that it stays good for a while.
const ADVANCE: u64 = 1_000_000;

/// Names the types whose numbers change. That only stops a move that leaves the application running.
pub(super) async fn compare_types(
    old: &Session,
    new: &Session,
    keeps_clients: bool,
) -> Result<Findings, Fault> {
    let old_numbers = read_type_numbers(old).await?;
    let mut new_numbers = read_type_numbers(new).await?;
    new_numbers.retain(|name, number| old_numbers.get(name) != Some(number));
    let names: Vec<&String> = new_numbers.keys().collect();
    let mut findings = Findings::default();
    if names.is_empty() {
        return Ok(findings);
    }
    let what = describe_renumbered_types(&names);
    if keeps_clients {
        let remedy = "restart each process of the application right after the move, or in --resume-command; \
                      then add --accept types";
        findings
            .differences
            .push(Shortfall::new("types", what, remedy));
    } else {
        findings.remarks.push(what);
    }
    Ok(findings)
}

/// Returns a server's next transaction id, and the time of its start, which tells servers apart.
async fn read_counter(session: &Session) -> Result<(u64, String), Fault> {
    let sql = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot()) AS next, \
               extract(epoch FROM pg_catalog.pg_postmaster_start_time()) AS started";
    let rows = query_rows(session, "cannot read a server's transaction id", sql).await?;
    let row = rows
        .first()
        .ok_or_else(|| Fault::internal("a server has no snapshot"))?;
    Ok((row.number("next")?, row.text("started")))
}

/// Names the columns whose transaction ids would lie in the new server's future.
pub(super) async fn compare_transactions(
    old: &Session,
    new: &Session,
) -> Result<Option<Shortfall>, Fault> {
    let columns = list_transaction_columns(new).await?;
    if columns.is_empty() {
        return Ok(None);
    }
    let (old_next, old_server) = read_counter(old).await?;
    let (new_next, new_server) = read_counter(new).await?;
    if old_server == new_server || new_next >= old_next + HEADROOM {
        return Ok(None);
    }
    let what = format!(
        "these columns hold transaction ids that may lie in the new server's future, so that a reader of an outbox misses rows: {}",
        list(&columns)
    );
    let goal = (old_next + 2 * HEADROOM).next_multiple_of(ADVANCE);
    let remedy = format!(
        "advance the new server, in its maintenance database: DO 'BEGIN WHILE txid_current() < {goal} LOOP COMMIT; END LOOP; END';"
    );
    Ok(Some(Shortfall::new("transaction-ids", what, remedy)))
}
