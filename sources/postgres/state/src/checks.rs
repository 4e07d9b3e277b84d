//! Checks a table's rows in one state against the counts, sums and comparisons that the chain has
//! recorded.

use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_layer::row_balance::check_surplus;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_types::{Fault, Mismatch, RowSum};

use crate::{DatabaseState, SelectedRelation};

/// What is known of a table's rows in one state.
#[derive(Debug)]
pub struct TableCheck {
    layout: Layout,
    /// The number of rows, if they were counted.
    rows: Option<u64>,
    sum: Option<RowSum>,
    /// Whether the sum is that of an earlier time, since which the log shows no change.
    is_sum_older: bool,
    /// A later layer's finding that concerns this state.
    mismatch: Option<Mismatch>,
}

impl TableCheck {
    pub fn of(state: &DatabaseState, relation: &SelectedRelation) -> Result<Self, Fault> {
        let oid = relation.layout.oid;
        let newest = state.newest()?;
        // A layer's counts describe its end, so they say nothing about a moment inside the layer.
        let entry = match state.upto {
            Some(_) => None,
            None => newest.relation(oid),
        };
        let of_point = state.point().and_then(|point| point.sums.get(&oid));
        let sum = of_point.copied().or(entry.and_then(|entry| entry.sum));
        Ok(Self {
            layout: relation.layout.clone(),
            rows: sum
                .map(|sum| sum.rows.0)
                .or(entry.and_then(|entry| entry.rows)),
            sum,
            is_sum_older: state.is_after_idle_time,
            mismatch: find_mismatch(state, relation)?.cloned(),
        })
    }

    /// Checks the sum of all the table's rows. Unless `has_digest`, they were only counted.
    ///
    /// # Errors
    /// It names the table, and says how its rows differ.
    pub fn check(&self, found: &TableSum, has_digest: bool) -> Result<(), Fault> {
        check_surplus(&self.layout, found.surplus)?;
        let table = self.layout.display_name();
        let table = table.escape_debug();
        let rows = found.stored.rows.0;
        let difference = match (self.rows, self.sum) {
            (Some(counted), _) if counted != rows => {
                format!("has {rows} rows, but the server had {counted}")
            }
            (_, Some(sum)) if has_digest && !found.has(&sum) => {
                format!("has {rows} rows, but their values differ from those that the server had")
            }
            // The server's own rows prove this state, whatever happened later.
            (_, Some(_)) if !self.is_sum_older => return Ok(()),
            _ => return self.check_later_layers(),
        };
        Err(Fault::corrupted(format!("table {table} {difference}"))
            .hint("verify the backup, and use an earlier or later backup"))
    }

    /// Fails if a later layer found that the chain may be wrong here.
    pub fn check_later_layers(&self) -> Result<(), Fault> {
        let Some(mismatch) = &self.mismatch else {
            return Ok(());
        };
        let table = self.layout.display_name();
        let found = mismatch.mended.time;
        let message = format!(
            "table {} may have other rows than it had: the backup of {found} found that the chain differed from the server",
            table.escape_debug()
        );
        let hint = match mismatch.equal {
            Some(equal) => format!(
                "use the state as of {}, or as of {found} or later",
                equal.time
            ),
            None => format!("use the state as of {found} or later"),
        };
        Err(Fault::corrupted(message).hint(hint))
    }
}

fn find_mismatch<'a>(
    state: &'a DatabaseState,
    relation: &SelectedRelation,
) -> Result<Option<&'a Mismatch>, Fault> {
    let newest = state.newest()?;
    // A point has scanned the server's own rows.
    if relation.changes.is_empty() && state.point().is_some() {
        return Ok(None);
    }
    // A later time has the position of a layer's end if the log shows nothing in between.
    let is_later = |equal: WalPosition| match state.upto {
        Some(upto) => equal <= upto,
        None if state.is_after_idle_time => equal <= newest.catalog.end,
        None => equal < newest.catalog.end,
    };
    // A point may end after a layer that it does not continue.
    let last_layer_end = match state.upto {
        Some(_) => newest.catalog.start,
        None => newest.catalog.end,
    };
    let oid = relation.layout.oid;
    let is_carried = state
        .point()
        .is_some_and(|point| point.doubted.contains(&oid));
    let concerns = |mismatch: &&Mismatch| {
        [oid, Oid(0)].contains(&split_relation_id(mismatch.relation).1)
            && mismatch
                .equal
                .is_none_or(|equal| is_later(WalPosition(equal.position)))
            && last_layer_end < WalPosition(mismatch.mended.position)
            && (is_carried || !mismatch.is_of_carried)
    };
    Ok(state.mismatches.iter().find(concerns))
}
