//! The objects related to tables that are restored into an existing database.
//!
//! `DROP … CASCADE` removes more than a table: views, other tables' foreign keys to it and, for a
//! schema, its owner and privileges. If tables are restored under their own names, their schemas
//! are recreated too. Other missing objects are only reported, each with the statement that
//! recreates it, because a restore changes no live table, except to attach a partition. If tables are restored next to live
//! ones, the notes explain how to copy rows back.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::{
    Archive, Entry, EntryId, Kind, Plan, PlanOptions, Step, manual_sql,
};
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LoggedRestore;
use holdfast_types::{Fault, MAX_NOTE_BYTES, NEXT_STEP, NoteKind, TableName, Target, with_ending};
use std::collections::{BTreeMap, BTreeSet};

use super::attachments::Attachment;
use super::excess_rights;
use crate::plan::definitions::DatabaseSchema;
use crate::plan::patterns::KINDS;
use crate::select::SelectedDatabase;
use crate::{Finding, RestoreServer, StagedTable, TableRestore, TargetFacts, exists, limit_rights};

const CONTEXT: &str = "cannot inspect the objects related to the restored tables";

const MOVED_KEYS: &str = include_str!("moved_keys.sql");

/// The maximum number of missing foreign keys that are listed with their statements. The rest are
/// only counted.
const KEYS: usize = 50;

/// The same limit for other missing objects.
const NAMED: usize = 10;

/// The maximum number of renamed tables for which next steps are suggested.
const MAX_TABLES_WITH_NEXT_STEPS: usize = 3;

/// The schemas, foreign keys and other objects related to the restored tables.
#[derive(Debug, Default)]
pub(crate) struct RelatedObjects {
    /// The statements that recreate each schema that tables return to.
    schemas: BTreeMap<String, String>,
    /// Other tables' foreign keys to the restored tables.
    keys: Vec<OutsideForeignKey>,
    /// Other objects that depend on these tables or are in their schemas, and are not restored.
    others: Vec<DependentObject>,
    /// The restored partitions that belong to live tables.
    attachments: Vec<Attachment>,
    /// The requested tables that are restored under a new name.
    renamed: Vec<StagedTable>,
    /// Whether a condition chose their rows, so that none may replace a live table.
    has_condition: bool,
}

/// A foreign key of a table that is not restored.
#[derive(Debug)]
struct OutsideForeignKey {
    /// The key's name in messages.
    object: String,
    /// The qualified and quoted name of the key's table.
    table: String,
    /// The constraint's name.
    name: String,
    /// The SQL that recreates the key without blocking writes. It adds the key for new rows, and
    /// then validates the existing ones.
    apart: String,
    /// The SQL that recreates the key in one step. Before version 18, a partitioned table cannot
    /// have a `NOT VALID` foreign key.
    whole: String,
}

/// A view, function or similar object.
#[derive(Debug)]
struct DependentObject {
    object: String,
    schema: String,
    /// The qualified and quoted name, if this is a view that depends on a restored table.
    view: Option<String>,
    /// The SQL that recreates the object.
    remedy: String,
}

impl RelatedObjects {
    /// Finds the objects related to one database's tables. There are none if the tables are
    /// restored into a different database.
    pub(crate) fn of(
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        tables: &[StagedTable],
        definitions: &DatabaseSchema,
        target: &TargetFacts,
    ) -> Result<Self, Fault> {
        if restore.options.schema_only || database.name != database.source_name()? {
            return Ok(Self::default());
        }
        let keeps_name =
            |table: &&StagedTable| table.schema == table.to_schema && table.name == table.to_name;
        let (same, renamed): (Vec<_>, Vec<_>) = tables.iter().partition(keeps_name);
        let same: BTreeSet<Oid> = same.into_iter().map(|table| table.oid).collect();
        let archive = &definitions.archive;
        let is_same = |entry: &&Entry| entry.is_table() && same.contains(&entry.oid);
        let homes: Vec<&Entry> = archive.entries.iter().filter(is_same).collect();
        let ids: BTreeSet<EntryId> = homes.iter().map(|entry| entry.id).collect();
        let schemas: BTreeSet<&str> = homes
            .iter()
            .filter_map(|entry| entry.schema.as_deref())
            .collect();
        let chosen: BTreeSet<Oid> = tables.iter().map(|table| table.oid).collect();
        let by_id = archive.by_id();
        let keys = archive.entries.iter();
        let keys = keys.filter(|key| key.kind() == Kind::ForeignKey && needs_one(key, &ids));
        let keys = keys
            .filter_map(|key| OutsideForeignKey::of(key, &by_id, &chosen, &definitions.options));
        let renamed = renamed.into_iter();
        let renamed = renamed.filter(|table| is_named(restore, database, table));
        Ok(Self {
            schemas: schemas
                .iter()
                .filter_map(|schema| {
                    let sql = schema_statements(schema, restore, definitions, target)?;
                    Some(((*schema).to_owned(), sql))
                })
                .collect(),
            keys: keys.collect(),
            attachments: Attachment::list(archive, &chosen, &same),
            others: others(definitions, &ids, &schemas),
            renamed: renamed.take(MAX_TABLES_WITH_NEXT_STEPS).cloned().collect(),
            has_condition: database.condition.is_some(),
        })
    }

