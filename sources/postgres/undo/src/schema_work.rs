//! Decides what an undo does about the migrations among its transactions.
//!
//! The undo brings back destroyed values, and runs the statements that those values need. It never drops or
//! renames an object, because the running application may use the object. Any part of a migration that stays
//! is a shortfall, with the statements that would remove it. If the user accepts that, the ORM's record of the
//! migration stays too.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_log::summary::is_orm_record;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{Alteration, SchemaChange, TransactionSummary};
use holdfast_types::undo::{Undo, UndoPart, UndoPlan};
use holdfast_types::{Fault, Shortfall, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::dropped_tables::ReturningTable;
use super::last_commits::LastCommits;
use super::lost_columns::LostColumns;
use super::migrations::{Migrations, has_ddl_since};
use super::reversal::{Remedy, ReverseStep, SchemaDifference, StepKind, StepObject};
use super::shortfalls::ShortfallKind;
use super::undone_changes::{TableChanges, UndoneChanges, list};
use super::unnamed_deploys::names_transactions;
use super::{UndoTable, UndoWork};

/// What is left to do to the schema.
#[derive(Default)]
pub(crate) struct SchemaWork {
    /// The steps that would take the undone migrations back, the latest migration first.
    pub(crate) steps: Vec<ReverseStep>,
    /// Describes the other parts of the migrations that stay, or may stay.
    pub(crate) shortfalls: Vec<Shortfall>,
    pub(crate) returning: Vec<ReturningTable>,
    /// Whether the transactions changed definitions, or may have.
    has_migrations: bool,
}

pub(crate) fn name_transaction(transaction: &TransactionSummary) -> String {
    match transaction.id() {
        Some(id) => format!("transaction {id}"),
        None => format!("a transaction shortly before {}", transaction.time),
    }
}

/// Whether an alteration may have destroyed values.
pub(crate) fn is_destructive(alteration: &Alteration) -> bool {
    matches!(
        alteration,
        Alteration::DroppedColumn { .. } | Alteration::RetypedColumn { .. }
    )
}

impl<'a> UndoneChanges<'a> {
    /// Finds the migrations among the changes, and replaces the tables in which those have destroyed values.
    pub(crate) async fn add_migrations(
        &mut self,
        undo: &Undo,
        session: &Session,
    ) -> Result<SchemaWork, Fault> {
        let mut work = SchemaWork::default();
        if matches!(undo.part, UndoPart::DroppedColumns(_)) {
            return Ok(work);
        }
        let scope = &undo.scope;
        let finding = Migrations::find(&self.history, &self.commits, scope.since, scope.until);
        let migrations = Box::pin(finding).await?;
        let is_period = undo.commit.is_none() && undo.part == UndoPart::Whole;
        let mut tables = self.tables.iter();
        let has_record = tables.any(|table| is_orm_record(&table.name().to_string()));
        // The undo of a period only reports dropped columns. It lists the steps that reverse a migration only if it
        // would also undo the ORM's record, because that record must agree with the schema.
        if is_period {
            self.notes.extend(self.describe_destroyed(&migrations));
            if !has_record {
                return Ok(work);
            }
        }
        work.has_migrations = !migrations.is_empty();
        for migration in migrations.own.iter().rev() {
            if !is_period {
                Box::pin(self.add_lost_columns(migration)).await?;
            }
            let mut steps = Box::pin(self.list_steps(migration, session, &mut work)).await?;
            steps.retain(|step| has_record || self.is_chosen(&step.object));
            work.steps.append(&mut steps);
            self.leave_created(migration);
            if !is_period {
                Box::pin(self.add_last_commits(migration, &mut work)).await?;
            }
        }
        for other in &migrations.related {
            let mut steps = Box::pin(self.list_steps(other, session, &mut work)).await?;
            steps.retain(|step| has_record || self.is_chosen(&step.object));
            steps.retain(|step| work.steps.iter().all(|own| own.remedy != step.remedy));
            work.shortfalls.extend(self.describe_related(other, steps));
        }
        if names_transactions(undo) && self.links.is_none() {
            Box::pin(self.add_dropped_tables(undo, session, &mut work)).await?;
        }
        if let Some(record) = migrations.records.first()
            && scope.tables.is_empty()
        {
            let ids = migrations.records.iter().filter_map(TransactionSummary::id);
            let table = list(record.tables.keys());
            work.shortfalls.push(ShortfallKind::Rows.of(
                &table,
                format!("other transactions have recorded the migration in {table}"),
                format!(
                    "undo them together with it, by adding {} to its list",
                    list(ids)
                ),
            ));
        }
        Ok(work)
    }

    /// Describes what stays of a transaction that may be a part of an undone migration. For a stand-in, only
    /// the user knows whether it is, and says no by excluding its table.
    fn describe_related(
        &self,
        other: &TransactionSummary,
        mut steps: Vec<ReverseStep>,
    ) -> Vec<Shortfall> {
        if other.id().is_none() {
            steps.retain(|step| !matches!(&step.object, StepObject::Relation(name) if self.excluded.has(name)));
        }
        let mut shortfalls = Vec::new();
        for (object, remedies) in describe_steps(&steps) {
            let denial = if self.names.iter().any(|table| table.to_string() == object) {
                format!("undo again with `--exclude-table {object}`")
            } else {
                "remove the ORM's record yourself".to_owned()
            };
            let remedy = match other.id() {
                Some(_) => "undo it too".to_owned(),
                None if steps.iter().any(destroys_values) => format!(
                    "if it is not, {denial}; otherwise, undo with --table and --dropped-column, or restore {object} as of {} beside the live one",
                    other.since.unwrap_or(other.time)
                ),
                None => format!("if it is not, {denial}; otherwise, {remedies}"),
            };
            let what = format!(
                "{} changed {object}, and may be a part of the migration",
                name_transaction(other)
            );
            shortfalls.push(ShortfallKind::Schema.of(object, what, remedy));
        }
        shortfalls
    }

    async fn list_steps(
        &mut self,
        migration: &TransactionSummary,
        session: &Session,
        work: &mut SchemaWork,
    ) -> Result<Vec<ReverseStep>, Fault> {
        let reading = SchemaDifference::read(&self.history, migration, &self.commits);
        if let Some(difference) = Box::pin(reading).await? {
            return difference.list_steps(session).await;
        }
        self.awaits_point = true;
        for object in migration.schema.keys() {
            let what = format!(
                "{} changed {object}, and no complete point or backup shows yet in which way",
                name_transaction(migration)
            );
            work.shortfalls.push(ShortfallKind::Schema.of(
                object,
                what,
                "undo again after the next",
            ));
        }
        Ok(Vec::new())
    }

    /// Adds the tables that a migration has dropped, and that the user has restored without their last commits.
    async fn add_last_commits(
        &mut self,
        migration: &TransactionSummary,
        work: &mut SchemaWork,
    ) -> Result<(), Fault> {
        let history = self.history.reaching(migration.time);
        for table in LastCommits::find_all(history, migration).await? {
            let name = &table.name;
            if !self.is_chosen(&StepObject::Relation(name.clone())) {
                continue;
            }
            if work.steps.iter().any(|step| step.is_of(name)) {
                self.notes.push(format!(
                    "the restore of {name} may lack its last commits: undo again before the application uses the table"
                ));
            } else if self.changed.contains(name) {
                let what = format!("{name}: {}", table.describe_lack());
                work.shortfalls.push(ShortfallKind::Rows.of(name, what, ""));
            } else {
                self.tables.push(TableChanges::Restored(Box::new(table)));
            }
        }
        Ok(())
    }

    /// Leaves the rows of the tables that a migration has created. They may be the only copy of rows that it
    /// has moved there, and they go when the user drops their table.
    fn leave_created(&mut self, migration: &TransactionSummary) {
        let is_created = |name: &QualifiedName| {
            migration.schema.get(&name.to_string()) == Some(&SchemaChange::Created)
        };
        // An ORM creates the table for its record in the first migration.
        let stays = |name: &QualifiedName| is_created(name) && !is_orm_record(&name.to_string());
        self.tables.retain(|table| !stays(table.name()));
        self.refused.retain(|name, _| !stays(name));
    }

    pub(crate) fn is_chosen(&self, object: &StepObject) -> bool {
        match object {
            StepObject::Relation(name) => self.included.selects(name) && !self.excluded.has(name),
            StepObject::Other(_) => self.included.selects_all(),
        }
    }

    /// Names the migrations of a period that have destroyed values in the chosen tables.
    fn describe_destroyed(&self, migrations: &Migrations) -> Vec<String> {
        let mut notes = Vec::new();
        for migration in &migrations.own {
            for (table, alterations) in &migration.alterations {
                let mut names = self.names.resolve(table).into_iter();
                let dropped = alterations
                    .iter()
                    .filter(|own| matches!(own, Alteration::DroppedColumn { .. }));
                let dropped = list(dropped);
                if !dropped.is_empty()
                    && names.any(|name| self.is_chosen(&StepObject::Relation(name)))
                {
                    notes.push(format!(
                        "{} {dropped} of {table}: undo that transaction by itself to get the values back",
                        name_transaction(migration)
                    ));
                }
            }
        }
        notes
    }

    /// Finds the columns that a migration has added to a table in which it has also renamed or dropped one.
    /// The undo leaves the values of those columns alone, because the application may use them.
    fn keep_successors(&mut self, migration: &TransactionSummary, commit: WalPosition) {
        let frees_name = |alteration: &Alteration| {
            matches!(
                alteration,
                Alteration::RenamedColumn { .. } | Alteration::DroppedColumn { .. }
            )
        };
        for own in self.history.list_windows(&(commit..commit.plus(1))) {
            for table in own
                .window
                .courses
                .iter()
                .flat_map(|all| all.list_written_by(commit))
            {
                let Some(based) = own.history.follow_layer(own.window, table, commit.plus(1))
                else {
                    continue;
                };
                let names = based.course.binding().names.into_iter();
                let mut alterations = names
                    .filter_map(|span| migration.alterations.get(&span.name.to_string()))
                    .flatten();
                if alterations.any(frees_name) {
                    let added = based.course.list_added(commit);
                    self.added_columns
                        .extend(added.map(|attnum| (table, attnum)));
                }
            }
        }
    }

    async fn add_lost_columns(&mut self, migration: &TransactionSummary) -> Result<(), Fault> {
        let commit = WalPosition(migration.commit.unwrap_or_default());
        self.keep_successors(migration, commit);
        for found in LostColumns::find_all(&self.history, migration).await? {
            let name = match &found {
                Ok(lost) => lost.name.clone(),
                Err((name, _)) => name.clone(),
            };
            if !self.is_chosen(&StepObject::Relation(name.clone())) {
                continue;
            }
            let is_same = |table: &TableChanges<'_>| match &found {
                Ok(lost) => table.oid() == lost.layout.oid,
                Err(_) => *table.name() == name,
            };
            let has_other_rows = |name: &QualifiedName| {
                let commits = self.changed_commits.get(name);
                commits.is_some_and(|commits| *commits != (commit..commit.plus(1)))
            };
            let mut same = self.tables.iter().filter(|table| is_same(table));
            let has_others = has_other_rows(&name)
                || same.any(|table| {
                    matches!(table, TableChanges::Lost(_)) || has_other_rows(table.name())
                });
            self.tables.retain(|table| !is_same(table));
            self.refused.remove(&name);
            self.shared_rows.remove(&name);
            match found {
                Ok(lost) if !has_others => self.tables.push(TableChanges::Lost(Box::new(lost))),
                Ok(_) => {
                    let why = "a migration destroyed values of it, and other chosen transactions changed it too: undo one after another, the latest first";
                    self.refused.insert(name, why.to_owned());
                }
                Err((_, why)) => {
                    self.refused.insert(name, why);
                }
            }
        }
        Ok(())
    }
}

