//! The step between the rows of a backup and those that leave the worker, in a restore and in an export.

use holdfast_postgres_customer::CustomerRows;
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_mask::TableMask;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::pg_cron_jobs::JobColumns;
use crate::select::SelectedDatabase;

/// Chooses the rows of one relation, and masks them.
#[derive(Debug)]
pub struct RowFilter {
    customer: Option<Arc<CustomerRows>>,
    mask: Option<TableMask>,
    /// Set if the rows are jobs, which must arrive inactive.
    jobs: Option<JobColumns>,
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
    ///
    /// # Errors
    /// `Internal` if a masked copy has no plan for the relation.
    pub fn of(database: &SelectedDatabase, layout: &Layout) -> Result<Option<Arc<Self>>, Fault> {
        Self::with_jobs(database, layout, None)
    }

    /// Like [`Self::of`], for rows that go to a server.
    pub(crate) fn of_restore(
        database: &SelectedDatabase,
        layout: &Layout,
    ) -> Result<Option<Arc<Self>>, Fault> {
        Self::with_jobs(database, layout, JobColumns::of(database, layout))
    }

    fn with_jobs(
        database: &SelectedDatabase,
        layout: &Layout,
        jobs: Option<JobColumns>,
    ) -> Result<Option<Arc<Self>>, Fault> {
        let mask = database.mask.as_ref().map(|plan| plan.find_mask(layout));
        let mask = mask.transpose()?.flatten();
        let customer = database.customer.clone();
        Ok(
            (mask.is_some() || customer.is_some() || jobs.is_some()).then(|| {
                let layout = layout.clone();
                Arc::new(Self {
                    customer,
                    mask,
                    jobs,
                    layout,
                })
            }),
        )
    }

    /// Returns the rows to send. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if the block is malformed.
    pub fn apply(&self, mut block: RowBlock) -> Result<RowBlock, Fault> {
        if let Some(customer) = &self.customer {
            block = customer.filter(&self.layout, &block)?;
        }
        if let Some(jobs) = self.jobs {
            block = jobs.deactivate(&block)?;
        }
        let Some(mask) = &self.mask else {
            return Ok(block);
        };
        let name = || format!("table {}", self.layout.display_name().escape_debug());
        mask.apply(&block).map_err(|fault| fault.context(name()))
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
