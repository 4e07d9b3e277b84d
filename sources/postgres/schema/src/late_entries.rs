//! Finds the objects that a restore can create late, so that the database is usable while some
//! tables are still loading.
//!
//! No table may be visible with a part of its rows, or without one of its constraints, triggers or
//! policies. So a table that is restored first brings along all tables that its constraints,
//! triggers and policies need, and all tables that are related by partitioning or inheritance.

use holdfast_postgres_server::layout::Oid;
use std::collections::BTreeSet;

use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind};

/// The objects that follow after a database has opened.
#[derive(Debug, PartialEq, Eq)]
pub struct LateEntries {
    pub tables: BTreeSet<Oid>,
    pub all: BTreeSet<EntryId>,
    /// The late objects that are created after the late tables, such as views.
    pub last: BTreeSet<EntryId>,
}

impl Archive {
    /// Returns what can follow, given the tables that are not needed at once.
    pub fn find_late(&self, may_wait: impl Fn(&Entry) -> bool) -> LateEntries {
        let read = self.find_read_tables();
        let mut late = &self.ids(|entry| entry.kind() == Kind::Table && may_wait(entry)) - &read;
        loop {
            let before = late.len();
            let needed = self.find_needed_early(&late);
            late.retain(|table| !needed.contains(table));
            if late.len() == before {
                break;
            }
        }
        // Event triggers and default privileges come late too, because they would act on the
        // creation of the late objects.
        let mut all =
            self.ids(|entry| entry.kind() == Kind::EventTrigger || entry.label == "DEFAULT ACL");
        all.extend(&late);
        let all = self.with_dependents(all);
        let mut last = &all - &self.with_own_objects(&late);
        // A restore of tables would move these into the schema of their table.
        let statistics = self.ids(|entry| entry.label == "STATISTICS" && all.contains(&entry.id));
        last.extend(self.with_dependents(statistics));
        let tables = self.entries.iter().filter(|entry| late.contains(&entry.id));
        LateEntries {
            tables: tables.map(|entry| entry.oid).collect(),
            all,
            last,
        }
    }

    pub(crate) fn ids(&self, is_wanted: impl Fn(&Entry) -> bool) -> BTreeSet<EntryId> {
        let entries = self.entries.iter().filter(|entry| is_wanted(entry));
        entries.map(|entry| entry.id).collect()
    }

    /// Returns the entries that cannot follow, if exactly the tables in `late` are meant to.
    fn find_needed_early(&self, late: &BTreeSet<EntryId>) -> BTreeSet<EntryId> {
        let first = self.ids(|entry| entry.is_table() && !late.contains(&entry.id));
        let waiting = self.with_dependents(late.clone());
        let own = self.with_own_objects(late);
        let mut needed = self.with_own_objects(&first);
        needed.extend(self.ids(|entry| {
            let is_waiting = waiting.contains(&entry.id);
            let needs_any = |ids: &BTreeSet<EntryId>| entry.needs.iter().any(|id| ids.contains(id));
            match entry.kind() {
                // Another object uses this sequence of a late table.
                Kind::Sequence => !is_waiting && needs_any(late),
                // A late table would have to wait for it.
                Kind::View | Kind::MaterializedView | Kind::Function | Kind::Type => {
                    is_waiting && own.contains(&entry.id)
                }
                Kind::Table => needs_any(&first),
                _ => entry.label == "TABLE ATTACH" && needs_any(&first),
            }
        }));
        let by_id = self.by_id();
        let mut open: Vec<_> = needed.iter().copied().collect();
        while let Some(id) = open.pop() {
            let needs = by_id.get(&id).into_iter().flat_map(|entry| &entry.needs);
            for need in needs {
                if needed.insert(*need) {
                    open.push(*need);
                }
            }
        }
        needed
    }
}

#[cfg(test)]
mod tests {
    use crate::dependents::tests::{archive, entry};

    #[test]
    fn a_first_table_brings_its_parents_and_its_family() {
        let archive = archive(vec![
            entry(1, "TABLE", "orders", &[]),
            entry(2, "TABLE", "customers", &[]),
            entry(3, "TABLE", "countries", &[]),
            entry(4, "FK CONSTRAINT", "orders key", &[1, 2]),
            entry(5, "FK CONSTRAINT", "customers key", &[2, 3]),
            entry(6, "TABLE", "log", &[]),
            entry(7, "TABLE", "may", &[]),
            entry(8, "TABLE", "june", &[]),
            entry(9, "TABLE ATTACH", "may", &[7, 6]),
            entry(10, "TABLE ATTACH", "june", &[8, 6]),
            entry(11, "FK CONSTRAINT", "log key", &[6, 1]),
            entry(12, "VIEW", "recent", &[6, 1]),
            entry(13, "EVENT TRIGGER", "guard", &[]),
        ]);
        let late = archive.find_late(|table| table.name != "orders");
        assert_eq!(late.all, (6..=13).collect());
        assert_eq!(late.last, [12, 13].into());
        assert_eq!(
            archive.find_late(|table| table.name != "june").all,
            [13].into()
        );
    }

    #[test]
    fn a_table_that_a_policy_or_a_shared_sequence_needs_comes_first() {
        let archive = archive(vec![
            entry(1, "TABLE", "orders", &[]),
            entry(2, "TABLE", "members", &[]),
            entry(3, "POLICY", "orders own", &[1, 2]),
            entry(4, "TABLE", "tickets", &[]),
            entry(5, "SEQUENCE", "numbers", &[4]),
            entry(6, "VIEW", "next", &[5]),
            entry(7, "TABLE", "log", &[]),
            entry(8, "TABLE", "readers", &[]),
            entry(9, "VIEW", "active", &[8]),
            entry(10, "POLICY", "log own", &[7, 9]),
        ]);
        assert_eq!(
            archive.find_late(|table| table.name != "orders").all,
            [7, 10].into()
        );
    }
}