/// Whether the migration may have destroyed values. A step is the reverse, so `AddColumn` means a dropped column.
fn destroys_values(step: &ReverseStep) -> bool {
    matches!(
        step.kind,
        StepKind::AddColumn(_) | StepKind::RetypeColumn(_)
    )
}

/// Says for each object what to do, in the order of the objects' first steps.
fn describe_steps(steps: &[ReverseStep]) -> Vec<(String, String)> {
    let mut by_object: BTreeMap<&StepObject, (usize, Vec<&Remedy>)> = BTreeMap::new();
    for (place, step) in steps.iter().enumerate() {
        let (_, remedies) = by_object.entry(&step.object).or_insert((place, Vec::new()));
        if !remedies.contains(&&step.remedy) {
            remedies.push(&step.remedy);
        }
    }
    let mut objects: Vec<_> = by_object.into_iter().collect();
    objects.sort_by_key(|(_, (place, _))| *place);
    let describe = |(object, (_, remedies)): (&StepObject, (usize, Vec<&Remedy>))| {
        let name = match object {
            StepObject::Relation(name) => name.to_string(),
            StepObject::Other(name) => name.clone(),
        };
        (name, describe_remedies(&remedies))
    };
    objects.into_iter().map(describe).collect()
}

/// Lets an index be built while the application writes. A partitioned index cannot be.
fn avoid_index_lock(sql: &str) -> String {
    let is_index = sql.starts_with("CREATE INDEX ") || sql.starts_with("CREATE UNIQUE INDEX ");
    if is_index && !sql.contains(" ON ONLY ") {
        sql.replacen("INDEX ", "INDEX CONCURRENTLY ", 1)
    } else {
        sql.to_owned()
    }
}

