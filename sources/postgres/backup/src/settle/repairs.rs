//! Remembers the tables that a later attempt must copy, and how the chain has differed from the server.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::Layout;
use holdfast_types::{ErrorCode, Fault, Mismatch};

use super::SettleContext;

/// A way in which the chain differs from the server.
#[derive(Debug, Clone)]
pub(super) struct Difference {
    name: String,
    reason: String,
    scope: DifferenceScope,
}

/// The earlier states that a difference concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DifferenceScope {
    /// All since the table was last found equal.
    Period,
    /// The complete points that carried it across DDL.
    CarriedPoints,
    /// None that can be read: the chain's own objects are damaged.
    Damage,
}

impl SettleContext<'_> {
    pub(super) fn add_difference(&self, layout: &Layout, reason: String, scope: DifferenceScope) {
        let difference = Difference {
            name: layout.display_name(),
            reason,
            scope,
        };
        self.differences.lock().insert(layout.oid, difference);
    }

    /// Handles a table whose rows the chain does not give. Returns whether that is the chain's fault.
    pub(super) fn note_unread(&self, layout: &Layout, fault: Fault) -> Result<bool, Fault> {
        let is_damage = matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound);
        if is_damage {
            self.add_difference(layout, fault.message, DifferenceScope::Damage);
        } else {
            self.tolerate(&fault)?;
            self.backup.notes.add(format!(
                "database {}: the chain cannot be read, so it is not compared with the server: {}",
                self.plan.name, fault.message
            ));
        }
        Ok(is_damage)
    }

    /// Records and reports all differences that the attempts have found.
    pub(super) fn record_differences(&self, catalog: &mut DatabaseCatalog) {
        let database = &self.plan.name;
        for (
            oid,
            Difference {
                name,
                reason,
                scope,
            },
        ) in self.differences.lock().clone()
        {
            let equal = self.window.parent_table(oid).and_then(|table| table.equal);
            let table = name.escape_debug();
            let period = equal.map_or("the chain's start".to_owned(), |end| end.time.to_string());
            let notes = &self.backup.notes;
            match scope {
                DifferenceScope::Period => notes.warn(format!(
                    "database {database}: table {table} differed from the server: {reason}; this backup has copied it again, but it may be wrong in those since {period}"
                )),
                DifferenceScope::Damage => notes.warn(format!(
                    "database {database}: table {table} is damaged in the chain: {reason}; this backup has copied it again; verify the earlier ones"
                )),
                DifferenceScope::CarriedPoints => notes.add(format!(
                    "database {database}: table {table} may be wrong at the complete points since its DDL: {reason}"
                )),
            }
            let is_of_carried = scope == DifferenceScope::CarriedPoints;
            let mismatch = Mismatch {
                relation: catalog.relation_id(oid),
                name,
                equal: if is_of_carried {
                    self.window.parent.as_ref().map(|parent| parent.end)
                } else {
                    equal
                },
                mended: catalog.layer_end(),
                is_of_carried,
            };
            catalog
                .mismatches
                .extend((scope != DifferenceScope::Damage).then_some(mismatch));
        }
    }
}
