//! Plans the outcome for tables that are restored into an existing database, and for their
//! dependencies.

use super::database::RestoredDatabase;
use super::{Finding, TargetFacts, merge_findings};
use crate::TableRestore;
use crate::destination::schema_editor::{exists, names_in};
use holdfast_postgres_schema::{Archive, Entry, EntryId, Kind};
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::lock_capacity::LockCapacity;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

/// The remark for a dependency that already exists, and so is not created.
const THERE: &str = "the existing one is used";

const CONTEXT: &str = "cannot inspect the target database";

/// The plan for restoring tables into an existing database.
#[derive(Debug, Clone)]
pub struct TablePlan {
    /// The outcome for each object.
    pub findings: Vec<Finding>,
    /// The tables and their dependencies, without the skipped objects.
    pub archive: Archive,
    /// The schema and name of each sequence that neither exists nor is restored. Defaults that use
    /// them are left out.
    pub(crate) missing_sequences: BTreeSet<(String, String)>,
}

/// Returns the server's lookup function for a possible dependency of tables, and its argument.
/// Returns `None` for other kinds of objects.
fn reference(entry: &Entry) -> Option<(&'static str, String)> {
    let schema = entry.schema.as_deref()?;
    let finder = match (entry.kind(), entry.label.as_str()) {
        (Kind::Type, _) => "to_regtype",
        (Kind::Sequence, _) => "to_regclass",
        _ if is_relation(entry) => "to_regclass",
        (_, "COLLATION") => "to_regcollation",
        (Kind::Function, _) => {
            // The entry's name ends with the argument types only, whereas its drop statement also
            // has the argument names.
            let mut ends = entry.name.match_indices('(');
            let (name, types) = ends.find_map(|(end, _)| {
                let (name, types) = entry.name.split_at_checked(end)?;
                let name = qualified(schema, name);
                let is_whole = entry.drop.contains(&format!("{name}("));
                is_whole.then_some((name, types))
            })?;
            let types = types.replace("(*)", "()");
            return Some(("to_regprocedure", name + &types));
        }
        _ => return None,
    };
    Some((finder, qualified(schema, &entry.name)))
}

fn is_relation(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Table | Kind::ForeignTable | Kind::View | Kind::MaterializedView
    )
}

/// The dependencies of some tables in an archive, and which of them exist in the destination
/// database.
struct Dependencies<'a> {
    restore: &'a TableRestore,
    archive: &'a Archive,
    by_id: BTreeMap<EntryId, &'a Entry>,
    chosen: &'a BTreeSet<Oid>,
    /// Sequences that belong to other tables, each with its table.
    foreign_owners: BTreeMap<EntryId, &'a Entry>,
    /// The tables' own objects, and their dependencies.
    own: Vec<&'a Entry>,
    /// The types, functions, collations and sequences in `own`, which are created if they do not
    /// exist. Sequences of the tables' own columns are always created.
    needed: Vec<&'a Entry>,
    /// The entries that already exist.
    there: BTreeSet<EntryId>,
    /// The tables that are restored under another name, beside a live table with their own.
    copies: BTreeSet<Oid>,
}