fn describe_remedies(remedies: &[&Remedy]) -> String {
    let mut statements = Vec::new();
    let mut parts = Vec::new();
    for remedy in remedies {
        match remedy {
            Remedy::Statement(sql) => statements.push(avoid_index_lock(sql)),
            Remedy::Advice(advice) => parts.push(advice.clone()),
        }
    }
    // Statements that are sent together form a transaction, in which no index can be built concurrently.
    let is_concurrent = statements
        .iter()
        .any(|sql| sql.contains(" INDEX CONCURRENTLY "));
    if is_concurrent && statements.len() > 1 {
        parts.push(format!(
            "one statement at a time, run `{}`",
            statements.join(" ")
        ));
    } else if !statements.is_empty() {
        parts.push(format!("run `{}`", statements.join(" ")));
    }
    format!("{}, and undo again", parts.join("; "))
}

impl SchemaWork {
    /// Whether the user may have taken a step before `began` that only the next complete point will show.
    pub(crate) async fn may_be_outdated(
        &self,
        history: &JoinedHistory<'_>,
        began: Timestamp,
    ) -> Result<bool, Fault> {
        if self.steps.iter().all(ReverseStep::was_checked_live) {
            return Ok(false);
        }
        let [newest, _] = history.last().find_whole_states(&|_| false).await?;
        let since = newest.map(|state| state.time).unwrap_or_default();
        Ok(history.last().kept_until() < began || has_ddl_since(history, since).await?)
    }