    /// Lists the foreign keys and the other objects that the database lacks, each with the SQL that recreates it.
    async fn list_missing(&self, session: &Session) -> Result<[Vec<(&String, &str)>; 2], Fault> {
        let mut keys = Vec::new();
        let mut others = Vec::new();
        for key in &self.keys {
            if let Some(remedy) = key.missing(session).await? {
                keys.push((&key.object, remedy));
            }
        }
        for other in &self.others {
            let is_missing = match &other.view {
                _ if self.schemas.contains_key(&other.schema) => true,
                Some(view) => !exists(session, "to_regclass", view).await?,
                None => false,
            };
            if is_missing {
                others.push((&other.object, other.remedy.as_str()));
            }
        }
        Ok([keys, others])
    }

    /// Returns what a dry run says about the objects that will still be missing.
    pub(crate) async fn foresee(mut self, session: &Session) -> Result<Vec<Finding>, Fault> {
        self.forget_existing_schemas(session).await?;
        let missing = self.list_missing(session).await?.concat();
        let describe = |(object, remedy): (&String, &str)| {
            Finding::changed(
                object.clone(),
                "is missing too, and a restore changes no live table",
            )
            .help(format!("afterwards, recreate it: {remedy}"))
        };
        Ok(missing
            .into_iter()
            .take(KEYS + NAMED)
            .map(describe)
            .collect())
    }

    async fn forget_existing_schemas(&mut self, session: &Session) -> Result<(), Fault> {
        let there = "SELECT nspname FROM pg_catalog.pg_namespace";
        for row in query_rows(session, CONTEXT, there).await? {
            self.schemas.remove(&row.text(0));
        }
        Ok(())
    }

    /// Notes the objects that are still missing, and the possible next steps. `are_as_they_were` is
    /// true if the recreated schemas got their owners and privileges.
    async fn note_next_steps(
        &self,
        session: &Session,
        restore: &LoggedRestore,
        are_as_they_were: bool,
    ) -> Result<(), Fault> {
        let notes = &restore.notes;
        for schema in self.schemas.keys() {
            let schema = schema.escape_debug();
            notes.add(if are_as_they_were {
format!("schema {schema} was missing: it is recreated with its privileges")
} else {
format!(
                    "schema {schema} was missing: it is recreated without its original owner and privileges"
                )
});
        }
        let [keys, others] = self.list_missing(session).await?;
        for (object, remedy) in keys.iter().take(KEYS).chain(others.iter().take(NAMED)) {
            notes.add(format!(
                "{object} is also missing; to recreate it: {remedy}"
            ));
        }
        let more = keys.len().saturating_sub(KEYS) + others.len().saturating_sub(NAMED);
        if more > 0 {
            notes.add(format!(
                "{more} more objects are missing; SHOW BACKUP SCHEMAS lists them"
            ));
        }
        for renamed in &self.renamed {
            let lines = next_steps(session, renamed, self.has_condition).await?;
            let lines = lines.into_iter().map(|line| format!("{NEXT_STEP}{line}"));
            // A job would cut a longer one, and a part of a statement must not be shown.
            let lines = lines.filter(|line| line.len() <= MAX_NOTE_BYTES);
            for line in lines {
                notes.with_kind(NoteKind::NextStep).add(line);
            }
        }
        Ok(())
    }
}

