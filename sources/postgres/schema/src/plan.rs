//! Splits a schema archive into the phases of a restore.
//!
//! Each phase keeps the archive's order, which pg_dump derived from the dependencies in
//! `pg_depend`.

use crate::definition::statement::{self, TwoStepConstraint, UniqueConstraint};
use crate::lookup::{Lookup, Lookups, runs_functions};
use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind, Section};
use crate::pg_dump::text;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use std::collections::{BTreeMap, BTreeSet};

/// The name prefix of our own publications, which are not restored.
pub const OWN_PUBLICATIONS: &str = "holdfast_";

/// The maximum length of a statement shown for manual repair, in bytes. Longer ones would be
/// truncated.
const MAX_REPAIR_SQL_BYTES: usize = 320;

/// The hint for an object whose definition is too long to show or may contain a password.
const SEE_BACKUP: &str = "create it with the definition from SHOW BACKUP SCHEMAS";

/// Selects which parts of an archive are restored, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanOptions {
    /// Whether to restore privileges.
    pub rights: bool,
    /// Whether to restore owners. Otherwise the restoring role owns everything.
    pub owners: bool,
    /// Whether an owner gets `CREATE` on a schema for the moment in which it is given an object there.
    /// Only a superuser can give objects to a role that lacks it.
    pub lends_schemas: bool,
    /// The role that creates each extension, if it may. No statement changes an extension's owner later.
    pub extension_owners: BTreeMap<String, String>,
    /// Whether the restoring role takes over a database whose owner does not exist. Otherwise that
    /// is an error.
    pub skip_missing_roles: bool,
    /// The target's tablespaces. Objects in other tablespaces go to the default one.
    pub tablespaces: BTreeSet<String>,
    /// Whether to create publications.
    pub publications: bool,
    /// Whether to create subscriptions (disabled, as pg_dump writes them).
    pub subscriptions: bool,
    /// Whether this is a restore test. Its planning tries no statements in other databases.
    pub is_test: bool,
    /// How names are resolved.
    pub lookups: Lookups,
}

impl Default for PlanOptions {
    fn default() -> Self {
        Self {
            rights: true,
            owners: true,
            lends_schemas: false,
            extension_owners: BTreeMap::new(),
            skip_missing_roles: false,
            tablespaces: BTreeSet::new(),
            publications: true,
            subscriptions: true,
            is_test: false,
            lookups: Lookups::default(),
        }
    }
}

impl PlanOptions {
    /// Returns the statement that sets an entry's owner, in a block that [lends](Self::lends_schemas) the
    /// schema if necessary, or for a publication the database.
    pub fn wrap_owner_statement(&self, entry: &Entry, statement: String) -> String {
        if !self.lends_schemas {
            return statement;
        }
        let Some(owner) = &entry.owner else {
            return statement;
        };
        let (function, place, name) = match &entry.schema {
            Some(schema) => ("has_schema_privilege", "SCHEMA", literal(schema)),
            None if entry.label == "PUBLICATION" => (
                "has_database_privilege",
                "DATABASE",
                "pg_catalog.current_database()".to_owned(),
            ),
            None => return statement,
        };
        let owner = literal(owner);
        let body = format!(
            "DECLARE lacks boolean := NOT pg_catalog.{function}({owner}, {name}, 'CREATE'); BEGIN \
             IF lacks THEN EXECUTE pg_catalog.format('GRANT CREATE ON {place} %I TO %I', {name}, {owner}); END IF; {statement}; \
             IF lacks THEN EXECUTE pg_catalog.format('REVOKE CREATE ON {place} %I FROM %I', {name}, {owner}); END IF; END"
        );
        format!("DO {}", literal(&body))
    }
}

/// Statements that run exactly once, in one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Step {
    /// The progress mark. It is unique within the restore and stable across replanning.
    pub mark: String,
    /// The name of the object, for messages and progress.
    pub name: String,
    /// The statements, each terminated by a semicolon.
    pub sql: String,
    /// The search paths to run them under.
    pub lookup: Lookup,
    /// Whether the object receives rows, or is needed by one that does.
    pub holds_rows: bool,
    /// Whether the statements compute something from rows, so that an error may show their values.
    pub reads_rows: bool,
    /// The SQL for creating the object manually, if it differs from the statements.
    pub remedy: Option<String>,
    /// The fallback for objects that can be assigned only to a superuser: create the object, then
    /// set its owner directly.
    pub ownership: Option<Ownership>,
}

