//! Sums a few tables at each point, in turn. A restore of that point compares its rows with them,
//! which tests the layers, the log and the copies against a direct read.

use holdfast_postgres_layer::fingerprint::sum_table;
use holdfast_postgres_log::pages::lock_unchanged;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, RowSum};
use std::collections::BTreeMap;

use super::UNLOCK;

/// The number of tables that one point considers.
const TABLES: usize = 4;

/// The bytes that each point adds to the allowance.
const BYTES_PER_POINT: u64 = 1 << 20;

/// The most that the allowance grows to, and so the size of the largest table that is summed.
const MAX_BYTES: u64 = 64 << 20;

/// Whether a plain `COPY` gives exactly the rows that a restore loads.
pub(super) fn is_comparable(layout: &Layout) -> bool {
    layout.filter.is_none() && !layout.has_text_columns() && !layout.columns.is_empty()
}

#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The last table that was considered.
    last: Oid,
    /// The bytes that may be read.
    allowance: u64,
}

impl Sampler {
    /// Sums the next of `tables`, which are sorted by OID. It skips those that are too large for now,
    /// or cannot be read at once.
    pub(super) async fn sum_next(
        &mut self,
        session: &Session,
        tables: &[Layout],
    ) -> Result<BTreeMap<Oid, RowSum>, Fault> {
        self.allowance = MAX_BYTES.min(self.allowance + BYTES_PER_POINT);
        let (earlier, later) =
            tables.split_at(tables.partition_point(|table| table.oid <= self.last));
        let mut sums = BTreeMap::new();
        for layout in later.iter().chain(earlier).take(TABLES) {
            self.last = layout.oid;
            match self.sum(session, layout).await {
                Ok(sum) => sums.extend(sum.map(|sum| (layout.oid, sum))),
                Err(fault) => tracing::debug!(%fault, "cannot sum a table for a complete point"),
            }
            session.execute(UNLOCK).await?;
        }
        Ok(sums)
    }

    async fn sum(&mut self, session: &Session, layout: &Layout) -> Result<Option<RowSum>, Fault> {
        let size = system_catalog::sizes(session, &[layout.oid])
            .await?
            .remove(&layout.oid);
        let Some(left) = size.and_then(|(_, bytes)| self.allowance.checked_sub(bytes)) else {
            return Ok(None);
        };
        self.allowance = left;
        lock_unchanged(session, layout).await?;
        let sum = sum_table(session, layout, &layout.schema, &layout.name).await?;
        Ok(Some(sum.canonical()))
    }
}