/// Publishes tables, recreates their missing schemas and reports related objects.
///
/// # Errors
/// As [`TableRestore::publish`].
pub(super) async fn publish_tables(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    tables: &TableRestore,
    mut related: RelatedObjects,
) -> Result<(), Fault> {
    let session = server.local_session(&database.name).await?;
    related.forget_existing_schemas(&session).await?;
    excess_rights::revoke(tables, restore).await?;
    let are_as_they_were = tables.publish_into(&related.schemas).await?;
    for attachment in &related.attachments {
        attachment.attach(&session, &restore.notes).await?;
    }
    // The tables are published, so an error about related objects must not fail the job.
    let reporting = related.note_next_steps(&session, restore, are_as_they_were);
    if let Err(fault) = Box::pin(reporting).await {
        restore.notes.add(fault.to_string());
    }
    Ok(())
}

impl OutsideForeignKey {
    /// Returns `None` if the key's own table is restored too, which includes the key.
    fn of(
        entry: &Entry,
        by_id: &BTreeMap<EntryId, &Entry>,
        chosen: &BTreeSet<Oid>,
        options: &PlanOptions,
    ) -> Option<Self> {
        let needs = entry.needs.iter().filter_map(|need| by_id.get(need));
        let mut tables = needs.filter(|need| need.is_table() && need.schema == entry.schema);
        let table = tables.find(|table| entry.own_name(&table.name).len() < entry.name.len())?;
        let schema = table.schema.as_deref()?;
        if chosen.contains(&table.oid) {
            return None;
        }
        let step = Plan::of(&only([entry]), options).after.into_iter().next()?;
        let whole = step.step.manual_sql();
        let apart = step.validated.map(|split| Step {
            sql: format!("{}\n{}", split.add.sql, split.validate.sql),
            ..Step::default()
        });
        Some(Self {
            object: entry.display_name(),
            table: qualified(schema, &table.name),
            name: entry.own_name(&table.name).to_owned(),
            apart: apart.map_or_else(|| whole.clone(), |step| step.manual_sql()),
            whole,
        })
    }

    /// Returns the SQL that recreates the key, if it is missing and its table exists.
    async fn missing(&self, session: &Session) -> Result<Option<&str>, Fault> {
        let sql = format!(
            "SELECT c.relkind = 'p' FROM pg_catalog.pg_class AS c WHERE c.oid = pg_catalog.to_regclass({}) \
             AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = c.oid AND k.conname = {})",
            literal(&self.table),
            literal(&self.name)
        );
        let rows = query_rows(session, CONTEXT, &sql).await?;
        let table = rows.first();
        Ok(table.map(|partitioned| {
            if partitioned.flag(0) {
                self.whole.as_str()
            } else {
                self.apart.as_str()
            }
        }))
    }
}