impl Step {
    /// Returns the step that creates one entry.
    pub fn of(entry: &Entry, options: &PlanOptions) -> Self {
        step(entry, options, "", &entry.definition)
    }

    /// Returns the SQL for creating the object manually, on one line.
    #[must_use]
    pub fn manual_sql(&self) -> String {
        let sql = self.remedy.as_deref().unwrap_or(&self.sql);
        let lines = sql.lines().filter(|line| !line.starts_with("SET LOCAL "));
        let lines: Vec<&str> = lines
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .collect();
        let line = lines.join(" ");
        let may_hold_password = line.to_lowercase().contains("password");
        if line.len() > MAX_REPAIR_SQL_BYTES || line.contains("--") || may_hold_password {
            SEE_BACKUP.to_owned()
        } else {
            line
        }
    }
}

/// Restores the owner of an object that PostgreSQL assigns only to superusers. A role keeps such an
/// object after it stops being a superuser.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    /// Creates the object, owned by the restoring role.
    pub make: String,
    /// Writes the original owner directly into the system catalogs.
    pub give: String,
}

/// An index to build. Indexes are the slowest part of a restore after the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexStep {
    /// Its statements.
    pub step: Step,
    /// The quoted, qualified table name, if known. Larger tables are indexed first.
    pub table: Option<String>,
    /// The remaining steps if this is a split constraint. An index on a partitioned table cannot be
    /// turned into a constraint.
    pub split: Option<SplitConstraint>,
}

/// The second step of a unique constraint, and the unsplit statement as a fallback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitConstraint {
    /// Creates the constraint from the index.
    pub attach: Step,
    /// Creates the index and the constraint in one statement.
    pub whole: Step,
}

/// A step that runs in order after the rows. A foreign key is validated separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderedStep {
    /// The object as defined in the archive.
    pub step: Step,
    /// For a foreign key, the separate steps that add and validate it.
    pub validated: Option<ValidatedStep>,
    /// Whether the step turns on a table's row security.
    pub hides_rows: bool,
}

/// A foreign key in two steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedStep {
    /// The quoted, qualified table name. Before version 18, partitioned tables do not support the
    /// two steps.
    pub table: String,
    /// Adds the key, enforced only for new rows.
    pub add: Step,
    /// Validates the existing rows.
    pub validate: Step,
}

/// The phases of a schema restore. Rows are loaded between `before` and `indexes`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Schemas, types, functions, tables without indexes and constraints, views.
    pub before: Vec<Step>,
    /// Indexes and the constraints based on them. All can be built in parallel.
    pub indexes: Vec<IndexStep>,
    /// Everything else after the rows, in order: attached indexes, foreign keys, triggers, rules,
    /// policies, publications.
    pub after: Vec<OrderedStep>,
    /// Comments, security labels and privileges.
    pub rights: Vec<Step>,
    /// Event triggers and their comments. They come last because they would fire at every step.
    pub event_triggers: Vec<Step>,
    /// The search paths for running the user-defined functions of tables, domains and materialised
    /// views, keyed by schema and name.
    pub running_paths: BTreeMap<(String, String), String>,
}

