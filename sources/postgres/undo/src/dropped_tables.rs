//! Brings back the tables that the undone transactions have dropped, in the undo's own transaction.
//!
//! The definition is that of the last whole state before the drop, and the rows are those just before the drop. A table
//! that cannot come back like this stays among the steps of its migration, which advise a restore.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::states::Cut;
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{RowCounts, SchemaChange, TransactionSummary};
use holdfast_types::undo::{TableUndo, Undo};
use holdfast_types::{Fault, Shortfall, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::dependents::read_stored_sequences;
use super::last_commits::read_last_changes;
use super::later_writes::{LaterWrite, WriteFilter};
use super::migrations::list_steps;
use super::moves::Commits;
use super::only_copies::could_hold;
use super::reversal::{SchemaDifference, StepObject, TableDefinition, describe_young_restore};
use super::schema_work::SchemaWork;
use super::shortfalls::ShortfallKind;
use super::staging::{RowSender, StagedRows, list_columns, text_of};
use super::state_pairs::MAX_COMMIT_DELAY;
use super::undone_changes::UndoneChanges;
use crate::difference::{DifferenceBuilder, Projection, Side, TableDifference, TableState};

/// Says whether the name `$1` is free, and whether the role could create a table there for owner `$3` with the
/// types `$4`. `$2` is the schema.
const CAN_CREATE: &str = "SELECT pg_catalog.to_regclass($1) IS NULL AS is_missing,
    EXISTS (SELECT FROM pg_namespace WHERE nspname = $2::text AND pg_catalog.has_schema_privilege(oid, 'CREATE'))
    AND ($3::text IS NULL OR EXISTS (SELECT FROM pg_roles WHERE rolname = $3 AND pg_catalog.pg_has_role(oid, 'USAGE')))
    AND NOT EXISTS (SELECT FROM unnest($4::text[]) t (name) WHERE pg_catalog.to_regtype(name) IS NULL) AS is_allowed";

const IS_MISSING: &str = "SELECT pg_catalog.to_regclass($1) IS NULL";

/// The rows of a table just before its drop.
struct LastRows {
    /// An earlier state, or that very one. Only the earlier side has rows.
    base: TableDifference,
    /// What has happened since. See [`read_last_changes`].
    changes: Option<TableDifference>,
}

impl LastRows {
    fn count(&self) -> u64 {
        // A difference leads from the rows that come back to those that they replace.
        let changes = self.changes.as_ref().map(|own| own.counts);
        let changes = changes.unwrap_or_default();
        (self.base.counts.deleted + changes.deleted).saturating_sub(changes.inserted)
    }
}

/// A dropped table that comes back.
pub(crate) struct ReturningTable {
    pub(crate) layout: Layout,
    rows: LastRows,
    /// The statements before the other tables' rows are written, and those after.
    pub(crate) opening: Vec<String>,
    pub(crate) finishing: Vec<String>,
}

/// Returns the names of the temporary tables for a table's base, its last rows, and the rows that those replace.
fn name_staged(layout: &Layout) -> [String; 3] {
    ["base", "last", "replaced"].map(|part| format!("holdfast_{part}_{}", layout.oid))
}

/// Returns the statement that fills a new table from the temporary ones.
fn write_filling(layout: &Layout, rows: &LastRows) -> String {
    let names = || layout.columns.iter().map(|column| &column.name);
    let [base, last, replaced] = name_staged(layout);
    let values = list_columns("s.", names());
    let mut select = format!(
        "SELECT {values} FROM pg_temp.{base} s, pg_catalog.generate_series(1, s.holdfast_copies)"
    );
    if rows.changes.is_some() {
        let [own, other] = ["s.", "r."]
            .map(|alias| text_of(alias, layout.key_columns().map(|column| &column.name)));
        select += &format!(
            " WHERE NOT EXISTS (SELECT FROM pg_temp.{replaced} r WHERE {other} = {own}) UNION ALL SELECT {values} FROM pg_temp.{last} s"
        );
    }
    format!(
        "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE {select};",
        qualified(&layout.schema, &layout.name),
        list_columns("", names())
    )
}

impl ReturningTable {
    fn new(definition: TableDefinition, rows: LastRows, restarts: Vec<String>) -> Self {
        let filling = vec![write_filling(&definition.layout, &rows)];
        Self {
            opening: [
                definition.creation,
                filling,
                definition.completion,
                restarts,
            ]
            .concat(),
            finishing: definition.references,
            layout: definition.layout,
            rows,
        }
    }

    pub(crate) async fn send(&self, sender: &RowSender<'_>) -> Result<Vec<StagedRows>, Fault> {
        let layout = &self.layout;
        let [base, last, replaced] = name_staged(layout);
        let mut staged = vec![
            sender
                .send_rows(base, layout, &self.rows.base, Side::Before)
                .await?,
        ];
        if let Some(changes) = &self.rows.changes {
            for (name, side) in [(last, Side::Before), (replaced, Side::After)] {
                staged.push(sender.send_rows(name, layout, changes, side).await?);
            }
        }
        Ok(staged)
    }

    pub(crate) fn count_rows(&self) -> TableUndo {
        TableUndo {
            table: self.layout.qualified_name().to_string(),
            rows: RowCounts {
                inserted: self.rows.count(),
                ..RowCounts::default()
            },
            conflicts: 0,
            samples: Vec::new(),
        }
    }
}

/// Who has dropped a table. The catalogs do not say, so the drop may have only a stand-in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dropper {
    Undone,
    /// A migration that is not undone may have.
    OtherMigration,
    Unknown,
}

