//! The model's comparison of a chain with its server, and the losses that give it something to find.

use holdfast_postgres::log::changes::Event;
use holdfast_postgres::log::fold::{NetChanges, Op};
use holdfast_postgres::server::layout::{Oid, WalPosition};
use holdfast_source::LoggedBackup;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::client::ModelClient;
use super::merge::{RestoreLayers, load};
use super::rows::{ModelRows, number_of, row};
use crate::mutant::Mutant;

/// One in this many incrementals without history loses a change.
const LOSS_INTERVAL: u64 = 3;

/// The rows that the chain has at the end of the parent layer.
pub(super) struct ChainRows {
    rows: ModelRows,
    /// The table that has lost a change on purpose.
    lost: Option<Oid>,
}

impl ChainRows {
    /// Returns `None` if nothing is compared: in a full, while the chain cannot be read, or with a
    /// mutant that the comparison would hide from the audit.
    pub(super) async fn read(client: &ModelClient, backup: &LoggedBackup) -> Option<Self> {
        if client
            .mutant
            .is_some_and(|mutant| mutant != Mutant::SkipsComparison)
        {
            return None;
        }
        let layer_reader = backup.parent_layer.as_ref()?.whole_chain().await.ok()?;
        let layers = RestoreLayers::read_all(layer_reader.as_ref()).await.ok()?;
        let mut rows = ModelRows::new();
        for layout in layers.tables().filter(|layout| layout.is_tracked()) {
            let loaded = load(client, &layers, layout, layer_reader.as_ref()).await;
            rows.insert(layout.oid, loaded.ok()?);
        }
        Some(Self { rows, lost: None })
    }

    /// Sometimes removes the last change from a window that ends at `end`, as a bug would.
    pub(super) fn lose_change(&mut self, events: &mut Vec<Event>, end: WalPosition) {
        let last = events
            .iter()
            .rposition(|event| matches!(event, Event::Row(_)));
        if let Some(last) = last.filter(|_| end.0.is_multiple_of(LOSS_INTERVAL))
            && let Event::Row(change) = events.remove(last)
        {
            self.lost = Some(change.relation);
        }
    }

    /// Returns the tables that differ from the server's after `changes`, except those in `copied`.
    ///
    /// # Errors
    /// `Internal` for a difference that no loss explains.
    pub(super) fn compare(
        mut self,
        changes: &NetChanges,
        truncated: impl Iterator<Item = Oid>,
        server: &ModelRows,
        copied: &BTreeSet<Oid>,
    ) -> Result<BTreeSet<Oid>, Fault> {
        for table in truncated {
            self.rows.entry(table).and_modify(|rows| rows.clear());
        }
        self.rows.retain(|table, _| !copied.contains(table));
        let mut entries = changes.rows();
        while let Some(entry) = entries.next_entry()? {
            let Some(rows) = self.rows.get_mut(&entry.version.relation) else {
                continue;
            };
            let number = number_of(&entry.version.key);
            match entry.op {
                Op::Put { row: values, .. } => rows.insert(number, row(&values)?.1),
                Op::Delete => rows.remove(&number),
            };
        }
        let mut differing = BTreeSet::new();
        for (table, rows) in &self.rows {
            if rows.iter().eq(server.get(table).into_iter().flatten()) {
                continue;
            }
            if self.lost != Some(*table) {
                let message = format!("the chain differs from the server in table {table}");
                return Err(Fault::internal(message));
            }
            differing.insert(*table);
        }
        Ok(differing)
    }

    /// Returns the table that has lost a change.
    pub(super) fn lost(&self) -> Option<Oid> {
        self.lost
    }
}