impl Plan {
    /// Plans the restore of an archive.
    #[must_use]
    pub fn of(archive: &Archive, options: &PlanOptions) -> Self {
        let mut plan = Self::default();
        let kept: Vec<&Entry> = archive
            .entries
            .iter()
            .filter(|entry| is_kept(entry, options))
            .collect();
        let left_out: BTreeSet<EntryId> = archive
            .entries
            .iter()
            .filter(|entry| !is_kept(entry, options))
            .map(|entry| entry.id)
            .collect();
        // Some objects are created after the rows, such as a view that needs a primary key. Their
        // indexes must wait for them.
        let mut late = BTreeSet::new();
        let event_triggers: BTreeSet<EntryId> = kept
            .iter()
            .filter(|entry| entry.kind() == Kind::EventTrigger)
            .map(|entry| entry.id)
            .collect();
        let mut last = Vec::new();
        let vital = archive.vital();
        let early = needed_before_rows(&kept);
        let tables = kept.iter().filter(|entry| entry.label == "TABLE");
        let tables: BTreeMap<EntryId, &Entry> = tables.map(|entry| (entry.id, *entry)).collect();
        for entry in kept {
            if let (Some(path), Some(schema)) = (options.lookups.running_path(entry), &entry.schema)
            {
                let place = (schema.clone(), entry.name.clone());
                plan.running_paths.insert(place, path);
            }
            let step = || step(entry, options, "", &entry.definition);
            match (entry.kind(), entry.section) {
                (Kind::Session | Kind::Database | Kind::Rows, _) => {}
                // The object that this privilege or comment refers to is not restored.
                (Kind::Rights | Kind::Remark, _)
                    if entry.needs.iter().any(|need| left_out.contains(need)) => {}
                (Kind::Remark, _)
                    if entry.needs.iter().any(|need| event_triggers.contains(need)) =>
                {
                    last.push(step());
                }
                (Kind::Rights, _) | (Kind::Remark, _) => plan.rights.push(step()),
                (Kind::EventTrigger, _) => plan.event_triggers.push(step()),
                (_, Section::After) if early.contains(&entry.id) => plan.before.push(step()),
                (Kind::Index | Kind::Constraint, _)
                    if !entry.needs.iter().any(|need| late.contains(need)) =>
                {
                    plan.indexes.push(index(entry, &tables, options));
                }
                (_, Section::After) => {
                    if matches!(entry.kind(), Kind::MaterializedView | Kind::View) {
                        late.insert(entry.id);
                    }
                    plan.after.push(ordered(entry, options));
                }
                (_, Section::None | Section::Before | Section::Rows) => plan.before.push(Step {
                    holds_rows: vital.contains(&entry.id),
                    ..step()
                }),
            }
        }
        plan.event_triggers.extend(last);
        if options.lookups.has_functions() {
            let rights = archive
                .entries
                .iter()
                .filter(|entry| entry.kind() == Kind::Rights);
            let rights = rights.filter(|right| !left_out.contains(&right.id));
            plan.before
                .extend(rights.filter_map(|right| schema_rights(right, options)));
        }
        plan
    }
}

/// Returns the entries that the objects before the rows need. pg_dump may assign them to a later
/// section, such as a function that needs a primary key and is a column's default.
fn needed_before_rows(entries: &[&Entry]) -> BTreeSet<EntryId> {
    let mut needed = BTreeSet::new();
    for entry in entries.iter().rev() {
        if entry.section == Section::Before || needed.contains(&entry.id) {
            needed.extend(&entry.needs);
        }
    }
    needed
}

/// Returns a step that grants a schema's privileges ahead of all others. An index is built as its
/// table's owner, whose functions may use other roles' schemas.
fn schema_rights(entry: &Entry, options: &PlanOptions) -> Option<Step> {
    let is_grant = |line: &&str| line.starts_with("GRANT ") && line.ends_with(';');
    let grants: Vec<&str> = entry.definition.lines().filter(is_grant).collect();
    let is_of_schema = entry.name.starts_with("SCHEMA ") && !grants.is_empty();
    is_of_schema.then(|| step(entry, options, "/ahead", &grants.join("\n")))
}

/// Returns whether the options include an entry.
pub fn is_kept(entry: &Entry, options: &PlanOptions) -> bool {
    match entry.kind() {
        Kind::Rights => options.rights,
        Kind::Publication => options.publications && !entry.name.starts_with(OWN_PUBLICATIONS),
        Kind::Subscription => options.subscriptions,
        _ => true,
    }
}

fn index(entry: &Entry, tables: &BTreeMap<EntryId, &Entry>, options: &PlanOptions) -> IndexStep {
    let whole = step(entry, options, "", &entry.definition);
    match statement::unique_constraint(&entry.definition) {
        Some(UniqueConstraint {
            table,
            index,
            constraint,
        }) => IndexStep {
            step: Step {
                remedy: Some(whole.sql.clone()),
                ..step(entry, options, "/index", &format!("{index};"))
            },
            table: Some(table),
            split: Some(SplitConstraint {
                attach: step(entry, options, "/attach", &constraint),
                whole,
            }),
        },
        None => IndexStep {
            step: whole,
            table: entry
                .needs
                .iter()
                .find_map(|need| tables.get(need))
                .and_then(|table| Some(qualified(table.schema.as_deref()?, &table.name))),
            split: None,
        },
    }
}

