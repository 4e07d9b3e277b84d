//! Attaches a dropped partition to its live table again, after it was restored under its own name.

use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Archive, LonePartition};
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, query_rows, run};
use holdfast_source::Notes;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use crate::destination::fallbacks::{is_final, reason};
use crate::without_values;

const CONTEXT: &str = "cannot attach the partition";

/// The longest that the application may wait for an attachment.
const MAX_BLOCKING: &str = "1500ms";

/// A restored partition, and the statement that attaches it.
#[derive(Debug)]
pub(super) struct Attachment {
    object: String,
    /// The partition and its parent, qualified and quoted.
    table: String,
    parent: String,
    statement: String,
}

impl Attachment {
    /// Lists the attachments of those `tables` whose parents are not among the `chosen`.
    pub(super) fn list(
        archive: &Archive,
        chosen: &BTreeSet<Oid>,
        tables: &BTreeSet<Oid>,
    ) -> Vec<Self> {
        let mut lone = archive.find_lone_partitions(chosen);
        lone.retain(|partition| tables.contains(&partition.table.oid));
        lone.into_iter().filter_map(Self::of).collect()
    }

    fn of(partition: LonePartition<'_>) -> Option<Self> {
        Some(Self {
            object: partition.table.display_name(),
            table: qualified(partition.table.schema.as_deref()?, &partition.table.name),
            parent: qualified(partition.parent.schema.as_deref()?, &partition.parent.name),
            statement: partition.attachment.definition.trim().to_owned(),
        })
    }

    /// Attaches the partition, unless that is done or its parent is gone.
    ///
    /// The server scans the partition. That blocks nobody, unless the parent has a default partition or
    /// a foreign key. In that case the attempt ends before the application has waited long.
    pub(super) async fn attach(&self, session: &Session, notes: &Notes) -> Result<(), Fault> {
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhrelid = pg_catalog.to_regclass({})),
                p.partdefid <> 0 OR EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE contype = 'f' AND p.partrelid IN (conrelid, confrelid))
             FROM pg_catalog.pg_partitioned_table p WHERE p.partrelid = pg_catalog.to_regclass({})",
            literal(&self.table),
            literal(&self.parent)
        );
        let object = &self.object;
        let Some(parent) = query_rows(session, CONTEXT, &sql).await?.pop() else {
            notes.add(format!(
                "{object} is a table of its own, because its partitioned table does not exist"
            ));
            return Ok(());
        };
        let is_attached = parent.flag(0);
        let may_block = parent.flag(1);
        if is_attached {
            return Ok(());
        }
        let limit = if may_block { MAX_BLOCKING } else { "0" };
        run(
            session,
            CONTEXT,
            &format!("SET statement_timeout = '{limit}'"),
        )
        .await?;
        let attached = ask_within(
            LONG_DEADLINE,
            session,
            CONTEXT,
            &text::as_sent(self.statement.clone()),
        )
        .await;
        run(session, CONTEXT, "SET statement_timeout = 0").await?;
        let Err(fault) = attached else {
            notes.add(format!(
                "{object} is attached to its partitioned table again"
            ));
            return Ok(());
        };
        let why = if is_final(session, &fault).await {
            reason(CONTEXT, &without_values(fault))
        } else {
            "the application would have to wait, so choose a quiet moment".to_owned()
        };
        notes.problem(
            format!("{object} has its rows, but is not attached to its partitioned table: {why}"),
            Some(&format!(
                "give it the present columns of {}, and move rows of its range out of other partitions; then: {}",
                self.parent, self.statement
            )),
        )
    }
}
