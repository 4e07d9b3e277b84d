//! The steps that give a table its former columns and checks.

use holdfast_postgres_schema::definition::table_items::{DumpedColumn, TableItems};
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

use super::live_checks::{ask_constraint, find_relation};
use super::{Remedy, ReverseStep, StepKind, StepObject};

/// A table before and after a migration, and as it was dumped last.
pub(super) struct AlteredTable<'a> {
    pub(super) name: QualifiedName,
    pub(super) before: TableItems,
    pub(super) after: TableItems,
    pub(super) newest: TableItems,
    /// The columns that the migration has changed, if that is known.
    pub(super) columns: Option<BTreeSet<&'a String>>,
    /// The former and the later name of each column that it has renamed.
    pub(super) renamed: BTreeMap<&'a String, &'a String>,
    /// The columns that it has dropped, and whose names an earlier migration has given to new ones.
    pub(super) displaced: BTreeSet<&'a String>,
    /// Whether another migration between the two states may have changed the table too.
    pub(super) has_neighbour: bool,
    /// Whether that precedes the migration.
    pub(super) has_earlier_neighbour: bool,
    /// The time of `before`.
    pub(super) time: Timestamp,
}

/// Returns the condition that a table has a column whose row in `pg_attribute` meets `condition`.
fn ask_column(table: &QualifiedName, column: &str, condition: &str) -> String {
    format!(
        "EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = {} AND attname = {} AND {condition})",
        find_relation(table),
        literal(column)
    )
}

/// The text of the default of a row in `pg_attribute`.
const DEFAULT: &str = "(SELECT pg_catalog.pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum))";

/// Returns the condition that an expression gives a text of pg_dump, which quotes every name.
fn has_text(expression: &str, dumped: &str) -> String {
    format!(
        "pg_catalog.replace({expression}, '\"', '') = {}",
        literal(&dumped.replace('"', ""))
    )
}

fn alter_table(table: &QualifiedName, kind: StepKind, action: &str) -> ReverseStep {
    let quoted = qualified(&table.schema, &table.name);
    ReverseStep {
        object: StepObject::Relation(table.clone()),
        kind,
        remedy: Remedy::Statement(format!("ALTER TABLE {quoted} {action};")),
        is_done: None,
    }
}

/// With `is_name_taken`, the migration has also added a column under the former name.
pub(super) fn rename_column(
    table: &QualifiedName,
    now: &str,
    former: &str,
    is_name_taken: bool,
) -> Vec<ReverseStep> {
    let has_former = ask_column(table, former, "true");
    let action = format!("RENAME COLUMN {} TO {}", quote(now), quote(former));
    let mut renaming = alter_table(table, StepKind::Other, &action);
    if !is_name_taken {
        renaming.is_done = Some(has_former);
        return vec![renaming];
    }
    let is_renamed = format!("NOT {}", ask_column(table, now, "true"));
    let mut steps =
        drop_column(table, former, format!("{is_renamed} OR NOT {has_former}")).to_vec();
    renaming.is_done = Some(is_renamed);
    steps.push(renaming);
    steps
}

fn drop_column(table: &QualifiedName, column: &str, is_done: String) -> [ReverseStep; 2] {
    let step = ReverseStep {
        is_done: Some(is_done),
        ..alter_table(
            table,
            StepKind::Other,
            &format!("DROP COLUMN {}", quote(column)),
        )
    };
    let caution = format!(
        "first copy what the application has written to column {column} since, or that is lost"
    );
    [step.make_caution(caution), step]
}