impl UndoneChanges<'_> {
    /// Finds the tables that named transactions have dropped, and takes them out of the steps that are left to the user.
    pub(crate) async fn add_dropped_tables(
        &mut self,
        undo: &Undo,
        session: &Session,
        work: &mut SchemaWork,
    ) -> Result<(), Fault> {
        let (since, until) = (undo.scope.since, undo.scope.until);
        let listing = list_steps(
            &self.history,
            since.minus(MAX_COMMIT_DELAY),
            until.plus(MAX_COMMIT_DELAY),
        );
        let steps = listing.await?;
        for step in &steps {
            let may_be_undone = match (step.commit, step.since) {
                (Some(commit), _) => self.commits.has(WalPosition(commit)),
                (None, start) => start.is_some_and(|start| start < until) && since < step.time,
            };
            if !may_be_undone
                || !step
                    .schema
                    .values()
                    .any(|own| *own == SchemaChange::DroppedTable)
            {
                continue;
            }
            let reading = SchemaDifference::read(&self.history, step, &self.commits);
            let definitions = Box::pin(reading)
                .await?
                .map(|own| own.list_dropped_tables());
            let dropper = self.find_dropper(step, &steps);
            for definition in definitions.unwrap_or_default() {
                Box::pin(self.add_dropped_table(definition, step, dropper, since, session, work))
                    .await?;
            }
            if dropper == Dropper::Undone {
                self.check_young_tables(step, session, work).await?;
            }
        }
        Ok(())
    }

    /// Adds a shortfall for each dropped table that no whole state has, and whose definition is therefore unknown.
    async fn check_young_tables(
        &self,
        step: &TransactionSummary,
        session: &Session,
        work: &mut SchemaWork,
    ) -> Result<(), Fault> {
        let dropped = step.schema.iter();
        for (table, _) in dropped.filter(|(_, change)| **change == SchemaChange::DroppedTable) {
            let Some(name) = QualifiedName::list_readings(table).next() else {
                continue;
            };
            let own_name = ShortfallKind::Schema.name(table);
            let mut returning = work.returning.iter();
            let is_settled = returning.any(|own| own.layout.display_name() == *table)
                || work.steps.iter().any(|own| own.is_of(&name))
                || work
                    .shortfalls
                    .iter()
                    .any(|own| own.names.contains(&own_name))
                || !self.is_chosen(&StepObject::Relation(name.clone()));
            if is_settled {
                continue;
            }
            let quoted = qualified(&name.schema, &name.name);
            if session.query_one(IS_MISSING, &[&quoted]).await?.get(0) {
                let what =
                    format!("{table} stays dropped, because no complete point or backup has it");
                let remedy = "create it again, and then repeat the undo";
                work.shortfalls
                    .push(ShortfallKind::Schema.of(table, what, remedy));
            }
        }
        Ok(())
    }

    /// Judges a stand-in by the migrations of its time.
    fn find_dropper(&self, step: &TransactionSummary, steps: &[TransactionSummary]) -> Dropper {
        let Some(start) = step.since.filter(|_| step.commit.is_none()) else {
            return Dropper::Undone;
        };
        let within = steps
            .iter()
            .filter(|other| (start..=step.time).contains(&other.time));
        let commits = within.filter_map(|other| other.commit.map(WalPosition));
        let (undone, others): (Vec<_>, Vec<_>) =
            commits.partition(|commit| self.commits.has(*commit));
        if !others.is_empty() {
            Dropper::OtherMigration
        } else if !undone.is_empty() && is_brief(step) {
            Dropper::Undone
        } else {
            Dropper::Unknown
        }
    }

    async fn add_dropped_table(
        &mut self,
        definition: TableDefinition,
        step: &TransactionSummary,
        dropper: Dropper,
        since: Timestamp,
        session: &Session,
        work: &mut SchemaWork,
    ) -> Result<(), Fault> {
        let layout = &definition.layout;
        let name = layout.qualified_name();
        let types: Vec<&String> = layout.columns.iter().map(|own| &own.type_name).collect();
        let quoted = qualified(&name.schema, &name.name);
        let live = session
            .query_one(
                CAN_CREATE,
                &[&quoted, &name.schema, &definition.owner, &types],
            )
            .await?;
        if !live.get::<_, bool>("is_missing")
            || !self.is_chosen(&StepObject::Relation(name.clone()))
        {
            return Ok(());
        }
        let copies = self.count_possible_copies(layout);
        let may_be_undone = match dropper {
            Dropper::Undone => true,
            Dropper::Unknown => !copies.is_empty(),
            Dropper::OtherMigration => false,
        };
        let mut rows = None;
        if may_be_undone && live.get::<_, bool>("is_allowed") {
            rows = Box::pin(self.read_last_rows(layout, step, since)).await?;
        }
        // An ordinary insertion into a sibling, such as another tenant's table, is no copy.
        let rows = rows.filter(|rows| dropper == Dropper::Undone || copies.contains(&rows.count()));
        let own_name = ShortfallKind::Schema.name(&name);
        let Some(rows) = rows else {
            let is_named = work
                .shortfalls
                .iter()
                .any(|own| own.names.contains(&own_name));
            if dropper != Dropper::OtherMigration && is_brief(step) && !is_named {
                work.shortfalls
                    .push(self.describe_unknown_drop(layout, step));
            }
            return Ok(());
        };
        let issued =
            read_stored_sequences(&self.history, step.since.unwrap_or(step.time), 1).await?;
        let restarts = definition.sequences.iter().filter_map(|(oid, sequence)| {
            let (_, value) = issued.iter().find(|(own, _)| own == oid)?;
            let sequence = literal(sequence);
            // Rows that were deleted before the drop keep their keys too.
            Some(format!(
                "SELECT setval({sequence}, {value}) WHERE abs({value}) > abs(coalesce(pg_sequence_last_value({sequence}), 0));"
            ))
        });
        let restarts = restarts.collect();
        work.steps.retain(|own| !own.is_of(&name));
        work.shortfalls.retain(|own| !own.names.contains(&own_name));
        self.tables.retain(|table| table.oid() != layout.oid);
        self.refused.remove(&name);
        self.shared_rows.remove(&name);
        work.returning
            .push(ReturningTable::new(definition, rows, restarts));
        Ok(())
    }

    fn describe_unknown_drop(&self, layout: &Layout, step: &TransactionSummary) -> Shortfall {
        let table = layout.qualified_name();
        let mut backups = self.history.list_catalogs();
        let way = if backups.any(|backup| backup.relation(layout.oid).is_some()) {
            format!("`holdfast restore --table {table}`")
        } else {
            describe_young_restore(step.since.unwrap_or(step.time))
        };
        ShortfallKind::Schema.of(
            &table,
            format!("{table} was dropped in the same seconds, perhaps by the undone changes, and stays dropped"),
            format!("bring it back with {way}, or exclude it"),
        )
    }

    /// Counts the rows that the undone transactions have inserted into each table that could hold a dropped one's.
    fn count_possible_copies(&self, dropped: &Layout) -> Vec<u64> {
        let similar = self.tables.iter().filter(|table| {
            let mut layouts = self
                .history
                .list_layouts()
                .filter(|own| own.oid == table.oid());
            layouts.any(|own| could_hold(own.columns.iter().map(|column| &column.name), dropped))
        });
        let counts = similar.filter_map(|table| Some(table.expected()?.inserted));
        counts.filter(|rows| *rows > 0).collect()
    }

    /// Reads the rows that a table would have had at its drop without the undone transactions, if they are known.
    async fn read_last_rows(
        &self,
        layout: &Layout,
        step: &TransactionSummary,
        since: Timestamp,
    ) -> Result<Option<LastRows>, Fault> {
        let history = self.history.reaching(step.time);
        let [before, _] = match step.since.filter(|_| step.commit.is_none()) {
            Some(start) => {
                history
                    .find_whole_states(&|state| start < state.time)
                    .await?
            }
            None => history.find_whole_states(&|state| state.has(step)).await?,
        };
        let Some(before) = before else {
            return Ok(None);
        };
        let steps = list_steps(&self.history, before.time, step.time).await?;
        let is_conversion = |other: &TransactionSummary| {
            let is_undone = other
                .commit
                .is_some_and(|commit| self.commits.has(WalPosition(commit)));
            other.has_converted(&layout.display_name()) && !before.has(other) && !is_undone
        };
        if steps.iter().any(is_conversion) {
            return Ok(None);
        }
        let filter = WriteFilter {
            table: layout.qualified_name().to_string(),
            count: |counts| counts.weight(),
            min_rows: 1,
            since: before.time.min(since).minus(MAX_COMMIT_DELAY),
            until: step.time,
        };
        let (undone, others): (Vec<_>, Vec<_>) = filter
            .list_writes(&self.history)
            .await?
            .into_iter()
            .partition(|write| self.commits.has(WalPosition(write.commit)));
        let last = step
            .commit
            .unwrap_or(self.commits.range.end.0.saturating_sub(1));
        let cut = undone
            .iter()
            .map(|write| write.commit)
            .min()
            .unwrap_or(last);
        if others.iter().any(|write| cut < write.commit) {
            return Ok(None);
        }
        let is_wanted = |own: &Layout| own.oid == layout.oid;
        let exact = history
            .select_at(Cut::Position(WalPosition(cut)), &is_wanted)
            .await?;
        let is_in_before =
            |write: &LaterWrite| before.has_commit(WalPosition(write.commit), write.number);
        let exact =
            exact.filter(|own| own.gaps.is_empty() && own.state.relation(layout.oid).is_some());
        let mut changes = None;
        let states = match exact {
            Some(exact) => exact,
            None if self.unlogged.contains(&layout.qualified_name())
                || undone.iter().any(is_in_before) =>
            {
                return Ok(None);
            }
            None => {
                let later = others.iter().filter(|write| !is_in_before(write));
                let later: BTreeSet<u64> = later.map(|write| write.commit).collect();
                if !later.is_empty() {
                    let commits = Commits::of(Arc::new(later));
                    changes = Box::pin(read_last_changes(history, layout, commits)).await?;
                    if changes.is_none() {
                        return Ok(None);
                    }
                }
                history.select_whole(&before, &is_wanted).await?
            }
        };
        let relation = states.state.relation(layout.oid);
        let Some(relation) = relation.filter(|own| own.layout.columns == layout.columns) else {
            return Ok(None);
        };
        let table = TableState {
            chain: history.chain,
            table: history.open_table(&states.state, relation).await?,
        };
        let projection = Projection::of_all(layout);
        let values = SameValues::of(&layout.columns, history.newest());
        let builder = DifferenceBuilder::new(history.chain, &projection, values).await?;
        let finding = TableDifference::find(&table, None, &projection, None, builder);
        let Available(base) = Box::pin(finding).await? else {
            return Ok(None);
        };
        Ok(Some(LastRows { base, changes }))
    }
}

/// Whether a step is a stand-in for just a few seconds.
fn is_brief(step: &TransactionSummary) -> bool {
    let start = step.since.filter(|_| step.commit.is_none());
    start.is_some_and(|start| step.time.since(start) <= MAX_COMMIT_DELAY)
}
