//! Brings back the customer's rows in the provider's own tables, such as Supabase's `auth.users`.
//!
//! The provider has made those tables in the target database, perhaps in another version, and the
//! restoring role cannot alter them. So the rows are loaded and verified in stand-ins beside the marks, and
//! one transaction then inserts them all.

use holdfast_postgres_server::identifier::{identifier_list, literal, qualified, quote};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::provider::Names;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, TextRow, ask_within, query_rows, run};
use holdfast_types::{Fault, count_of};
use std::collections::BTreeSet;

use super::database::DatabaseRestore;
use super::fallbacks::{reason, try_in_savepoint};
use super::progress::RestoreProgress;
use crate::load::absent_tables::absent;
use crate::select::SelectedDatabase;
use crate::without_values;

const CONTEXT: &str = "cannot fill the provider's tables";

/// The mark that the rows are inserted.
const INSERTED: &str = "entry/rows of the provider's tables";

/// The schemas of the target database whose tables are the provider's.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProviderTables {
    pub(crate) provided_schemas: BTreeSet<String>,
    /// The schemas that come with an extension, and that the provider closes.
    pub(crate) closed_schemas: Names,
}

impl ProviderTables {
    pub(crate) fn is_empty(&self) -> bool {
        self.provided_schemas.is_empty()
    }

    pub(crate) fn has_schema(&self, schema: &str) -> bool {
        self.provided_schemas.contains(schema)
            || !self.is_empty() && self.closed_schemas.has(schema)
    }
}

impl DatabaseRestore {
    /// Returns the name of a table's stand-in, if the table is the provider's.
    pub(crate) fn name_stand_in(&self, layout: &Layout) -> Option<String> {
        let is_providers = self.provider_tables.has_schema(&layout.schema);
        is_providers.then(|| format!("rows_{}", layout.oid))
    }

    fn list_stand_ins<'a>(&self, database: &'a SelectedDatabase) -> Vec<(&'a Layout, String)> {
        let mut stand_ins = Vec::new();
        for relation in &database.state.relations {
            if let Some(name) = self.name_stand_in(&relation.layout) {
                stand_ins.push((&relation.layout, qualified(self.marks().schema(), &name)));
            }
        }
        stand_ins
    }

    /// Creates the stand-ins. Returns the tables that get none, because the database lacks a column's type.
    pub(crate) async fn create_stand_ins<'a>(
        &self,
        database: &'a SelectedDatabase,
    ) -> Result<Vec<(&'a Layout, Fault)>, Fault> {
        let stand_ins = self.list_stand_ins(database);
        let mut refused = Vec::new();
        if stand_ins.is_empty() {
            return Ok(refused);
        }
        let session = self.work_db.open().await?;
        for (layout, stand_in) in stand_ins {
            let columns = layout.columns.iter();
            let columns: Vec<String> = columns
                .map(|column| format!("{} {}", quote(&column.name), column.type_name))
                .collect();
            let sql = format!(
                "CREATE TABLE IF NOT EXISTS {stand_in} ({})",
                columns.join(", ")
            );
            match run(&session, "its columns cannot be created", &sql).await {
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => refused.push((layout, fault)),
                Ok(()) => {}
            }
        }
        Ok(refused)
    }

    /// Inserts the rows of the stand-ins, and reports those that did not arrive. It must precede the
    /// customer's triggers on those tables, and the foreign keys to them.
    pub(crate) async fn fill_provider_tables(
        &self,
        database: &SelectedDatabase,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let mut stand_ins = self.list_stand_ins(database);
        if stand_ins.is_empty() {
            return Ok(());
        }
        let session = self.work_db.open().await?;
        let absent = absent(self.marks(), &session).await?;
        stand_ins.retain(|(layout, _)| !absent.contains(&layout.oid));
        if !self.marks().begin(&session, INSERTED).await? {
            return Ok(());
        }
        // The provider's triggers have fired at the source, and what they wrote is restored too.
        try_in_savepoint(
            &session,
            CONTEXT,
            "SET LOCAL session_replication_role = replica",
        )
        .await?;
        let mut waiting = Vec::new();
        for (layout, stand_in) in stand_ins {
            waiting.extend(Transfer::plan(&session, layout, stand_in).await?);
        }
        let mut losses = Vec::new();
        // Without that setting, a table's rows must wait for those that they refer to.
        loop {
            let count = waiting.len();
            let mut refused = Vec::new();
            for transfer in waiting {
                match transfer.insert(&session).await? {
                    Some(why) => refused.push((transfer, why)),
                    None => losses.extend(
                        transfer
                            .find_loss(&session)
                            .await?
                            .map(|loss| (transfer.layout, loss)),
                    ),
                }
            }
            if refused.is_empty() || refused.len() == count {
                losses.extend(
                    refused
                        .into_iter()
                        .map(|(transfer, why)| (transfer.layout, why)),
                );
                break;
            }
            waiting = refused.into_iter().map(|(transfer, _)| transfer).collect();
        }
        let mut records = String::new();
        for (layout, loss) in losses {
            let what = format!(
                "rows of the provider's table {} are missing: {loss}",
                layout.display_name().escape_debug()
            );
            let remedy = "add them in the provider's own way; `holdfast query` shows them";
            records +=
                &self
                    .work_db
                    .record_loss(&layout.display_name(), &what, remedy, progress)?;
        }
        run(&session, CONTEXT, &format!("{records} COMMIT")).await
    }
}