impl TableRestore {
    /// Plans the restore of the tables. Looks for their dependencies in the archive and in the
    /// destination database. Changes nothing.
    ///
    /// # Errors
    /// Any error from [`Archive::subset`], or any server error except those that mean that
    /// something cannot be restored.
    pub async fn plan(&self, archive: &Archive, target: &TargetFacts) -> Result<TablePlan, Fault> {
        let chosen: BTreeSet<Oid> = self.tables.iter().map(|table| table.oid).collect();
        let mut plan = TablePlan {
            findings: Vec::new(),
            archive: archive.subset(&chosen)?,
            missing_sequences: BTreeSet::new(),
        };
        let name = self.work_db.database.as_str();
        let object = format!("database {}", name.escape_debug());
        let session = match self.work_db.target.local_session(name).await {
            Ok(session) => session,
            Err(fault) => {
                plan.findings.push(match fault.code {
                    ErrorCode::NotFound => {
                        let help = "create it, or restore the whole database";
                        Finding::blocks(object, "it does not exist", help)
                    }
                    _ => Finding::of_fault(object, fault)?,
                });
                return Ok(plan);
            }
        };
        let (mut found, left_out) = {
            let dependencies = Dependencies::find(self, &plan.archive, &chosen, &session).await?;
            let schemas = dependencies.schemas();
            plan.findings = self.rights(&session, target, &schemas).await?;
            plan.findings.extend(self.locks(&session).await?);
            let (mut found, left_out) = dependencies.lost_references();
            found.extend(dependencies.lost_objects(&left_out, &mut plan.missing_sequences));
            (found, left_out)
        };
        found.extend(self.taken_names(&session).await?);
        found.extend(super::watchers::find(&session).await?);
        plan.archive.remove(&left_out);
        // Tables that were only included for a removed foreign key are no longer needed.
        plan.archive = plan.archive.subset(&chosen)?;
        found.extend(self.extensions(&session, &plan.archive).await?);
        // Other tables are also created temporarily, without rows, and so are the extensions that
        // they need.
        let mut own = plan.archive.clone();
        let ids = own.own(&chosen);
        let schemas = names(&session, "SELECT nspname FROM pg_catalog.pg_namespace").await?;
        own.entries.retain(|entry| match entry.kind() {
            Kind::Extension => true,
            // When the definitions are prepared, only a superuser assigns an existing schema to its
            // owner.
            Kind::Schema if schemas.contains(&entry.name) => {
                target.is_superuser && ids.contains(&entry.id)
            }
            _ => ids.contains(&entry.id),
        });
        let database = RestoredDatabase {
            facts: &self.facts,
            archive: &own,
            name,
            options: &self.options,
            target,
        };
        plan.findings.extend(database.of_version());
        // All definitions are prepared together, so if the server rejects one, they all fail.
        let vital: BTreeSet<EntryId> = own.entries.iter().map(|entry| entry.id).collect();
        let target = &database.read_locales(&self.work_db.target).await?;
        let database = RestoredDatabase { target, ..database };
        let objects = database.of_objects(&self.work_db.target, &vital);
        plan.findings.extend(objects.await?);
        let settings = database.of_settings(&self.work_db.target);
        plan.findings.extend(settings.await?);
        merge_findings(&mut plan.findings, found);
        Ok(plan)
    }

    /// Reports the privileges that the role lacks to prepare the tables in a scratch database, and
    /// to move them into their final schemas.
    async fn rights(
        &self,
        session: &Session,
        target: &TargetFacts,
        schemas: &BTreeSet<&str>,
    ) -> Result<Vec<Finding>, Fault> {
        let name = self.work_db.database.as_str();
        let object = format!("database {}", name.escape_debug());
        let role = quote(&session.info().user);
        let mut findings = Vec::new();
        if !target.may_create_databases {
            let why = "the role may not create databases, but the table definitions are prepared in a temporary database";
            let help = format!("ALTER ROLE {role} CREATEDB");
            findings.push(Finding::blocks(object.as_str(), why, help));
        }
        let sql = "SELECT pg_catalog.has_database_privilege(current_database(), 'CREATE')";
        let may_create = query_rows(session, CONTEXT, sql).await?;
        if !may_create.first().is_some_and(|row| row.flag(0)) {
            let help = format!("GRANT CREATE ON DATABASE {} TO {role}", quote(name));
            let why = "the role may not create schemas in it";
            findings.push(Finding::blocks(object, why, help));
        }
        if schemas.is_empty() {
            return Ok(findings);
        }
        let schemas: Vec<String> = schemas.iter().map(|schema| literal(schema)).collect();
        let sql = format!(
            "SELECT nspname FROM pg_catalog.pg_namespace WHERE nspname IN ({}) AND NOT pg_catalog.has_schema_privilege(oid, 'CREATE')",
            schemas.join(", ")
        );
        for row in query_rows(session, CONTEXT, &sql).await? {
            let schema = row.text(0);
            findings.push(Finding::blocks(
                format!("schema {}", schema.escape_debug()),
                "the role may not create anything in it",
                format!("GRANT CREATE ON SCHEMA {} TO {role}", quote(&schema)),
            ));
        }
        Ok(findings)
    }

