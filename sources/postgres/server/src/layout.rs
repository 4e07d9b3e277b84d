//! The types that this crate's modules share: WAL positions and the layout of a relation's rows.
//!
//! A row has a `key` and a `value`. For each key column in key order, the key has its length (u32
//! BE) and the bytes of its type's send function. Keys are compared byte by byte, never by their
//! type's ordering.
//!
//! The value is the tuple as in `COPY … BINARY`: the number of columns (i16 BE), then the length
//! (i32 BE, −1 for null) and bytes of each column in [`Layout::columns`]. All text stays in the
//! database's encoding. Generated columns are in neither the key nor the value.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::qualified_name::QualifiedName;

/// A byte position in a server's write-ahead log. It prints as in PostgreSQL: `16/B374D848`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WalPosition(pub u64);

impl WalPosition {
    /// The position before all others. PostgreSQL calls it "invalid".
    pub const ZERO: Self = Self(0);

    /// Returns the bytes of WAL since `earlier`, or zero if that is not earlier.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the position `bytes` later.
    #[must_use]
    pub const fn plus(self, bytes: u64) -> Self {
        Self(self.0.saturating_add(bytes))
    }
}

impl fmt::Display for WalPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

/// The error for text that is not a valid LSN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseLsnError;

impl fmt::Display for ParseLsnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a WAL position, such as 16/B374D848")
    }
}

impl std::error::Error for ParseLsnError {}

impl FromStr for WalPosition {
    type Err = ParseLsnError;

    fn from_str(text: &str) -> Result<Self, ParseLsnError> {
        let half = |digits: &str| {
            // `from_str_radix` accepts a sign, but PostgreSQL does not.
            let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            plain
                .then(|| u32::from_str_radix(digits, 16).ok())
                .flatten()
                .ok_or(ParseLsnError)
        };
        let (high, low) = text.split_once('/').ok_or(ParseLsnError)?;
        Ok(Self(u64::from(half(high)?) << 32 | u64::from(half(low)?)))
    }
}

/// An object id of PostgreSQL's catalogs, valid in one database of one server.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Oid(pub u32);

/// Objects with lower OIDs are built in.
pub const FIRST_USER_OID: Oid = Oid(16_384);

impl fmt::Display for Oid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The number of the file that holds a relation's rows. A rewrite (`VACUUM FULL`, `TRUNCATE`, most
/// `ALTER … TYPE`) assigns a new one. It is zero for relations without a file: partitioned parents,
/// views and foreign tables.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct FileNode(pub u32);

impl fmt::Display for FileNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A column whose values are stored (not dropped, not generated).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The column's number in the relation. It never changes, so dropped columns leave gaps.
    pub attnum: i16,
    /// The column's name.
    pub name: String,
    /// The OID of the column's type.
    pub type_oid: Oid,
    /// The type modifier (length, precision), or −1 if there is none.
    pub typmod: i32,
    /// The type with its modifier, as PostgreSQL spells it with an empty search path: `character
    /// varying(20)`, `app.mood`.
    pub type_name: String,
    /// The quoted, schema-qualified collation, if it is not the type's default.
    pub collation: Option<String>,
    /// Whether the column is declared `NOT NULL`.
    pub not_null: bool,
    /// Whether values are copied and stored as text (`column::text`). This applies if the type has
    /// no binary format, or if that format contains OIDs that are meaningless elsewhere, as with
    /// `regclass`.
    pub as_text: bool,
}

/// The reason that a relation is copied in full under the final snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WholeReason {
    /// No primary key.
    NoKey,
    /// The primary key is deferrable, so keys may be duplicated temporarily.
    DeferrableKey,
    /// `REPLICA IDENTITY FULL`: changes carry no key of their own.
    IdentityFull,
    /// `REPLICA IDENTITY USING INDEX`: changes carry a different key.
    IdentityIndex,
    /// `REPLICA IDENTITY NOTHING`: changes carry no key.
    IdentityNothing,
    /// The table is unlogged, so its changes are not in the WAL.
    Unlogged,
    /// An extension's configuration table. Only some of its rows are user data.
    ExtensionConfiguration,
    /// A column's changes arrive in a different format than its copy, as with `regclass`, or not at
    /// all, as with an array of a type without a binary format.
    ColumnForm,
    /// The role may read the relation, but cannot publish it because it is not the owner.
    NotOwner,
    /// The table does not use the built-in heap, so it has no page ranges.
    AccessMethod,
    /// The member is backed up in snapshot mode, which reads no changes.
    SnapshotMode,
}

/// The reason that only a relation's definition is backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefinitionReason {
    /// Partitioned: the rows are in its partitions.
    Partitioned,
    /// Foreign: the rows are on another server.
    Foreign,
    /// A materialised view, which is refreshed after the restore.
    MaterializedView,
    /// An extension created the relation, and recreates it.
    ExtensionMember,
    /// An unlogged table on a standby. Only the primary has its rows.
    UnloggedOnStandby,
}

/// How a relation's rows are backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", content = "why", rename_all = "snake_case")]
pub enum Handling {
    /// Read in page ranges under different snapshots, and made exact by the change log.
    Keyed,
    /// Copied in full under the final snapshot.
    Whole(WholeReason),
    /// Only the definition is backed up.
    Definition(DefinitionReason),
}