/// The rows of one stand-in, on their way into the provider's table.
struct Transfer<'a> {
    layout: &'a Layout,
    stand_in: String,
    table: String,
    /// The columns that both tables have, as a list for SQL.
    shared_columns: String,
    /// The backup's columns that the provider's table lacks.
    lost_columns: Vec<&'a str>,
}

impl<'a> Transfer<'a> {
    /// Returns `None` if there are no rows.
    async fn plan(
        session: &Session,
        layout: &'a Layout,
        stand_in: String,
    ) -> Result<Option<Self>, Fault> {
        if query_rows(session, CONTEXT, &format!("SELECT FROM {stand_in} LIMIT 1"))
            .await?
            .is_empty()
        {
            return Ok(None);
        }
        let sql = format!(
            "SELECT a.attname FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
             JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
             WHERE n.nspname = {} AND c.relname = {} AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''",
            literal(&layout.schema),
            literal(&layout.name)
        );
        let present: BTreeSet<String> = query_rows(session, CONTEXT, &sql)
            .await?
            .iter()
            .map(|row| row.text(0))
            .collect();
        let names = layout.columns.iter().map(|column| column.name.as_str());
        let (shared, lost_columns): (Vec<&str>, Vec<&str>) =
            names.partition(|name| present.contains(*name));
        Ok(Some(Self {
            layout,
            stand_in,
            table: qualified(&layout.schema, &layout.name),
            shared_columns: identifier_list(shared),
            lost_columns,
        }))
    }

    /// Inserts the rows. Returns the reason if the server refuses them. An earlier restore that was
    /// cancelled may have left some.
    async fn insert(&self, session: &Session) -> Result<Option<String>, Fault> {
        if self.shared_columns.is_empty() {
            return Ok(Some("the database has no such table".to_owned()));
        }
        let sql = format!(
            "INSERT INTO {} ({columns}) OVERRIDING SYSTEM VALUE SELECT {columns} FROM {} ON CONFLICT DO NOTHING",
            self.table,
            self.stand_in,
            columns = self.shared_columns
        );
        Ok(try_long(session, &sql).await?.err())
    }

    /// Describes the rows and values that the provider's table lacks after the insertion.
    async fn find_loss(&self, session: &Session) -> Result<Option<String>, Fault> {
        let sql = format!(
            "SELECT pg_catalog.count(*) FROM (SELECT ROW({columns})::pg_catalog.text FROM {}
             EXCEPT ALL SELECT ROW({columns})::pg_catalog.text FROM {}) AS lacking",
            self.stand_in,
            self.table,
            columns = self.shared_columns
        );
        let lacking: u64 = match try_long(session, &sql).await? {
            Ok(rows) => rows.first().map_or(Ok(0), |row| row.number(0))?,
            Err(why) => return Ok(Some(format!("they cannot be read back: {why}"))),
        };
        if lacking > 0 {
            return Ok(Some(format!(
                "the table had other rows with the keys of {}",
                count_of(lacking, "row")
            )));
        }
        for column in &self.lost_columns {
            let sql = format!(
                "SELECT FROM {} WHERE {} IS NOT NULL LIMIT 1",
                self.stand_in,
                quote(column)
            );
            if !ask_within(LONG_DEADLINE, session, CONTEXT, &sql)
                .await?
                .is_empty()
            {
                return Ok(Some(format!(
                    "the table has no column {} for their values",
                    column.escape_debug()
                )));
            }
        }
        Ok(None)
    }
}

/// Runs a statement that may take long. The inner error is the server's refusal, which the transaction
/// survives.
async fn try_long(session: &Session, sql: &str) -> Result<Result<Vec<TextRow>, String>, Fault> {
    run(session, CONTEXT, "SAVEPOINT transfer").await?;
    match ask_within(LONG_DEADLINE, session, CONTEXT, sql).await {
        Ok(rows) => Ok(Ok(rows)),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(fault) => {
            run(session, CONTEXT, "ROLLBACK TO SAVEPOINT transfer").await?;
            Ok(Err(reason(CONTEXT, &without_values(fault))))
        }
    }
}
