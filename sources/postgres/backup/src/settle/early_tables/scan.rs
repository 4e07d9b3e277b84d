//! Merges an early scan with the chain's rows.
//!
//! Sorting every key would take longer than a full backup. So at first only the keys that may have
//! changed are sorted, and both sides sum the others. All keys are sorted only if those sums differ.
//!
//! After `ADD COLUMN`, the log still names each row that is gone. The chain is then not read at all.

use futures::TryStreamExt;
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{ChangedKeys, FoldEntry, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::{KeyBuffers, RowIdentity};
use holdfast_postgres_server::copy::rows_of;
use holdfast_types::Fault;
use std::sync::Arc;

use super::EarlyTable;
use crate::early_reads::row_digests::{HashSum, hash_bytes};
use crate::early_reads::scan_rows::parse_recent_row;
use crate::settle::key_sorter::{KeySorter, SortedKeys};
use crate::settle::scan_merge::{KeyChoice, ScanMerge, ScannedChanges};

/// Looking a changed key up costs about as much as sorting this many keys.
const SORTS_PER_LOOKUP: u64 = 8;

/// Finds a table's changes. `identity` is that of the scanned rows, and `rows` about their number.
/// Returns `None` if the table needs a copy.
pub(in crate::settle) async fn merge_early_scan(
    merge: &ScanMerge<'_>,
    table: &EarlyTable,
    identity: RowIdentity,
    rows: Option<u64>,
) -> Result<Option<ScannedChanges>, Fault> {
    let env = merge.scan.scratch.env();
    if rows.is_none_or(|rows| merge.logged_range.rows * SORTS_PER_LOOKUP < rows) {
        let logged = merge.logged.clone();
        let logged = Arc::new(env.blocking(move || logged.touched()).await?);
        let (server, unsorted) =
            sort_scan(merge, table, &identity, Some(Arc::clone(&logged))).await?;
        if merge.has_logged_keys() {
            let found = merge.find_changes_by_log(server.clone(), unsorted).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        let sorted = server.entries.clone();
        let sorted = Arc::new(env.blocking(move || sorted.touched()).await?);
        let choice = KeyChoice::Within(vec![sorted, logged, Arc::clone(&table.late.keys)]);
        let chain = merge.sort_chain(choice).await?;
        if chain.unsorted == unsorted {
            return merge.find_changes(server, chain).await;
        }
    }
    let (server, _) = sort_scan(merge, table, &identity, None).await?;
    let chain = merge.sort_chain(KeyChoice::All).await?;
    merge.find_changes(server, chain).await
}

/// Returns the entries that a scan under the final snapshot would give. With `logged`, an old row whose
/// key is not among those is only summed.
async fn sort_scan(
    merge: &ScanMerge<'_>,
    table: &EarlyTable,
    identity: &RowIdentity,
    logged: Option<Arc<ChangedKeys>>,
) -> Result<(SortedKeys, HashSum), Fault> {
    let scratch = &merge.scan.scratch;
    let directory = if logged.is_some() {
        "server_changed"
    } else {
        "server"
    };
    let mut sorter = ScanSorter {
        table: table.clone(),
        identity: identity.clone(),
        logged,
        keys: scratch
            .blocking(|scratch| KeySorter::new(&scratch, directory))
            .await?,
        unsorted: HashSum::default(),
    };
    let mut blocks = table.read.read_blocks();
    while let Some(block) = blocks.try_next().await? {
        sorter = scratch.blocking(move |_| sorter.add_block(&block)).await?;
    }
    scratch.blocking(move |_| sorter.finish()).await
}

/// Sorts the rows of an early scan by key. All methods block.
struct ScanSorter {
    table: EarlyTable,
    identity: RowIdentity,
    logged: Option<Arc<ChangedKeys>>,
    keys: KeySorter,
    unsorted: HashSum,
}

impl ScanSorter {
    fn add_block(mut self, block: &[u8]) -> Result<Self, Fault> {
        let layout = self.table.layout();
        let mut late = self.table.late.keys.cursor();
        let mut logged = self.logged.as_ref().map(|keys| keys.cursor());
        let mut buffers = KeyBuffers::default();
        for row in rows_of(block, layout.key.len() + 1) {
            let row = row?;
            let key = self.identity.find_key(row, &mut buffers)?;
            if late.contains(layout.oid, key)? {
                continue;
            }
            let recent = parse_recent_row(layout, row)?;
            if let (None, Some(logged)) = (&recent, &mut logged)
                && !logged.contains(layout.oid, key)?
            {
                self.unsorted.add(hash_bytes(key));
                continue;
            }
            let version = Version {
                relation: layout.oid,
                key: Key::from_own(key.to_vec().into()),
                position: ChangePosition::default(),
            };
            let op = recent.map_or(Op::Delete, |row| Op::Put { row, origin: None });
            self.keys.put(FoldEntry { version, op })?;
        }
        Ok(self)
    }

    fn finish(mut self) -> Result<(SortedKeys, HashSum), Fault> {
        let mut late = self.table.open_late_rows()?;
        while let Some(entry) = late.advance()? {
            if let Op::Put { row, .. } = entry.op {
                let op = Op::Put { row, origin: None };
                self.keys.put(FoldEntry { op, ..entry })?;
            }
        }
        Ok((self.keys.finish()?, self.unsorted))
    }
}
