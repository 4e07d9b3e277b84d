//! Finds how long a table provably kept the definition that the previous round saw.
//!
//! No description can vouch for a table that was dropped during the round. But a WAL sender
//! describes a table again before its first change after any DDL. If it has not, the table still
//! had the previous round's definition at that change.

use holdfast_postgres_server::layout::Oid;
use holdfast_types::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// Watches the messages of a follower.
#[derive(Debug, Default)]
pub(super) struct LastChanges {
    /// For each table, the time of its last commit with the previous round's definition. It may be
    /// from an earlier round, because a commit can be later than the time of its own segment.
    pub(super) times: BTreeMap<Oid, Timestamp>,
    /// The tables that the server has described in this round, and their last commits since.
    described: BTreeMap<Oid, Option<Timestamp>>,
    /// The tables that the current transaction has changed.
    changed: BTreeSet<Oid>,
}

impl LastChanges {
    /// Takes a message as the server sent it. `latest` is the latest commit time so far.
    pub(super) fn note(&mut self, message: &[u8], latest: Timestamp) {
        let table = message.get(1..).and_then(<[u8]>::first_chunk::<4>);
        let table = table.map(|oid| Oid(u32::from_be_bytes(*oid)));
        match (message.first(), table) {
            (Some(b'R'), Some(table)) => {
                self.described.entry(table).or_default();
            }
            (Some(b'I' | b'U' | b'D'), _) => self.changed.extend(table),
            (Some(b'C'), _) => {
                for table in std::mem::take(&mut self.changed) {
                    match self.described.get_mut(&table) {
                        Some(unproven) => *unproven = Some(latest),
                        None => {
                            self.times.insert(table, latest);
                        }
                    }
                }
            }
            _ => {}
        }
    }

    /// Ends a round. Its description vouches for all changes so far to the tables that `exist`.
    pub(super) fn end_round(&mut self, exists: impl Fn(Oid) -> bool) {
        let described = std::mem::take(&mut self.described).into_iter();
        self.times
            .extend(described.filter_map(|(table, time)| Some((table, time?))));
        self.times.retain(|table, _| exists(*table));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes a transaction, as pairs of a message's kind and its table.
    fn commit(changes: &mut LastChanges, time: u64, messages: &[(u8, u8)]) {
        let time = Timestamp::from_micros(time);
        for (kind, table) in messages {
            changes.note(&[*kind, 0, 0, 0, *table], time);
        }
        changes.note(b"C", time);
    }

    fn times(changes: &LastChanges) -> Vec<(u32, u64)> {
        let times = changes.times.iter();
        times.map(|(oid, at)| (oid.0, at.as_micros())).collect()
    }

    #[test]
    fn a_transaction_that_describes_a_table_ends_the_proof() {
        let changes = &mut LastChanges::default();
        commit(changes, 1, &[(b'I', 1), (b'U', 2), (b'R', 3), (b'I', 3)]);
        commit(changes, 2, &[(b'D', 1), (b'U', 2), (b'R', 2), (b'U', 2)]);
        commit(changes, 3, &[(b'I', 2), (b'I', 3)]);
        assert_eq!(times(changes), [(1, 2), (2, 1)]);
    }

    #[test]
    fn later_rounds_know_the_last_change_of_every_table_that_exists() {
        let changes = &mut LastChanges::default();
        commit(changes, 1, &[(b'I', 1), (b'R', 2), (b'I', 2), (b'I', 3)]);
        changes.end_round(|table| table != Oid(3));
        changes.end_round(|_| true);
        assert_eq!(times(changes), [(1, 1), (2, 1)]);
        commit(changes, 2, &[(b'R', 1), (b'I', 1), (b'I', 2)]);
        assert_eq!(times(changes), [(1, 1), (2, 2)]);
    }
}
