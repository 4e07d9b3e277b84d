//! Checks the names in a file of rules against the database.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;

use crate::rules::{MaskRules, Rule, TableRules, WrittenRule, refuse_line};
use crate::tables::{MaskedColumn, MaskedTables};

impl MaskRules {
    /// Whether every column has a rule in the file.
    pub fn is_complete(&self, tables: &MaskedTables) -> bool {
        let mut columns = tables.list_columns();
        columns.all(|(table, column)| self.find(table, &column.name).is_some())
    }

    /// Whether a plan needs some rows of a table: to guess a rule or the style of codes, or to find the keys and constraints of a masked one.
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

/// Returns the tables and columns that have rules and do not exist. Those leak nothing, because every column needs a
/// rule of its own, and a deploy that drops one must not stop the copy.
pub(crate) fn check_names(
    rules: &MaskRules,
    tables: &MaskedTables,
    known: &[QualifiedName],
) -> Result<Vec<String>, Fault> {
    let mut stale = Vec::new();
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
            stale.push(printable(&header.name));
            continue;
        }
        let gone = check_columns(rules, tables, &meant, section)?;
        stale.extend(
            gone.into_iter()
                .map(|column| printable(&format!("{}.{column}", header.name))),
        );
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
    Ok(stale)
}

/// Returns the columns of a section that are in none of the tables that its header means.
fn check_columns<'a>(
    rules: &MaskRules,
    tables: &MaskedTables,
    meant: &[&QualifiedName],
    section: &'a TableRules,
) -> Result<Vec<&'a str>, Fault> {
    let mut gone = Vec::new();
    for (column, written) in &section.columns {
        let mut exists = false;
        for table in meant {
            let top = tables.find_top((*table).clone());
            let differs = |own: &WrittenRule| own.rule != written.rule;
            if top != **table && rules.find(&top, column).is_some_and(differs) {
                let what = format!("{table} is a partition, and takes the rules of {top}");
                return Err(refuse_line(written.line, &what).hint("remove its lines"));
            }
            let is_generated = tables
                .by_name
                .get(&top)
                .map(|own| own.generated.contains(column));
            if is_generated == Some(true)
                && !matches!(written.rule, Rule::Keep | Rule::Codes)
                && meant.len() == 1
            {
                let hint = "remove its rule: it is computed from the masked columns";
                return Err(
                    refuse_line(written.line, &format!("{table}.{column} is generated")).hint(hint),
                );
            }
            exists |= is_generated != Some(false) || tables.has_column_or_path(&top, column);
        }
        gone.extend((!exists).then_some(column.as_str()));
    }
    Ok(gone)
}
