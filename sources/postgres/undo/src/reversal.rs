//! Finds what a migration has changed in the schema, and the statements that would change it back.
//!
//! The whole states before and after the migration have pg_dump's definitions of all objects. This module
//! compares the definitions of the objects that the migration has written.

mod live_checks;
mod renames;
mod table_definitions;
mod table_steps;

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::states::WholeState;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_schema::definition::table_items::TableItems;
use holdfast_postgres_schema::{Archive, Entry, EntryId, Kind};
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::sql_tokens::split_tokens;
use holdfast_types::changes::{Alteration, SchemaChange, TransactionSummary};
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::table_definitions::TableDefinition;

use self::live_checks::{ask_existence, ask_if_of_other, find_relation};
use super::migrations::list_steps;
use super::moves::Commits;

/// The length of the longest statement that is printed, in bytes.
const MAX_STATEMENT_BYTES: usize = 2000;

/// What a step has to do with the values that the migration destroyed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StepKind {
    /// It adds a dropped column again.
    AddColumn(String),
    /// It gives a column its type again.
    RetypeColumn(String),
    /// It changes a column so that it takes its former values.
    OpenColumn(String),
    /// It sets a column's default again. Insertions may fail until then.
    ResetDefault(String),
    /// It drops a default that the column did not have.
    DropDefault(String),
    /// It makes a column with a default `NOT NULL` again.
    FinishColumn(String),
    /// It makes a column without a default `NOT NULL` again. Only the user knows when the application fills
    /// the column.
    RequireColumn,
    /// It creates an index or a constraint again, whose definition names its columns.
    Recreate,
    /// It gives an index or a constraint its former definition, which may differ only because of a column's
    /// type.
    Redefine,
    Other,
}

