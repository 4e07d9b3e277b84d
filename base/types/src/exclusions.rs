//! The objects that a job leaves out.

use std::fmt;

use crate::error::Fault;
use crate::name_pattern::NamePattern;
use crate::options::Exclusions;
use crate::source::TableName;

/// The maximum number of patterns in one option.
const MAX_PATTERNS: usize = 1000;

impl Exclusions {
    /// Returns whether nothing is excluded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.databases.is_empty() && !self.affects_tables()
    }

    /// Returns whether a pattern may match tables of a database that is not excluded.
    #[must_use]
    pub fn affects_tables(&self) -> bool {
        !self.schemas.is_empty() || !self.tables.is_empty() || !self.table_data.is_empty()
    }

    /// Parses the patterns.
    ///
    /// # Errors
    /// `InvalidArgument` if a pattern is invalid or has too many parts for its kind, or if there
    /// are too many patterns.
    pub fn read(&self) -> Result<ExclusionPatterns, Fault> {
        Ok(ExclusionPatterns {
            databases: read_patterns(&self.databases, 1, "databases")?,
            schemas: read_patterns(&self.schemas, 2, "schemas")?,
            tables: read_patterns(&self.tables, 3, "tables")?,
            table_data: read_patterns(&self.table_data, 3, "tables")?,
        })
    }
}

/// Parses patterns that may have up to `parts` parts.
pub(crate) fn read_patterns(
    list: &[String],
    parts: usize,
    what: &str,
) -> Result<Vec<NamePattern>, Fault> {
    if list.len() > MAX_PATTERNS {
        return Err(Fault::invalid(format!(
            "more than {MAX_PATTERNS} patterns of {what}"
        )));
    }
    let mut patterns = Vec::new();
    for text in list {
        let pattern: NamePattern = text.parse()?;
        if pattern.parts() > parts {
            return Err(Fault::invalid(format!(
                "{text} has too many parts for a pattern of {what}"
            ))
            .hint("put a name that contains a dot in double quotes"));
        }
        patterns.push(pattern);
    }
    Ok(patterns)
}

impl fmt::Display for Exclusions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            ("databases", &self.databases),
            ("schemas", &self.schemas),
            ("tables", &self.tables),
            ("the rows of", &self.table_data),
        ];
        let kinds = kinds.into_iter().filter(|(_, list)| !list.is_empty());
        let kinds: Vec<String> = kinds
            .map(|(kind, list)| format!("{kind} {}", list.join(", ")))
            .collect();
        if kinds.is_empty() {
            f.write_str("nothing")
        } else {
            f.write_str(&kinds.join("; "))
        }
    }
}

/// The parsed form of [`Exclusions`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExclusionPatterns {
    /// The database patterns.
    pub databases: Vec<NamePattern>,
    /// The schema patterns.
    pub schemas: Vec<NamePattern>,
    /// The table patterns.
    pub tables: Vec<NamePattern>,
    /// The patterns of the tables whose rows are excluded.
    pub table_data: Vec<NamePattern>,
}

impl ExclusionPatterns {
    /// Returns whether a table is excluded, directly or through its schema or database.
    #[must_use]
    pub fn covers(&self, name: &TableName) -> bool {
        let table = name.table.split_once('.');
        self.has_database(&name.database)
            || table.is_some_and(|(schema, table)| self.has_table(&name.database, schema, table))
    }

    /// Returns whether a database is excluded.
    #[must_use]
    pub fn has_database(&self, database: &str) -> bool {
        self.databases
            .iter()
            .any(|pattern| pattern.matches(&[database]))
    }

    /// Returns whether a schema is excluded, ignoring database patterns.
    #[must_use]
    pub fn has_schema(&self, database: &str, schema: &str) -> bool {
        let name = [database, schema];
        self.schemas.iter().any(|schema| schema.matches(&name))
    }

    /// Returns whether a table is excluded directly or through its schema, ignoring database
    /// patterns.
    #[must_use]
    pub fn has_table(&self, database: &str, schema: &str, table: &str) -> bool {
        let name = [database, schema, table];
        self.tables.iter().any(|table| table.matches(&name)) || self.has_schema(database, schema)
    }

    /// Returns whether a table is kept without its rows.
    #[must_use]
    pub fn has_table_data(&self, database: &str, schema: &str, table: &str) -> bool {
        let name = [database, schema, table];
        self.table_data.iter().any(|table| table.matches(&name))
    }

    /// Returns whether a table's rows are excluded, with or without its definition.
    #[must_use]
    pub fn omits_rows(&self, database: &str, schema: &str, table: &str) -> bool {
        self.has_table(database, schema, table) || self.has_table_data(database, schema, table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusions_have_as_many_parts_as_their_kind() {
        let exclude = Exclusions {
            databases: vec!["test_*".into()],
            schemas: vec!["shop.audit".into()],
            tables: vec!["it's.*".into(), "t".into()],
            table_data: Vec::new(),
        };
        let patterns = exclude.read().expect("patterns");
        assert!(patterns.has_database("test_1") && !patterns.has_database("shop"));
        assert!(patterns.has_table("shop", "audit", "x"), "with its schema");
        assert!(!patterns.has_table("bank", "audit", "x"));
        assert!(patterns.has_table("bank", "public", "t"));
        for exclude in [
            Exclusions {
                databases: vec!["a.b".into()],
                ..Exclusions::default()
            },
            Exclusions {
                schemas: vec!["a.b.c".into()],
                ..Exclusions::default()
            },
        ] {
            let fault = exclude.read().expect_err("too many parts");
            assert!(fault.message.contains("too many parts"), "{fault}");
        }
    }
}
