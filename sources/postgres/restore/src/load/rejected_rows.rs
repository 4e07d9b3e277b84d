//! Loads a part whose rows the server may reject. Rows go in as text or through their partitioned
//! table where that helps. Those that are still rejected are left out and counted.

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::error::SqlState;

use super::copy::{LoadTarget, copy};
use crate::destination::fallbacks::{is_rejection, reason, try_in_savepoint};
use crate::destination::marks::Marks;

/// The prefix of the marks that hold a part's [`RowDifferences`].
pub const DIFFERENCES: &str = "differences/";

/// The number of rejected rows in a part after which a rejected batch is left out whole. Each row
/// costs several statements, and all rows of a huge table may be rejected.
const MAX_ISOLATED_ROWS: u64 = 10_000;

/// The size of the rejected rows of a part that are tried again, in bytes, and how often at most.
const MAX_RETRIED_BYTES: usize = 16 << 20;
const MAX_RETRIES: usize = 64;

/// How a table's rows differ from those that were sent for it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RowDifferences {
    /// The number of rows that were left out.
    pub missing: u64,
    /// The server's message for the first of them.
    pub reason: Option<String>,
    /// The schemas and names of the partitions to which rows may have moved.
    pub partitions: BTreeSet<(String, String)>,
}

impl Marks {
    /// Returns the differences of the parts that were loaded leniently, by part.
    pub async fn row_differences(
        &self,
        session: &Session,
    ) -> Result<BTreeMap<String, RowDifferences>, Fault> {
        let notes = self.notes(session, DIFFERENCES).await?.into_iter();
        let read = |(mut mark, note): (String, String)| {
            Ok((
                mark.split_off(DIFFERENCES.len()),
                from_json(note.as_bytes())?,
            ))
        };
        notes.map(read).collect()
    }

    /// Whether a load failed because of its rows. A violated check only counts once no check is
    /// left to defer.
    pub(crate) async fn rejects_rows(
        &self,
        session: &Session,
        fault: &Fault,
    ) -> Result<bool, Fault> {
        if is_check_violation(fault) {
            self.are_checks_deferred(session, fault).await
        } else {
            Ok(is_rejection(fault))
        }
    }
}

/// Whether a row violates a check, or the bounds of its partition.
pub fn is_check_violation(fault: &Fault) -> bool {
    sql_state(fault) == Some(SqlState::CHECK_VIOLATION.code())
}

/// Loads a part in the session's transaction, and records its differences there. A rejected batch
/// is halved until the rejected rows are found. Returns the number of rows loaded.
pub async fn copy_leniently(
    session: &Session,
    marks: &Marks,
    part: &str,
    target: &LoadTarget,
    blocks: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    context: &str,
) -> Result<u64, Fault> {
    let mut target = target.clone();
    allow_nulls(session, &target, context).await?;
    target.accept_all_values(session).await?;
    let mut loaded = 0;
    let mut differences = RowDifferences::default();
    let mut retried = Vec::new();
    let mut retried_bytes = 0;
    let mut blocks = std::pin::pin!(blocks);
    while let Some(block) = blocks.try_next().await? {
        let rows = rows_of(&block.bytes, target.columns.len());
        let rows: Vec<&[u8]> = rows.collect::<Result<_, _>>()?;
        let mut batches = vec![rows.as_slice()];
        while let Some(batch) = batches.pop() {
            let block = RowBlock {
                bytes: batch.concat().into(),
                rows: batch.len() as u64,
            };
            let fault = match try_copy(session, &target, block, context).await? {
                Ok(count) => {
                    loaded += count;
                    continue;
                }
                Err(fault) => fault,
            };
            if !marks.rejects_rows(session, &fault).await? {
                return Err(fault);
            }
            let partitions = if is_check_violation(&fault) {
                move_to_root(session, &mut target, context).await?
            } else {
                None
            };
            if let Some(partitions) = partitions {
                differences.partitions = partitions;
                batches.push(batch);
            } else if batch.len() > 1 && differences.missing < MAX_ISOLATED_ROWS {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            } else {
                differences.missing += batch.len() as u64;
                differences.reason.get_or_insert(reason(context, &fault));
                if let [row] = batch
                    && retried_bytes + row.len() <= MAX_RETRIED_BYTES
                {
                    retried_bytes += row.len();
                    retried.push(Bytes::copy_from_slice(row));
                }
            }
        }
    }
    if loaded > 0 {
        let (accepted, kept) = retry_rows(session, &target, retried, context).await?;
        loaded += kept;
        differences.missing -= accepted;
        differences.reason.take_if(|_| differences.missing == 0);
    }
    let note = to_json(&differences)?;
    let mark = format!("{DIFFERENCES}{part}");
    let sql = marks.replacing_statement(&mark, &String::from_utf8_lossy(&note));
    run(session, context, &sql).await?;
    Ok(loaded)
}

