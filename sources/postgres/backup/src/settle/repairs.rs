//! Remembers the tables that a later attempt must copy, and how the chain has differed from the server.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::Notes;
use holdfast_types::{ErrorCode, Fault, Mismatch};
use std::collections::{BTreeMap, BTreeSet};

use super::hold_guard::HoldGuard;
use super::window::WindowStart;

/// A way in which the chain differs from the server.
#[derive(Debug, Clone)]
struct Difference {
    name: String,
    reason: String,
    scope: DifferenceScope,
}

/// The earlier states that a difference concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DifferenceScope {
    /// All states since the table was last found equal to the server.
    Period,
    /// The complete points that carried the table across DDL.
    CarriedPoints,
    /// No readable state is wrong, but the stored objects of the chain are damaged.
    Damage,
}

/// What the attempts have found out about the tables that the log does not continue correctly.
pub(super) struct TableRepairs<'a> {
    database: &'a str,
    notes: &'a Notes,
    must_copy: BTreeSet<Oid>,
    differences: BTreeMap<Oid, Difference>,
}

impl<'a> TableRepairs<'a> {
    pub(super) fn new(database: &'a str, notes: &'a Notes) -> Self {
        Self {
            database,
            notes,
            must_copy: BTreeSet::new(),
            differences: BTreeMap::new(),
        }
    }

    /// Returns the tables that an attempt has found to need a copy. This set only grows.
    pub(super) fn must_copy(&self) -> &BTreeSet<Oid> {
        &self.must_copy
    }

    /// Makes the next attempt copy a table.
    pub(super) fn request_copy(&mut self, table: Oid) {
        self.must_copy.insert(table);
    }

    /// Records a difference. The table also gets a copy, unless only complete points are wrong.
    pub(super) fn add_difference(
        &mut self,
        layout: &Layout,
        reason: String,
        scope: DifferenceScope,
    ) {
        let difference = Difference {
            name: layout.display_name(),
            reason,
            scope,
        };
        self.differences.insert(layout.oid, difference);
        if scope != DifferenceScope::CarriedPoints {
            self.request_copy(layout.oid);
        }
    }

    /// Handles a table whose rows the chain does not give. The table gets a copy if the chain is damaged.
    pub(super) fn note_unread(
        &mut self,
        guard: &HoldGuard<'_>,
        layout: &Layout,
        fault: Fault,
    ) -> Result<(), Fault> {
        let is_damage = matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound);
        if is_damage {
            self.add_difference(layout, fault.message, DifferenceScope::Damage);
        } else {
            guard.tolerate(&fault)?;
            self.notes.add(format!(
                "database {}: the chain cannot be read, so it is not compared with the server: {}",
                self.database, fault.message
            ));
        }
        Ok(())
    }

    /// Records and reports all differences that the attempts have found.
    pub(super) fn record_differences(&self, window: &WindowStart, catalog: &mut DatabaseCatalog) {
        let database = self.database;
        for (oid, difference) in self.differences.clone() {
            let Difference {
                name,
                reason,
                scope,
            } = difference;
            let equal = window.parent_table(oid).and_then(|table| table.equal);
            let table = name.escape_debug();
            let period = equal.map_or("the chain's start".to_owned(), |end| end.time.to_string());
            let notes = self.notes;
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
                    window.parent.as_ref().map(|parent| parent.end)
                } else {
                    equal
                },
                mended: catalog.layer_end(),
                is_of_carried,
            };
            if scope != DifferenceScope::Damage {
                catalog.mismatches.push(mismatch);
            }
        }
    }
}