    /// Warns if the server may be unable to lock all tables, which are moved in one final
    /// transaction. Only the server knows its capacity beyond the guaranteed one, and how much
    /// other sessions use.
    async fn locks(&self, session: &Session) -> Result<Option<Finding>, Fault> {
        let capacity = LockCapacity::read(session).await?;
        let count = i64::try_from(self.tables.len()).unwrap_or(i64::MAX);
        if count <= capacity.locks {
            return Ok(None);
        }
        let object = format!("database {}", self.work_db.database.escape_debug());
        let how = format!(
            "all {count} tables are locked at once at the end, but the server guarantees only {} locks; if that is not enough, {}",
            capacity.locks,
            capacity.raising_remedy(count)
        );
        Ok(Some(Finding::changed(object, how)))
    }

    /// Finds the tables that get another name, while a live table has their own.
    async fn find_copies(&self, session: &Session) -> Result<BTreeSet<Oid>, Fault> {
        let mut copies = BTreeSet::new();
        let relations = list_relations(session).await?;
        for table in self.tables.iter() {
            let is_renamed = table.schema != table.to_schema || table.name != table.to_name;
            if is_renamed && relations.contains(&(table.schema.clone(), table.name.clone())) {
                copies.insert(table.oid);
            }
        }
        Ok(copies)
    }

    /// Reports new table names that are already taken in the database.
    async fn taken_names(&self, session: &Session) -> Result<Vec<Finding>, Fault> {
        let mut taken: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        let mut findings = Vec::new();
        for table in self.tables.iter() {
            let schema = table.to_schema.as_str();
            if !taken.contains_key(schema) {
                taken.insert(schema, names_in(session, schema).await?);
            }
            let names = taken.get(schema);
            if names.is_some_and(|names| names.contains(&table.to_name)) {
                findings.push(Finding::blocks(
                    table.new_name(),
                    "a relation or type of that name already exists",
                    "restore it under another name or into another schema, or rename the existing one",
                ));
            }
        }
        Ok(findings)
    }

    /// Checks that the database has the required extensions, which are not restored with a table.
    async fn extensions(
        &self,
        session: &Session,
        archive: &Archive,
    ) -> Result<Vec<Finding>, Fault> {
        let there = names(session, "SELECT extname FROM pg_catalog.pg_extension").await?;
        let database = self.work_db.database.escape_debug();
        let needed = archive.entries.iter();
        let needed = needed.filter(|entry| entry.kind() == Kind::Extension);
        let findings = needed.map(|entry| {
            if there.contains(&entry.name) {
                Finding::remark(entry.display_name(), THERE)
            } else {
                Finding::blocks(
                    entry.display_name(),
                    format!("the tables need it, but database {database} does not have it"),
                    format!("run CREATE EXTENSION {} there first", quote(&entry.name)),
                )
            }
        });
        Ok(findings.collect())
    }
}

impl<'a> Dependencies<'a> {
    async fn find(
        restore: &'a TableRestore,
        archive: &'a Archive,
        chosen: &'a BTreeSet<Oid>,
        session: &Session,
    ) -> Result<Self, Fault> {
        let entries = archive.entries.iter();
        let ids = archive.own(chosen);
        let mut found = Self {
            restore,
            archive,
            by_id: archive.by_id(),
            chosen,
            foreign_owners: archive.foreign_owners(chosen),
            own: entries.filter(|entry| ids.contains(&entry.id)).collect(),
            needed: Vec::new(),
            there: BTreeSet::new(),
            copies: restore.find_copies(session).await?,
        };
        let is_needed = |entry: &&Entry| {
            !is_relation(entry) && !found.is_of_column(entry) && reference(entry).is_some()
        };
        found.needed = found.own.iter().copied().filter(is_needed).collect();
        let own = found.own.iter();
        let mut asked: Vec<&Entry> = own.flat_map(|entry| found.others(entry)).collect();
        asked.extend(&found.needed);
        found.there = find_existing(session, &asked).await?;
        Ok(found)
    }

