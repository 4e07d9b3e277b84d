//! The steps that give tables and columns their former names.

use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::Alteration;

use super::live_checks::find_relation;
use super::{
    DumpedState, Remedy, ReverseStep, SchemaDifference, StepKind, StepObject, name_relation,
    table_steps,
};

impl SchemaDifference<'_> {
    /// Lists the former and the later name of each renamed table.
    pub(super) fn list_renamed_tables(&self) -> impl Iterator<Item = [&String; 2]> {
        self.migration.alterations.iter().flat_map(|(table, own)| {
            own.iter().filter_map(move |alteration| match alteration {
                Alteration::Renamed { to } => Some([table, to]),
                _ => None,
            })
        })
    }

    pub(super) fn list_renames(&self) -> Vec<ReverseStep> {
        let find_table = |state: &DumpedState, printed: &str| {
            let mut names = QualifiedName::list_readings(printed);
            let tables = || {
                state
                    .archive
                    .entries
                    .iter()
                    .filter(|entry| entry.is_table())
            };
            names.find(|name| tables().any(|entry| name_relation(entry) == *name))
        };
        let mut steps = Vec::new();
        // A table that needs its name back from another comes last.
        let mut last_steps = Vec::new();
        for (printed, alterations) in &self.migration.alterations {
            let Some(table) = find_table(&self.before, printed) else {
                continue;
            };
            for alteration in alterations {
                match alteration {
                    Alteration::Renamed { to } => {
                        let Some(now) = find_table(&self.after, to) else {
                            continue;
                        };
                        let mut renaming = rename_table(&now, &table);
                        if find_table(&self.after, printed).is_none() {
                            renaming.is_done = Some(format!(
                                "{} IS NOT NULL OR {} IS NULL",
                                find_relation(&table),
                                find_relation(&now)
                            ));
                            steps.push(renaming);
                            continue;
                        }
                        if self
                            .list_renamed_tables()
                            .all(|[_, later]| later != printed)
                        {
                            last_steps.push(set_aside(&table, &now));
                        }
                        last_steps.push(renaming);
                    }
                    Alteration::RenamedColumn { from, to } => {
                        let addition = Alteration::AddedColumn {
                            column: from.clone(),
                        };
                        steps.extend(table_steps::rename_column(
                            &table,
                            to,
                            from,
                            alterations.contains(&addition),
                        ));
                    }
                    _ => {}
                }
            }
        }
        steps.append(&mut last_steps);
        steps
    }
}

fn rename_table(now: &QualifiedName, former: &QualifiedName) -> ReverseStep {
    let mut statements = Vec::new();
    let table = qualified(&now.schema, &now.name);
    if now.name != former.name {
        statements.push(format!(
            "ALTER TABLE {table} RENAME TO {};",
            quote(&former.name)
        ));
    }
    if now.schema != former.schema {
        let table = qualified(&now.schema, &former.name);
        statements.push(format!(
            "ALTER TABLE {table} SET SCHEMA {};",
            quote(&former.schema)
        ));
    }
    ReverseStep {
        object: StepObject::Relation(former.clone()),
        kind: StepKind::Other,
        remedy: Remedy::Statement(statements.join(" ")),
        is_done: Some(format!("{} IS NULL", find_relation(now))),
    }
}

/// Frees the name of a table for the one that had it, and is called `former_table` now.
fn set_aside(name: &QualifiedName, former_table: &QualifiedName) -> ReverseStep {
    let aside = QualifiedName::new(&name.schema, &format!("{}_replaced", name.name));
    ReverseStep {
        object: StepObject::Relation(name.clone()),
        is_done: Some(format!(
            "{} IS NULL OR {} IS NULL",
            find_relation(name),
            find_relation(former_table)
        )),
        ..rename_table(name, &aside)
    }
}