/// Suggests next steps for a renamed table, if a table with the original name exists.
async fn next_steps(
    session: &Session,
    table: &StagedTable,
    has_condition: bool,
) -> Result<Vec<String>, Fault> {
    let living = qualified(&table.schema, &table.name);
    if !exists(session, "to_regclass", &living).await? {
        return Ok(Vec::new());
    }
    // Format the names for people, with quotes only where necessary.
    let sql = format!(
        include_str!("readable_names.sql"),
        to_schema = literal(&table.to_schema),
        to_name = literal(&table.to_name),
        replaced = literal(&with_ending(&table.name, "_replaced")),
        schema = literal(&table.schema),
        name = literal(&table.name)
    );
    let names = query_rows(session, CONTEXT, &sql).await?;
    let Some(names) = names.first() else {
        return Ok(Vec::new());
    };
    let old = names.text("live_table");
    let new = names.text("restored_table");
    let name = names.text("name");
    let aside = names.text("replaced_name");
    let class = |name: &str| format!("pg_catalog.to_regclass({})", literal(name));
    let living = class(&living);
    let restored = class(&qualified(&table.to_schema, &table.to_name));
    let sql = format!(
        "SELECT pg_catalog.quote_ident(a.attname), a.attnum = ANY (i.indkey) \
         FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_attribute AS b ON b.attrelid = {restored} AND b.attname = a.attname \
         LEFT JOIN pg_catalog.pg_index AS i ON i.indrelid = a.attrelid AND i.indisprimary AND i.indimmediate \
         WHERE a.attrelid = {living} AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' ORDER BY a.attnum"
    );
    let columns = query_rows(session, CONTEXT, &sql).await?.into_iter();
    let columns: Vec<(String, bool)> = columns.map(|row| (row.text(0), row.flag(1))).collect();
    // The rows of inheritance children belong to those tables, and may repeat the parent's keys.
    let sql = format!(
        "SELECT FROM pg_catalog.pg_class WHERE oid IN ({living}, {restored}) AND relkind = 'r' AND relhassubclass"
    );
    let has_children = !query_rows(session, CONTEXT, &sql).await?.is_empty();
    let mut steps = Vec::new();
    if let Some(mut statements) = RowStatements::of(&old, &new, &columns, has_children) {
        statements.insert += &carry_sequences(session, &restored, &living).await?;
        steps = statements.describe(&old);
    }
    let sql = format!(
        "SELECT k.conrelid::pg_catalog.regclass::text FROM pg_catalog.pg_constraint AS k \
         WHERE k.confrelid = {living} AND k.conrelid <> k.confrelid AND k.confdeltype IN ('c', 'n', 'd') GROUP BY 1 ORDER BY 1"
    );
    let cascades: Vec<String> = query_rows(session, CONTEXT, &sql)
        .await?
        .iter()
        .map(|row| row.text(0))
        .collect();
    if !cascades.is_empty() {
        let tables = list(&cascades);
        steps.push(format!(
            "a DELETE in {old} also deleted or changed rows of {tables}: restore those too"
        ));
    }
    let sql = format!(
        "SELECT FROM pg_catalog.pg_inherits WHERE inhrelid = {living} \
         OR inhparent = {living} AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhparent = {restored})"
    );
    // A swap would take the table out of its family, or its children's rows out of it.
    let is_in_family = !query_rows(session, CONTEXT, &sql).await?.is_empty();
    let mut compared = excess_rights::compare(session, &[(&table.to_schema, table)]).await?;
    if table.schema == table.to_schema
        && !is_in_family
        && !has_condition
        && let Some(grants) = compared.pop().and_then(|difference| difference.grants)
    {
        for grant in grants {
            steps.push(format!("before a swap, carry over a privilege: {grant}"));
        }
        let sequences = carry_sequences(session, &living, &restored).await?;
        steps.push(format!(
            "to swap it in for {old} (the old table keeps all later changes, and foreign keys and views \
             of other tables will still use it): BEGIN; ALTER TABLE {old} RENAME TO {aside}; ALTER TABLE {new} RENAME TO \
             {name};{sequences} COMMIT;"
        ));
        let replaced = with_ending(&table.name, "_replaced");
        let original = qualified(&table.schema, &table.name);
        let copy = qualified(&table.to_schema, &table.to_name);
        for row in session
            .query(MOVED_KEYS, &[&original, &copy, &replaced])
            .await?
        {
            let statements: &str = row.get("statements");
            steps.push(format!(
                "after that swap, move a foreign key too: {statements}"
            ));
        }
    }
    Ok(steps)
}

/// Builds the statements that move one table's sequences on to where another's are, so that no number is given out
/// twice. Either may be ahead, because the live table may have been created anew.
async fn carry_sequences(session: &Session, from: &str, to: &str) -> Result<String, Fault> {
    let sql = format!(include_str!("carried_sequences.sql"), from = from, to = to);
    let rows = query_rows(session, CONTEXT, &sql).await?;
    Ok(rows.iter().map(|row| row.text("statement")).collect())
}

/// The statements that bring restored rows into the live table.
#[derive(Debug, PartialEq, Eq)]
struct RowStatements {
    /// Inserts the missing rows, and changes no other.
    insert: String,
    /// Sets rows back. It lacks the condition that chooses them, so that nobody runs it for all.
    update: Option<String>,
}