    /// Returns the relations that a foreign key, policy or rule refers to, and that are not
    /// restored.
    fn others(&self, entry: &Entry) -> Vec<&'a Entry> {
        let names_others =
            entry.kind() == Kind::ForeignKey || ["POLICY", "RULE"].contains(&entry.label.as_str());
        if !names_others {
            return Vec::new();
        }
        let needs = entry
            .needs
            .iter()
            .filter_map(|need| self.by_id.get(need).copied());
        needs
            .filter(|need| is_relation(need) && !self.chosen.contains(&need.oid))
            .collect()
    }

    /// Whether `entry` is a sequence of a restored table's column.
    fn is_of_column(&self, entry: &Entry) -> bool {
        let is_chosen = |need: &EntryId| {
            let table = self.by_id.get(need);
            table.is_some_and(|table| {
                matches!(table.kind(), Kind::Table | Kind::ForeignTable)
                    && self.chosen.contains(&table.oid)
            })
        };
        entry.kind() == Kind::Sequence && entry.needs.iter().any(is_chosen)
    }

    /// Whether an entry is a foreign key from a copy to a live table. The application does not know the copy,
    /// so the key would reject the application's deletes, or cascade them into the copy.
    fn ties_copy_to_live_table(&self, entry: &Entry) -> bool {
        let mut needs = entry.needs.iter().filter_map(|need| self.by_id.get(need));
        entry.kind() == Kind::ForeignKey
            && needs.any(|need| need.is_table() && self.copies.contains(&need.oid))
            && self
                .others(entry)
                .iter()
                .any(|other| self.there.contains(&other.id))
    }

    /// Reports the foreign keys, policies and rules that refer to relations that neither exist nor
    /// are restored, and the foreign keys from copies to live tables. Also returns the entries to leave out.
    fn lost_references(&self) -> (Vec<Finding>, BTreeSet<EntryId>) {
        let mut findings = Vec::new();
        let mut left_out = BTreeSet::new();
        for entry in &self.own {
            if self.ties_copy_to_live_table(entry) {
                let why = "left out, so that the copy does not reject the application's deletes";
                findings.push(Finding::changed(entry.display_name(), why));
                left_out.insert(entry.id);
                continue;
            }
            let mut others = self.others(entry).into_iter();
            let Some(other) = others.find(|other| !self.there.contains(&other.id)) else {
                continue;
            };
            let object = entry.display_name();
            let other = other.display_name();
            if entry.kind() != Kind::ForeignKey {
                let why =
                    format!("it refers to {other}, which does not exist and is not being restored");
                let help = "restore that object too, or create it and then create this one with the definition from SHOW BACKUP SCHEMAS";
                findings.push(Finding::missing(object, why).help(help));
                left_out.insert(entry.id);
                continue;
            }
            let why =
                format!("it references {other}, which does not exist and is not being restored");
            if self.restore.requested.skip_missing_foreign_keys {
                findings.push(Finding::changed(object, format!("left out: {why}")));
                left_out.insert(entry.id);
            } else {
                let help = "restore that table too, or use skip_missing_foreign_keys";
                findings.push(Finding::blocks(object, why, help));
            }
        }
        (findings, left_out)
    }

    /// Whether an object is created. It is not if it exists, belongs to a table that is not
    /// restored, or is in a schema that receives no tables.
    fn is_made(&self, entry: &Entry) -> bool {
        let schema = entry.schema.as_deref().unwrap_or_default();
        !self.there.contains(&entry.id)
            && self.restore.stages.contains_key(schema)
            && !self.foreign_owners.contains_key(&entry.id)
    }

    /// Reports the dependencies that are not created, because they already exist or nothing
    /// provides them.
    fn lost_objects(
        &self,
        left_out: &BTreeSet<EntryId>,
        missing_sequences: &mut BTreeSet<(String, String)>,
    ) -> Vec<Finding> {
        // Objects that exist or are left out need no dependencies.
        let mut made = self.archive.clone();
        made.entries
            .retain(|entry| !self.there.contains(&entry.id) && !left_out.contains(&entry.id));
        let needed = made.own(self.chosen);
        let mut findings = Vec::new();
        for entry in &self.needed {
            if self.is_made(entry) {
                continue;
            }
            let object = entry.display_name();
            if self.there.contains(&entry.id) {
                findings.push(Finding::remark(object, THERE));
                continue;
            }
            if !needed.contains(&entry.id) {
                findings.push(Finding::remark(object, "no restored object needs it"));
                continue;
            }
            let schema = entry.schema.clone().unwrap_or_default();
            let shown = schema.escape_debug().to_string();
            if entry.kind() != Kind::Sequence {
                findings.push(Finding::blocks(
                    object,
                    format!("a table needs it, but nothing is restored into schema {shown}"),
                    "create it there first, or also restore a table of that schema, or restore the whole database",
                ));
            } else if self.restore.requested.skip_missing_sequences {
                missing_sequences.insert((schema, entry.name.clone()));
                let how = "left out, along with the defaults that use it";
                findings.push(Finding::changed(object, how));
            } else if let Some(owner) = self.foreign_owners.get(&entry.id) {
                let owner = owner.display_name();
                findings.push(Finding::blocks(
                    object,
                    format!("a table uses it, but it is owned by {owner}, which is not restored"),
                    "restore that table too, restore the sequence without its owner with \
                     skip_missing_sequence_owners, or leave out the defaults that use it with \
                     skip_missing_sequences",
                ));
            } else {
                findings.push(Finding::blocks(
                    object,
                    format!("a default uses it, but nothing is restored into schema {shown}"),
                    "create it there first, or leave out the defaults that use it with skip_missing_sequences",
                ));
            }
        }
        findings
    }

    /// Returns the schemas that receive objects.
    fn schemas(&self) -> BTreeSet<&'a str> {
        let tables = self.restore.tables.iter();
        let tables = tables.map(|table| table.to_schema.as_str());
        let made = self.needed.iter().copied();
        let made = made.filter(|entry| self.is_made(entry));
        tables
            .chain(made.filter_map(|entry| entry.schema.as_deref()))
            .collect()
    }
}

