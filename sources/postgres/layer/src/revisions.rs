//! What DDL did to the tables of a database, as a follower has seen it.
//!
//! A **revision** is the difference of one table between two descriptions. A revision names the
//! transactions that wrote the table's rows in the system catalogs, and the positions of their
//! commits in the log. A reader combines a table's revisions into a [course](crate::course).

use holdfast_postgres_log::carry::{AddedValue, keeps_form};
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::definition_marks::DefinitionMark;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::Timestamp;
use holdfast_types::changes::Alteration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

use crate::catalog::RelationStamp;
use crate::description::RelationState;

/// The newest version of [`Revisions`].
pub const VERSION: u32 = 1;

/// The recent revisions of a database's tables.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revisions {
    pub version: u32,
    /// All DDL that committed from here on has a revision.
    pub since: WalPosition,
    /// The log had not reached this position when the last DDL was seen, so that may lack its commits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_until: Option<WalPosition>,
    /// No definition of the database has changed since this moment, unless `open_until` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steady_since: Option<LogMoment>,
    /// Oldest first.
    pub tables: BTreeMap<Oid, Vec<Revision>>,
}

/// What happened to one table between two descriptions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// The DDL committed somewhere in this range.
    pub commits: Range<WalPosition>,
    /// The snapshot of the later description.
    pub snapshot: SnapshotIds,
    /// The transactions that wrote the definition, each with its commit if the log has that.
    pub writers: BTreeMap<u32, Option<WalPosition>>,
    /// A moment after the last of them. `None` until the log has passed the DDL.
    pub since: Option<LogMoment>,
    /// `None` if the table is new.
    pub before: Option<FormerTable>,
    pub after: RevisedTable,
}

/// A table as the earlier description had it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerTable {
    pub mark: DefinitionMark,
    pub relation: RelationState,
    /// The last moment at which it is known to have been like that.
    pub until: Option<LogMoment>,
}

/// A moment in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogMoment {
    /// The commits before this position have happened.
    pub end: WalPosition,
    pub time: Timestamp,
}

/// A table in the later description.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisedTable {
    Dropped,
    /// The log no longer has its values, as after `SET UNLOGGED`.
    Unkept,
    Kept(Box<TableDefinition>),
}

/// A table, and the transactions that wrote its parts since the earlier description.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableDefinition {
    pub layout: Layout,
    pub stamp: RelationStamp,
    /// The values that older rows have in the new columns. `None` if they could not be read.
    pub added: Option<Vec<AddedValue>>,
    /// The transactions that wrote the columns' catalog rows, by column number. Dropped columns are
    /// included.
    pub column_writers: BTreeMap<i16, u32>,
    /// The transaction that gave the table its name, by creating or renaming the table.
    pub name_writer: Option<u32>,
    /// Whether the table was created under its present name.
    pub has_first_name: bool,
    /// The transaction that gave the table another file, or a later transaction.
    pub file_writer: Option<u32>,
    /// Whether `file_writer` has truncated the table.
    pub is_truncated: bool,
}

impl Revisions {
    pub fn new(since: WalPosition) -> Self {
        Self {
            version: VERSION,
            since,
            open_until: None,
            steady_since: None,
            tables: BTreeMap::new(),
        }
    }

    /// Whether this build can read the revisions, and the revisions cover all DDL from `position`
    /// on.
    pub fn are_whole_since(&self, position: WalPosition) -> bool {
        self.version <= VERSION && self.since <= position
    }

    /// Forgets the revisions that ended before a position.
    pub fn forget_before(&mut self, position: WalPosition) {
        for revisions in self.tables.values_mut() {
            revisions.retain(|revision| revision.commits.end > position);
        }
        self.tables.retain(|_, revisions| !revisions.is_empty());
        self.since = self.since.max(position);
    }

    /// Lists the tables that were at some moment as an earlier description had them. For each, it gives
    /// the oldest such state whose last moment passes a test.
    pub fn list_former(
        &self,
        includes: impl Fn(LogMoment) -> bool,
    ) -> impl Iterator<Item = (Oid, &FormerTable)> {
        self.tables.iter().filter_map(move |(table, revisions)| {
            if self.version > VERSION {
                return None;
            }
            let mut former = revisions.iter().filter_map(|own| own.before.as_ref());
            let found = former.find(|state| state.until.is_some_and(&includes))?;
            Some((*table, found))
        })
    }
}

impl Revision {
    pub fn definition(&self) -> Option<&TableDefinition> {
        match &self.after {
            RevisedTable::Kept(definition) => Some(definition),
            RevisedTable::Dropped | RevisedTable::Unkept => None,
        }
    }

    /// Returns the commits among which a writer's is.
    pub fn locate(&self, writer: Option<u32>) -> Range<WalPosition> {
        let commit = writer.and_then(|xid| *self.writers.get(&xid)?);
        commit.map_or(self.commits.clone(), |commit| commit..commit.plus(1))
    }

