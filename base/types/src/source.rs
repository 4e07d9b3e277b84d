//! Sources, their members and their contents.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::added;
use crate::error::Fault;
use crate::ids::{MemberName, RelationId, SourceName};
use crate::locality::Locality;
use crate::login_strength::LoginStrength;
use crate::seal::SealedBytes;
use crate::source_kind::SourceKind;
use crate::time::Timestamp;

/// One server of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// Its name, unique in the source.
    pub name: MemberName,
    /// Its locality. Workers there read and write its data.
    pub locality: Locality,
    /// How workers reach it: `host:port` for `mvcc`, a connection string without password for
    /// `postgres`.
    pub address: String,
    /// Its password, sealed with the cluster key for this address.
    pub secret: Option<SealedBytes>,
    /// The limits on the resources that backups may use.
    #[serde(default)]
    pub limits: MemberLimits,
    /// The replica from which backups read its large tables.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub replica: Option<ReplicaRecord>,
    /// The strongest login that has worked at this address. Workers refuse less, unless the address allows it.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub login: LoginStrength,
}

/// A member's second address, which is only read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// A connection string without password.
    pub address: String,
    /// Its password, sealed with the cluster key for this address.
    pub secret: Option<SealedBytes>,
    /// The strongest login that has worked at this address. Workers refuse less, unless the address allows it.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub login: LoginStrength,
}

/// The limits on a member's resources that backups may use. `None` selects the default for the kind
/// of source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberLimits {
    /// The number of concurrent data streams per worker. Each uses one session.
    #[serde(default)]
    pub streams: Option<u32>,
    /// The bytes of rows that one worker may read per second.
    #[serde(default)]
    pub bytes_per_second: Option<u64>,
    /// The bytes of log that a hold may retain on the member's disk before it is dropped.
    #[serde(default)]
    pub wal_budget: Option<u64>,
}

/// A registered source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRecord {
    /// Its name, unique in the cluster.
    pub name: SourceName,
    /// The kind of source.
    pub kind: SourceKind,
    /// Its members, sorted by name.
    pub members: Vec<MemberRecord>,
    /// When it was registered.
    pub registered_at: Timestamp,
}

/// The name of a database in a source.
pub type DatabaseName = String;

/// A table, qualified by its database. Prints as `database.table`.
///
/// With an empty `table` it names the database itself, and prints as the database's name. See
/// [`Relation`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableName {
    /// The database.
    pub database: DatabaseName,
    /// The table in it.
    pub table: String,
}

impl TableName {
    /// Returns the name that refers to a database itself.
    #[must_use]
    pub fn of_database(database: impl Into<DatabaseName>) -> Self {
        Self {
            database: database.into(),
            table: String::new(),
        }
    }

    /// Returns whether this names a database instead of a table.
    #[must_use]
    pub fn is_database(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns whether this is a wildcard: `database.*`, or `database.schema.*` for sources with
    /// schemas.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.prefix().is_some()
    }

    /// Returns whether this equals or matches `name`. A pattern also matches narrower patterns, but
    /// never a database itself.
    #[must_use]
    pub fn covers(&self, name: &Self) -> bool {
        if self == name {
            return true;
        }
        let is_of = |prefix: &str| !name.is_database() && name.table.starts_with(prefix);
        self.database == name.database && self.prefix().is_some_and(is_of)
    }

    /// Returns the prefix of the table names that a pattern matches.
    pub(crate) fn prefix(&self) -> Option<&str> {
        let prefix = self.table.strip_suffix('*')?;
        (prefix.is_empty() || prefix.ends_with('.')).then_some(prefix)
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_database() {
            return f.write_str(&self.database);
        }
        write!(f, "{}.{}", self.database, self.table)
    }
}

impl FromStr for TableName {
    type Err = Fault;
    fn from_str(text: &str) -> Result<Self, Fault> {
        match text.split_once('.') {
            Some((database, table)) if !database.is_empty() && !table.is_empty() => Ok(Self {
                database: database.to_owned(),
                table: table.to_owned(),
            }),
            _ => Err(Fault::invalid(format!(
                "table \"{}\" must be written as database.table",
                text.escape_debug()
            ))),
        }
    }
}

/// The objects that a backup or restore covers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Target {
    /// Everything in the source.
    #[default]
    Source,
    /// Whole databases. Later layers may gain or lose tables freely.
    Databases(Vec<DatabaseName>),
    /// Individual tables and patterns ([`TableName::is_pattern`]). Later layers may gain or lose
    /// tables that match.
    Tables(Vec<TableName>),
}