/// Runs a query that returns names.
async fn names(session: &Session, sql: &str) -> Result<BTreeSet<String>, Fault> {
    let rows = query_rows(session, CONTEXT, sql).await?;
    Ok(rows.into_iter().map(|row| row.text(0)).collect())
}

/// Returns the entries that already exist in the database.
async fn find_existing(session: &Session, entries: &[&Entry]) -> Result<BTreeSet<EntryId>, Fault> {
    let relations = list_relations(session).await?;
    let mut there = BTreeSet::new();
    for entry in entries {
        let is_there = match (reference(entry), &entry.schema) {
            // Use the prefetched list, because there may be tens of thousands of relations.
            (Some(("to_regclass", _)), Some(schema)) => {
                relations.contains(&(schema.clone(), entry.name.clone()))
            }
            (Some((finder, reference)), _) => exists(session, finder, &reference).await?,
            (None, _) => false,
        };
        if is_there {
            there.insert(entry.id);
        }
    }
    Ok(there)
}

/// Lists the schema and name of each relation in the database.
async fn list_relations(session: &Session) -> Result<BTreeSet<(String, String)>, Fault> {
    let sql = "SELECT n.nspname, c.relname FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace";
    let relations = query_rows(session, CONTEXT, sql).await?.into_iter();
    Ok(relations.map(|row| (row.text(0), row.text(1))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_schema::Section;

    #[test]
    fn functions_are_found_by_the_types_of_their_arguments() {
        let of = |label: &str, name: &str, drop: &str| {
            reference(&Entry {
                id: 1,
                catalog: Oid(0),
                oid: Oid(1),
                name: name.to_owned(),
                label: label.to_owned(),
                section: Section::Before,
                definition: String::new(),
                drop: drop.to_owned(),
                schema: Some("s".to_owned()),
                tablespace: None,
                access_method: None,
                relation_kind: None,
                owner: None,
                needs: Vec::new(),
            })
        };
        let function = of(
            "FUNCTION",
            "a (\"b(integer, \"text\")",
            "DROP FUNCTION \"s\".\"a (\"\"b\"(\"x (\" integer, VARIADIC \"y\" \"text\", OUT \"z\" integer);\n",
        );
        let (finder, name) = function.expect("a function");
        assert_eq!(
            (finder, name.as_str()),
            ("to_regprocedure", "\"s\".\"a (\"\"b\"(integer, \"text\")")
        );
        let drop = "DROP AGGREGATE \"s\".\"b\"(*);\n";
        let (_, name) = of("AGGREGATE", "b(*)", drop).expect("one");
        assert_eq!(name, "\"s\".\"b\"()");
        let (finder, name) = of("DOMAIN", "a.b", "").expect("a type");
        assert_eq!((finder, name.as_str()), ("to_regtype", "\"s\".\"a.b\""));
        assert_eq!(of("INDEX", "a.b", "DROP INDEX x;"), None);
    }
}