    /// Whether a snapshot certainly sees all of its DDL.
    pub fn is_seen_by(&self, snapshot: &SnapshotIds) -> bool {
        let mut writers = self.writers.iter();
        let sees_writers = !self.writers.is_empty()
            && self.definition().is_some()
            && writers.all(|(xid, commit)| commit.is_some() && snapshot.sees(*xid));
        sees_writers || snapshot.includes(&self.snapshot)
    }

    /// Lists the table's names in both descriptions.
    pub fn list_names(&self) -> impl Iterator<Item = QualifiedName> {
        let before = self.before.as_ref().map(|former| &former.relation);
        let before = before.map(|table| QualifiedName::new(&table.schema, &table.name));
        let after = self.definition().map(|own| own.layout.qualified_name());
        before.into_iter().chain(after)
    }

    /// Returns the table's stamp in the earlier description.
    pub(crate) fn former_stamp(&self) -> Option<&RelationStamp> {
        self.before.as_ref()?.relation.stamp.as_ref()
    }

    /// Whether the table got another file since it had the layout `then`.
    pub fn has_new_file(&self, then: &Layout) -> bool {
        let former = self.former_stamp().and_then(|stamp| stamp.named);
        self.definition().is_some_and(|now| {
            let file = now.layout.file_node;
            file != then.file_node && former.is_none_or(|former| former.file != file)
        })
    }

    /// Says what happened to a table with the layout `then`. The first of each alteration's writers to
    /// commit has made it.
    pub fn list_alterations(&self, then: &Layout) -> Vec<(Alteration, Vec<u32>)> {
        let Some(now) = self.definition() else {
            return Vec::new();
        };
        let mut found = Vec::new();
        if then.qualified_name() != now.layout.qualified_name() {
            let to = now.layout.display_name();
            let writers = now.name_writer.into_iter().collect();
            found.push((Alteration::Renamed { to }, writers));
        }
        let file_writer = if self.has_new_file(then) {
            now.file_writer
        } else {
            None
        };
        // A rewrite also writes each column that was once added with a default.
        let is_rewrite_explained = now.layout.columns.iter().any(|new| {
            let old = then.column(new.attnum);
            old.is_none_or(|(_, old)| old.type_name != new.type_name)
        });
        for (attnum, writer) in &now.column_writers {
            let old = then.column(*attnum).map(|(_, column)| column);
            let new = now.layout.column(*attnum).map(|(_, column)| column);
            let mut writers = vec![*writer];
            let alteration = match (old, new) {
                (None, None) => continue,
                (None, Some(new)) => Alteration::AddedColumn {
                    column: new.name.clone(),
                },
                (Some(old), None) => Alteration::DroppedColumn {
                    column: old.name.clone(),
                },
                (Some(old), Some(new)) => {
                    let is_by_rewrite = file_writer == Some(*writer);
                    if old.name != new.name {
                        let renaming = Alteration::RenamedColumn {
                            from: old.name.clone(),
                            to: new.name.clone(),
                        };
                        found.push((renaming, vec![*writer]));
                    }
                    if old.type_name != new.type_name || is_by_rewrite && !is_rewrite_explained {
                        if !is_only_widened(old, new) {
                            writers.extend(file_writer);
                        }
                        Alteration::RetypedColumn {
                            column: old.name.clone(),
                            from: old.type_name.clone(),
                            to: new.type_name.clone(),
                        }
                    } else if old.name == new.name && !is_by_rewrite {
                        Alteration::AlteredColumn {
                            column: old.name.clone(),
                        }
                    } else {
                        continue;
                    }
                }
            };
            found.push((alteration, writers));
        }
        found
    }
}

/// Whether a column has only lost the limit of its length.
fn is_only_widened(old: &Column, new: &Column) -> bool {
    keeps_form(old.type_oid, new.type_oid) && new.typmod < 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = include_str!("../../../../tests/compat/postgres-revisions-v1.json");

    #[test]
    fn version_1_is_read_and_written_as_ever() {
        let revisions: Revisions = serde_json::from_str(VERSION_1).expect("revisions");
        let revision = &revisions.tables[&Oid(16400)][0];
        assert_eq!(
            revision.locate(Some(741)),
            WalPosition(1500)..WalPosition(1501)
        );
        assert_eq!(revision.locate(Some(743)), revision.commits);
        assert_eq!(
            revisions.tables[&Oid(16430)][0].after,
            RevisedTable::Dropped
        );
        let kept: serde_json::Value = serde_json::from_str(VERSION_1).expect("JSON");
        assert_eq!(serde_json::to_value(&revisions).expect("JSON"), kept);
    }

    #[test]
    fn a_newer_version_is_not_used() {
        let mut revisions: Revisions = serde_json::from_str(VERSION_1).expect("revisions");
        assert!(revisions.are_whole_since(WalPosition(1000)));
        assert!(!revisions.are_whole_since(WalPosition(999)));
        assert_eq!(revisions.list_former(|_| true).count(), 2);
        revisions.version += 1;
        assert!(!revisions.are_whole_since(WalPosition(1000)));
        assert_eq!(revisions.list_former(|_| true).count(), 0);
    }
}
