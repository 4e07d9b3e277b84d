//! Verifies the restored data against the source's own history.

use futures::future::try_join_all;
use holdfast_types::{AsOf, Fault, Hlc, TableName};

use super::bank::{Bank, Branch, TABLE, balance_of};
use super::faults::wrong;
use crate::rows::RowCursor;

/// Compares the restored accounts with the original ones as of a position, row by row on each
/// member, and checks the total balance. Returns the number of rows.
pub(super) async fn compare(
    bank: &Bank,
    original: &str,
    restored: &str,
    at: Hlc,
) -> Result<u64, Fault> {
    let branches = bank.branches().iter();
    let counts =
        try_join_all(branches.map(|branch| compare_branch(branch, original, restored, at)));
    let rows = counts.await?.into_iter().sum();
    if rows != bank.rows() {
        return Err(wrong(format!(
            "{rows} rows were compared, {} exist",
            bank.rows()
        )));
    }
    Ok(rows)
}

async fn compare_branch(
    branch: &Branch,
    original: &str,
    restored: &str,
    at: Hlc,
) -> Result<u64, Fault> {
    let table = |database: &str| TableName {
        database: database.to_owned(),
        table: TABLE.to_owned(),
    };
    let member = branch.client();
    let mut expected = RowCursor::open(member, &table(original), Some(at)).await?;
    let mut found = RowCursor::open(member, &table(restored), None).await?;
    let mut rows = 0u64;
    let mut money = 0u64;
    loop {
        let row = match (expected.next().await?, found.next().await?) {
            (None, None) => break,
            (Some(expected), Some(found)) if expected == found => found,
            (expected, found) => {
                let what = match (expected, found) {
                    (Some((a, _)), Some((b, _))) if a == b => "has different content",
                    (Some(_), None) => "is missing",
                    (None, Some(_)) => "is unexpected",
                    _ => "has a different key",
                };
                return Err(wrong(format!(
                    "row {} of {restored}.{TABLE} on {} {what}, compared with {original}.{TABLE} as of {}",
                    rows + 1,
                    branch.name(),
                    AsOf::from(at)
                )));
            }
        };
        rows += 1;
        money += balance_of(&row.1)?;
    }
    if money != branch.money() {
        return Err(wrong(format!(
            "{} has {money} in its accounts instead of {}: a transfer was cut in half",
            branch.name(),
            branch.money()
        )));
    }
    Ok(rows)
}