    pub(crate) fn has_migrations(&self) -> bool {
        self.has_migrations || !self.returning.is_empty()
    }

    /// Describes what stays of the migrations. The tables in `refused` are left out, because each has its own
    /// shortfall with a remedy. The undo of `tables` may bring back the columns that a remedy needs.
    pub(crate) fn list_shortfalls(
        &self,
        refused: &BTreeSet<QualifiedName>,
        tables: &[UndoTable],
    ) -> Vec<Shortfall> {
        let mut steps = self.steps.clone();
        // An empty column under the old name would only hide the loss.
        steps.retain(|step| !refused.iter().any(|table| step.is_of(table)));
        let mut shortfalls = self.shortfalls.clone();
        for (object, mut remedy) in describe_steps(&steps) {
            let mut altered = tables.iter().filter(|table| table.repair.has_statements());
            if altered.any(|table| table.live.name.to_string() == object) {
                remedy.insert_str(0, "accept this once, so that the columns come back; then ");
            }
            let what = format!("the migration's change of {object} stays");
            shortfalls.push(ShortfallKind::Schema.of(object, what, remedy));
        }
        shortfalls
    }
}

/// Takes the ORM's record out of the tables to write, because a part of its migration stays. Returns the notes.
pub(crate) fn keep_orm_record(tables: &mut Vec<UndoTable>) -> Vec<String> {
    let is_record = |table: &mut UndoTable| is_orm_record(&table.live.name.to_string());
    let describe = |table: UndoTable| {
        format!(
            "{} is not undone, because this table records a migration that is only partly undone",
            table.live.name
        )
    };
    tables.extract_if(.., is_record).map(describe).collect()
}

