//! The order in which a step writes tables. The function of a generated column or of an index may read
//! another table, although it claims to be immutable.

use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Session, hide_row_values};
use holdfast_postgres_state::DatabaseState;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::change;
use crate::load::postponed_rows::{
    find_indexes_that_name_tables, find_reading_tables, find_tables_with_reading_indexes,
};
use crate::{set_path, try_in_savepoint};

/// What may read other tables, in the order in which a restore computes it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    GeneratedColumn,
    Index,
}

#[derive(Default)]
pub(super) struct WriteOrder {
    readers: BTreeMap<Oid, Reader>,
}

impl WriteOrder {
    pub(super) async fn read(session: &Session, state: &DatabaseState) -> Result<Self, Fault> {
        let by_column = find_reading_tables(session).await?;
        let by_index = find_tables_with_reading_indexes(session).await?;
        let mut readers = BTreeMap::new();
        for layout in state.relations.iter().map(|it| &it.layout) {
            let name = (layout.schema.clone(), layout.name.clone());
            if by_index.contains(&name) {
                readers.insert(layout.oid, Reader::Index);
            } else if by_column.contains(&name) {
                readers.insert(layout.oid, Reader::GeneratedColumn);
            }
        }
        Ok(Self { readers })
    }

    pub(super) fn reads_others(&self, table: Oid) -> bool {
        self.readers.contains_key(&table)
    }

    pub(super) fn sort<'a>(&self, tables: impl IntoIterator<Item = &'a Oid>) -> Vec<Oid> {
        let mut tables = Vec::from_iter(tables.into_iter().copied());
        tables.sort_by_key(|it| self.readers.get(it));
        tables
    }
}

/// Builds the indexes again whose functions name a table, as a restore would. That table may have changed since
/// their entries were computed.
pub(super) async fn rebuild_reading_indexes(
    session: &Session,
    restore: &LoggedRestore,
    facts: &DatabaseFacts,
) -> Result<(), Fault> {
    change(session, &set_path(&application_path(facts))).await?;
    for index in find_indexes_that_name_tables(session).await? {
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
    }
    Ok(())
}
