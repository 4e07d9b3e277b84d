//! The rows that a standby's server rejects, or puts into other partitions. A standby treats them as a restore
//! does, and has the same marks for them.

use futures::stream::BoxStream;
use holdfast_postgres_layer::catalog::Partitions;
use holdfast_postgres_restore::load::rejected_rows::{DIFFERENCES, copy_leniently};
use holdfast_postgres_restore::load::table_of;
use holdfast_postgres_restore::{Marks, copy};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::{DatabaseState, RowBlock};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::table_writer::TableWriter;

#[derive(Default)]
pub(crate) struct RejectedRows {
    /// The tables that lack rows, each with a sentence that says so.
    pub(crate) lacking: BTreeMap<Oid, String>,
    /// The partitions that may have each other's rows. They can only be loaded together.
    pub(crate) mixed: BTreeSet<Oid>,
}

impl RejectedRows {
    pub(crate) async fn read(session: &Session, state: &DatabaseState) -> Result<Self, Fault> {
        let mut rejected = Self::default();
        for (part, differences) in Marks::of_standby().row_differences(session).await? {
            let Some(table) = table_of(&part).and_then(|oid| state.relation(oid)) else {
                continue;
            };
            if !differences.partitions.is_empty() {
                rejected
                    .mixed
                    .extend(list_siblings(state, table.layout.oid)?);
            }
            if let Some(reason) = differences.reason {
                rejected.lacking.insert(
                    table.layout.oid,
                    format!(
                        "the server rejects rows of table {}: {reason}",
                        table.layout.display_name().escape_debug()
                    ),
                );
            }
        }
        Ok(rejected)
    }

    pub(crate) fn concern(&self, table: Oid) -> bool {
        self.lacking.contains_key(&table) || self.mixed.contains(&table)
    }

    /// Returns the tables that lack rows for another reason than they did, and those that they are mixed with.
    pub(crate) fn list_new(&self, earlier: &BTreeMap<Oid, String>) -> BTreeSet<Oid> {
        let new = self
            .lacking
            .iter()
            .filter(|(table, reason)| earlier.get(table) != Some(reason));
        self.add_mixed(new.map(|(table, _)| *table).collect())
    }

    /// Adds all mixed partitions to `tables`, if `tables` contains a mixed partition.
    pub(crate) fn add_mixed(&self, mut tables: BTreeSet<Oid>) -> BTreeSet<Oid> {
        if !tables.is_disjoint(&self.mixed) {
            tables.extend(&self.mixed);
        }
        tables
    }
}

/// Returns the schemas and names that the mixed partitions had when they were loaded.
pub(crate) async fn read_mixed_names(
    session: &Session,
) -> Result<BTreeSet<(String, String)>, Fault> {
    let differences = Marks::of_standby().row_differences(session).await?;
    Ok(differences
        .into_values()
        .flat_map(|difference| difference.partitions)
        .collect())
}

/// Returns all partitions with the same root.
fn list_siblings(state: &DatabaseState, partition: Oid) -> Result<Vec<Oid>, Fault> {
    let catalog = &state.newest()?.catalog;
    let partitions = Partitions::new(catalog);
    let parents: BTreeSet<_> = catalog
        .partitions
        .iter()
        .map(|(_, parent)| *parent)
        .collect();
    let trees = parents
        .into_iter()
        .map(|parent| partitions.of(parent))
        .filter(|tree| tree.iter().any(|table| table.layout.oid == partition));
    Ok(trees
        .flatten()
        .map(|table| table.layout.oid)
        .filter(|oid| state.relation(*oid).is_some())
        .collect())
}

impl TableWriter<'_> {
    /// Inserts all rows that the table lacks, as far as the server accepts them.
    pub(crate) async fn insert_accepted<'a>(
        &self,
        read: impl Fn() -> BoxStream<'a, Result<RowBlock, Fault>>,
    ) -> Result<(), Fault> {
        let marks = Marks::of_standby();
        let part = format!("{}/", self.layout.oid);
        self.run(&format!(
            "DELETE FROM {} WHERE mark LIKE '{DIFFERENCES}{part}%'",
            marks.table()
        ))
        .await?;
        if self
            .attempt(Box::pin(copy(
                self.session,
                &self.target,
                read(),
                &self.context,
            )))
            .await?
            .is_none()
        {
            self.run(&marks.keep_checks_statement()).await?;
            Box::pin(copy_leniently(
                self.session,
                &marks,
                &part,
                &self.target,
                read(),
                &self.context,
            ))
            .await?;
        }
        Ok(())
    }
}
