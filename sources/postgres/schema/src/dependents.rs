//! Finds the schema objects that depend on given ones.

use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind};
use std::collections::BTreeSet;

impl Archive {
    /// Returns `first` and all its dependents: a table's own objects, views on it, foreign keys to
    /// it, and its partitions. A table's sequence is not included if another object uses it.
    pub fn with_dependents(&self, first: BTreeSet<EntryId>) -> BTreeSet<EntryId> {
        let by_id = self.by_id();
        let mut gone = first;
        loop {
            let before = gone.len();
            for entry in &self.entries {
                let needs_gone =
                    |dependent: &Entry| dependent.needs.iter().any(|need| gone.contains(need));
                // Only the sequence's own entry names the table that owns it.
                let mut sequences = entry.needs.iter().filter_map(|need| by_id.get(need));
                let needs_one = needs_gone(entry)
                    || entry.label == "SEQUENCE OWNED BY"
                        && sequences.any(|sequence| needs_gone(sequence));
                if !needs_one || entry.kind() == Kind::Sequence {
                    continue;
                }
                gone.insert(entry.id);
                if entry.label == "TABLE ATTACH" {
                    let needs = entry.needs.iter().filter_map(|need| by_id.get(need));
                    let mut needs = needs.filter(|need| need.schema == entry.schema);
                    gone.extend(
                        needs
                            .find(|need| need.name == entry.name)
                            .map(|need| need.id),
                    );
                }
            }
            if gone.len() == before && !self.add_sequences(&mut gone) {
                return gone;
            }
        }
    }

    /// Adds the sequences of removed tables, unless another object needs them. Returns whether any
    /// were added.
    fn add_sequences(&self, gone: &mut BTreeSet<EntryId>) -> bool {
        let others = self
            .entries
            .iter()
            .filter(|entry| !gone.contains(&entry.id));
        let others = others.filter(|other| !matches!(other.kind(), Kind::Rights | Kind::Remark));
        let needed: BTreeSet<EntryId> = others
            .flat_map(|other| other.needs.iter().copied())
            .collect();
        let is_left = |entry: &&Entry| {
            entry.kind() == Kind::Sequence
                && !gone.contains(&entry.id)
                && !needed.contains(&entry.id)
                && entry.needs.iter().any(|need| gone.contains(need))
        };
        let left: Vec<EntryId> = self
            .entries
            .iter()
            .filter(is_left)
            .map(|entry| entry.id)
            .collect();
        gone.extend(&left);
        !left.is_empty()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::Section;
    use holdfast_postgres_server::layout::Oid;

    pub(crate) fn entry(id: EntryId, label: &str, name: &str, needs: &[EntryId]) -> Entry {
        Entry {
            id,
            catalog: Oid(0),
            oid: Oid(0),
            name: name.to_owned(),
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

    pub(crate) fn archive(entries: Vec<Entry>) -> Archive {
        Archive {
            database: "d".to_owned(),
            server_version: "15".to_owned(),
            dump_version: "15".to_owned(),
            entries,
        }
    }

    #[test]
    fn what_needs_a_table_goes_with_it() {
        let archive = archive(vec![
            entry(1, "TABLE", "parent", &[]),
            entry(2, "TABLE", "leaf", &[]),
            entry(3, "TABLE ATTACH", "leaf", &[2, 1]),
            entry(4, "VIEW", "seen", &[1]),
            entry(5, "VIEW", "twice", &[4]),
            entry(6, "TABLE", "other", &[]),
            entry(7, "FK CONSTRAINT", "other fk", &[6, 1]),
            entry(8, "SEQUENCE", "own", &[1]),
            entry(9, "SEQUENCE", "shared", &[1]),
            entry(10, "SEQUENCE OWNED BY", "shared", &[9]),
            entry(11, "DEFAULT", "other id", &[6, 9]),
            entry(12, "SEQUENCE OWNED BY", "own", &[8]),
        ]);
        let gone = |first: EntryId| archive.with_dependents([first].into());
        assert_eq!(gone(1), [1, 2, 3, 4, 5, 7, 8, 10, 12].into());
        assert_eq!(gone(2), [2, 3].into());
        assert_eq!(gone(6), [6, 7, 11].into());
    }
}