impl RowStatements {
    /// Each column has a flag for whether it is in the primary key. Returns `None` without a key.
    fn of(old: &str, new: &str, columns: &[(String, bool)], has_children: bool) -> Option<Self> {
        let only = if has_children { "ONLY " } else { "" };
        let list = |is_key: Option<bool>, prefix: &str| {
            let chosen = columns
                .iter()
                .filter(|column| is_key.is_none_or(|is_key| column.1 == is_key));
            chosen
                .map(|(name, _)| format!("{prefix}{name}"))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let all = list(None, "");
        let keys = list(Some(true), "");
        let others = list(Some(false), "");
        (!keys.is_empty()).then(|| Self {
            insert: format!(
                "INSERT INTO {old} ({all}) OVERRIDING SYSTEM VALUE SELECT {all} FROM {only}{new} ON CONFLICT ({keys}) DO NOTHING;"
            ),
            update: (!others.is_empty()).then(|| {
                format!(
                    "UPDATE {only}{old} AS live SET ({others}) = ROW({}) FROM {only}{new} AS was WHERE ({}) = ({}) AND (<condition>);",
                    list(Some(false), "was."),
                    list(Some(true), "live."),
                    list(Some(true), "was.")
                )
            }),
        })
    }

    fn describe(self, table: &str) -> Vec<String> {
        let insert = format!("to put back the rows that {table} lacks: {}", self.insert);
        let update = self.update.map(|sql| {
            format!("to set back the rows that a condition chooses, which undoes all their later updates: {sql}")
        });
        std::iter::once(insert).chain(update).collect()
    }
}

fn needs_one(entry: &Entry, ids: &BTreeSet<EntryId>) -> bool {
    entry.needs.iter().any(|need| ids.contains(need))
}

/// Whether a table was requested by name, and not included through another.
fn is_named(restore: &LoggedRestore, database: &SelectedDatabase, table: &StagedTable) -> bool {
    let name = TableName {
        database: database.name.clone(),
        table: format!("{}.{}", table.schema, table.name),
    };
    matches!(&restore.target, Target::Tables(names) if names.contains(&name))
}

/// Builds an archive with only these entries.
fn only<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Archive {
    Archive {
        database: String::new(),
        server_version: String::new(),
        dump_version: String::new(),
        entries: entries.into_iter().cloned().collect(),
    }
}

/// Builds the statements that create a schema with its owner and privileges, skipping roles that do
/// not exist.
fn schema_statements(
    schema: &str,
    restore: &LoggedRestore,
    definitions: &DatabaseSchema,
    target: &TargetFacts,
) -> Option<String> {
    let exists = |role: &str| target.roles.contains(role);
    let entries = &definitions.archive.entries;
    let mut found = entries.iter();
    let id = found
        .find(|entry| entry.kind() == Kind::Schema && entry.name == schema)?
        .id;
    let own = entries.iter().filter(|entry| {
        let is_annotation = matches!(entry.kind(), Kind::Rights | Kind::Remark);
        entry.id == id || is_annotation && entry.needs.contains(&id)
    });
    let mut own = only(own);
    limit_rights(&mut own, restore.options.rights.grants, exists);
    for entry in &mut own.entries {
        entry.owner = entry.owner.take().filter(|owner| exists(owner));
    }
    let plan = Plan::of(&own, &definitions.options);
    let steps = plan.before.into_iter().chain(plan.rights);
    let sql: Vec<String> = steps.map(|step| step.sql).collect();
    Some(sql.join("\n"))
}

/// Returns the views that depend on `tables` and the other objects in `schemas`, except those that
/// are restored.
fn others(
    definitions: &DatabaseSchema,
    tables: &BTreeSet<EntryId>,
    schemas: &BTreeSet<&str>,
) -> Vec<DependentObject> {
    let archive = &definitions.archive;
    let made: BTreeSet<EntryId> = definitions
        .subset
        .entries
        .iter()
        .map(|entry| entry.id)
        .collect();
    let dependents = archive.with_dependents(tables.clone());
    let entries = archive.entries.iter();
    let others = entries.filter(|entry| KINDS.contains(&entry.kind()) && !made.contains(&entry.id));
    let others = others.filter_map(|entry| {
        let schema = entry.schema.as_deref()?;
        let is_view = matches!(entry.kind(), Kind::View | Kind::MaterializedView);
        let is_view = is_view && dependents.contains(&entry.id);
        (is_view || schemas.contains(schema)).then(|| DependentObject {
            object: entry.display_name(),
            schema: schema.to_owned(),
            view: is_view.then(|| qualified(schema, &entry.name)),
            remedy: manual_sql(entry, &definitions.options),
        })
    });
    others.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_copied_back_by_their_key() {
        let copy = |columns: &[(&str, bool)]| {
            let columns = columns.iter();
            let columns: Vec<_> = columns
                .map(|(name, is_key)| ((*name).to_owned(), *is_key))
                .collect();
            RowStatements::of("s.t", "s.t_old", &columns, false)
        };
        let both = copy(&[("id", true), ("\"Total\"", false)]).expect("a key");
        assert_eq!(
            both.insert,
            "INSERT INTO s.t (id, \"Total\") OVERRIDING SYSTEM VALUE SELECT id, \"Total\" FROM s.t_old \
             ON CONFLICT (id) DO NOTHING;"
        );
        assert_eq!(
            both.update.as_deref(),
            Some(
                "UPDATE s.t AS live SET (\"Total\") = ROW(was.\"Total\") FROM s.t_old AS was \
                 WHERE (live.id) = (was.id) AND (<condition>);"
            )
        );
        assert_eq!(
            copy(&[("a", true), ("b", true)]).expect("a key").update,
            None
        );
        assert_eq!(copy(&[("a", false)]), None);
    }
}