fn ordered(entry: &Entry, options: &PlanOptions) -> OrderedStep {
    let validated = match entry.kind() {
        Kind::ForeignKey => statement::foreign_key(&entry.definition),
        _ => None,
    };
    OrderedStep {
        step: step(entry, options, "", &entry.definition),
        hides_rows: entry.label == "ROW SECURITY",
        validated: validated.map(
            |TwoStepConstraint {
                 table,
                 add,
                 validate,
             }| ValidatedStep {
                table,
                add: step(entry, options, "/add", &format!("{add};")),
                validate: step(entry, options, "/validate", &format!("{validate};")),
            },
        ),
    }
}

/// Returns the SQL for creating an entry manually, on one line.
pub fn manual_sql(entry: &Entry, options: &PlanOptions) -> String {
    Step::of(entry, options).manual_sql()
}

/// Returns a block that lets a role create an extension, and that changes nothing if this fails. The definition has
/// `IF NOT EXISTS`, so it can follow in either case.
fn try_as_owner(definition: &str, owner: &str) -> String {
    let body = format!(
        include_str!("plan/try_as_owner.sql"),
        owner = literal(owner),
        definition = literal(definition)
    );
    format!("DO {}", literal(&body))
}

/// Builds the step for an entry: the settings that pg_restore would apply, the definition and the
/// owner.
fn step(entry: &Entry, options: &PlanOptions, part: &str, definition: &str) -> Step {
    let mut sql = String::new();
    if let Some(tablespace) = &entry.tablespace {
        let known = options.tablespaces.contains(tablespace);
        let tablespace = if known { tablespace.as_str() } else { "" };
        sql += &format!("SET LOCAL default_tablespace = {};\n", literal(tablespace));
    }
    let storage_only = entry.relation_kind != Some('p');
    if let (Some(method), true) = (&entry.access_method, storage_only) {
        sql += &format!(
            "SET LOCAL default_table_access_method = {};\n",
            quote(method)
        );
    }
    sql += definition.trim_end();
    if !sql.ends_with(';') {
        // A definition may be just a comment, which runs to the end of its line.
        sql += "\n;";
    }
    if let (Some(method), false) = (&entry.access_method, storage_only) {
        let schema = entry.schema.as_deref().unwrap_or("public");
        sql += &format!(
            "\nALTER TABLE {}.{} SET ACCESS METHOD {};",
            quote(schema),
            quote(&entry.name),
            quote(method)
        );
    }
    let mut ownership = None;
    let mut remedy = None;
    if options.owners
        && part.is_empty()
        && let Some(owner) = statement::owner(entry)
    {
        ownership = statement::write_owner(entry).map(|give| Ownership {
            make: text::as_sent(sql.clone()),
            give,
        });
        remedy = options
            .lends_schemas
            .then(|| text::as_sent(format!("{sql}\n{owner};")));
        sql += &format!("\n{};", options.wrap_owner_statement(entry, owner));
    }
    if entry.kind() == Kind::Extension
        && let Some(owner) = options.extension_owners.get(&entry.name)
    {
        remedy = Some(text::as_sent(sql.clone()));
        sql = format!("{};\n{sql}", try_as_owner(&sql, owner));
    }
    let may_hold_passwords = matches!(
        entry.label.as_str(),
        "USER MAPPING" | "SERVER" | "SUBSCRIPTION" | "FOREIGN DATA WRAPPER" | "FOREIGN TABLE"
    );
    Step {
        mark: format!("entry/{}{part}", entry.id),
        name: entry.display_name(),
        sql: text::as_sent(sql),
        lookup: options.lookups.lookup(entry, definition),
        holds_rows: false,
        reads_rows: runs_functions(entry) || entry.label == "CHECK CONSTRAINT",
        remedy: may_hold_passwords.then(|| SEE_BACKUP.to_owned()).or(remedy),
        ownership,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::layout::Oid;

    fn entry(id: EntryId, label: &str, section: Section, needs: &[EntryId]) -> Entry {
        Entry {
            id,
            catalog: Oid(0),
            oid: Oid(0),
            name: format!("n{id}"),
            label: label.to_owned(),
            section,
            definition: format!("MAKE {id};\n"),
            drop: String::new(),
            schema: Some("s".to_owned()),
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: None,
            needs: needs.to_vec(),
        }
    }

    fn archive(entries: Vec<Entry>) -> Archive {
        Archive {
            database: "d".to_owned(),
            server_version: "15".to_owned(),
            dump_version: "15".to_owned(),
            entries,
        }
    }

    #[test]
    fn statements_that_may_hold_a_password_are_not_shown() {
        let manual_sql = |sql: &str| {
            let sql = sql.to_owned();
            let step = Step {
                sql,
                ..Step::default()
            };
            step.manual_sql()
        };
        assert_eq!(
            manual_sql("CREATE VIEW v AS\n SELECT 1;"),
            "CREATE VIEW v AS SELECT 1;"
        );
        let remote = "CREATE VIEW v AS SELECT dblink('host=a Password=b');";
        assert_eq!(manual_sql(remote), SEE_BACKUP);
    }

    #[test]
    fn every_entry_goes_to_its_phase() {
        let before = Section::Before;
        let after = Section::After;
        let none = Section::None;
        let mut database_rights = entry(3, "ACL", none, &[1]);
        database_rights.name = "DATABASE \"d\"".to_owned();
        let mut ours = entry(13, "PUBLICATION", after, &[]);
        ours.name = "holdfast_x".to_owned();
        let plan = Plan::of(
            &archive(vec![
                entry(1, "DATABASE", before, &[]),
                database_rights,
                entry(2, "ENCODING", before, &[]),
                entry(4, "TABLE", before, &[]),
                entry(5, "COMMENT", none, &[4]),
                entry(6, "CONSTRAINT", after, &[4]),
                entry(7, "MATERIALIZED VIEW", after, &[6]),
                entry(8, "INDEX", after, &[7]),
                entry(14, "COMMENT", none, &[9]),
                entry(9, "EVENT TRIGGER", after, &[]),
                entry(10, "TRIGGER", after, &[4]),
                entry(11, "DEFAULT ACL", after, &[]),
                ours,
            ]),
            &PlanOptions::default(),
        );
        let marks = |steps: &[Step]| {
            steps
                .iter()
                .map(|step| step.mark.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(marks(&plan.before), ["entry/4"]);
        assert_eq!(marks(&plan.rights), ["entry/5", "entry/11"]);
        assert_eq!(marks(&plan.event_triggers), ["entry/9", "entry/14"]);
        let indexes: Vec<Step> = plan.indexes.into_iter().map(|index| index.step).collect();
        assert_eq!(marks(&indexes), ["entry/6"]);
        let after: Vec<Step> = plan.after.into_iter().map(|after| after.step).collect();
        assert_eq!(marks(&after), ["entry/7", "entry/8", "entry/10"]);
    }

    #[test]
    fn tablespaces_that_the_target_lacks_are_the_default_there() {
        let mut table = entry(1, "TABLE", Section::Before, &[]);
        table.tablespace = Some("fast".to_owned());
        table.owner = Some("al\"ice".to_owned());
        table.drop = "DROP TABLE;".to_owned();
        let of = |known: &[&str]| {
            let options = PlanOptions {
                tablespaces: known.iter().map(|name| (*name).to_owned()).collect(),
                ..PlanOptions::default()
            };
            let plan = Plan::of(&archive(vec![table.clone()]), &options);
            plan.before.first().expect("one").sql.clone()
        };
        assert!(of(&["fast"]).starts_with("SET LOCAL default_tablespace = 'fast';"));
        assert!(of(&[]).starts_with("SET LOCAL default_tablespace = '';"));
        assert!(of(&[]).ends_with("ALTER TABLE \"s\".\"n1\" OWNER TO \"al\"\"ice\";"));
    }

    #[test]
    fn what_is_left_out_takes_its_comments_along() {
        let options = PlanOptions {
            publications: false,
            rights: false,
            ..PlanOptions::default()
        };
        let entries = vec![
            entry(1, "PUBLICATION", Section::After, &[]),
            entry(2, "COMMENT", Section::None, &[1]),
            entry(3, "ACL", Section::None, &[4]),
        ];
        assert_eq!(Plan::of(&archive(entries), &options), Plan::default());
    }
}