impl AlteredTable<'_> {
    pub(super) fn list_steps(&self) -> Vec<ReverseStep> {
        let mut steps = Vec::new();
        for new in &self.after.constraints {
            let mut former = self.before.constraints.iter();
            if former.all(|old| old.name != new.name) {
                let action = format!("DROP CONSTRAINT {}", quote(&new.name));
                let is_done = format!("NOT {}", ask_constraint(&self.name, &new.name));
                steps.push(self.make_step(StepKind::Other, &action, Some(is_done)));
            }
        }
        for new in &self.after.columns {
            let is_renamed = self.renamed.values().any(|name| **name == new.name);
            if !self.is_own(new) || is_renamed || self.before.column(&new.name).is_some() {
                continue;
            }
            let is_done = format!("NOT {}", ask_column(&self.name, &new.name, "true"));
            let [caution, step] = drop_column(&self.name, &new.name, is_done);
            if self.has_earlier_neighbour {
                // The catalogs name only the last writer of a column, so the earlier migration may have added
                // this column.
                steps.push(step.make_caution(format!(
                    "column {} is new, and may be of an earlier migration: drop it only if it is of this one",
                    new.name
                )));
            } else {
                steps.extend([caution, step]);
            }
        }
        for old in &self.before.columns {
            let is_changed = self.is_replaced(old) || self.after.column(&old.name) != Some(old);
            if self.is_own(old) && !self.renamed.contains_key(&old.name) && is_changed {
                steps.extend(self.list_column_steps(old));
            }
        }
        steps.extend(self.list_constraint_steps());
        if self.after.rest != self.before.rest && self.newest.rest != self.before.rest {
            let advice = format!("give it the options that it had at {}", self.time);
            steps.push(ReverseStep {
                remedy: Remedy::Advice(advice),
                ..self.make_step(StepKind::Other, "", None)
            });
        }
        steps
    }

    /// Whether the migration may have changed a column. The log names no generated column, so every generated
    /// column counts.
    fn is_own(&self, column: &DumpedColumn) -> bool {
        let is_named = self
            .columns
            .as_ref()
            .is_none_or(|own| own.contains(&column.name));
        is_named || column.generation.is_some()
    }

    /// Whether another column has taken the name of a former one.
    fn is_replaced(&self, old: &DumpedColumn) -> bool {
        self.displaced.contains(&old.name) || self.renamed.values().any(|name| **name == old.name)
    }

    fn make_step(&self, kind: StepKind, action: &str, is_done: Option<String>) -> ReverseStep {
        ReverseStep {
            is_done,
            ..alter_table(&self.name, kind, action)
        }
    }

    fn list_column_steps(&self, old: &DumpedColumn) -> Vec<ReverseStep> {
        let name = &old.name;
        let ask = |condition: &str| Some(ask_column(&self.name, name, condition));
        let alter = |kind, action: &str, is_done| {
            self.make_step(
                kind,
                &format!("ALTER COLUMN {} {action}", quote(name)),
                is_done,
            )
        };
        let opening = || StepKind::OpenColumn(name.clone());
        let mut steps = Vec::new();
        let now = if self.is_replaced(old) {
            None
        } else {
            self.newest.column(name)
        };
        let Some(now) = now else {
            let default = old.default.as_ref().map(|value| format!("DEFAULT {value}"));
            let clause = old.generation.clone().or(default);
            let words = ["ADD COLUMN", &quote(name), &old.type_name].map(str::to_owned);
            let words: Vec<String> = words.into_iter().chain(clause).collect();
            // A generated column has no values to bring back.
            let kind = match old.generation {
                Some(_) => StepKind::Other,
                None => StepKind::AddColumn(name.clone()),
            };
            steps.push(self.make_step(kind, &words.join(" "), ask("true")));
            if old.not_null {
                steps.extend(self.forbid_nulls(old));
            }
            return steps;
        };
        if now.not_null && !old.not_null {
            // The other migration may have set `NOT NULL`, so the step is left to the user.
            let kind = if self.has_neighbour {
                StepKind::Other
            } else {
                opening()
            };
            steps.push(alter(kind, "DROP NOT NULL", ask("NOT attnotnull")));
        }
        let is_retyped = now.type_name != old.type_name;
        let has_type = has_text(
            "pg_catalog.format_type(atttypid, atttypmod)",
            &old.type_name,
        );
        // The server may be unable to convert a default.
        if now.default.is_some() && old.default.is_none() {
            let kind = StepKind::DropDefault(name.clone());
            steps.push(alter(kind, "DROP DEFAULT", ask("NOT atthasdef")));
        } else if now.default.is_some() && is_retyped {
            steps.push(alter(opening(), "DROP DEFAULT", ask(&has_type)));
        }
        if is_retyped {
            let kind = StepKind::RetypeColumn(name.clone());
            let step = alter(kind, &format!("TYPE {}", old.type_name), ask(&has_type));
            steps.push(step.make_caution(format!(
                "first check that the values of column {name} fit its former type, or they are rounded"
            )));
            steps.push(step);
        }
        if let Some(default) = &old.default
            && (is_retyped || now.default != old.default)
        {
            let is_done = format!("{has_type} AND {}", has_text(DEFAULT, default));
            let kind = StepKind::ResetDefault(name.clone());
            steps.push(alter(
                kind,
                &format!("SET DEFAULT {default}"),
                ask(&is_done),
            ));
        }
        if old.not_null && !now.not_null {
            steps.extend(self.forbid_nulls(old));
        }
        steps
    }

    fn forbid_nulls(&self, old: &DumpedColumn) -> Vec<ReverseStep> {
        let name = &old.name;
        let action = format!("ALTER COLUMN {} SET NOT NULL", quote(name));
        let is_done = Some(ask_column(&self.name, name, "attnotnull"));
        if old.default.is_some() || old.generation.is_some() {
            return vec![self.make_step(StepKind::FinishColumn(name.clone()), &action, is_done)];
        }
        let step = self.make_step(StepKind::RequireColumn, &action, is_done);
        let caution = format!(
            "column {name} still allows nulls, so that insertions without it do not fail: first deploy code that fills it, and fill it in the newer rows"
        );
        vec![step.make_caution(caution), step]
    }

    fn list_constraint_steps(&self) -> Vec<ReverseStep> {
        let mut steps = Vec::new();
        for old in &self.before.constraints {
            if self.after.constraints.contains(old) || self.newest.constraints.contains(old) {
                continue;
            }
            let addition = format!("ADD {}", old.definition);
            if self
                .after
                .constraints
                .iter()
                .all(|new| new.name != old.name)
            {
                let is_done = ask_constraint(&self.name, &old.name);
                steps.push(self.make_step(StepKind::Recreate, &addition, Some(is_done)));
            } else if self.renamed.is_empty() {
                let action = format!("DROP CONSTRAINT {}, {addition}", quote(&old.name));
                steps.push(self.make_step(StepKind::Redefine, &action, None));
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_statements(before: &str, after: &str, newest: &str) -> Vec<String> {
        let parse = |items: &str| TableItems::parse(&format!("CREATE TABLE t ({items});"));
        let table = AlteredTable {
            name: QualifiedName::new("s", "t"),
            before: parse(before),
            after: parse(after),
            newest: parse(newest),
            columns: None,
            renamed: BTreeMap::new(),
            displaced: BTreeSet::new(),
            has_neighbour: false,
            has_earlier_neighbour: false,
            time: Timestamp::default(),
        };
        let steps = table.list_steps();
        let statements = steps.iter().filter_map(ReverseStep::statement);
        statements
            .map(|sql| sql.replace(r#"ALTER TABLE "s"."t" "#, ""))
            .collect()
    }

    #[test]
    fn a_dropped_column_comes_back_with_its_default_and_is_required_last() {
        let before =
            r#""id" bigint, "n" integer DEFAULT 0 NOT NULL, CONSTRAINT "c" CHECK (("n" >= 0))"#;
        let after = r#""id" bigint, "m" integer"#;
        assert_eq!(
            list_statements(before, after, after),
            [
                r#"DROP COLUMN "m";"#,
                r#"ADD COLUMN "n" integer DEFAULT 0;"#,
                r#"ALTER COLUMN "n" SET NOT NULL;"#,
                r#"ADD CONSTRAINT "c" CHECK (("n" >= 0));"#,
            ]
        );
    }

    #[test]
    fn only_what_the_newest_definition_lacks_is_left_to_do() {
        let before = r#""n" numeric(10,2) DEFAULT 0.5 NOT NULL"#;
        let after = r#""n" integer DEFAULT 1"#;
        assert_eq!(list_statements(before, after, after).len(), 4);
        assert_eq!(
            list_statements(before, after, r#""n" numeric(10,2) DEFAULT 0.5"#),
            [r#"ALTER COLUMN "n" SET NOT NULL;"#]
        );
    }
}
