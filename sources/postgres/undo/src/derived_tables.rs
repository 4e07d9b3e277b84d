//! Finds the tables that a later deploy may have filled from a table whose rows were missing or wrong.
//!
//! For example, one migration creates `addresses`, and the next copies them from `users`. Or one adds
//! `posts.comments_count`, and counts the comments.

use holdfast_postgres_log::summary::is_orm_record;
use holdfast_types::changes::{Alteration, SchemaChange, TransactionSummary};
use holdfast_types::{Fault, Shortfall, count_of};
use std::collections::BTreeMap;

use super::UndoTable;
use super::comparison::UndoComparison;
use super::later_conversions::CONVERSION_REMEDY;
use super::later_writes::WriteFilter;
use super::mass_updates::count_most;
use super::shortfalls::ShortfallKind;

/// What a migration has done to another table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Touch {
    Created,
    AddedColumn,
}

fn list_touches(migration: &TransactionSummary) -> impl Iterator<Item = (&String, Touch)> {
    let schema = migration.schema.iter();
    let created = schema.filter(|(_, change)| **change == SchemaChange::Created);
    let is_addition =
        |alteration: &Alteration| matches!(alteration, Alteration::AddedColumn { .. });
    let widened = migration
        .alterations
        .iter()
        .filter(move |(_, all)| all.iter().any(is_addition));
    created
        .map(|(name, _)| (name, Touch::Created))
        .chain(widened.map(|(name, _)| (name, Touch::AddedColumn)))
}

impl UndoComparison<'_> {
    /// Describes such tables. They have a foreign key to or from `table`, or else have none at all, and got about as
    /// many rows as `table` has.
    pub(crate) async fn describe_derived_tables(
        &self,
        table: &UndoTable,
    ) -> Result<Vec<Shortfall>, Fault> {
        let mut touched = BTreeMap::new();
        for migration in self.list_lasting(table) {
            for (name, touch) in list_touches(migration) {
                touched.entry(name).or_insert((touch, migration));
            }
        }
        touched.retain(|name, _| !is_orm_record(name) && **name != table.live.name.to_string());
        if touched.is_empty() {
            return Ok(Vec::new());
        }
        let rows = self.estimate_rows(table).await?;
        let links = self.read_links(table).await?;
        let mut shortfalls = Vec::new();
        for (name, (touch, first)) in touched {
            let expected = match links.get(name) {
                Some(true) => 1..=u64::MAX,
                None if touch == Touch::Created => count_most(rows)..=2 * rows,
                Some(false) | None => continue,
            };
            let written = self.count_deployed_rows(table, name, touch, first).await?;
            if expected.contains(&written) {
                let new = if touch == Touch::Created {
                    "the new table "
                } else {
                    ""
                };
                let source = &table.live.name;
                let what = format!(
                    "a later deploy wrote {} of {new}{name}, perhaps from the rows of {source}",
                    count_of(written, "row")
                );
                shortfalls.push(ShortfallKind::Unconverted.of(source, what, CONVERSION_REMEDY));
            }
        }
        Ok(shortfalls)
    }

    /// Says for each table with any foreign key whether one joins it with `table`.
    pub(crate) async fn read_links(
        &self,
        table: &UndoTable,
    ) -> Result<BTreeMap<String, bool>, Fault> {
        let sql = include_str!("derived_tables/links.sql");
        let links = self.session.query(sql, &[&table.live.ancestors]).await?;
        let links = links
            .iter()
            .map(|row| (row.get("name"), row.get("is_linked")));
        Ok(links.collect())
    }

    /// Counts the rows of table `name` that migrations may have written, from the `first` that touched it on.
    async fn count_deployed_rows(
        &self,
        table: &UndoTable,
        name: &str,
        touch: Touch,
        first: &TransactionSummary,
    ) -> Result<u64, Fault> {
        let record = self.find_last_record(table);
        let last = record
            .filter(|record| record.commit > first.commit)
            .unwrap_or(first);
        let filter = WriteFilter {
            table: name.to_owned(),
            count: match touch {
                Touch::Created => |counts| counts.inserted,
                Touch::AddedColumn => |counts| counts.updated,
            },
            min_rows: 1,
            since: first.time,
            until: last.time,
        };
        let writes = self.list_later_writes(&filter).await?.into_iter();
        let deployed =
            writes.filter(|write| (first.commit..=last.commit).contains(&Some(write.commit)));
        Ok(deployed.map(|write| write.rows).sum())
    }
}
