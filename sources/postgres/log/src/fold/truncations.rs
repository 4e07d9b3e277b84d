//! Tracks when relations were truncated.

use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::KeepVersions;
use crate::changes::{ChangePosition, Truncation};

/// The maximum number of truncations that a history layer records. The fold fails beyond it.
pub const MAX_TRUNCATIONS: usize = 1 << 20;

/// The last truncation of a relation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastTruncation {
    /// The position of the truncation.
    pub position: ChangePosition,
    /// The low 32 bits of the truncating transaction's id.
    pub xid: u32,
}

/// The truncations of each relation: either the last one or all.
#[derive(Debug)]
pub(super) struct Truncations {
    keep: KeepVersions,
    by_relation: BTreeMap<Oid, BTreeMap<ChangePosition, LastTruncation>>,
    count: usize,
}

impl Truncations {
    pub(super) fn new(keep: KeepVersions) -> Self {
        Self {
            keep,
            by_relation: BTreeMap::new(),
            count: 0,
        }
    }

    pub(super) fn from_last(last: BTreeMap<Oid, LastTruncation>) -> Self {
        let count = last.len();
        let one = |truncated: LastTruncation| BTreeMap::from([(truncated.position, truncated)]);
        Self {
            keep: KeepVersions::Last,
            by_relation: last
                .into_iter()
                .map(|(relation, truncation)| (relation, one(truncation)))
                .collect(),
            count,
        }
    }

    pub(super) fn add(&mut self, truncation: &Truncation) -> Result<(), Fault> {
        for relation in &truncation.relations {
            let known = self.by_relation.entry(*relation).or_default();
            if self.keep == KeepVersions::Last
                && known.keys().any(|last| *last > truncation.position)
            {
                continue;
            }
            if self.keep == KeepVersions::Last {
                self.count -= known.len();
                known.clear();
            }
            let truncated = LastTruncation {
                position: truncation.position,
                xid: truncation.xid,
            };
            self.count += usize::from(known.insert(truncation.position, truncated).is_none());
        }
        if self.count > MAX_TRUNCATIONS {
            return Err(Fault::unsupported(format!(
                "tables were truncated more than {MAX_TRUNCATIONS} times"
            ))
            .hint("take incremental backups more often"));
        }
        Ok(())
    }

    /// The last truncation of each relation.
    pub(super) fn last(&self) -> BTreeMap<Oid, LastTruncation> {
        let last = |(relation, known): (&Oid, &BTreeMap<_, LastTruncation>)| {
            known
                .last_key_value()
                .map(|(_, truncated)| (*relation, *truncated))
        };
        self.by_relation.iter().filter_map(last).collect()
    }

    /// The last truncation of a relation before a commit.
    pub(super) fn last_before(&self, relation: Oid, end: WalPosition) -> Option<ChangePosition> {
        let known = self.by_relation.get(&relation)?;
        let mut before = known.range(..ChangePosition::start_of(end));
        before.next_back().map(|(position, _)| *position)
    }

    /// Whether a relation was truncated strictly between two positions.
    pub(super) fn is_between(
        &self,
        relation: Oid,
        after: ChangePosition,
        before: ChangePosition,
    ) -> bool {
        use std::ops::Bound::Excluded;
        after < before
            && self.by_relation.get(&relation).is_some_and(|known| {
                known
                    .range((Excluded(after), Excluded(before)))
                    .next()
                    .is_some()
            })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (Oid, ChangePosition)> {
        let each = |(relation, known): (&Oid, &BTreeMap<ChangePosition, _>)| {
            known
                .keys()
                .map(|position| (*relation, *position))
                .collect::<Vec<_>>()
        };
        self.by_relation.iter().flat_map(each)
    }

    /// Returns the relations that were truncated at least once.
    pub(super) fn relations(&self) -> impl Iterator<Item = Oid> {
        self.by_relation.keys().copied()
    }
}
