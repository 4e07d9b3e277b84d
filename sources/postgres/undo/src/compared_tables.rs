//! Compares the tables of an undo, one after another. A table that cannot be undone is a shortfall.

use holdfast_postgres_history::values::describe_unreadable;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_source::Steps;
use holdfast_types::undo::UndoPlan;
use holdfast_types::{Fault, Shortfall};
use std::collections::{BTreeMap, BTreeSet};

use super::comparison::{Obstacle, UndoComparison};
use super::reversal::ReverseStep;
use super::schema_work::{SchemaWork, keep_orm_record};
use super::shortfalls::ShortfallKind;
use super::staging::RowSender;
use super::undone_changes::{TableChanges, UndoneChanges};
use super::{UndoTable, dropped_columns};

/// The outcome for all tables.
#[derive(Default)]
pub(crate) struct ComparedTables {
    /// The tables with rows or columns to set back.
    pub(crate) tables: Vec<UndoTable>,
    /// Whether any table was found to need nothing.
    has_unchanged: bool,
    /// The tables that cannot be undone, each with the reason.
    refused: BTreeMap<QualifiedName, String>,
    /// The tables for which the user must act first, each with the advice.
    waiting: BTreeMap<QualifiedName, String>,
    /// The statements that add the columns which the user has named.
    additions: BTreeSet<String>,
    shortfalls: Vec<Shortfall>,
    notes: Vec<String>,
    /// Whether the next complete point would let the undo do more.
    pub(crate) awaits_point: bool,
    /// See [`UndoTable::has_retaken_keys`].
    pub(crate) has_retaken_keys: bool,
}

impl ComparedTables {
    /// Compares all tables. The steps that the undo will run itself are removed from `reversal`.
    pub(crate) async fn find(
        comparison: &UndoComparison<'_>,
        changes: &UndoneChanges<'_>,
        reversal: &mut Vec<ReverseStep>,
        steps: &Steps,
    ) -> Result<Self, Fault> {
        let mut all = Self {
            refused: changes.refused.clone(),
            ..Self::default()
        };
        // Tables without a key come last, because their deleted rows may only be found through the deleted
        // rows of their parents.
        let mut ordered: Vec<&TableChanges<'_>> = changes.tables.iter().collect();
        ordered.sort_by_key(
            |own| matches!(own, TableChanges::Steps(steps) if !steps.layout().is_tracked()),
        );
        for own in ordered {
            let name = own.name().to_string();
            steps.begin(
                format!("comparing the rows of {}", name.escape_debug()),
                0,
                0,
            );
            match Box::pin(comparison.compare(own, &all.tables, reversal)).await {
                Ok(table) => {
                    let stale = dropped_columns::describe_stale(comparison.session, &table).await?;
                    all.notes.extend(describe_dropped(own, &table));
                    all.shortfalls.extend(table.doubt.clone());
                    all.shortfalls.extend(stale);
                    all.add_table(table);
                }
                Err(obstacle) => {
                    let is_one_of_several =
                        matches!(own, TableChanges::Columns(_)) && changes.tables.len() > 1;
                    all.add_obstacle(own.name(), obstacle, is_one_of_several)?;
                }
            }
        }
        Ok(all)
    }

    fn add_table(&mut self, table: UndoTable) {
        self.awaits_point |= table.verdict.awaits_point;
        if table.difference.counts.weight() > 0 || table.repair.has_statements() {
            self.tables.push(table);
        } else {
            self.has_unchanged = true;
            self.shortfalls.extend(table.verdict.always);
        }
    }