impl UndoWork {
    /// Lists the statements that run before the rows are written.
    pub(crate) fn list_opening(&self) -> impl Iterator<Item = &String> {
        let tables = self.returning.iter().flat_map(|table| &table.opening);
        tables.chain(self.tables.iter().flat_map(|table| &table.repair.opening))
    }

    /// Lists the statements that run after the rows are written.
    pub(crate) fn list_finishing(&self) -> impl Iterator<Item = &String> {
        let columns = self.tables.iter().flat_map(|table| &table.repair.finishing);
        columns.chain(self.returning.iter().flat_map(|table| &table.finishing))
    }

    pub(crate) fn list_statements(&self) -> impl Iterator<Item = &String> {
        self.list_opening().chain(self.list_finishing())
    }

    /// Leaves a finishing statement to the user, because the server has refused it.
    pub(crate) fn give_up(&mut self, statement: &str, fault: &Fault, plan: &mut UndoPlan) {
        let repaired = self
            .tables
            .iter_mut()
            .map(|table| (table.live.name.clone(), &mut table.repair.finishing));
        let returning = self
            .returning
            .iter_mut()
            .map(|table| (table.layout.qualified_name(), &mut table.finishing));
        for (name, finishing) in repaired.chain(returning) {
            if let Some(place) = finishing.iter().position(|own| own == statement) {
                finishing.remove(place);
                plan.shortfalls.push(ShortfallKind::Schema.of(
                    &name,
                    format!(
                        "the migration's change of {name} stays, because {}",
                        fault.message
                    ),
                    format!("mend those rows, run `{statement}`, and undo again"),
                ));
            }
        }
        plan.notes.extend(keep_orm_record(&mut self.tables));
    }

    /// Makes a plan read the tables as the opening statements would leave them, without running those.
    /// Returns the statements that this needs in the plan's transaction.
    pub(crate) fn look_through_views(&mut self) -> String {
        let mut statements = String::new();
        for table in &mut self.tables {
            if table.repair.opening.is_empty() {
                continue;
            }
            let view = format!("pg_temp.holdfast_altered_{}", table.number);
            statements += &format!("CREATE VIEW {view} AS {};\n", table.select_future_rows());
            table.live.quoted = view;
        }
        statements
    }

    /// Undoes [`Self::look_through_views`].
    pub(crate) fn look_at_tables(&mut self) {
        for table in &mut self.tables {
            table.live.quoted = table.live.quote_name();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_concurrent_index_is_not_sent_with_other_statements() {
        let index = Remedy::Statement("CREATE INDEX i ON t (a);".to_owned());
        let column = Remedy::Statement("ALTER TABLE t DROP b;".to_owned());
        assert!(describe_remedies(&[&index]).starts_with("run `"));
        assert!(describe_remedies(&[&index, &column]).starts_with("one statement at a time"));
    }

    #[test]
    fn a_printed_index_is_built_concurrently_unless_it_is_partitioned() {
        assert_eq!(
            avoid_index_lock("CREATE UNIQUE INDEX i ON t (a);"),
            "CREATE UNIQUE INDEX CONCURRENTLY i ON t (a);"
        );
        for sql in ["CREATE INDEX i ON ONLY t (a);", "DROP INDEX i;"] {
            assert_eq!(avoid_index_lock(sql), sql);
        }
    }
}