impl Target {
    /// Returns whether the target covers a table, or everything that a pattern matches.
    #[must_use]
    pub fn covers(&self, name: &TableName) -> bool {
        match self {
            Self::Source => true,
            Self::Databases(databases) => databases.contains(&name.database),
            Self::Tables(tables) => tables.iter().any(|table| table.covers(name)),
        }
    }

    /// Returns whether the target covers anything in a database.
    #[must_use]
    pub fn has_database(&self, name: &str) -> bool {
        match self {
            Self::Source => true,
            Self::Databases(databases) => databases.iter().any(|database| database == name),
            Self::Tables(tables) => tables.iter().any(|table| table.database == name),
        }
    }

    /// Returns one of the target's patterns, if it has any.
    #[must_use]
    pub fn pattern(&self) -> Option<&TableName> {
        match self {
            Self::Source | Self::Databases(_) => None,
            Self::Tables(tables) => tables.iter().find(|table| table.is_pattern()),
        }
    }

    /// Returns a canonical text, which is the same for equal targets regardless of the order of
    /// their names.
    #[must_use]
    pub fn normal(&self) -> String {
        match self {
            Self::Source => "source".to_owned(),
            Self::Databases(names) => {
                format!("databases {:?}", names.iter().collect::<BTreeSet<_>>())
            }
            Self::Tables(names) => {
                let names: BTreeSet<String> = names.iter().map(ToString::to_string).collect();
                format!("tables {names:?}")
            }
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: Vec<String>| names.join(", ");
        match self {
            Self::Source => f.write_str("the whole source"),
            Self::Databases(names) => write!(f, "DATABASE {}", names.join(", ")),
            Self::Tables(names) => {
                write!(
                    f,
                    "TABLE {}",
                    list(names.iter().map(ToString::to_string).collect())
                )
            }
        }
    }
}

/// A relation as a member describes it at a position.
///
/// A database also counts as a relation, with no rows and an empty table name. This lets layers
/// contain, and restores create, databases without tables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Relation {
    /// The member's id for it. A table that is dropped and recreated gets a new one.
    pub id: RelationId,
    /// Its name at that position.
    pub name: TableName,
    /// The position of its creation. An incremental reads a relation created in its window from the
    /// beginning.
    pub created_at: crate::position::Position,
    /// The position at which it was dropped, or `None` if it exists at the end of the described
    /// period. A layer with history also lists the relations that were dropped in its window.
    pub dropped_at: Option<crate::position::Position>,
    /// The definition in the source's own format, which is opaque to everything else.
    pub definition: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> TableName {
        text.parse().expect("a table")
    }

    #[test]
    fn patterns_stand_for_tables_and_for_narrower_patterns() {
        let cases = [
            ("shop.*", "shop.orders", true),
            ("shop.*", "shop.public.orders", true),
            ("shop.*", "shop.public.*", true),
            ("shop.*", "shop.*", true),
            ("shop.*", "bank.orders", false),
            ("shop.public.*", "shop.public.orders", true),
            ("shop.public.*", "shop.publicity.orders", false),
            ("shop.public.*", "shop.orders", false),
            ("shop.public.*", "shop.*", false),
            ("shop.public.orders", "shop.public.orders", true),
            ("shop.public.orders", "shop.public.*", false),
            // A star in any other position is part of the name.
            ("shop.ord*", "shop.orders", false),
            ("shop.ord*", "shop.ord*", true),
        ];
        for (pattern, name, expected) in cases {
            let target = Target::Tables(vec![table("x.y"), table(pattern)]);
            assert_eq!(target.covers(&table(name)), expected, "{pattern} {name}");
        }
        assert!(table("shop.*").is_pattern() && table("shop.public.*").is_pattern());
        assert!(!table("shop.public.orders").is_pattern() && !table("shop.ord*").is_pattern());
        let whole = TableName::of_database("shop");
        assert!(!Target::Tables(vec![table("shop.*")]).covers(&whole));
        assert!(Target::Databases(vec!["shop".into()]).covers(&whole));
        assert!(Target::Databases(vec!["shop".into()]).covers(&table("shop.public.*")));
    }

    #[test]
    fn a_target_says_whether_it_has_a_pattern() {
        let target =
            |names: &[&str]| Target::Tables(names.iter().map(|name| table(name)).collect());
        let found = target(&["a.b", "a.c.*"]);
        assert_eq!(found.pattern(), Some(&table("a.c.*")));
        assert_eq!(target(&["a.b"]).pattern(), None);
        assert_eq!(Target::Source.pattern(), None);
    }
}
