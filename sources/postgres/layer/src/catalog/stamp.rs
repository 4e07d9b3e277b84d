//! Stamps, which show whether the log has all of a table's changes between two moments.

mod harmless_ddl;

use holdfast_postgres_server::layout::{FileNode, Layout, Oid};
use holdfast_types::fail_point;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub use harmless_ddl::{RowHashes, SchemaContent, StampContent};

/// A relation's place in the log, columns and labels at a moment. If a part differs at the end of a
/// window, its changes may be incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RelationStamp {
    /// The OID of the relation's row in `pg_publication_rel`. If it is unchanged, the relation was
    /// published continuously.
    pub membership: Option<Oid>,
    /// A digest of the transactions that wrote the columns' catalog rows, and of the structure of
    /// their types.
    pub columns: String,
    /// The enum labels in those types, by OID, each with the transaction that wrote it. A new label
    /// does not affect existing rows, but renaming one does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The part of `columns` that stems from each composite or base type, by its OID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub types: BTreeMap<String, String>,
    /// If this value is unchanged, the same key was unique and in the log the whole time. Empty for
    /// a table without a key, and in layers before release 0.3.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// The number of the table's last generated column. Older layers do not record this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_generated: Option<i16>,
    /// Without a publication, this takes the place of `membership` for a logged table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<NameStamp>,
    /// The reason why log lines after this moment may still show an earlier name of the table's
    /// schema, of an enum label or of a type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<NameLag>,
    /// The evidence that distinguishes harmless DDL from other DDL. Older layers do not record this
    /// evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<StampContent>,
}

/// A reason for old names in new lines. Schemas and types are altered without a lock on their tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NameLag {
    /// A transaction that is still open may have written rows before the change.
    OpenTransaction,
    /// An old minor release keeps the names of such a transaction, until decoding starts again.
    StaleCache,
}

/// The evidence that the changes under a table's name are its own, and all of them. Transactions are
/// given by the low 32 bits of their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameStamp {
    /// The transaction that wrote its row type, as a new name, schema or owner does.
    pub name_xid: u32,
    /// The transaction that last wrote the catalog row of the table's schema. A new name, owner or
    /// privilege writes that row.
    pub schema_xid: u32,
    /// The transaction that last wrote the table's row in `pg_class`. A change of the replica
    /// identity writes that row.
    pub class_xid: u32,
    /// A hash of that row's fields.
    pub class: i64,
    /// The file of the table's rows. `SET UNLOGGED`, which hides changes from the log, creates a
    /// new file.
    pub file: FileNode,
    /// The OID of the TOAST table, or zero. `SET UNLOGGED` replaces the TOAST table, while
    /// `TRUNCATE` and `VACUUM FULL` do not.
    pub toast: Oid,
    /// Whether `TRUNCATE` created the file. The sign is that an index has the next file number,
    /// because a rewrite uses that number for a type.
    pub is_emptied: bool,
}

impl NameStamp {
    /// Whether the table had its name throughout.
    pub fn has_name_of(&self, then: &Self) -> bool {
        (self.name_xid, self.schema_xid) == (then.name_xid, then.schema_xid)
            || fail_point::is_active("trusts-names")
    }

    /// Whether no rows can have been written while the table was unlogged.
    pub(crate) fn was_logged_since(&self, then: &Self) -> bool {
        self.file == then.file
            || self.toast == then.toast && (self.toast != Oid(0) || self.is_emptied)
            || fail_point::is_active("trusts-new-files")
    }
}

impl RelationStamp {
    /// Whether the log has the table's changes at this moment.
    pub fn is_in_log(&self) -> bool {
        self.membership.is_some() || self.named.is_some()
    }

    /// Whether the log has all changes since `then`, and shows that they are this table's.
    pub fn is_in_log_since(&self, then: &Self) -> bool {
        match (&self.named, &then.named) {
            _ if then.lag.is_some() && !fail_point::is_active("trusts-open-transactions") => false,
            (Some(now), Some(then)) => now.has_name_of(then) && now.was_logged_since(then),
            _ => then.membership.is_some() && self.membership == then.membership,
        }
    }

