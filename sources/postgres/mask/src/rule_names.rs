//! Checks the names in a file of rules against the database.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use crate::rules::{MaskRules, Rule, TableRules, WrittenRule, refuse_line};
use crate::tables::{MaskedColumn, MaskedTables};

impl MaskRules {
    /// Whether every column has a rule in the file.
    pub fn is_complete(&self, tables: &MaskedTables) -> bool {
        let mut columns = tables.list_columns();
        columns.all(|(table, column)| self.find(table, &column.name).is_some())
    }

    /// Whether a plan needs some rows of a table: to guess a rule, or to find the keys and constraints of a masked one.
    pub fn needs_sample(&self, tables: &MaskedTables, table: &QualifiedName) -> bool {
        let is_kept = |column: &MaskedColumn| {
            self.find(table, &column.name)
                .is_some_and(|own| own.rule == Rule::Keep)
        };
        tables
            .by_name
            .get(table)
            .is_some_and(|own| !own.columns.iter().all(is_kept))
    }
}

impl MaskedTables {
    /// Whether a name in a rule is that of a stored column, or of a path in one.
    pub(crate) fn has_column_or_path(&self, table: &QualifiedName, name: &str) -> bool {
        let starts = name.match_indices('.').map(|(end, _)| &name[..end]);
        starts
            .chain([name])
            .any(|column| self.find_column(table, column).is_some())
    }
}

/// Refuses rules for tables and columns that do not exist. The user may have meant one that does.
pub(crate) fn check_names(
    rules: &MaskRules,
    tables: &MaskedTables,
    known: &[QualifiedName],
) -> Result<(), Fault> {
    let mut by_name: BTreeMap<&str, Vec<&QualifiedName>> = BTreeMap::new();
    for table in known {
        by_name.entry(&table.name).or_default().push(table);
    }
    for (header, section) in &rules.tables {
        let mut meant = by_name
            .get(header.name.as_str())
            .cloned()
            .unwrap_or_default();
        meant.retain(|table| {
            header
                .schema
                .as_ref()
                .is_none_or(|schema| *schema == table.schema)
        });
        if meant.is_empty() {
            let what = format!("the backup has no table {}", header.name);
            return Err(refuse_line(section.line, &what)
                .hint("correct its schema, name or case, or remove its lines"));
        }
        check_columns(rules, tables, &meant, section)?;
        for kept in &section.kept_rows {
            let lacks = |table: &&QualifiedName| {
                tables.by_name.contains_key(*table)
                    && tables.find_column(table, &kept.column).is_none()
            };
            if meant.iter().all(lacks) {
                let what = format!("table {} has no stored column {}", header.name, kept.column);
                return Err(refuse_line(kept.line, &what).hint("correct its name or case"));
            }
        }
    }
    Ok(())
}

/// Checks that each column of a section is in one of the tables that its header means.
fn check_columns(
    rules: &MaskRules,
    tables: &MaskedTables,
    meant: &[&QualifiedName],
    section: &TableRules,
) -> Result<(), Fault> {
    for (column, written) in &section.columns {
        let mut refusal = None;
        for table in meant {
            let top = tables.find_top((*table).clone());
            let is_generated = tables
                .by_name
                .get(&top)
                .map(|own| own.generated.contains(column));
            let differs = |own: &WrittenRule| own.rule != written.rule;
            if top != **table && rules.find(&top, column).is_some_and(differs) {
                let what = format!("{table} is a partition, and takes the rules of {top}");
                return Err(refuse_line(written.line, &what).hint("remove its lines"));
            }
            refusal = match is_generated {
                Some(true) if written.rule != Rule::Keep => Some((
                    format!("{table}.{column} is generated"),
                    "remove its rule: it is computed from the masked columns",
                )),
                Some(false) if !tables.has_column_or_path(&top, column) => Some((
                    format!("table {table} has no column {column}"),
                    "correct its name or case, or remove it",
                )),
                _ => None,
            };
            if refusal.is_none() {
                break;
            }
        }
        if let Some((what, hint)) = refusal {
            return Err(refuse_line(written.line, &what).hint(hint));
        }
    }
    Ok(())
}
