//! Renames tables and every reference to them.
//!
//! Names appear in expressions, in text references and in the definitions of other objects. Instead
//! of searching for them, we create the tables without rows in a scratch database. PostgreSQL
//! renames and moves them there, and pg_dump dumps the result. The database is dropped at the end,
//! or when the restore is discarded.

use super::marks::commit_asynchronously;
use super::owners::{grant, open_schemas};
use super::search_paths::make;
use super::staging::{StagedTable, TableRestore};
use crate::plan::TablePlan;
use holdfast_postgres_schema::expressions::Expression;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::{DumpOptions, DumpTool, Plan, PlanOptions, dump, expressions};
use holdfast_postgres_server::identifier::{cut, literal, qualified, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

const CONTEXT: &str = "cannot prepare the definitions of the tables";

/// Lists the types, functions and unowned sequences that a restored table may need: kind, schema,
/// and a reference for looking the object up elsewhere. Members of extensions are omitted, because
/// they come with their extension.
///
/// Functions come first, because their references name types that move later. The functions that
/// PostgreSQL creates for a range type do not move with the type, and neither does its multirange.
const DEPENDENCIES_QUERY: &str = include_str!("dependencies.sql");

/// Lists the columns and domains whose defaults use a sequence: schema and name of the table or
/// domain, column, and schema and name of the sequence.
const SEQUENCE_DEFAULTS_QUERY: &str = include_str!("sequence_defaults.sql");

/// Returns a query for the kind, schema and name of a table's indexes, owned sequences and
/// statistics objects.
fn followers(table: &str) -> String {
    let table = format!("{}::pg_catalog.regclass", literal(table));
    format!(include_str!("table_parts.sql"), table = table)
}

impl TableRestore {
    /// Returns an archive of the tables under their new names in the hidden schemas, and the
    /// dependencies of their expressions.
    pub(crate) async fn renamed(
        &self,
        plan: &TablePlan,
        tool: &DumpTool,
        options: &PlanOptions,
    ) -> Result<(Vec<u8>, Vec<Expression>), Fault> {
        let target = &self.work_db.target;
        let scratch = self.hidden.scratch();
        let maintenance = target.maintenance().await?;
        self.drop_scratch(&maintenance).await?;
        // Use the target database's locale, so that whatever would fail there also fails here.
        let outside = target.local_session(&self.work_db.database).await?;
        let facts = DatabaseFacts::capture(&outside).await?;
        let create = facts.create(&scratch, maintenance.info().major(), None);
        run(&maintenance, CONTEXT, &create).await?;
        let session = target.hidden_session(&scratch, None).await?;
        // Nothing here must last. After a crash, `maintenance` fails and the dump is not used.
        commit_asynchronously(&session).await?;
        let mut archive = plan.archive.clone();
        if let Some(owners) = open_schemas(&session, &mut archive, options) {
            run(&session, CONTEXT, &grant("public", &owners)).await?;
        }
        build(&session, &Plan::of(&archive, options)).await?;
        drop_defaults(&session, &plan.missing_sequences).await?;
        self.rename(&session, &outside).await?;
        let mut expressions = expressions::capture(&session).await?;
        options.lookups.lend_paths(&mut expressions);
        let is_direct = session.info().is_direct;
        drop(session);
        drop(outside);
        let options = DumpOptions {
            is_direct,
            schemas: self.stages.values().cloned().collect(),
            as_bytes: facts.locale.encoding == "SQL_ASCII",
            ..DumpOptions::default()
        };
        let dsn = target.dsn().with_database(&scratch);
        let dsn = tool.prepare_login(target.env(), &dsn).await?;
        let bytes = dump(tool, &dsn, &options).await?;
        self.drop_scratch(&maintenance).await?;
        Ok((bytes, expressions))
    }

    /// Drops the scratch database if it exists.
    pub(super) async fn drop_scratch(&self, maintenance: &Session) -> Result<(), Fault> {
        let scratch = quote(&self.hidden.scratch());
        let sql = format!("DROP DATABASE IF EXISTS {scratch} WITH (FORCE)");
        run(maintenance, CONTEXT, &sql).await
    }

    async fn rename(&self, session: &Session, outside: &Session) -> Result<(), Fault> {
        for stage in self.stages.values() {
            run(session, CONTEXT, &format!("CREATE SCHEMA {}", quote(stage))).await?;
        }
        // Stage the dependencies that the target lacks along with the tables.
        for row in query_rows(session, CONTEXT, DEPENDENCIES_QUERY).await? {
            let kind = row.text("kind");
            let schema = row.text("schema");
            let reference = row.text("reference");
            let finder = row.text("finder");
            if let Some(stage) = self.stages.get(&schema)
                && !exists(outside, &finder, &reference).await?
            {
                let sql = format!("ALTER {kind} {reference} SET SCHEMA {}", quote(stage));
                run(session, CONTEXT, &sql).await?;
            }
        }
        let mut taken = BTreeMap::new();
        for schema in self.stages.keys() {
            let mut names = names_in(outside, schema).await?;
            let own = self
                .tables
                .iter()
                .filter(|table| table.to_schema == *schema);
            names.extend(own.map(|table| table.to_name.clone()));
            taken.insert(schema.clone(), names);
        }
        // Temporary names avoid collisions when tables swap names or schemas.
        for (number, table) in self.tables.iter().enumerate() {
            let old = qualified(&table.schema, &table.name);
            if let Some(names) = taken.get_mut(&table.to_schema) {
                self.rename_owned_objects(session, table, &old, names)
                    .await?;
            }
            let between = between(number);
            let sql = format!("ALTER TABLE {old} RENAME TO {}", quote(&between));
            run(session, CONTEXT, &sql).await?;
        }
        for (number, table) in self.tables.iter().enumerate() {
            let stage = self.stage(&table.to_schema)?;
            let between = between(number);
            let moved = followers(&qualified(&table.schema, &between));
            let followers = query_rows(session, CONTEXT, &moved).await?;
            let mut sql = format!(
                "ALTER TABLE {} SET SCHEMA {};",
                qualified(&table.schema, &between),
                quote(stage)
            );
            for row in followers
                .iter()
                .filter(|row| row.text("kind") == "STATISTICS")
            {
                let name = qualified(&row.text("schema"), &row.text("name"));
                sql += &format!("ALTER STATISTICS {name} SET SCHEMA {};", quote(stage));
            }
            sql += &format!(
                "ALTER TABLE {} RENAME TO {};",
                qualified(stage, &between),
                quote(&table.to_name)
            );
            run(session, CONTEXT, &sql).await?;
        }
        Ok(())
    }

    fn stage(&self, schema: &str) -> Result<&str, Fault> {
        self.stages
            .get(schema)
            .map(String::as_str)
            .ok_or_else(|| Fault::internal("a schema has no staging schema"))
    }

    /// Gives a table's indexes, sequences and statistics objects names that are unused in the
    /// target schema.
    async fn rename_owned_objects(
        &self,
        session: &Session,
        table: &StagedTable,
        old: &str,
        taken: &mut BTreeSet<String>,
    ) -> Result<(), Fault> {
        for row in query_rows(session, CONTEXT, &followers(old)).await? {
            let kind = row.text("kind");
            let schema = row.text("schema");
            let name = row.text("name");
            let new = free_name(&name, &table.name, &table.to_name, taken);
            taken.insert(new.clone());
            if new != name {
                let sql = format!(
                    "ALTER {kind} {} RENAME TO {}",
                    qualified(&schema, &name),
                    quote(&new)
                );
                run(session, CONTEXT, &sql).await?;
            }
        }
        Ok(())
    }
}

/// Runs all steps without recording progress marks.
async fn build(session: &Session, plan: &Plan) -> Result<(), Fault> {
    let indexes = plan.indexes.iter().map(|index| match &index.split {
        Some(split) => &split.whole,
        None => &index.step,
    });
    let after = plan.after.iter().map(|ordered| &ordered.step);
    let steps = plan.before.iter().chain(indexes);
    for step in steps.chain(after).chain(&plan.rights) {
        if let Err(fault) = make(session, None, step, CONTEXT).await {
            // A sequence may belong to a table that is not restored, and an index may attach to the
            // index of such a parent.
            let may_fail = ["sequence owned by", "index attach"];
            if !may_fail.iter().any(|label| step.name.starts_with(label)) {
                return Err(fault.context(&step.name));
            }
        }
    }
    Ok(())
}

/// Drops the defaults that use any of `sequences`.
async fn drop_defaults(
    session: &Session,
    sequences: &BTreeSet<(String, String)>,
) -> Result<(), Fault> {
    if sequences.is_empty() {
        return Ok(());
    }
    for row in query_rows(session, CONTEXT, SEQUENCE_DEFAULTS_QUERY).await? {
        if !sequences.contains(&(row.text("sequence_schema"), row.text("sequence_name"))) {
            continue;
        }
        let object = qualified(&row.text("schema"), &row.text("name"));
        let alter = match row.maybe("attribute") {
            Some(column) => format!("ALTER TABLE {object} ALTER COLUMN {}", quote(column)),
            None => format!("ALTER DOMAIN {object}"),
        };
        run(session, CONTEXT, &format!("{alter} DROP DEFAULT")).await?;
    }
    Ok(())
}

fn between(number: usize) -> String {
    format!("holdfast between {number}")
}

/// Renames an object along with its table: `orders_pkey` becomes `orders_old_pkey`. Appends a
/// number if that name is taken.
fn free_name(name: &str, table: &str, to: &str, taken: &BTreeSet<String>) -> String {
    let preferred = match name.strip_prefix(table) {
        Some(rest) if table != to => cut(&format!("{to}{rest}")).into_owned(),
        _ => name.to_owned(),
    };
    let mut candidate = preferred.clone();
    let mut number = 1u32;
    while taken.contains(&candidate) {
        let suffix = format!("_{number}");
        let max_len = 63usize.saturating_sub(suffix.len());
        let kept = preferred.floor_char_boundary(max_len.min(preferred.len()));
        candidate = format!("{}{suffix}", preferred.get(..kept).unwrap_or_default());
        number += 1;
    }
    candidate
}

/// Returns whether `reference` resolves to an object.
pub async fn exists(session: &Session, finder: &str, reference: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT pg_catalog.{finder}({}) IS NOT NULL",
        literal(reference)
    );
    match query_rows(session, CONTEXT, &sql).await {
        Ok(rows) => Ok(rows.first().is_some_and(|row| row.flag(0))),
        // Before version 16, looking up a function fails if one of its argument types is missing.
        Err(fault) if fault.code == ErrorCode::NotFound => Ok(false),
        Err(fault) => Err(fault),
    }
}

