//! Selects the schema objects that given tables need.

use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind, PG_CLASS};
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

impl Archive {
    /// Returns an archive of only the given relations, their own objects and all dependencies.
    ///
    /// Own objects are column sequences, constraints, indexes, triggers, policies, comments and
    /// privileges. Dependencies include types, functions and foreign key targets. Views on the
    /// relations and publications are omitted.
    ///
    /// # Errors
    /// `NotFound` if a relation is not in the archive. `FailedPrecondition` if a table inherits
    /// from one that is not chosen.
    pub fn subset(&self, relations: &BTreeSet<Oid>) -> Result<Self, Fault> {
        let by_id = self.by_id();
        let tables = self.entries.iter();
        let tables = tables.filter(|entry| entry.catalog == PG_CLASS && entry.is_table());
        let tables: BTreeMap<Oid, EntryId> = tables.map(|entry| (entry.oid, entry.id)).collect();
        let mut chosen = BTreeSet::new();
        for oid in relations {
            let id = tables
                .get(oid)
                .ok_or_else(|| Fault::not_found(format!("relation {oid} is not in the schema")))?;
            chosen.insert(*id);
        }
        let kept = self.with_own_objects(&chosen);
        self.check_parents_chosen(&chosen, &by_id)?;
        let entries = self.entries.iter();
        let entries =
            entries.filter(|entry| kept.contains(&entry.id) || entry.kind() == Kind::Session);
        Ok(Self {
            database: self.database.clone(),
            server_version: self.server_version.clone(),
            dump_version: self.dump_version.clone(),
            entries: entries.cloned().collect(),
        })
    }

    /// Returns some tables, their own objects and the dependencies of both.
    pub(crate) fn with_own_objects(&self, tables: &BTreeSet<EntryId>) -> BTreeSet<EntryId> {
        let by_id = self.by_id();
        let mut kept = BTreeSet::new();
        let mut open: Vec<EntryId> = tables.iter().copied().collect();
        // A table's own objects have comments and privileges too, so repeat until nothing is added.
        loop {
            while let Some(id) = open.pop() {
                if kept.insert(id)
                    && let Some(entry) = by_id.get(&id)
                {
                    open.extend(entry.needs.iter().copied());
                    open.extend(self.operator_class_extensions(entry));
                }
            }
            for entry in &self.entries {
                if !kept.contains(&entry.id) && belongs(entry, tables, &kept, &by_id) {
                    open.push(entry.id);
                }
            }
            if open.is_empty() {
                return kept;
            }
        }
    }

    /// Returns the extensions whose operator classes an exclusion constraint may use. pg_dump
    /// records these dependencies only for plain indexes.
    fn operator_class_extensions(&self, entry: &Entry) -> Vec<EntryId> {
        let names = entry.list_gist_extensions();
        if names.is_empty() {
            return Vec::new();
        }
        let is_used = |other: &&Entry| {
            other.kind() == Kind::Extension && names.contains(&other.name.as_str())
        };
        let used = self.entries.iter().filter(is_used);
        used.map(|extension| extension.id).collect()
    }

    /// Rejects a table whose parent is not chosen. Its rows would be visible through the parent
    /// before they are published.
    fn check_parents_chosen(
        &self,
        chosen: &BTreeSet<EntryId>,
        by_id: &BTreeMap<EntryId, &Entry>,
    ) -> Result<(), Fault> {
        for id in chosen {
            let Some(entry) = by_id.get(id) else {
                continue;
            };
            let parent = entry.needs.iter().find_map(|need| {
                by_id
                    .get(need)
                    .filter(|other| other.is_table() && !chosen.contains(need))
            });
            if let Some(parent) = parent {
                return Err(Fault::precondition(format!(
                    "{} inherits from {}, which is not restored",
                    entry.display_name(),
                    parent.display_name()
                ))
                .hint("restore both tables"));
            }
        }
        Ok(())
    }
}

/// Returns whether an entry belongs to the chosen tables.
fn belongs(
    entry: &Entry,
    chosen: &BTreeSet<EntryId>,
    kept: &BTreeSet<EntryId>,
    by_id: &BTreeMap<EntryId, &Entry>,
) -> bool {
    let on_chosen = entry.needs.iter().any(|need| chosen.contains(need));
    match (entry.kind(), entry.label.as_str()) {
        (Kind::View | Kind::MaterializedView | Kind::Publication | Kind::Table, _) => false,
        // A sequence that a column default uses and that a column owns.
        (_, "SEQUENCE OWNED BY") => entry.needs.iter().any(|need| kept.contains(need)),
        // Attach a partition if it and its parent are both restored, or both present only for a
        // foreign key. Never attach it to a live table.
        (_, "TABLE ATTACH" | "INDEX ATTACH") => {
            let tables: Vec<&EntryId> = entry
                .needs
                .iter()
                .filter(|need| by_id.get(need).is_some_and(|other| other.is_table()))
                .collect();
            tables.iter().all(|id| kept.contains(id))
                && (tables.iter().all(|id| chosen.contains(id))
                    || !tables.iter().any(|id| chosen.contains(id)))
        }
        (Kind::Rights | Kind::Remark, _) => {
            !entry.needs.is_empty()
                && entry
                    .needs
                    .iter()
                    .all(|need| kept.contains(need) && is_of_table(need, chosen, by_id))
        }
        // A view's rule or a function that mentions a table does not belong to the table.
        (Kind::Function | Kind::Type, _) => false,
        (_, "RULE" | "TRIGGER" | "POLICY" | "ROW SECURITY") => {
            on_chosen && own_table(entry, chosen, by_id)
        }
        (Kind::ForeignKey, _) => own_table(entry, chosen, by_id),
        _ => on_chosen,
    }
}

/// Returns whether the entry is a chosen table or depends directly on one.
fn is_of_table(
    id: &EntryId,
    chosen: &BTreeSet<EntryId>,
    by_id: &BTreeMap<EntryId, &Entry>,
) -> bool {
    chosen.contains(id)
        || by_id
            .get(id)
            .is_some_and(|entry| entry.needs.iter().any(|need| chosen.contains(need)))
}

/// Returns whether the table of a constraint, trigger or rule (the first word of its name) is
/// chosen.
fn own_table(entry: &Entry, chosen: &BTreeSet<EntryId>, by_id: &BTreeMap<EntryId, &Entry>) -> bool {
    entry.needs.iter().any(|need| {
        chosen.contains(need)
            && by_id.get(need).is_some_and(|table| {
                table.schema == entry.schema
                    && (entry.name == table.name
                        || entry.own_name(&table.name).len() < entry.name.len())
            })
    })
}