/// Tries rows again while any is accepted, because a generated column may need a row that came later. Returns how
/// many were accepted, and how many of those the target's condition has kept.
async fn retry_rows(
    session: &Session,
    target: &LoadTarget,
    mut rows: Vec<Bytes>,
    context: &str,
) -> Result<(u64, u64), Fault> {
    let all = rows.len();
    let mut kept = 0;
    for _ in 0..MAX_RETRIES {
        let count = rows.len();
        // Each round goes the other way.
        for bytes in std::mem::take(&mut rows).into_iter().rev() {
            let block = RowBlock {
                bytes: bytes.clone(),
                rows: 1,
            };
            match try_copy(session, target, block, context).await? {
                Ok(loaded) => kept += loaded,
                Err(_) => rows.push(bytes),
            }
        }
        if rows.len() == count {
            break;
        }
    }
    Ok(((all - rows.len()) as u64, kept))
}

/// Copies rows under a savepoint. A rejection is the inner error.
async fn try_copy(
    session: &Session,
    target: &LoadTarget,
    block: RowBlock,
    context: &str,
) -> Result<Result<u64, Fault>, Fault> {
    run(session, context, "SAVEPOINT batch").await?;
    let copied = copy(session, target, stream::iter([Ok(block)]), context).await;
    let end = match &copied {
        Ok(_) => "RELEASE batch",
        Err(fault) if is_rejection(fault) => "ROLLBACK TO batch; RELEASE batch",
        Err(fault) => return Err(fault.clone()),
    };
    run(session, context, end).await?;
    Ok(copied)
}

/// Drops `NOT NULL` where the source did not have it. pg_dump does not record that a child table
/// dropped the one that it inherited.
async fn allow_nulls(session: &Session, target: &LoadTarget, context: &str) -> Result<(), Fault> {
    let table = qualified(&target.schema, &target.table);
    let sql = format!(
        "SELECT attname FROM pg_catalog.pg_attribute \
         WHERE attrelid = {}::pg_catalog.regclass AND attnotnull AND attinhcount > 0",
        literal(&table)
    );
    for row in query_rows(session, context, &sql).await? {
        let name = row.text(0);
        if target
            .columns
            .iter()
            .any(|column| column.name == name && !column.not_null)
        {
            let sql = format!(
                "ALTER TABLE ONLY {table} ALTER {} DROP NOT NULL",
                quote(&name)
            );
            // From version 18 this fails, and the rows with nulls are rejected.
            try_in_savepoint(session, context, &sql).await?;
        }
    }
    Ok(())
}

/// Makes a partition's root the target, so that the server chooses each row's partition. The hash
/// of an enum and the order of text can differ between servers. Returns all the root's partitions,
/// or `None` if the target is no partition, or a row could go to a foreign table.
async fn move_to_root(
    session: &Session,
    target: &mut LoadTarget,
    context: &str,
) -> Result<Option<BTreeSet<(String, String)>>, Fault> {
    let sql = format!(
        "SELECT n.nspname, c.relname, c.relkind = 'f' FROM pg_catalog.pg_class AS own \
         CROSS JOIN pg_catalog.pg_partition_tree(pg_catalog.pg_partition_root(own.oid)) AS tree \
         JOIN pg_catalog.pg_class AS c ON c.oid = tree.relid JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
         WHERE own.oid = {}::pg_catalog.regclass AND own.relispartition ORDER BY tree.level",
        literal(&qualified(&target.schema, &target.table))
    );
    let tree = query_rows(session, context, &sql).await?;
    let is_local = !tree.iter().any(|row| row.flag(2));
    if !is_local {
        return Ok(None);
    }
    let mut names = tree.iter().map(|row| (row.text(0), row.text(1)));
    let Some(root) = names.next() else {
        return Ok(None);
    };
    (target.schema, target.table) = root;
    Ok(Some(names.collect()))
}
