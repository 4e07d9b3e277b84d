//! Finds the changes of a table without a key, of which the log does not say which rows were updated or
//! deleted.
//!
//! The server sends all rows, as for a copy. But the layer stores only how they differ from the chain's.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_log::multiset::{MultisetRows, find_difference};
use holdfast_postgres_log::pages::{PageRange, select_list};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::{Field, Tuple, fields_of};
use holdfast_postgres_state::{TableItem, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::sync::Arc;

use super::range_reads::RangeSink;
use super::scan::TableScan;
use super::scan_merge::{MergeCounts, ScannedChanges};

/// The rows of the largest table that is compared. Sorting takes about 200 bytes of disk for each.
const MAX_ROWS: u64 = 20_000_000;

/// A stored change takes about as much room as this many rows of a copy.
const ROWS_PER_CHANGE: u64 = 4;

/// Whether a table's changes since its last copy stay smaller than a new one, with this many more lines
/// of the log.
pub(super) fn has_few_changes(layers: &[LayerCatalog], table: Oid, lines: u64) -> bool {
    // An update removes one row, and adds another.
    let mut changes = 2 * lines;
    for entry in layers.iter().rev().map_while(|layer| layer.relation(table)) {
        if entry.content.is_whole() {
            let suitable = changes * ROWS_PER_CHANGE..=MAX_ROWS;
            return entry.rows.is_some_and(|rows| suitable.contains(&rows));
        }
        changes += entry.changes.map_or(0, |stored| stored.rows);
    }
    false
}

/// Sorts whole rows, each followed by whether it is recent. An older row is reduced to its digest.
pub(super) struct MultisetSink {
    pub(super) layout: Arc<Layout>,
    pub(super) is_recent: String,
    pub(super) rows: MultisetRows,
}

impl RangeSink for MultisetSink {
    fn statement(&self, range: PageRange, spelling: Spelling) -> String {
        format!(
            "COPY (SELECT {}, {} FROM ONLY {} WHERE {}) TO STDOUT (FORMAT binary)",
            select_list(&self.layout, spelling),
            self.is_recent,
            spelling.qualified(&self.layout.schema, &self.layout.name),
            range.condition()
        )
    }

    fn take(&mut self, rows: &Bytes) -> Result<(), Fault> {
        let columns = self.layout.columns.len();
        let mut fields = Vec::new();
        for sent in rows_of(rows, columns + 1) {
            fields.extend(fields_of(sent?));
            let is_old = fields.pop() == Some(Field::Value(&[0]));
            let row = Tuple::build(fields.drain(..))?;
            if is_old {
                self.rows.add_digest(row.bytes())?;
            } else {
                self.rows.add_row(row)?;
            }
        }
        Ok(())
    }
}

/// Compares a scan with the chain's rows. Returns `None` if those lack a row that is not recent.
pub(super) async fn merge_multiset(
    scan: &TableScan,
    server: NetChanges,
    table: &Arc<TableReader>,
    layer_reader: &dyn LayerReader,
    end: WalPosition,
) -> Result<Option<ScannedChanges>, Fault> {
    let oid = scan.table.now.oid;
    let columns = scan.table.now.columns.len();
    let identity = table.identity.clone();
    let creating = move |scratch| MultisetRows::new(&scratch, "chain", oid, identity);
    let mut chain = scan.scratch.blocking(creating).await?;
    let mut items = table.read(RowForms::counting(), layer_reader, |block| Ok(block.bytes));
    while let Some(item) = items.try_next().await? {
        let rows = match item {
            TableItem::Rows(rows, _) => rows,
            TableItem::End(checked) => checked.map(|_| Bytes::new())?,
        };
        let adding = move |_| {
            for row in rows_of(&rows, columns) {
                chain.add_digest(row?)?;
            }
            Ok(chain)
        };
        chain = scan.scratch.blocking(adding).await?;
    }
    let comparing = move |scratch| {
        let chain = chain.finish()?;
        let mut counts = MergeCounts::default();
        counts.on_server = server.entries().cast_signed();
        counts.in_chain = chain.entries().cast_signed();
        let changes = find_difference(&scratch, &chain, &server, end)?;
        Ok(changes.map(|changes| ScannedChanges { changes, counts }))
    };
    scan.scratch.blocking(comparing).await
}
