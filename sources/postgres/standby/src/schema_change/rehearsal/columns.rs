//! Drops, renames, retypes and adds the columns of kept tables.

use bytes::BytesMut;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::error::Error;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use super::{Rehearsal, RehearsalError, read_catalog};
use crate::schema_change::dumped_schema::DumpedObject;
use crate::schema_change::guess::KeptObject;
use crate::schema_change::table_change::TableChange;

const COLUMNS: &str = include_str!("columns.sql");

struct ColumnDefinition {
    name: String,
    type_name: String,
    /// This clause and the next are empty if the column does not have them.
    collation: String,
    generation: String,
    not_null: bool,
    is_inherited: bool,
}

async fn read_columns(
    session: &Session,
    table: &DumpedObject,
) -> Result<Vec<ColumnDefinition>, Fault> {
    let sql = format!(
        "{COLUMNS} AND attrelid = to_regclass({}) ORDER BY attnum",
        literal(&table.quote())
    );
    let rows = read_catalog(session, &sql).await?;
    let columns = rows.iter().map(|row| ColumnDefinition {
        name: row.text("name"),
        type_name: row.text("type_name"),
        collation: row.text("collation"),
        generation: row.text("generation"),
        not_null: row.flag("not_null"),
        is_inherited: row.flag("is_inherited"),
    });
    Ok(columns.collect())
}

async fn count_ancestors(session: &Session, table: &DumpedObject) -> Result<usize, Fault> {
    let sql = format!(
        "WITH RECURSIVE up (id) AS (SELECT to_regclass({})::oid UNION SELECT inhparent FROM pg_inherits, up WHERE inhrelid = id) TABLE up",
        literal(&table.quote())
    );
    Ok(read_catalog(session, &sql).await?.len())
}

/// A value of any type, in its binary form.
#[derive(Debug)]
struct BinaryValue<'a>(&'a [u8]);

impl ToSql for BinaryValue<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl<'a> Rehearsal<'a> {
    fn list_tables(&self) -> Vec<(KeptObject<'a>, &'a TableChange)> {
        self.guess
            .list_kept()
            .filter_map(|kept| Some((kept, kept.table?)))
            .collect()
    }

    pub(super) fn queue_column_drops(&mut self) {
        for (table, change) in self.list_tables() {
            for column in &change.dropped {
                self.queue_removal(
                    (table.id, table.old),
                    format!("ALTER TABLE {} DROP {}", table.old.quote(), quote(column)),
                );
            }
        }
    }

    /// Goes through temporary names, so that columns can swap theirs.
    pub(super) async fn rename_columns(&mut self) -> Result<(), RehearsalError> {
        let mut back = Vec::new();
        for (table, change) in self.list_tables() {
            if change.renamed.is_empty() {
                continue;
            }
            let subject = (table.id, table.old);
            let rename = format!("ALTER TABLE {} RENAME", table.old.quote());
            for column in read_columns(self.twin, table.old).await? {
                if let Some(new) = change.renamed.get(&column.name)
                    && !column.is_inherited
                {
                    let aside = format!("holdfast_aside_{}", back.len());
                    self.queue(
                        subject,
                        format!("{rename} {} TO {aside}", quote(&column.name)),
                    );
                    back.push((subject, format!("{rename} {aside} TO {}", quote(new))));
                }
            }
        }
        for (subject, sql) in back {
            self.queue(subject, sql);
        }
        self.run_all().await
    }

    /// Parents come first, because their statements also change their children.
    pub(super) async fn alter_columns(&mut self) -> Result<(), Fault> {
        let mut tables = Vec::new();
        for (table, change) in self.list_tables() {
            if table.has_changed() || !change.dropped.is_empty() {
                tables.push((count_ancestors(self.twin, table.new).await?, table, change));
            }
        }
        tables.sort_by_key(|(depth, ..)| *depth);
        for (_, table, change) in tables {
            let present = read_columns(self.twin, table.new).await?;
            let mut actions = Vec::new();
            for column in read_columns(self.model, table.new).await? {
                let name = quote(&column.name);
                let ColumnDefinition {
                    type_name,
                    collation,
                    ..
                } = &column;
                match present.iter().find(|existing| existing.name == column.name) {
                    Some(existing)
                        if (&existing.type_name, &existing.collation) == (type_name, collation) => {
                    }
                    Some(_) => actions.push(format!("ALTER {name} TYPE {type_name} {collation}")),
                    None => actions.push(format!(
                        "ADD {name} {type_name} {collation} {}",
                        self.write_first_value(&column, change).await?
                    )),
                }
            }
            if !actions.is_empty() {
                self.queue(
                    (table.id, table.new),
                    format!("ALTER TABLE {} {}", table.new.quote(), actions.join(", ")),
                );
                self.run_waiting().await?;
            }
        }
        Ok(())
    }

    /// Returns the clause that gives the older rows their value, without writing them. If that value is not
    /// known, the step compares the table.
    async fn write_first_value(
        &self,
        column: &ColumnDefinition,
        change: &TableChange,
    ) -> Result<String, Fault> {
        const UNKNOWN: &str = "DEFAULT NULL";
        if !column.generation.is_empty() {
            return Ok(column.generation.clone());
        }
        let Some(value) = change.added.get(&column.name) else {
            return Ok(UNKNOWN.to_owned());
        };
        let sql = format!(
            "SELECT pg_catalog.format('DEFAULT %L', $1::{})",
            column.type_name
        );
        match self.model.query_one(&sql, &[&BinaryValue(value)]).await {
            // On its own, this constraint would read all rows.
            Ok(row) if column.not_null => Ok(row.get::<_, String>(0) + " NOT NULL"),
            Ok(row) => Ok(row.get(0)),
            Err(fault) if fault.is_retryable() => Err(fault),
            Err(_) => Ok(UNKNOWN.to_owned()),
        }
    }
}
