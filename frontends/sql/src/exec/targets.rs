//! Converts the targets of a backup or restore to the cluster's format.
//!
//! In CockroachDB a table name has three parts, and the schema defaults to `public`. It is removed
//! for sources without schemas, and inserted for the others.

use holdfast_client::v1;
use holdfast_types::SourceKind;

use crate::error::{SqlError, state};
use crate::syntax::ast::{TablePattern, Targets};

const PUBLIC: &str = "public";

/// The table naming scheme of a kind of source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// `database.table`
    Database,
    /// `database.schema.table`
    Schema,
}

impl Naming {
    pub(super) fn of_kind(kind: &str) -> Self {
        match kind.parse::<SourceKind>() {
            Ok(kind) if kind.descriptor().has_schemas => Self::Schema,
            _ => Self::Database,
        }
    }
}

/// Converts targets to the cluster's format. Unqualified table names resolve to the current
/// database.
///
/// # Errors
/// If a name has no database.
pub(super) fn wire_target(
    targets: &Targets,
    naming: Naming,
    current: &str,
) -> Result<v1::Target, SqlError> {
    match targets {
        Targets::All => Ok(v1::Target::default()),
        Targets::SystemUsers => Err(SqlError::unsupported(
            "RESTORE SYSTEM USERS: restoring databases also restores the roles' grants",
        )),
        Targets::Databases(names) => Ok(v1::Target {
            databases: names.clone(),
            tables: Vec::new(),
        }),
        Targets::Tables(patterns) => {
            let in_current = |pattern: &TablePattern| {
                let mut pattern = pattern.clone();
                let lacks_database = pattern.parts.len() == usize::from(!pattern.is_all);
                if lacks_database && !current.is_empty() {
                    pattern.parts.insert(0, current.to_owned());
                }
                pattern
            };
            let patterns: Vec<TablePattern> = patterns.iter().map(in_current).collect();
            // `db.*` is equivalent to DATABASE. It stays a pattern only for sources that support
            // patterns.
            let whole = |pattern: &TablePattern| match pattern.parts.as_slice() {
                [database] if pattern.is_all => Some(database.clone()),
                _ => None,
            };
            if naming == Naming::Database
                && let Some(databases) = patterns.iter().map(whole).collect::<Option<Vec<_>>>()
            {
                return Ok(v1::Target {
                    databases,
                    tables: Vec::new(),
                });
            }
            let tables = patterns.iter().map(|pattern| table(pattern, naming));
            Ok(v1::Target {
                databases: Vec::new(),
                tables: tables.collect::<Result<_, _>>()?,
            })
        }
    }
}

fn table(pattern: &TablePattern, naming: Naming) -> Result<String, SqlError> {
    let parts: Vec<&str> = pattern.parts.iter().map(String::as_str).collect();
    if pattern.is_all {
        return match parts.as_slice() {
            [] => Err(SqlError::new(
                state::INVALID_NAME,
                "* means all tables of a database, but no database is named",
            )
            .hint(
                "write database.*, or run USE database first; omit the target to cover the whole source",
            )),
            [database] => Ok(format!("{database}.*")),
            [database, schema, ..] => Ok(format!("{database}.{schema}.*")),
        };
    }
    match (naming, parts.as_slice()) {
        (_, [] | [_]) => Err(SqlError::new(
            state::INVALID_NAME,
            format!(
                "the table \"{}\" is named without its database",
                parts.join(".")
            ),
        )
        .hint("write database.table, or run USE database first")),
        (Naming::Database, [database, table]) => Ok(format!("{database}.{table}")),
        (Naming::Database, [database, PUBLIC, table]) => Ok(format!("{database}.{table}")),
        (Naming::Schema, [database, table]) => Ok(format!("{database}.{PUBLIC}.{table}")),
        (_, parts) => Ok(parts.join(".")),
    }
}

/// Returns the new name of the single restored table, if it has one.
///
/// # Errors
/// If one of several restored tables is renamed.
pub(super) fn new_table_name(targets: &Targets) -> Result<String, SqlError> {
    let Targets::Tables(patterns) = targets else {
        return Ok(String::new());
    };
    let renamed = patterns.iter().find_map(|pattern| pattern.rename.clone());
    match (renamed, patterns.len()) {
        (None, _) => Ok(String::new()),
        (Some(name), 1) => Ok(name),
        (Some(_), _) => Err(SqlError::unsupported(
            "renaming one of several tables: restore it in a separate statement",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::ast::Statement;

    fn targets(text: &str) -> Targets {
        let sql = format!("RESTORE {text} FROM LATEST IN 'x'");
        match crate::syntax::parse(&sql).expect(&sql).remove(0) {
            Statement::Restore(restore) => restore.targets,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn names_get_what_their_source_has() {
        for (text, mvcc, postgres) in [
            ("TABLE app.t", "app.t", "app.public.t"),
            ("TABLE app.public.t", "app.t", "app.public.t"),
            ("TABLE app.s.t", "app.s.t", "app.s.t"),
            ("TABLE app.s.*", "app.s.*", "app.s.*"),
            ("TABLE t", "now.t", "now.public.t"),
        ] {
            let targets = targets(text);
            for (naming, expected) in [(Naming::Database, mvcc), (Naming::Schema, postgres)] {
                let wire = wire_target(&targets, naming, "now").expect(text);
                assert_eq!(wire.tables, [expected], "{text}");
            }
        }
        let wire = wire_target(&targets("a.*, b.*"), Naming::Database, "now").expect("databases");
        assert_eq!(wire.databases, ["a", "b"]);
        let wire =
            wire_target(&targets("DATABASE a, b"), Naming::Schema, "now").expect("databases");
        assert_eq!(wire.databases, ["a", "b"]);
        let wire = wire_target(&targets("a.*, b.t"), Naming::Schema, "now").expect("tables");
        assert_eq!(wire.tables, ["a.*", "b.public.t"]);
        for text in ["t", "*"] {
            let error = wire_target(&targets(text), Naming::Database, "").expect_err(text);
            assert_eq!(error.state, "42602");
        }
    }

    #[test]
    fn one_table_can_get_another_name() {
        assert_eq!(
            new_table_name(&targets("TABLE a.t AS u")).as_deref(),
            Ok("u")
        );
        assert_eq!(
            new_table_name(&targets("TABLE a.t, a.v")).as_deref(),
            Ok("")
        );
        let error = new_table_name(&targets("TABLE a.t AS u, a.v")).expect_err("two");
        assert_eq!(error.state, "0A000");
    }
}
