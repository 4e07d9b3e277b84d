//! The order in which a step writes tables. The function of a generated column or of an index may read
//! another table, although it claims to be immutable.

use holdfast_postgres_restore::{ReadRank, TableReads, set_path, try_in_savepoint};
use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Session, hide_row_values};
use holdfast_postgres_state::DatabaseState;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::change;

#[derive(Default)]
pub(crate) struct WriteOrder {
    readers: BTreeMap<Oid, ReadRank>,
}

impl WriteOrder {
    pub(crate) async fn read(session: &Session, state: &DatabaseState) -> Result<Self, Fault> {
        let reads = TableReads::find(session).await?;
        let ranks = state
            .relations
            .iter()
            .map(|relation| (relation.layout.oid, reads.rank(&relation.layout)));
        Ok(Self {
            readers: ranks.filter(|(_, rank)| rank.reads_tables()).collect(),
        })
    }

    pub(crate) fn reads_others(&self, table: Oid) -> bool {
        self.readers.contains_key(&table)
    }

    /// Whether a function may read any table or large object.
    pub(crate) fn reads_anything(&self) -> bool {
        self.readers.values().any(|rank| rank.is_dynamic)
    }

    /// Returns the tables with a generated column that reads, in order.
    pub(crate) fn list_computed(&self) -> Vec<Oid> {
        let computed = self
            .readers
            .iter()
            .filter(|(_, rank)| rank.has_reading_column);
        self.sort(computed.map(|(table, _)| table))
    }

    pub(crate) fn sort<'a>(&self, tables: impl IntoIterator<Item = &'a Oid>) -> Vec<Oid> {
        let mut tables: Vec<_> = tables.into_iter().copied().collect();
        tables.sort_by_key(|table| self.readers.get(table));
        tables
    }
}

/// Builds the indexes again whose functions may read a table, which may have changed since. A standby only has those
/// for which no dump shows that: those of exclusion constraints, and those that read it through an extension.
pub(crate) async fn rebuild_reading_indexes(
    session: &Session,
    restore: &LoggedRestore,
    facts: &DatabaseFacts,
) -> Result<(), Fault> {
    change(session, &set_path(&application_path(facts))).await?;
    let indexes = TableReads::find(session).await?.indexes;
    restore.steps.begin(
        "rebuilding indexes that may read a table",
        indexes.len() as u64,
        0,
    );
    for index in indexes {
        restore.steps.started(&index);
        let sql = format!("REINDEX INDEX {index}");
        let context = format!(
            "index {} reads a table, and may be stale",
            index.escape_debug()
        );
        if let Some(fault) = try_in_savepoint(
            session,
            &context,
            &format!("SET CONSTRAINTS ALL IMMEDIATE; {sql}"),
        )
        .await?
        {
            restore
                .notes
                .problem(hide_row_values(fault).message, Some(&sql))?;
        }
        restore.steps.ended(&index, 0);
    }
    restore.steps.clear();
    Ok(())
}
