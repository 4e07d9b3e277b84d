//! One object of a schema archive.

use holdfast_postgres_server::layout::Oid;
use serde::{Deserialize, Serialize};

/// The id of an object within an archive.
pub type EntryId = i32;

/// The OID of `pg_class`. System catalog OIDs never change.
pub const PG_CLASS: Oid = Oid(1259);

/// The kinds of entry that a restore treats differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Settings of the session that runs the definitions (encoding, search path).
    Session,
    /// The database itself, with its settings, comment and privileges. The restore creates it under
    /// another name.
    Database,
    Schema,
    Extension,
    /// A plain or partitioned table.
    Table,
    ForeignTable,
    Sequence,
    View,
    /// An unpopulated materialised view.
    MaterializedView,
    /// A type or domain.
    Type,
    /// A function, procedure or aggregate.
    Function,
    Index,
    /// A primary key, unique or exclusion constraint.
    Constraint,
    ForeignKey,
    /// A publication or one of its members.
    Publication,
    Subscription,
    EventTrigger,
    /// Privileges.
    Rights,
    /// A comment or a security label.
    Remark,
    /// Data, which a schema archive never contains.
    Rows,
    /// Any other object. These run in archive order.
    Other,
}

/// The position of an entry relative to the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    /// With the object that it belongs to.
    None,
    /// Before the rows.
    Before,
    Rows,
    /// After the rows.
    After,
}

/// One object of a schema archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The entry's id within the archive.
    pub id: EntryId,
    /// The system catalog that contains the object, or zero if it has no row of its own.
    pub catalog: Oid,
    /// The OID of its row in that catalog.
    pub oid: Oid,
    /// The name. For constraints, triggers and the like, it is prefixed with the table's name and a
    /// space.
    pub name: String,
    /// pg_dump's object type, such as `TABLE` or `FK CONSTRAINT`.
    pub label: String,
    /// The entry's position relative to the data.
    pub section: Section,
    /// The statements that create the object.
    pub definition: String,
    /// The statement that drops the object. Empty if it is dropped with another object.
    pub drop: String,
    pub schema: Option<String>,
    /// Its tablespace, if different from the database's. `Some("")` means the database's default.
    pub tablespace: Option<String>,
    /// The access method of a table.
    pub access_method: Option<String>,
    /// The kind of a relation, if the archive records it.
    pub relation_kind: Option<char>,
    pub owner: Option<String>,
    /// The entries that it depends on.
    pub needs: Vec<EntryId>,
}

impl Entry {
    /// Whether the entry creates a table, local or foreign.
    pub fn is_table(&self) -> bool {
        matches!(self.kind(), Kind::Table | Kind::ForeignTable)
    }

    /// Returns the kind of object that the entry creates.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self.label.as_str() {
            "ENCODING" | "STDSTRINGS" | "SEARCHPATH" => Kind::Session,
            "DATABASE" | "DATABASE PROPERTIES" => Kind::Database,
            "SCHEMA" => Kind::Schema,
            "EXTENSION" => Kind::Extension,
            "TABLE" => Kind::Table,
            "FOREIGN TABLE" => Kind::ForeignTable,
            "SEQUENCE" => Kind::Sequence,
            "VIEW" => Kind::View,
            "MATERIALIZED VIEW" => Kind::MaterializedView,
            "TYPE" | "DOMAIN" | "SHELL TYPE" => Kind::Type,
            "FUNCTION" | "PROCEDURE" | "AGGREGATE" => Kind::Function,
            "INDEX" => Kind::Index,
            "CONSTRAINT" => Kind::Constraint,
            "FK CONSTRAINT" => Kind::ForeignKey,
            "PUBLICATION" | "PUBLICATION TABLE" | "PUBLICATION TABLES IN SCHEMA" => {
                Kind::Publication
            }
            "SUBSCRIPTION" | "SUBSCRIPTION TABLE" => Kind::Subscription,
            "EVENT TRIGGER" => Kind::EventTrigger,
            "ACL" | "DEFAULT ACL" => self.of_database(Kind::Rights),
            "COMMENT" | "SECURITY LABEL" => self.of_database(Kind::Remark),
            "TABLE DATA"
            | "SEQUENCE SET"
            | "BLOB"
            | "BLOBS"
            | "BLOB METADATA"
            | "BLOB COMMENTS"
            | "MATERIALIZED VIEW DATA"
            | "STATISTICS DATA" => Kind::Rows,
            _ => Kind::Other,
        }
    }

    /// Returns `Kind::Database` for the privileges, comments and labels of the database itself,
    /// which are not part of its contents.
    fn of_database(&self, otherwise: Kind) -> Kind {
        if self.name.starts_with("DATABASE ") {
            Kind::Database
        } else {
            otherwise
        }
    }

    /// Returns whether the entry is the relation with this OID.
    #[must_use]
    pub fn is_relation(&self, oid: Oid) -> bool {
        self.catalog == PG_CLASS && self.oid == oid
    }

    /// Returns the name of a constraint, trigger or the like without the table prefix.
    #[must_use]
    pub fn own_name(&self, table: &str) -> &str {
        self.name
            .strip_prefix(table)
            .and_then(|rest| rest.strip_prefix(' '))
            .unwrap_or(&self.name)
    }

    /// Returns the kind and name for messages: `foreign key public.orders orders_customer_fkey`.
    #[must_use]
    pub fn display_name(&self) -> String {
        let label = match self.label.as_str() {
            "FK CONSTRAINT" => "foreign key".to_owned(),
            "ACL" => "rights on".to_owned(),
            "COMMENT" => "comment on".to_owned(),
            other => other.to_lowercase(),
        };
        let name = readable(&self.name);
        match &self.schema {
            Some(schema) => format!("{label} {}.{name}", readable(schema)),
            None => format!("{label} {name}"),
        }
    }
}

/// Escapes characters that could forge a line of output, but keeps quotes as `pg_dump` wrote them.
fn readable(name: &str) -> String {
    let mut readable = String::with_capacity(name.len());
    for character in name.chars() {
        match character {
            '"' | '\'' => readable.push(character),
            other => readable.extend(other.escape_debug()),
        }
    }
    readable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_shown_with_its_quotes_and_forges_no_line() {
        assert_eq!(readable("SCHEMA \"public\""), "SCHEMA \"public\"");
        assert_eq!(readable("it's\nfine"), "it's\\nfine");
    }
}
