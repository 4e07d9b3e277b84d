//! What a layer records of its comparisons with the server.

use holdfast_postgres_server::layout::Oid;
use holdfast_types::{Comparison, LayerEnd, Mismatch};

use super::DatabaseCatalog;

/// The number of mismatches above which the manifest has one for the whole database.
const MAX_MISMATCHES: usize = 50;

impl DatabaseCatalog {
    pub fn layer_end(&self) -> LayerEnd {
        LayerEnd {
            position: self.end.0,
            time: self.ended_at,
        }
    }

    /// Whether this layer has found a difference in a table.
    pub fn has_mended(&self, table: Oid) -> bool {
        let mut mismatches = self
            .mismatches
            .iter()
            .filter(|mismatch| !mismatch.is_of_carried);
        mismatches.any(|mismatch| mismatch.relation == self.relation_id(table))
    }

    /// Returns what the manifest records.
    pub(super) fn summarize_comparisons(&self) -> Comparison {
        let tables = self
            .relations
            .iter()
            .filter(|entry| entry.layout.handling.has_rows());
        let oldest = tables.map(|entry| entry.equal).min();
        let mut mismatches = self.mismatches.clone();
        if mismatches.len() > MAX_MISMATCHES {
            let all = mismatches.drain(..).reduce(|all, next| Mismatch {
                relation: self.relation_id(Oid(0)),
                name: "many tables".to_owned(),
                equal: all.equal.min(next.equal),
                mended: all.mended.max(next.mended),
                is_of_carried: all.is_of_carried && next.is_of_carried,
            });
            mismatches.extend(all);
        }
        Comparison {
            equal_at: oldest
                .unwrap_or(Some(self.layer_end()))
                .map(|equal| equal.time),
            mismatches,
        }
    }
}
