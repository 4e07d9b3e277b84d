//! Finds a table's changes since the parent layer by reading the table instead of the log.
//!
//! A row that is older than the parent's snapshot is in the chain already. So a scan reads the keys of
//! all rows, and the values of only the recent ones. The chain's keys then show which rows are gone.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::carry::{AddedValue, read_added_values};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{FoldEntry, NetChanges, Op, Version};
use holdfast_postgres_log::multiset::MultisetRows;
use holdfast_postgres_log::pages::PageRange;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::{HeldSnapshot, import};
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::session::is_permanent_read_error;
use holdfast_types::Fault;
use std::sync::Arc;

use super::changes::WindowChanges;
use super::continuation::Trust;
use super::doubts::DoubtedTable;
use super::early_tables::{EarlyTable, EarlyTables};
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::key_sorter::{KeySorter, SortedKeys};
use super::multiset_scan::MultisetSink;
use super::range_reads::{RangeReader, RangeSink, ReadPatience};
use super::repairs::TableRepairs;
use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::early_reads::scan_rows::{narrow_to_key, parse_recent_row, scan_list};
use crate::late_ddl::ColumnTypes;
use crate::plan::ReadPurpose;

/// What the server has of a table. Dropping it removes its files.
pub(super) struct TableScan {
    pub(super) table: DoubtedTable,
    /// The values that the chain's rows get in new columns.
    pub(super) added: Vec<AddedValue>,
    pub(super) rows: ServerRows,
    pub(super) scratch: ScratchDir,
}

/// The server's side of a scan.
pub(super) enum ServerRows {
    /// An entry for each row. A recent row is a `Put`, and any other a `Delete`.
    Sorted(SortedKeys),
    /// The rows of a table without a key.
    Multiset(NetChanges),
    Early(EarlyTable),
}

/// Scans the tables in doubt under the final snapshot.
pub(super) struct TableScanner<'a, 'r> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) ranges: &'r mut RangeReader<'a>,
}

impl TableScanner<'_, '_> {
    /// Scans the tables in doubt. Requests a copy of each table whose scan is not enough.
    pub(super) async fn scan_doubted(
        &mut self,
        held: &mut HeldSnapshot,
        view: &DatabaseSnapshot,
        early_tables: &EarlyTables,
        changes: &mut WindowChanges,
        catalog: &mut DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        let mut doubted = std::mem::take(&mut changes.doubted);
        doubted.sort_by_key(|table| table.trust == Trust::Whole);
        for table in &doubted {
            let oid = table.now.oid;
            let Some(entry) = catalog
                .relations
                .iter_mut()
                .find(|entry| entry.layout.oid == oid)
            else {
                continue;
            };
            match Box::pin(self.scan(held, view, table, early_tables.get(&oid))).await {
                Ok(scan) => {
                    if let Some(added) = changes.carried.get_mut(&oid) {
                        added.clone_from(&scan.added);
                        entry.content = changes.content_of(oid);
                    }
                    changes.scans.push(scan);
                }
                Err(fault) if table.trust == Trust::Whole => self.guard.tolerate(&fault)?,
                // If the copy fails too, the copy reports the error and leaves the table out.
                Err(fault) if is_permanent_read_error(&fault) => {
                    repairs.request_copy(oid);
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    async fn scan(
        &mut self,
        held: &mut HeldSnapshot,
        view: &DatabaseSnapshot,
        table: &DoubtedTable,
        early: Option<&EarlyTable>,
    ) -> Result<TableScan, Fault> {
        let parent = self
            .window
            .parent
            .as_ref()
            .and_then(|parent| parent.snapshot.as_ref());
        let parent = parent.ok_or_else(|| Fault::internal("a scan has no earlier snapshot"))?;
        let layout = &table.now;
        let name = layout.display_name();
        self.source
            .begin_step(format!("scanning {}", name.escape_debug()));
        let session = self.source.open_data_session().await?;
        import(&session, held.id()?).await?;
        let added = read_added_values(&session, &table.then, layout).await?;
        let types = ColumnTypes::of(&session, [layout.as_ref()]).await?;
        session.execute("COMMIT").await?;
        self.source.member.idle.give_back(session);

        let scratch = self.source.member.scratch_dirs.take().await?;
        let recent_from = parent.xmin;
        let early = early.filter(|table| table.purpose() == ReadPurpose::Scan { recent_from });
        let need = match table.trust {
            Trust::Whole => ReadPatience::Optional,
            _ => ReadPatience::Required,
        };
        let rows = if let Some(early) = early {
            ServerRows::Early(early.clone())
        } else if layout.is_multiset() {
            let oid = layout.oid;
            let identity = RowIdentity::new(layout, self.source.plugin(), Some(&view.shapes));
            let creating = move |scratch| MultisetRows::new(&scratch, "server", oid, identity);
            let sink = MultisetSink {
                layout: Arc::clone(layout),
                is_recent: is_recent_condition(recent_from),
                rows: scratch.blocking(creating).await?,
            };
            let sink = self
                .ranges
                .read_ranges(held, view, layout, need, sink)
                .await?;
            ServerRows::Multiset(scratch.blocking(move |_| sink.rows.finish()).await?)
        } else {
            let sink = ScanSink {
                identity: RowIdentity::new(
                    &narrow_to_key(layout),
                    self.source.plugin(),
                    Some(&view.shapes),
                ),
                layout: Layout::clone(layout),
                recent_from,
                end: held.lsn(),
                keys: scratch
                    .blocking(|scratch| KeySorter::new(&scratch, "server"))
                    .await?,
            };
            let sink = self
                .ranges
                .read_ranges(held, view, layout, need, sink)
                .await?;
            ServerRows::Sorted(scratch.blocking(move |_| sink.keys.finish()).await?)
        };
        // The server prints values with its current types, so DDL after the snapshot may have
        // changed the rows that were read.
        types.check(&self.source.session).await?;
        Ok(TableScan {
            table: table.clone(),
            added,
            rows,
            scratch,
        })
    }
}

/// Sorts rows of the key's columns, followed by the whole row if that is recent.
struct ScanSink {
    layout: Layout,
    identity: RowIdentity,
    recent_from: u64,
    end: WalPosition,
    keys: KeySorter,
}

impl RangeSink for ScanSink {
    const HAS_WHOLE_ROWS: bool = false;

    fn statement(&self, range: PageRange, spelling: Spelling) -> String {
        format!(
            "COPY (SELECT {} FROM ONLY {} WHERE {}) TO STDOUT (FORMAT binary)",
            scan_list(&self.layout, self.recent_from, spelling),
            spelling.qualified(&self.layout.schema, &self.layout.name),
            range.condition()
        )
    }

    fn take(&mut self, rows: &Bytes) -> Result<(), Fault> {
        for row in rows_of(rows, self.layout.key.len() + 1) {
            let row = row?;
            let recent = parse_recent_row(&self.layout, row)?;
            let op = recent.map_or(Op::Delete, |row| Op::Put { row, origin: None });
            let version = Version {
                relation: self.layout.oid,
                key: self.identity.key_of(row)?,
                position: ChangePosition::just_before(self.end),
            };
            self.keys.put(FoldEntry { version, op })?;
        }
        Ok(())
    }
}