/// One step that takes a part of a migration back.
#[derive(Debug, Clone)]
pub(crate) struct ReverseStep {
    /// The table or view that it changes, or else a description of the object.
    pub(crate) object: StepObject,
    pub(crate) kind: StepKind,
    /// The statement, or else what the user is told.
    pub(crate) remedy: Remedy,
    /// The condition that the live database no longer needs the step, where that is easy to ask.
    is_done: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StepObject {
    Relation(QualifiedName),
    Other(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Remedy {
    Statement(String),
    Advice(String),
}

impl ReverseStep {
    pub(crate) fn is_of(&self, table: &QualifiedName) -> bool {
        matches!(&self.object, StepObject::Relation(own) if own == table)
    }

    /// Whether the live database was asked if it needs the step. Otherwise the newest whole state has said so.
    pub(crate) fn was_checked_live(&self) -> bool {
        self.is_done.is_some()
    }

    /// Returns a warning that is needed for as long as this step is.
    fn make_caution(&self, text: String) -> Self {
        Self {
            remedy: Remedy::Advice(text),
            ..self.clone()
        }
    }

    pub(crate) fn statement(&self) -> Option<&str> {
        match &self.remedy {
            Remedy::Statement(sql) => Some(sql),
            Remedy::Advice(_) => None,
        }
    }
}

/// What pg_dump calls an object.
type EntryName = (String, Option<String>, String);

/// The definitions in one whole state.
struct DumpedState {
    time: Timestamp,
    catalog: LayerCatalog,
    archive: Archive,
    places: BTreeMap<EntryName, usize>,
    by_id: BTreeMap<EntryId, usize>,
    /// The tables, views and sequences, as a summary names them.
    relation_names: BTreeSet<String>,
}

fn name_entry(entry: &Entry) -> EntryName {
    (
        entry.label.clone(),
        entry.schema.clone(),
        entry.name.clone(),
    )
}

fn is_relation(entry: &Entry) -> bool {
    entry.is_table() || matches!(entry.kind(), Kind::View | Kind::MaterializedView)
}

impl DumpedState {
    async fn read(history: &DatabaseHistory<'_>, state: &WholeState) -> Result<Self, Fault> {
        let catalog = history.read_catalog(state).await?;
        let reading = history
            .chain
            .layer_reader
            .blob(catalog.layer, &catalog.catalog.schema);
        let mut archive = Archive::parse(&reading.await?)?;
        let is_object = |entry: &Entry| !matches!(entry.kind(), Kind::Session | Kind::Database);
        archive.entries.retain(is_object);
        let entries = archive.entries.iter();
        let relations =
            entries.filter(|entry| is_relation(entry) || entry.kind() == Kind::Sequence);
        Ok(Self {
            time: state.time,
            relation_names: relations
                .map(|entry| name_relation(entry).to_string())
                .collect(),
            places: archive.entries.iter().map(name_entry).zip(0..).collect(),
            by_id: archive
                .entries
                .iter()
                .map(|entry| entry.id)
                .zip(0..)
                .collect(),
            catalog,
            archive,
        })
    }

    fn find(&self, entry: &Entry) -> Option<&Entry> {
        Some(&self.archive.entries[*self.places.get(&name_entry(entry))?])
    }

    fn has_relation(&self, name: &str) -> bool {
        self.relation_names.contains(name)
    }

    fn find_definition(&self, entry: &Entry) -> Option<&String> {
        self.find(entry).map(|own| &own.definition)
    }

    /// Returns the relation that an entry is, or is a part of.
    fn find_home<'a>(&'a self, entry: &'a Entry) -> Option<&'a Entry> {
        if is_relation(entry) {
            return Some(entry);
        }
        if matches!(entry.kind(), Kind::Function | Kind::Type) {
            return None;
        }
        let needs = entry.needs.iter().filter_map(|id| self.by_id.get(id));
        let needs = needs.map(|place| &self.archive.entries[*place]);
        let mut relations = needs.clone().filter(|need| is_relation(need));
        // A foreign key needs two tables, and is named after its own.
        let named = relations
            .clone()
            .find(|table| entry.own_name(&table.name) != entry.name);
        let mut parts = needs.filter(|need| matches!(need.kind(), Kind::Sequence | Kind::Index));
        let is_sequence = entry.kind() == Kind::Sequence;
        named
            .or_else(|| relations.next())
            .or_else(|| self.find_home(parts.next()?))
            .or(is_sequence.then_some(entry))
    }
}

fn name_relation(entry: &Entry) -> QualifiedName {
    QualifiedName::new(entry.schema.as_deref().unwrap_or_default(), &entry.name)
}

/// The definitions before and after a migration, and the newest ones.
pub(crate) struct SchemaDifference<'a> {
    migration: &'a TransactionSummary,
    before: DumpedState,
    after: DumpedState,
    newest: DumpedState,
    /// The tables of the last backup before the migration.
    backed_up: BTreeSet<QualifiedName>,
    /// The migrations between `before` and `after` that are not undone.
    neighbours: Vec<TransactionSummary>,
    /// All migrations between `before` and this one.
    earlier: Vec<TransactionSummary>,
}

impl<'a> SchemaDifference<'a> {
    /// Returns `None` if no whole state follows the migration yet.
    pub(crate) async fn read(
        joined: &JoinedHistory<'_>,
        migration: &'a TransactionSummary,
        undone: &Commits,
    ) -> Result<Option<Self>, Fault> {
        let history = joined.reaching(migration.time);
        let ([before, _], [_, after]) = match migration.since {
            Some(since) if migration.commit.is_none() => (
                history.find_whole_states(&|own| own.time > since).await?,
                history
                    .find_whole_states(&|own| own.time >= migration.time)
                    .await?,
            ),
            _ => {
                let states = history.find_whole_states(&|own| own.has(migration)).await?;
                (states.clone(), states)
            }
        };
        let [newest, _] = joined.last().find_whole_states(&|_| false).await?;
        let (Some(before), Some(after), Some(newest)) = (before, after, newest) else {
            return Ok(None);
        };
        let mut neighbours = list_steps(joined, before.time, after.time).await?;
        let mut earlier = neighbours.clone();
        earlier.retain(|other| {
            other.commit.is_some() && other.commit < migration.commit && !before.has(other)
        });
        neighbours.retain(|other| {
            let is_other = other
                .commit
                .is_some_and(|commit| !undone.has(WalPosition(commit)));
            is_other && other.commit != migration.commit && !before.has(other) && after.has(other)
        });
        let backup = history.catalog(before.place).relations.iter();
        Ok(Some(Self {
            migration,
            backed_up: backup.map(|entry| entry.layout.qualified_name()).collect(),
            neighbours,
            earlier,
            before: DumpedState::read(history, &before).await?,
            after: DumpedState::read(history, &after).await?,
            newest: DumpedState::read(joined.last(), &newest).await?,
        }))
    }

    /// Lists the steps back that the live database still needs, in the order in which they can run.
    pub(crate) async fn list_steps(&self, session: &Session) -> Result<Vec<ReverseStep>, Fault> {
        let mut needed = Vec::new();
        for step in self.list_all_steps() {
            let is_done = match &step.is_done {
                Some(condition) => {
                    let sql = format!("SELECT {condition}");
                    let asking = session.attempt(session.query_one(&sql, &[]));
                    asking.await?.is_ok_and(|row| row.get(0))
                }
                None => false,
            };
            if !is_done {
                needed.push(step);
            }
        }
        let cautions: Vec<ReverseStep> = needed
            .iter()
            .filter_map(|step| self.warn_of_neighbour(step))
            .collect();
        needed.extend(cautions);
        Ok(needed)
    }

    /// Finds another migration that may have changed a table. An earlier one counts even if it only shows
    /// changed rows, because later DDL may have hidden its own.
    fn find_neighbour(&self, table: &QualifiedName) -> Option<&TransactionSummary> {
        let name = table.to_string();
        self.neighbours.iter().find(|other| {
            let is_hidden =
                other.commit < self.migration.commit && other.tables.contains_key(&name);
            other.schema.contains_key(&name) || is_hidden
        })
    }

    fn warn_of_neighbour(&self, step: &ReverseStep) -> Option<ReverseStep> {
        let StepObject::Relation(table) = &step.object else {
            return None;
        };
        let other = self.find_neighbour(table)?.id()?;
        (step.kind == StepKind::Other).then(|| step.make_caution(format!(
            "transaction {other} changed it within the same seconds, so leave out what is of that one, and then remove the ORM's record yourself"
        )))
    }

    /// Whether a table of `before` has lost its name to another.
    fn is_replaced(&self, table: &Entry) -> bool {
        table.is_table()
            && self
                .after
                .find(table)
                .is_some_and(|other| other.oid != table.oid)
    }

    /// Describes the restore that gets closest to the drop of a table.
    fn describe_restore(&self, table: &QualifiedName, is_replaced: bool) -> String {
        if !self.backed_up.contains(table) {
            return describe_young_restore(self.before.time);
        }
        let command = format!("holdfast restore --table {table}");
        match self.migration.id() {
            Some(id) => format!("`{command} --as-of before:{id}`"),
            None if is_replaced => format!(
                "`{command} --as-of {}`, which lacks any later writes",
                self.before.time
            ),
            None => format!("`{command}`"),
        }
    }

    /// Returns the step for a table that was dropped, and whose name another has taken.
    fn restore_replaced(&self, table: &Entry) -> Option<ReverseStep> {
        let other = self.after.find(table)?;
        let name = name_relation(table);
        let advice = format!(
            "it was dropped, and another table has its name: swap that for {}",
            self.describe_restore(&name, true)
        );
        self.after
            .catalog
            .relation(table.oid)
            .is_none()
            .then(|| ReverseStep {
                is_done: Some(format!("{}::oid <> {}", find_relation(&name), other.oid)),
                object: StepObject::Relation(name),
                kind: StepKind::Other,
                remedy: Remedy::Advice(advice),
            })
    }

    fn list_all_steps(&self) -> Vec<ReverseStep> {
        let mut steps = self.list_renames();
        // Definitions name other objects, so they can only be compared once those have their names back.
        let has_renames = !steps.is_empty();
        let is_renamed = |entry: &Entry, state: &DumpedState| {
            state.find_home(entry).is_some_and(|home| {
                let name = name_relation(home).to_string();
                self.list_renamed_tables()
                    .any(|names| names.contains(&&name))
                    || self
                        .before
                        .find(home)
                        .is_some_and(|old| self.is_replaced(old))
            })
        };
        for entry in self.after.archive.entries.iter().rev() {
            let is_new = self.before.find(entry).is_none() && self.newest.find(entry).is_some();
            if is_new && self.is_written(entry, &self.after) && !is_renamed(entry, &self.after) {
                let step = self.drop_entry(entry);
                if let Some(step) = &step
                    && entry.is_table()
                    && step.statement().is_some()
                {
                    let text = "first copy the rows that the application has written to it since, or they are lost";
                    steps.push(step.make_caution(text.to_owned()));
                }
                steps.extend(step);
            }
        }
        for entry in &self.before.archive.entries {
            if self.is_replaced(entry) && self.is_written(entry, &self.before) {
                steps.extend(self.restore_replaced(entry));
            }
            if !self.is_written(entry, &self.before) || is_renamed(entry, &self.before) {
                continue;
            }
            let former = Some(&entry.definition);
            let after = self.after.find_definition(entry);
            if after == former {
                steps.extend(self.find_rewrite(entry));
            } else if self.newest.find_definition(entry) == former {
                continue;
            } else if after.is_none() {
                steps.push(self.create_entry(entry));
            } else if let Some(labels) = self.list_label_steps(entry) {
                steps.extend(labels);
            } else if entry.is_table() {
                steps.extend(self.list_table_steps(entry));
            } else if !has_renames {
                steps.extend(self.redefine_entry(entry));
            }
        }
        steps
    }

    /// Whether the migration wrote the object that an entry belongs to.
    fn is_written(&self, entry: &Entry, state: &DumpedState) -> bool {
        let written = &self.migration.schema;
        if let Some(home) = state.find_home(entry) {
            return written.contains_key(&name_relation(home).to_string());
        }
        // Summaries and pg_dump name the objects outside relations differently. So if the migration wrote any
        // such object, all of them count as written.
        written
            .keys()
            .any(|name| !self.before.has_relation(name) && !self.after.has_relation(name))
    }

    fn make_step(&self, entry: &Entry, state: &DumpedState, sql: &str) -> ReverseStep {
        let object = match state.find_home(entry) {
            Some(home) => StepObject::Relation(name_relation(home)),
            None => StepObject::Other(entry.display_name()),
        };
        let remedy = match join_lines(sql) {
            Some(sql) => Remedy::Statement(sql),
            None => Remedy::Advice(format!(
                "make {} as it was at {}",
                entry.display_name(),
                self.before.time
            )),
        };
        ReverseStep {
            object,
            kind: StepKind::Other,
            remedy,
            is_done: None,
        }
    }

    /// Returns the step that drops a new object, or `None` if the object is dropped together with another.
    fn drop_entry(&self, entry: &Entry) -> Option<ReverseStep> {
        let home = self.after.find_home(entry);
        let has_new_home =
            home.is_some_and(|home| home.id != entry.id && self.before.find(home).is_none());
        if has_new_home || entry.kind() == Kind::Remark && home.is_none() {
            return None;
        }
        // Another migration of the same seconds has created the table.
        let change = self.migration.schema.get(&name_relation(entry).to_string());
        if entry.is_table() && change != Some(&SchemaChange::Created) {
            let is_creation_undone = self.find_neighbour(&name_relation(entry)).is_none();
            let step = self.make_step(entry, &self.after, "");
            let advice =
                "its former definition is unknown: take the change back yourself".to_owned();
            return (!is_creation_undone).then(|| step.make_caution(advice));
        }
        let others: Vec<u32> = self
            .neighbours
            .iter()
            .filter_map(|other| other.number)
            .collect();
        let is_of_other = self
            .migration
            .number
            .and_then(|xid| ask_if_of_other(entry, home, xid, &others));
        let is_of_other = is_of_other.unwrap_or_else(|| "false".to_owned());
        Some(ReverseStep {
            is_done: ask_existence(entry, home)
                .map(|exists| format!("NOT {exists} OR {is_of_other}")),
            ..self.make_step(entry, &self.after, &entry.drop)
        })
    }

    fn create_entry(&self, entry: &Entry) -> ReverseStep {
        let home = self.before.find_home(entry);
        let sql = entry.definition.clone() + &write_restart(entry).unwrap_or_default();
        let mut step = self.make_step(entry, &self.before, &sql);
        step.is_done = ask_existence(entry, home);
        if let Some(table) = home.filter(|home| home.is_table() && self.after.find(home).is_none())
        {
            let name = name_relation(table);
            step.remedy = Remedy::Advice(format!(
                "it was dropped: bring it back with {}",
                self.describe_restore(&name, false)
            ));
            step.is_done = ask_existence(table, None);
        } else if is_index_or_constraint(entry) {
            step.kind = StepKind::Recreate;
        }
        step
    }

    /// Returns the steps that give an enum type its labels again, unless it has lost none.
    fn list_label_steps(&self, entry: &Entry) -> Option<Vec<ReverseStep>> {
        let before = entry.list_labels()?;
        let after = self.after.find(entry)?.list_labels()?;
        if after.iter().any(|label| !before.contains(label)) {
            return None;
        }
        let name = qualified(entry.schema.as_deref()?, &entry.name);
        let mut steps = Vec::new();
        for (place, label) in before
            .iter()
            .enumerate()
            .filter(|(_, label)| !after.contains(label))
        {
            let position = match place.checked_sub(1) {
                Some(previous) => format!("AFTER {}", before[previous]),
                None => format!("BEFORE {}", after.first()?),
            };
            let sql = format!("ALTER TYPE {name} ADD VALUE {label} {position};");
            steps.push(ReverseStep {
                is_done: Some(format!(
                    "{label} = ANY (pg_catalog.enum_range(NULL::{name})::text[])"
                )),
                ..self.make_step(entry, &self.before, &sql)
            });
        }
        (!steps.is_empty()).then_some(steps)
    }

    fn redefine_entry(&self, entry: &Entry) -> Option<ReverseStep> {
        let sql = match entry.kind() {
            Kind::Function | Kind::View => entry.write_replacement(),
            // Dropping these would take data along.
            Kind::Type | Kind::Sequence | Kind::Schema | Kind::Extension => String::new(),
            _ => format!("{}{}", self.after.find(entry)?.drop, entry.definition),
        };
        let mut step = self.make_step(entry, &self.before, &sql);
        if is_index_or_constraint(entry) {
            step.kind = StepKind::Redefine;
        }
        Some(step)
    }

    /// Finds a rewrite of a table that has kept its definition, and whose columns are not known.
    fn find_rewrite(&self, entry: &Entry) -> Option<ReverseStep> {
        let [before, after] =
            [&self.before, &self.after].map(|own| own.catalog.relation(entry.oid));
        let name = name_relation(entry);
        let printed = name.to_string();
        let counts = self.migration.tables.get(&printed);
        let is_explained = self.migration.alterations.contains_key(&printed)
            || counts.is_some_and(|counts| counts.truncations > 0);
        if is_explained || !entry.is_table() || before?.layout.file_node == after?.layout.file_node
        {
            return None;
        }
        Some(ReverseStep {
            object: StepObject::Relation(name),
            kind: StepKind::Other,
            remedy: Remedy::Advice(format!(
                "it was rewritten, which may have changed its values: compare it with a restore as of {}",
                self.before.time
            )),
            is_done: None,
        })
    }

    /// Lists the dropped columns of a table whose names an earlier migration has given to new ones.
    fn list_displaced(&self, table: &str) -> BTreeSet<&String> {
        let mut displaced = BTreeSet::new();
        for alteration in self.migration.alterations.get(table).into_iter().flatten() {
            let Alteration::DroppedColumn { column } = alteration else {
                continue;
            };
            let addition = Alteration::AddedColumn {
                column: column.clone(),
            };
            let mut earlier = self
                .earlier
                .iter()
                .filter_map(|other| other.alterations.get(table));
            if earlier.any(|alterations| alterations.contains(&addition)) {
                displaced.insert(column);
            }
        }
        displaced
    }

    fn list_table_steps(&self, entry: &Entry) -> Vec<ReverseStep> {
        let parse = |state: &DumpedState| Some(TableItems::parse(&state.find(entry)?.definition));
        let (Some(after), Some(newest)) = (parse(&self.after), parse(&self.newest)) else {
            return Vec::new();
        };
        let name = name_relation(entry);
        // Another migration of the same seconds may have changed other columns.
        let mut columns: Option<BTreeSet<&String>> = None;
        if self.migration.commit.is_some() && self.before.catalog.catalog.plugin().prints_text() {
            let own = self.migration.alterations.get(&name.to_string());
            columns = Some(own.into_iter().flatten().filter_map(name_column).collect());
        }
        let renamed = self.migration.alterations.get(&name.to_string());
        let renamed = renamed
            .into_iter()
            .flatten()
            .filter_map(|alteration| match alteration {
                Alteration::RenamedColumn { from, to } => Some((from, to)),
                _ => None,
            });
        let neighbour = self.find_neighbour(&name);
        let table = table_steps::AlteredTable {
            has_neighbour: neighbour.is_some(),
            has_earlier_neighbour: neighbour
                .is_some_and(|other| other.commit < self.migration.commit),
            before: TableItems::parse(&entry.definition),
            after,
            newest,
            columns,
            renamed: renamed.collect(),
            displaced: self.list_displaced(&name.to_string()),
            time: self.before.time,
            name,
        };
        table.list_steps()
    }
}

/// Describes how to get a table that existed at a time, and that no backup has.
pub(crate) fn describe_young_restore(time: Timestamp) -> String {
    format!(
        "a copy from a restore of its whole database as of {time}, because it is newer than the last backup"
    )
}

/// Returns the column that an alteration has changed in another way than by its name.
fn name_column(alteration: &Alteration) -> Option<&String> {
    match alteration {
        Alteration::AddedColumn { column }
        | Alteration::DroppedColumn { column }
        | Alteration::RetypedColumn { column, .. }
        | Alteration::AlteredColumn { column } => Some(column),
        Alteration::Renamed { .. } | Alteration::RenamedColumn { .. } | Alteration::Rewritten => {
            None
        }
    }
}

/// Returns the statement that moves a column's sequence past its values, if an entry makes such a sequence.
fn write_restart(entry: &Entry) -> Option<String> {
    let (table, column) = entry.read_owning_column()?;
    let sequence = literal(&qualified(entry.schema.as_deref()?, &entry.name));
    Some(format!(
        " SELECT setval({sequence}, max({column})) FROM {table};"
    ))
}

fn is_index_or_constraint(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Index | Kind::Constraint | Kind::ForeignKey
    )
}

/// Writes statements on one line. Returns `None` if there are none, or if that could change their meaning.
fn join_lines(sql: &str) -> Option<String> {
    let mut joined = String::new();
    for token in split_tokens(sql.trim()) {
        if !token.trim().is_empty() {
            joined.push_str(token);
        } else if !joined.ends_with(' ') {
            joined.push(' ');
        }
    }
    let is_printable = !joined.contains(['\n', '\r']) && joined.len() <= MAX_STATEMENT_BYTES;
    (is_printable && !joined.is_empty()).then_some(joined)
}