    /// Records why a table is not undone. `is_one_of_several` says that the user's dropped column was looked
    /// for in several tables.
    fn add_obstacle(
        &mut self,
        name: &QualifiedName,
        obstacle: Obstacle,
        is_one_of_several: bool,
    ) -> Result<(), Fault> {
        let why = match obstacle {
            // A partition may have been dropped or detached first.
            Obstacle::Missing if is_one_of_several => return Ok(()),
            Obstacle::NotDropped(column) if is_one_of_several => {
                let what = format!(
                    "{name} gets no values, because the backup has no earlier column {column} of it than its present one"
                );
                self.shortfalls
                    .push(ShortfallKind::Rows.of(name, what, "exclude it"));
                return Ok(());
            }
            Obstacle::MissingColumns(statements) => {
                self.additions.extend(statements);
                return Ok(());
            }
            Obstacle::Advice(advice) => {
                self.waiting.insert(name.clone(), advice);
                return Ok(());
            }
            Obstacle::Failure(fault) => return Err(fault),
            Obstacle::Missing => "the live database does not have it".to_owned(),
            Obstacle::NotDropped(column) => format!("its column {column} was not dropped"),
            Obstacle::Refusal(why) => why,
            Obstacle::NoPoint => {
                self.awaits_point = true;
                "no complete point or backup follows its changes yet".to_owned()
            }
        };
        self.refused.insert(name.clone(), why);
        Ok(())
    }

    /// Sends the rows to the live server. A table with a value that the server does not accept is refused.
    pub(crate) async fn send(&mut self, sender: &RowSender<'_>) -> Result<(), Fault> {
        for table in std::mem::take(&mut self.tables) {
            if let Err(fault) = Box::pin(sender.send_table(&table)).await {
                let why = describe_unreadable(sender.session, fault).await?;
                self.refused.insert(table.live.name, why);
                continue;
            }
            self.shortfalls
                .extend(table.fill_left_values(sender.session).await?);
            self.has_retaken_keys |= table.has_retaken_keys(sender.session).await?;
            self.tables.push(table);
        }
        Ok(())
    }

    /// Adds the shortfalls to a plan, and returns the tables to write. Fails if every table is refused.
    pub(crate) fn conclude(
        mut self,
        changes: &UndoneChanges<'_>,
        schema: &SchemaWork,
        plan: &mut UndoPlan,
    ) -> Result<Vec<UndoTable>, Fault> {
        let has_result = self.has_unchanged || !self.tables.is_empty() || schema.has_migrations();
        if !has_result {
            changes.refuse(&self.refused)?;
        }
        if !self.additions.is_empty() {
            let additions: Vec<String> = self.additions.into_iter().collect();
            plan.blockers.push(format!(
                "the dropped column must exist before its values can come back: add the column, and undo again: {}",
                additions.join(" ")
            ));
        }
        let mut left = Vec::new();
        for (table, advice) in &self.waiting {
            left.push(ShortfallKind::Rows.of(
                table,
                format!("{table} is not undone: {advice}"),
                "",
            ));
        }
        for (table, why) in &self.refused {
            left.push(changes.describe_refusal(table, why));
        }
        let untouched = self.waiting.into_keys().chain(self.refused.into_keys());
        left.extend(schema.list_shortfalls(&untouched.collect(), &self.tables));
        if !left.is_empty() {
            plan.notes.extend(keep_orm_record(&mut self.tables));
        }
        let widened = self
            .tables
            .iter()
            .filter_map(|table| changes.widened.get(&table.stored.qualified_name()));
        plan.shortfalls.extend(widened.cloned());
        plan.shortfalls.append(&mut left);
        plan.shortfalls.append(&mut self.shortfalls);
        plan.notes.append(&mut self.notes);
        Ok(self.tables)
    }
}

/// Says so if the changes only concern columns that were dropped since.
fn describe_dropped(changes: &TableChanges<'_>, table: &UndoTable) -> Option<String> {
    let is_unchanged = table.difference.counts.weight() == 0 && !changes.has_shared_rows();
    (is_unchanged && !table.columns.dropped.is_empty() && changes.may_have_updates()).then(|| {
        format!(
            "only columns of {} that it no longer has can have changed: {}; restore it beside the live table to see them",
            changes.name(),
            table.columns.dropped.join(", ")
        )
    })
}
