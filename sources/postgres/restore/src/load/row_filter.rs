//! The step between the rows of a backup and those that leave the worker, in a restore and in an export.

use holdfast_postgres_customer::CustomerRows;
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::select::SelectedDatabase;

/// Chooses the rows of one relation.
#[derive(Debug)]
pub struct RowFilter {
    customer: Arc<CustomerRows>,
    layout: Layout,
}

/// What the note of a loaded part records.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct PartSums {
    /// The sum of the backup's rows, which the backup's own sums check.
    #[serde(flatten)]
    pub(crate) read: TableSum,
    /// The sum of the rows that a filter has let through, which the target must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) filtered: Option<TableSum>,
}

impl PartSums {
    pub(crate) fn sent(&self) -> &TableSum {
        self.filtered.as_ref().unwrap_or(&self.read)
    }
}

impl RowFilter {
    /// Returns `None` if all rows are sent as they are.
    pub fn of(database: &SelectedDatabase, layout: &Layout) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            customer: Arc::clone(database.customer.as_ref()?),
            layout: layout.clone(),
        }))
    }

    /// Returns the rows to send. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if the block is malformed.
    pub fn apply(&self, block: RowBlock) -> Result<RowBlock, Fault> {
        self.customer.filter(&self.layout, block)
    }

    /// Like [`Self::apply`], and adds those rows to `sum`.
    pub(crate) fn apply_and_sum(
        &self,
        block: RowBlock,
        forms: &RowForms,
        sum: &mut TableSum,
    ) -> Result<RowBlock, Fault> {
        let block = self.apply(block)?;
        let mut buffers = SumBuffers::default();
        for row in rows_of(&block.bytes, self.layout.columns.len()) {
            forms.add_row(sum, row?, &mut buffers)?;
        }
        Ok(block)
    }
}
