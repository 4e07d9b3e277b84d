//! Fills a scratch database.

use holdfast_postgres_restore::load::absent_tables::is_present;
use holdfast_postgres_restore::{
    ComputedTable, LoadTarget, RestoreProgress, TableReads, compute_unindexed_columns, exists,
    is_check_violation, is_rejection, load_large_objects, load_noted, prefer_fast_compression,
};
use holdfast_postgres_schema::Plan;
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_source::ShortfallKind;
use holdfast_types::{ExportPart, Fault};

use super::needs::Needs;
use super::{CONTEXT, ScratchDatabase, name_of};
use crate::contents::ExportedTable;
use crate::frames;

impl ScratchDatabase<'_> {
    /// Loads the tables of the extensions that exist so far.
    pub(super) async fn load_extension_tables(&mut self) -> Result<(), Fault> {
        self.load_matching(ExportedTable::is_of_extension).await
    }

    pub(super) async fn load_all_tables(&mut self) -> Result<(), Fault> {
        self.load_matching(|_| true).await
    }

    /// Reports the rows of the tables that the server has refused to create. Those of extensions serve only them.
    pub(super) async fn report_absent_tables(&self) -> Result<(), Fault> {
        let session = self.database.session().await?;
        for table in &self.contents.tables {
            let is_empty = self.empty.contains(&name_of(table)) && !table.is_of_extension();
            if is_empty && !is_present(&session, &table.layout).await? {
                let name = table.layout.display_name();
                let what = format!(
                    "the rows of {} are missing, because the scratch database lacks the table",
                    name.escape_debug()
                );
                self.reporter
                    .report_wrong_rows(&ShortfallKind::Table(name), what)?;
            }
        }
        Ok(())
    }

    /// Loads and builds what one statement needs.
    pub(super) async fn load_needs(
        &mut self,
        session: &Session,
        needs: Needs,
    ) -> Result<(), Fault> {
        self.load_matching(|table| needs.tables.contains(&name_of(table)))
            .await?;
        for (schema, name) in &needs.tables {
            analyze(session, schema, name).await?;
        }
        self.create_late_entries(needs.keys).await?;
        if needs.views.is_empty() {
            return Ok(());
        }
        let plan = Plan::of(&self.archive, &self.options);
        self.database
            .work_db
            .fill(&plan, &needs.views, &self.reporter)
            .await?;
        self.note_refreshed(&needs.views);
        for view in &needs.views {
            analyze(session, &view.schema, &view.name).await?;
        }
        Ok(())
    }

    /// Empties the tables that have only the rows that the last statement needed.
    pub(super) async fn empty_partial_tables(&mut self) -> Result<(), Fault> {
        if self.key_needs.is_empty() {
            return Ok(());
        }
        let session = self.database.session().await?;
        for (schema, name) in std::mem::take(&mut self.key_needs).into_keys() {
            let truncate = format!("TRUNCATE ONLY {}", qualified(&schema, &name));
            run(&session, CONTEXT, &truncate).await?;
            self.empty.insert((schema, name));
        }
        self.round += 1;
        Ok(())
    }

    async fn load_matching(
        &mut self,
        is_wanted: impl Fn(&ExportedTable) -> bool,
    ) -> Result<(), Fault> {
        let tables = self
            .contents
            .tables
            .iter()
            .filter(|table| self.empty.contains(&name_of(table)) && is_wanted(table));
        let mut tables: Vec<_> = tables.collect();
        if tables.is_empty() {
            return Ok(());
        }
        let session = self.database.session().await?;
        prefer_fast_compression(&session).await?;
        let reads = TableReads::find(&session).await?;
        tables.sort_by_cached_key(|table| {
            (
                !table.layout.generated.is_empty(),
                reads.rank(&table.layout),
            )
        });
        if tables
            .iter()
            .any(|table| reads.rank(&table.layout).is_dynamic)
        {
            Box::pin(self.load_large_objects()).await?;
        }
        let mut computed = Vec::new();
        for table in tables {
            // If the server refused to create a table, that was reported already.
            if exists(
                &session,
                "to_regclass",
                &qualified(&table.layout.schema, &table.layout.name),
            )
            .await?
            {
                Box::pin(self.load_table(&session, table)).await?;
                self.empty.remove(&name_of(table));
                if reads.has_cycle && reads.rank(&table.layout).has_reading_column {
                    computed.push(ComputedTable {
                        layout: &table.layout,
                        path: table.search_path.clone().unwrap_or_default(),
                    });
                }
            }
        }
        if computed.is_empty() {
            return Ok(());
        }
        run(&session, CONTEXT, "BEGIN").await?;
        for problem in Box::pin(compute_unindexed_columns(&session, computed)).await? {
            self.reporter
                .report_wrong_rows(&ShortfallKind::Rows, problem)?;
        }
        run(&session, CONTEXT, "COMMIT").await
    }

    async fn load_table(&self, session: &Session, table: &ExportedTable) -> Result<(), Fault> {
        let layout = &table.layout;
        let marks = self.database.marks();
        let name = layout.display_name();
        let part = format!("{}/{}", layout.oid, self.round);
        self.reporter.progress.show(&format!("rows of {name}"));
        let mut target = LoadTarget {
            search_path: table.search_path.clone(),
            ..LoadTarget::of(layout, &self.contents.facts)
        };
        let rows = || {
            let keys = self
                .key_needs
                .get(&name_of(table))
                .cloned()
                .unwrap_or_default();
            frames::read_rows(
                self.export
                    .read_by_keys(ExportPart::Rows(layout.oid.0), keys),
            )
        };
        while let Err(fault) = load_noted(session, marks, &target, &part, rows(), || None).await {
            let is_violation = is_check_violation(&fault);
            if is_violation {
                let has_deferred = self.database.defer_checks(&part, &fault).await?;
                if has_deferred {
                    continue;
                }
            }
            // A violation that remains after the checks are deferred concerns the bounds of a partition.
            if target.is_lenient || !(is_violation || is_rejection(&fault)) {
                return Err(fault);
            }
            target.is_lenient = true;
        }
        if !target.is_lenient {
            return Ok(());
        }
        let differences = marks
            .row_differences(session)
            .await?
            .remove(&part)
            .unwrap_or_default();
        if !differences.partitions.is_empty() {
            self.reporter.warning(&format!(
                "rows of {} moved to other partitions, because this server hashes or sorts their keys differently",
                name.escape_debug()
            ));
        }
        let Some(reason) = differences.reason else {
            return Ok(());
        };
        let what = format!(
            "table {} lacks {} of its rows, which the server rejects: {reason}",
            name.escape_debug(),
            differences.missing
        );
        self.reporter
            .report_wrong_rows(&ShortfallKind::Table(name), what)
    }

    pub(super) async fn load_large_objects(&self) -> Result<(), Fault> {
        let objects = &self.contents.large_objects;
        if objects.is_empty() {
            return Ok(());
        }
        self.reporter.progress.show("large objects");
        let session = self.database.session().await?;
        let chunks = frames::read_chunks(self.export.read(ExportPart::LargeObjects));
        load_large_objects(
            &session,
            self.database.marks(),
            "all",
            objects,
            chunks,
            false,
            false,
        )
        .await
    }

    pub(super) async fn set_sequences(&self) -> Result<(), Fault> {
        let session = self.database.session().await?;
        for sequence in &self.contents.sequences {
            match run(&session, CONTEXT, &sequence.statements).await {
                Err(fault) if !fault.is_retryable() => {
                    let name = sequence.name.escape_debug();
                    let what = format!("sequence {name} lacks its value: {}", fault.message);
                    self.reporter
                        .report_wrong_rows(&ShortfallKind::Sequences, what)?;
                }
                other => other?,
            }
        }
        Ok(())
    }
}

/// Gathers a relation's statistics, if its types allow that. No answer depends on them.
async fn analyze(session: &Session, schema: &str, name: &str) -> Result<(), Fault> {
    match run(
        session,
        CONTEXT,
        &format!("ANALYZE {}", qualified(schema, name)),
    )
    .await
    {
        Err(fault) if !fault.is_retryable() => Ok(()),
        other => other,
    }
}
