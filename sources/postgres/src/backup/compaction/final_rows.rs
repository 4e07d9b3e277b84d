//! The two halves of a relation that a compaction writes in full: the base rows that stay, and the
//! changed rows.

use bytes::{Bytes, BytesMut};
use holdfast_source::TupleBlock;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::Arc;

use super::MergedRelation;
use crate::layer::lineage::broken;
use crate::layer::row_balance::{RowBalance, check_surplus};
use crate::log::fold::{ChangedKeys, Entry, FoldedRows, NetChanges, Op};
use crate::log::key::Key;
use crate::server::layout::{Layout, Oid};
use crate::server::tuple::Tuple;

/// The size of one block of changed rows, in bytes.
const BLOCK: usize = 1 << 20;

/// Removes the base rows that changed later, one relation at a time.
pub(super) struct BaseFilter {
    pub(super) touched: ChangedKeys,
    pub(super) balance: Option<RowBalance>,
    /// That of the current relation's base rows so far.
    pub(super) surplus: i64,
}

impl BaseFilter {
    /// Returns the rows of a block that stay. Blocking.
    pub(super) fn keep_untouched(
        &mut self,
        block: &TupleBlock,
        layout: &Layout,
    ) -> Result<Bytes, Fault> {
        let mut kept = BytesMut::with_capacity(block.bytes.len());
        let (mut touched, mut scale) = (
            self.touched.cursor(),
            self.balance.as_ref().map(RowBalance::scale),
        );
        for range in &block.rows {
            let row = block.bytes.get(range.clone());
            let row = row.ok_or_else(|| broken("a row lies outside its block"))?;
            let tuple = Tuple::parse(block.bytes.slice_ref(row), layout.columns.len())?;
            let key = Key::of_base_row(&tuple, layout)?;
            if !touched.contains(layout.oid, key.bytes())? {
                kept.extend_from_slice(row);
            } else if let Some(scale) = &mut scale {
                self.surplus += scale.weigh(layout.oid, key.bytes())?;
            }
        }
        Ok(kept.freeze())
    }

    /// Checks the balance of a relation's rows, which its new copy will no longer show.
    pub(super) fn end_relation(&mut self, made: &MergedRelation) -> Result<(), Fault> {
        let of_base = std::mem::take(&mut self.surplus);
        (self.balance.as_ref().zip(made.net_rows)).map_or(Ok(()), |(balance, net_rows)| {
            check_surplus(
                &made.layout,
                of_base + balance.weigh_changes(made.layout.oid, net_rows),
            )
        })
    }
}

/// Reads the changed rows that exist at the end, one relation at a time.
pub(super) struct ChangedRows {
    rows: FoldedRows,
    ahead: Option<Entry>,
}

impl ChangedRows {
    pub(super) fn share(changes: &NetChanges) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            rows: changes.rows(),
            ahead: None,
        }))
    }

    /// Returns a relation's next block of rows, which is empty at the end. Skips earlier relations.
    /// Blocking.
    pub(super) fn next_of(&mut self, oid: Oid) -> Result<Bytes, Fault> {
        let mut rows = BytesMut::new();
        while rows.len() < BLOCK {
            let next = match self.ahead.take() {
                Some(entry) => Some(entry),
                None => self.rows.next_entry()?,
            };
            match next {
                Some(entry) if entry.version.relation > oid => {
                    self.ahead = Some(entry);
                    break;
                }
                Some(Entry {
                    version,
                    op: Op::Put { row, .. },
                }) if version.relation == oid => rows.extend_from_slice(row.bytes()),
                Some(_) => {}
                None => break,
            }
        }
        Ok(rows.freeze())
    }
}