impl Handling {
    /// Whether a backup contains the relation's rows.
    #[must_use]
    pub const fn has_rows(self) -> bool {
        !matches!(self, Self::Definition(_))
    }
}

impl fmt::Display for Handling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keyed => "copied in page ranges, made consistent from the WAL",
            Self::Whole(reason) => match reason {
                WholeReason::NoKey => "copied whole: no primary key",
                WholeReason::DeferrableKey => "copied whole: its primary key is deferrable",
                WholeReason::IdentityFull => "copied whole: replica identity full",
                WholeReason::IdentityIndex => "copied whole: replica identity using an index",
                WholeReason::IdentityNothing => "copied whole: replica identity nothing",
                WholeReason::Unlogged => "copied whole: unlogged",
                WholeReason::ExtensionConfiguration => {
                    "copied whole: extension configuration table"
                }
                WholeReason::ColumnForm => {
                    "copied whole: a column's type has a different format in the WAL"
                }
                WholeReason::NotOwner => "copied whole: the role does not own it",
                WholeReason::AccessMethod => "copied whole: not stored in PostgreSQL's heap",
                WholeReason::SnapshotMode => "copied under the snapshot",
            },
            Self::Definition(reason) => match reason {
                DefinitionReason::Partitioned => "definition only: rows are in its partitions",
                DefinitionReason::Foreign => "definition only: rows are on another server",
                DefinitionReason::MaterializedView => "definition only: refreshed after a restore",
                DefinitionReason::ExtensionMember => "definition only: created by its extension",
                DefinitionReason::UnloggedOnStandby => {
                    "definition only: unlogged, and its rows are on the primary"
                }
            },
        })
    }
}

/// A relation at one moment, and the format of its rows in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The relation's OID, which survives renames.
    pub oid: Oid,
    /// The schema's name.
    pub schema: String,
    /// The relation's name within the schema.
    pub name: String,
    /// The file that holds the rows.
    pub file_node: FileNode,
    /// The stored columns, sorted by attnum.
    pub columns: Vec<Column>,
    /// The key columns in key order, as indexes into `columns`. Empty if there is no usable key.
    pub key: Vec<usize>,
    /// The names of the generated columns, stored or virtual. They are recomputed on load.
    pub generated: Vec<String>,
    /// For an extension's configuration table, the SQL condition that selects the user's rows.
    pub filter: Option<String>,
    /// How the rows are backed up.
    pub handling: Handling,
}

impl Layout {
    /// Whether the log's changes make the relation's page ranges exact. If the hold has a
    /// publication, the relation must be published.
    #[must_use]
    pub fn is_tracked(&self) -> bool {
        self.handling == Handling::Keyed
    }

    /// Whether the table has no usable key, but a log without a publication can still add rows to
    /// the table.
    pub fn is_multiset(&self) -> bool {
        use WholeReason::{DeferrableKey, IdentityFull, IdentityIndex, IdentityNothing, NoKey};
        matches!(
            self.handling,
            Handling::Whole(NoKey | DeferrableKey | IdentityFull | IdentityIndex | IdentityNothing)
        ) && !self.columns.is_empty()
            && !self.has_text_columns()
    }

    /// Whether the table is a multiset from which the log can also remove rows.
    pub fn logs_old_rows(&self) -> bool {
        self.is_multiset() && self.handling == Handling::Whole(WholeReason::IdentityFull)
    }

    /// Returns the stored column with a number, and its index.
    pub fn column(&self, attnum: i16) -> Option<(usize, &Column)> {
        let index = self
            .columns
            .binary_search_by_key(&attnum, |column| column.attnum)
            .ok()?;
        Some((index, self.columns.get(index)?))
    }

    /// Whether any column is [stored as text](Column::as_text).
    pub fn has_text_columns(&self) -> bool {
        self.columns.iter().any(|column| column.as_text)
    }

    /// The key columns in key order.
    pub fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().filter_map(|index| self.columns.get(*index))
    }

    /// The schema and name, for messages: `public.orders`.
    #[must_use]
    pub fn display_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    #[must_use]
    pub fn qualified_name(&self) -> QualifiedName {
        QualifiedName::new(&self.schema, &self.name)
    }

    /// Whether `other` has the same key, and the same columns by attnum, type and format. Names may
    /// differ.
    #[must_use]
    pub fn same_form(&self, other: &Self) -> bool {
        let form = |column: &Column| {
            (
                column.attnum,
                column.type_oid,
                column.typmod,
                column.as_text,
            )
        };
        self.key == other.key
            && self
                .columns
                .iter()
                .map(form)
                .eq(other.columns.iter().map(form))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn positions_print_so_that_they_can_be_read_back(position: u64) {
            prop_assert_eq!(WalPosition(position).to_string().parse(), Ok(WalPosition(position)));
        }
    }

    #[test]
    fn what_is_no_position_is_refused() {
        for text in [
            "",
            "/",
            "1",
            "1/",
            "/1",
            "1/2/3",
            "G/0",
            "+1/0",
            "100000000/0",
            "0/100000000",
        ] {
            assert_eq!(text.parse::<WalPosition>(), Err(ParseLsnError), "{text}");
        }
        assert_eq!("16/B374D848".parse(), Ok(WalPosition(0x16_B374_D848)));
    }
}
