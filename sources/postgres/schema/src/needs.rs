//! Separates the dependencies of selected tables from objects that only their foreign keys need.

use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind};
use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

impl Archive {
    /// Removes entries, along with their comments and privileges.
    pub fn remove(&mut self, ids: &BTreeSet<EntryId>) {
        self.entries.retain(|entry| {
            let is_on_one = matches!(entry.kind(), Kind::Remark | Kind::Rights)
                && entry.needs.iter().any(|need| ids.contains(need));
            !ids.contains(&entry.id) && !is_on_one
        });
    }

    /// Returns the entries that loading rows requires: tables, sequences and their dependencies.
    /// Partition attachments are included, except for foreign partitions.
    pub fn vital(&self) -> BTreeSet<EntryId> {
        let by_id = self.by_id();
        let is_foreign = |id: &EntryId| {
            let entry = by_id.get(id);
            entry.is_some_and(|entry| entry.kind() == Kind::ForeignTable)
        };
        let first = self.entries.iter().filter(|entry| {
            matches!(entry.kind(), Kind::Table | Kind::Sequence)
                || entry.label == "TABLE ATTACH" && !entry.needs.iter().any(is_foreign)
        });
        let mut open: Vec<EntryId> = first.map(|entry| entry.id).collect();
        let mut vital = BTreeSet::new();
        while let Some(id) = open.pop() {
            let Some(entry) = by_id.get(&id) else {
                continue;
            };
            if vital.insert(id) {
                open.extend(entry.needs.iter().copied());
            }
        }
        vital
    }

    /// Returns the sequences owned by tables that are not chosen, each with its table.
    pub fn foreign_owners(&self, chosen: &BTreeSet<Oid>) -> BTreeMap<EntryId, &Entry> {
        let by_id = self.by_id();
        let sequences = self.entries.iter();
        let sequences = sequences.filter(|entry| entry.kind() == Kind::Sequence);
        let owners = sequences.filter_map(|sequence| {
            let needs = sequence.needs.iter();
            let mut needs = needs.filter_map(|need| by_id.get(need).copied());
            let owner = needs.find(|entry| entry.is_table() && !chosen.contains(&entry.oid))?;
            Some((sequence.id, owner))
        });
        owners.collect()
    }

    /// Returns the chosen tables, their own objects and the dependencies of both, from a
    /// [`Self::subset`] archive. Omits tables that are present only as foreign key targets or
    /// sequence owners, and objects that only those need.
    pub fn own(&self, chosen: &BTreeSet<Oid>) -> BTreeSet<EntryId> {
        let by_id = self.by_id();
        let is_other = |entry: &Entry| entry.is_table() && !chosen.contains(&entry.oid);
        let is_chosen = |id: &EntryId| {
            let entry = by_id.get(id);
            entry.is_some_and(|entry| entry.is_table() && chosen.contains(&entry.oid))
        };
        let is_of_one = |entry: &Entry| is_chosen(&entry.id) || entry.needs.iter().any(&is_chosen);
        let mut own = BTreeSet::new();
        let first = self.entries.iter();
        let first = first.filter(|entry| !is_other(entry) && is_of_one(entry));
        let mut open: Vec<EntryId> = first.map(|entry| entry.id).collect();
        while let Some(id) = open.pop() {
            let Some(entry) = by_id.get(&id).filter(|entry| !is_other(entry)) else {
                continue;
            };
            if own.insert(id) && entry.kind() != Kind::ForeignKey {
                open.extend(entry.needs.iter().copied());
            }
        }
        // Nothing depends on these entries, but they describe objects that are included.
        for entry in &self.entries {
            let is_annotation = matches!(entry.kind(), Kind::Remark | Kind::Rights)
                || entry.label == "SEQUENCE OWNED BY";
            if is_annotation && entry.needs.iter().all(|need| own.contains(need)) {
                own.insert(entry.id);
            }
        }
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Section;

    fn entry(id: EntryId, label: &str, needs: &[EntryId]) -> Entry {
        Entry {
            id,
            catalog: Oid(0),
            oid: Oid(u32::try_from(id).expect("small")),
            name: format!("n{id}"),
            label: label.to_owned(),
            section: Section::Before,
            definition: String::new(),
            drop: String::new(),
            schema: Some("s".to_owned()),
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: None,
            needs: needs.to_vec(),
        }
    }

    fn archive(entries: Vec<Entry>) -> Archive {
        Archive {
            database: "d".to_owned(),
            server_version: "15".to_owned(),
            dump_version: "15".to_owned(),
            entries,
        }
    }

    /// A table whose default takes from another table's sequence, and which points to a third one.
    fn tables() -> Archive {
        archive(vec![
            entry(1, "TYPE", &[]),
            entry(2, "TYPE", &[]),
            entry(3, "TABLE", &[]),
            entry(4, "SEQUENCE", &[3]),
            entry(5, "SEQUENCE OWNED BY", &[4]),
            entry(6, "TABLE", &[1, 4]),
            entry(7, "TABLE", &[2]),
            entry(8, "CONSTRAINT", &[7]),
            entry(9, "FK CONSTRAINT", &[6, 7, 8]),
            entry(10, "COMMENT", &[9]),
            entry(11, "INDEX", &[6]),
        ])
    }

    #[test]
    fn what_is_there_for_a_foreign_key_is_not_the_tables_own() {
        let own = tables().own(&[Oid(6)].into());
        assert_eq!(own, [1, 4, 5, 6, 9, 10, 11].into());
        let all = tables().own(&[Oid(6), Oid(7)].into());
        assert_eq!(all, [1, 2, 4, 5, 6, 7, 8, 9, 10, 11].into());
    }

    #[test]
    fn the_owner_of_a_sequence_is_foreign_or_chosen() {
        let archive = tables();
        let owners = |chosen: &[u32]| {
            let chosen = chosen.iter().map(|oid| Oid(*oid)).collect();
            let owners = archive.foreign_owners(&chosen).into_iter();
            let owners = owners.map(|(sequence, owner)| (sequence, owner.id));
            owners.collect::<Vec<_>>()
        };
        assert_eq!(owners(&[6]), [(4, 3)]);
        assert!(owners(&[3, 6]).is_empty());
    }

    #[test]
    fn what_is_removed_takes_its_comments_along() {
        let mut archive = tables();
        archive.remove(&[9].into());
        let left: Vec<EntryId> = archive.entries.iter().map(|entry| entry.id).collect();
        assert_eq!(left, [1, 2, 3, 4, 5, 6, 7, 8, 11]);
    }
}
