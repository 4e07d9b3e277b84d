//! Distinguishes DDL that cannot change a row, such as `GRANT`, from DDL that was made and then
//! reverted.
//!
//! Both kinds of DDL leave a catalog row with a new transaction id and an unchanged meaning. A
//! write is *excused* if a harmless field of the catalog row has changed too. If both kinds hit one
//! catalog row in one window, this module cannot tell. Other checks must then find the damage: the
//! balance of rows, unexpected names in the log, and comparisons with the server.

use serde::{Deserialize, Serialize};

use super::RelationStamp;

/// The hashes of some catalog rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowHashes {
    /// The fields that give the log's lines their meaning, such as names and types.
    pub meaning: i64,
    /// The harmless fields, such as owners and privileges.
    pub settings: i64,
}

impl RowHashes {
    fn has_only_new_settings(self, then: Self) -> bool {
        self.meaning == then.meaning && self.settings != then.settings
    }
}

/// The content of a schema's catalog row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaContent {
    pub row: RowHashes,
    /// The transaction that last wrote most of the schema's tables, if those have privileges. A script
    /// that repeats its `GRANT … ON ALL TABLES` changes no field, and leaves only this trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant_xid: Option<u32>,
}

impl SchemaContent {
    /// Whether harmless DDL explains a write of the schema's row since `then`.
    pub fn explains_write_since(self, then: Self) -> bool {
        let is_granted_again = self.grant_xid.is_some() && self.grant_xid != then.grant_xid;
        self.row.has_only_new_settings(then.row) || self.row == then.row && is_granted_again
    }
}

/// The content of the catalog rows whose transaction ids are in a stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampContent {
    pub columns: RowHashes,
    pub row_type: RowHashes,
    pub schema: SchemaContent,
}

impl RelationStamp {
    /// Whether an incremental continues a large table from `then` without reading it from the server, as
    /// far as stamps can tell. The lines of the log can still raise a doubt. With a publication, stamps do
    /// not show a new file, so compare the layouts too.
    pub fn is_beyond_doubt_since(&self, then: &Self) -> bool {
        let then = then.excuse_harmless_ddl(self);
        self.is_in_log_since(&then) && self.has_definition_of(&then) && self.has_file_of(&then)
    }

    /// Returns this stamp as if the harmless DDL until `now` had preceded it.
    #[must_use]
    pub fn excuse_harmless_ddl(&self, now: &Self) -> Self {
        let mut excused = self.clone();
        if now.explains_class_write_since(self) {
            excused.excuse_class_write(now);
        }
        let (Some(old), Some(new)) = (self.content, now.content) else {
            return excused;
        };
        if new.schema.explains_write_since(old.schema) {
            excused.excuse_schema_write(now);
        }
        if new.row_type.has_only_new_settings(old.row_type)
            && let (Some(own), Some(later)) = (&mut excused.named, now.named)
        {
            own.name_xid = later.name_xid;
        }
        if new.columns.has_only_new_settings(old.columns) && now.types == self.types {
            excused.columns.clone_from(&now.columns);
            if now.list_key_index_parts().eq(self.list_key_index_parts()) {
                excused.key.clone_from(&now.key);
            }
        }
        excused
    }

    /// Excuses all writes of the table's row in `pg_class` until `now`, unless the file is new.
    pub fn excuse_class_write(&mut self, now: &Self) {
        if now.has_file_of(self)
            && let (Some(own), Some(later)) = (&mut self.named, now.named)
        {
            own.class_xid = later.class_xid;
        }
    }

    /// Excuses all writes of the schema's row until `now`, unless the name is new.
    pub fn excuse_schema_write(&mut self, now: &Self) {
        if let (Some(old), Some(new)) = (self.content, now.content)
            && old.schema.row.meaning == new.schema.row.meaning
            && let (Some(own), Some(later)) = (&mut self.named, now.named)
        {
            own.schema_xid = later.schema_xid;
        }
    }

    fn explains_class_write_since(&self, then: &Self) -> bool {
        let grant_xid = self.content.and_then(|content| content.schema.grant_xid);
        let both = self.named.zip(then.named);
        both.is_some_and(|(now, then)| now.class != then.class || grant_xid == Some(now.class_xid))
    }

    fn has_file_of(&self, then: &Self) -> bool {
        self.named.map(|named| named.file) == then.named.map(|named| named.file)
    }

    /// Lists the parts of [`Self::key`] before the transactions that wrote the key's columns.
    fn list_key_index_parts(&self) -> impl Iterator<Item = &str> {
        let has_index_xid = self.key.starts_with('i');
        self.key.split(' ').take(2 + usize::from(has_index_xid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::NameStamp;
    use holdfast_postgres_server::layout::{FileNode, Oid};

    fn make_stamp(alter: impl Fn(&mut NameStamp, &mut StampContent)) -> RelationStamp {
        let row = RowHashes {
            meaning: 1,
            settings: 1,
        };
        let mut content = StampContent {
            columns: row,
            row_type: row,
            schema: SchemaContent {
                row,
                grant_xid: None,
            },
        };
        let mut named = NameStamp {
            name_xid: 1,
            schema_xid: 1,
            class_xid: 1,
            class: 1,
            file: FileNode(1),
            toast: Oid(1),
            is_emptied: false,
        };
        alter(&mut named, &mut content);
        RelationStamp {
            key: "i 20000 1 1".to_owned(),
            named: Some(named),
            content: Some(content),
            ..RelationStamp::default()
        }
    }

    #[test]
    fn a_written_schema_needs_its_old_name_and_a_new_setting() {
        let then = make_stamp(|_, _| {});
        for (meaning, settings, is_trusted) in [(1, 2, true), (1, 1, false), (2, 2, false)] {
            let now = make_stamp(|named, content| {
                named.schema_xid = 2;
                content.schema.row = RowHashes { meaning, settings };
            });
            assert_eq!(now.is_beyond_doubt_since(&then), is_trusted);
        }
    }

    #[test]
    fn a_setting_of_a_key_column_does_not_excuse_its_index() {
        let then = make_stamp(|_, _| {});
        let mut now = make_stamp(|_, content| content.columns.settings = 2);
        for (key, is_trusted) in [("i 20000 1 2", true), ("i 20000 2 2", false)] {
            now.key = key.to_owned();
            assert_eq!(now.is_beyond_doubt_since(&then), is_trusted);
        }
    }

    #[test]
    fn the_stamp_of_an_older_release_excuses_only_the_tables_own_row() {
        let mut then = make_stamp(|_, _| {});
        then.content = None;
        let now = make_stamp(|named, content| {
            named.class_xid = 2;
            named.class = 2;
            named.schema_xid = 2;
            content.schema.row.settings = 2;
        });
        assert!(!now.may_hide_key_updates(&then.excuse_harmless_ddl(&now)));
        assert!(!now.is_beyond_doubt_since(&then));
    }
}
