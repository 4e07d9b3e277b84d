//! The parts of tables, indexes and domains that one statement sets and another removes.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// A user can only set the two options `n_distinct` of a column. Any other is the server's own.
const PROPERTIES: &str = include_str!("properties.sql");

/// The ends of the statements that remove a tuning, other than a list of options.
const TUNING_ENDS: [&str; 7] = [
    " SET WITHOUT CLUSTER",
    " SET STATISTICS -1",
    " SET COMPRESSION DEFAULT",
    " SET STORAGE PLAIN",
    " SET STORAGE EXTERNAL",
    " SET STORAGE MAIN",
    " SET STORAGE EXTENDED",
];

/// Only a list of options ends with a parenthesis, because a name that has one is quoted.
fn is_tuning(undo: &str) -> bool {
    undo.ends_with(')') || TUNING_ENDS.iter().any(|end| undo.ends_with(end))
}

pub(super) struct Property {
    /// The table, view or domain that has the property.
    pub(super) owner: QualifiedName,
    /// The statement that removes the property.
    pub(super) undo: String,
    /// Whether the property may be inherited from a parent table.
    pub(super) is_inherited: bool,
    /// Whether the property may keep another object from being dropped.
    pub(super) has_dependencies: bool,
}

impl Property {
    /// Whether it only affects speed or space. The standby's server or its admin may have changed it in any table.
    pub(super) fn is_tuning(&self) -> bool {
        is_tuning(&self.undo)
    }

    /// Returns all properties in a database, each under the statement that sets it.
    pub(super) async fn list(session: &Session) -> Result<BTreeMap<String, Self>, Fault> {
        let read = |row: &TextRow| Self {
            owner: QualifiedName::new(&row.text("schema"), &row.text("owner")),
            undo: row.text("undo"),
            is_inherited: row.flag("is_inherited"),
            has_dependencies: row.flag("has_dependencies"),
        };
        let rows = query_rows(session, "cannot read the properties of tables", PROPERTIES).await?;
        Ok(rows
            .iter()
            .map(|row| (row.text("apply"), read(row)))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::is_tuning;

    #[test]
    fn a_tuning_changes_no_result() {
        for (action, expected) in [
            ("RESET (fillfactor, toast.autovacuum_enabled)", true),
            ("ALTER a RESET (n_distinct)", true),
            ("ALTER a SET STATISTICS -1", true),
            ("ALTER a SET STORAGE EXTENDED", true),
            ("SET WITHOUT CLUSTER", true),
            ("SET LOGGED", false),
            ("REPLICA IDENTITY DEFAULT", false),
            ("ALTER a DROP NOT NULL", false),
            ("DROP CONSTRAINT \"a RESET (b)\"", false),
        ] {
            assert_eq!(
                is_tuning(&format!("ALTER TABLE ONLY t {action}")),
                expected,
                "{action}"
            );
        }
    }
}
