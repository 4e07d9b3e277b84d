//! The conditions in SQL that say whether the live database still needs a step.

use holdfast_postgres_schema::{Entry, Kind};
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::qualified_name::QualifiedName;

use super::{is_relation, name_relation};

/// Returns an expression for the OID of a relation, or null.
pub(super) fn find_relation(name: &QualifiedName) -> String {
    let name = literal(&qualified(&name.schema, &name.name));
    format!("pg_catalog.to_regclass({name})")
}

/// Returns the condition that a table has a constraint.
pub(super) fn ask_constraint(table: &QualifiedName, name: &str) -> String {
    format!(
        "EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = {} AND conname = {})",
        find_relation(table),
        literal(name)
    )
}

/// Returns the condition that the live database has an entry's object.
pub(super) fn ask_existence(entry: &Entry, home: Option<&Entry>) -> Option<String> {
    match entry.kind() {
        Kind::Constraint | Kind::ForeignKey => {
            let table = home?;
            Some(ask_constraint(
                &name_relation(table),
                entry.own_name(&table.name),
            ))
        }
        Kind::Type => {
            let name = qualified(entry.schema.as_deref()?, &entry.name);
            Some(format!(
                "(pg_catalog.to_regtype({}) IS NOT NULL)",
                literal(&name)
            ))
        }
        kind if is_relation(entry) || matches!(kind, Kind::Index | Kind::Sequence) => Some(
            format!("({} IS NOT NULL)", find_relation(&name_relation(entry))),
        ),
        // Its definition lists the columns in the table's order, in which one that came back is last.
        _ if entry.label == "STATISTICS" => Some(format!(
            "EXISTS (SELECT FROM pg_catalog.pg_statistic_ext WHERE stxnamespace = pg_catalog.to_regnamespace({}) AND stxname = {})",
            literal(&quote(entry.schema.as_deref()?)),
            literal(&entry.name)
        )),
        _ => None,
    }
}

/// Returns the condition that one of `others`, or an older transaction than `xid`, has made an entry's index or constraint.
pub(super) fn ask_if_of_other(
    entry: &Entry,
    home: Option<&Entry>,
    xid: u32,
    others: &[u32],
) -> Option<String> {
    let rows = match entry.kind() {
        Kind::Index => format!(
            "pg_index WHERE indexrelid = {}",
            find_relation(&name_relation(entry))
        ),
        Kind::Constraint | Kind::ForeignKey => {
            let table = home?;
            format!(
                "pg_constraint WHERE conrelid = {} AND conname = {}",
                find_relation(&name_relation(table)),
                literal(entry.own_name(&table.name))
            )
        }
        _ => return None,
    };
    Some(format!(
        "EXISTS (SELECT FROM pg_catalog.{rows} AND (pg_catalog.age(xmin) > pg_catalog.age('{xid}'::xid) OR xmin::text::int8 = ANY (ARRAY{others:?}::int8[])))"
    ))
}