/// Returns the names of the relations, types and statistics objects in a schema. We treat them as
/// one namespace.
pub(crate) async fn names_in(session: &Session, schema: &str) -> Result<BTreeSet<String>, Fault> {
    let schema = literal(schema);
    let sql = format!(
        "SELECT x.name FROM (SELECT relname AS name, relnamespace AS place FROM pg_catalog.pg_class \
         UNION ALL SELECT typname, typnamespace FROM pg_catalog.pg_type \
         UNION ALL SELECT stxname, stxnamespace FROM pg_catalog.pg_statistic_ext) AS x \
         JOIN pg_catalog.pg_namespace AS n ON n.oid = x.place WHERE n.nspname = {schema}"
    );
    let rows = query_rows(session, CONTEXT, &sql).await?;
    Ok(rows.into_iter().map(|row| row.text(0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_their_table_and_stay_apart() {
        let taken = BTreeSet::from(["new_pkey".to_owned(), "idx".to_owned()]);
        assert_eq!(free_name("old_pkey", "old", "new", &taken), "new_pkey_1");
        assert_eq!(free_name("old_key", "old", "new", &taken), "new_key");
        assert_eq!(free_name("idx", "old", "new", &taken), "idx_1");
        assert_eq!(free_name("old_pkey", "old", "old", &taken), "old_pkey");
        let long = "ä".repeat(31);
        let full = BTreeSet::from([long.clone()]);
        assert_eq!(
            free_name(&long, "t", "t", &full),
            format!("{}_1", "ä".repeat(30))
        );
    }
}
