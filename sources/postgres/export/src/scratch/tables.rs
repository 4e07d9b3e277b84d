//! Reads whole tables of a scratch database, for CSV files.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::RestoreProgress;
use holdfast_postgres_schema::Kind;
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::query::TextStyle;
use super::{CONTEXT, QueryResult, ScratchDatabase, name_of};

/// Selects the tables that are not partitions, with their columns.
const TABLES: &str = include_str!("tables/tables.sql");

/// A table of a scratch database. A partitioned table has the rows of its partitions.
#[derive(Debug)]
pub struct ScratchTable {
    /// Its schema and name, for display.
    pub name: String,
    /// The statement that selects its rows.
    select: String,
}

impl ScratchDatabase<'_> {
    /// Lists the export's tables. With `is_for_copy`, they have the columns that `COPY` reads, which
    /// excludes the generated ones.
    ///
    /// # Errors
    /// Any error of the server.
    pub async fn list_tables(&self, is_for_copy: bool) -> Result<Vec<ScratchTable>, Fault> {
        self.report_absent_tables().await?;
        self.reporter.notes.check_shortfalls()?;
        let entries = self.archive.entries.iter();
        let own = entries.filter(|entry| entry.kind() == Kind::Table);
        let own: BTreeSet<_> = own
            .filter_map(|entry| Some((entry.schema.clone()?, entry.name.clone())))
            .collect();
        let mut tables = Vec::new();
        let mut left_out = Vec::new();
        for row in query_rows(&self.database.session().await?, CONTEXT, TABLES).await? {
            let place = (row.text("schema"), row.text("name"));
            if !own.contains(&place) {
                continue;
            }
            let name = format!("{}.{}", place.0, place.1);
            let mut columns = row.list("columns")?;
            if is_for_copy {
                let generated = row.list("generated_columns")?;
                columns.retain(|column| !generated.contains(column));
                left_out.extend(generated.iter().map(|column| format!("{name}.{column}")));
                // pg_dump may change the order of an inheritance child's columns.
                if let Some(table) = self
                    .contents
                    .tables
                    .iter()
                    .find(|table| name_of(table) == place)
                {
                    columns = table
                        .layout
                        .columns
                        .iter()
                        .map(|column| column.name.clone())
                        .collect();
                }
            }
            let columns = columns
                .iter()
                .map(|column| quote(column))
                .collect::<Vec<_>>()
                .join(", ");
            let only = if row.flag("is_partitioned") {
                ""
            } else {
                "ONLY "
            };
            let select = format!(
                "SELECT {columns} FROM {only}{}",
                qualified(&place.0, &place.1)
            );
            tables.push(ScratchTable { name, select });
        }
        if !left_out.is_empty() {
            self.reporter.warning(&format!(
                "generated columns are left out, because COPY does not read them: {}",
                list(&left_out)
            ));
        }
        Ok(tables)
    }

    /// Reads the rows of a table that meet `condition`, as text that a server can load.
    ///
    /// # Errors
    /// `InvalidArgument` if the server rejects the condition. Any other error of the server or the export.
    pub async fn read_table(
        &mut self,
        table: &ScratchTable,
        condition: Option<&str>,
        result: &mut dyn QueryResult,
    ) -> Result<(), Fault> {
        let select = match condition {
            Some(condition) => format!("{} WHERE ({condition}\n)", table.select),
            None => table.select.clone(),
        };
        self.answer(&select, TextStyle::Exact, result).await
    }
}
