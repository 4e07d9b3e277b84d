//! Finds the changes between two points in the tables of which the log shows nothing.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::point::{PointContents, ScannedTable, TableCopy};
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Timestamp;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use std::collections::BTreeMap;

/// What shows whether a scanned table has changed: its number of rows, and its newest copy.
type ScanMark = (u64, Option<TableCopy>);

/// The previous point's time and tables.
#[derive(Default)]
pub(super) struct UnloggedChanges {
    time: Timestamp,
    tables: BTreeMap<Oid, ScanMark>,
}

impl UnloggedChanges {
    /// Notes that the tables were still as at the previous point at a later time.
    pub(super) fn extend_last(&mut self, until: Timestamp) {
        self.time = until;
    }

    /// Takes the next point. Returns a stand-in if one of those tables differs from the previous one's.
    pub(super) fn find(
        &mut self,
        time: Timestamp,
        catalog: &DatabaseCatalog,
        contents: &PointContents,
    ) -> Option<TransactionSummary> {
        let state = |table: &ScannedTable| (table.rows, table.copies.last().cloned());
        let before = std::mem::take(self);
        let mut tables = BTreeMap::new();
        for layout in catalog.unlogged_tables() {
            let Some(now) = contents.tables.get(&layout.oid).map(state) else {
                continue;
            };
            if let Some((rows, _)) = before.tables.get(&layout.oid).filter(|then| **then != now) {
                let counts = RowCounts {
                    inserted: now.0.saturating_sub(*rows),
                    deleted: rows.saturating_sub(now.0),
                    ..RowCounts::default()
                };
                tables.insert(layout.display_name(), counts);
            }
            self.tables.insert(layout.oid, now);
        }
        self.time = time;
        (!tables.is_empty()).then(|| TransactionSummary {
            time,
            since: Some(before.time),
            tables,
            ..TransactionSummary::default()
        })
    }
}