    /// Like [`Self::is_in_log_since`]. A table without a key must also have kept its replica identity.
    pub fn continues(&self, then: &Self, layout: &Layout) -> bool {
        self.is_in_log_since(then) && (layout.is_tracked() || !self.may_hide_key_updates(then))
    }

    /// Whether the columns, the key and the types were not written since `then`. A new label counts,
    /// because it may have had another name at first.
    pub fn has_definition_of(&self, then: &Self) -> bool {
        self.has_form_of(then)
            && (self.labels == then.labels || fail_point::is_active("ignores-labels"))
    }

    /// Whether an enum label may have taken the text of another since `then`. That takes a rename, and the write of a
    /// second label. Without `then`, any label may have been renamed.
    pub fn may_have_swapped_labels(&self, then: Option<&Self>) -> bool {
        let Some(then) = then else {
            return self.labels.len() > 1;
        };
        let is_written = |(label, xid): &(&String, &String)| then.labels.get(*label) != Some(xid);
        let written: Vec<_> = self.labels.iter().filter(is_written).collect();
        let has_rename = written
            .iter()
            .any(|(label, _)| then.labels.contains_key(*label));
        has_rename && written.len() > 1
    }

    /// Whether the table may have had no replica identity for a while since `then`, without a trace in
    /// the log. An update of a key would then leave the old row behind.
    pub fn may_hide_key_updates(&self, then: &Self) -> bool {
        let both = self.named.zip(then.named);
        both.is_some_and(|(now, then)| now.class_xid != then.class_xid)
            && !fail_point::is_active("trusts-identities")
    }

    /// Whether values that were read since `then` have the same format as current ones.
    #[must_use]
    pub fn has_form_of(&self, then: &Self) -> bool {
        let is_same = |(label, xid): (&String, &String)| self.labels.get(label) == Some(xid);
        (self.columns == then.columns || fail_point::is_active("ignores-columns"))
            && (then.labels.iter().all(is_same) || fail_point::is_active("ignores-labels"))
            && (then.key.is_empty() || self.key == then.key)
    }

    /// Whether the table had the same key since `then`, and older values are still valid.
    pub fn can_carry_from(&self, then: &Self) -> bool {
        !then.key.is_empty() && self.key == then.key && self.has_types_of(then)
    }

    /// Whether the table had the same replica identity and constraint as its key. Their columns may have
    /// been renamed.
    pub(crate) fn has_key_constraint_of(&self, then: &Self) -> bool {
        let [own, other] = [self, then].map(|stamp| stamp.key.split(' ').take(2));
        own.eq(other)
    }

    /// Whether the types that both use have the same format.
    pub fn has_types_of(&self, then: &Self) -> bool {
        let agree = |now: &BTreeMap<String, String>, then: &BTreeMap<String, String>| {
            now.iter()
                .all(|(name, own)| then.get(name).is_none_or(|old| old == own))
        };
        (agree(&self.labels, &then.labels) || fail_point::is_active("ignores-labels"))
            && agree(&self.types, &then.types)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rename_beside_a_second_written_label_can_swap_texts() {
        let to_stamp = |writers: &[u32]| RelationStamp {
            labels: (1..)
                .zip(writers)
                .map(|(label, xid): (u32, _)| (label.to_string(), xid.to_string()))
                .collect(),
            ..RelationStamp::default()
        };
        let then = to_stamp(&[7, 7]);
        for (writers, expected) in [
            (&[7, 7][..], false),
            (&[8, 7], false),
            (&[7, 7, 8, 9], false),
            (&[8, 9], true),
            (&[8, 7, 9], true),
        ] {
            let found = to_stamp(writers).may_have_swapped_labels(Some(&then));
            assert_eq!(found, expected, "{writers:?}");
        }
        assert!(then.may_have_swapped_labels(None));
    }
}
