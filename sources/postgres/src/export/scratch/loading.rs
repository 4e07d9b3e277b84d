//! Fills a scratch database.

use holdfast_types::{ExportPart, Fault};

use super::{CONTEXT, Name, ScratchDatabase};
use crate::export::contents::Table;
use crate::export::frames;
use crate::restore::{
    LoadTarget, RestoreProgress, exists, is_check_violation, is_rejection, load_large_objects,
    load_noted, prefer_fast_compression,
};
use crate::server::identifier::qualified;
use crate::server::session::Session;
use crate::server::text_row::run;

fn name_of(table: &Table) -> Name {
    (table.layout.schema.clone(), table.layout.name.clone())
}

impl ScratchDatabase<'_> {
    /// Loads the tables of the extensions that exist so far.
    pub(super) async fn load_extension_tables(&mut self) -> Result<(), Fault> {
        self.load_matching(Table::is_of_extension).await
    }

    pub(super) async fn load_all_tables(&mut self) -> Result<(), Fault> {
        self.load_tables(|_| true).await
    }

    /// Loads the tables that are wanted and still empty, and those that their generated columns may read.
    pub(super) async fn load_tables(
        &mut self,
        is_wanted: impl Fn(&Name) -> bool,
    ) -> Result<(), Fault> {
        let reading = self.reading.clone();
        let needs_all = reading.iter().any(&is_wanted);
        self.load_matching(|table| {
            !reading.contains(&name_of(table)) && (needs_all || is_wanted(&name_of(table)))
        })
        .await?;
        self.load_matching(|table| is_wanted(&name_of(table))).await
    }

    async fn load_matching(&mut self, is_wanted: impl Fn(&Table) -> bool) -> Result<(), Fault> {
        let tables = self
            .contents
            .tables
            .iter()
            .filter(|table| self.empty.contains(&name_of(table)) && is_wanted(table));
        let tables = Vec::from_iter(tables);
        if tables.is_empty() {
            return Ok(());
        }
        let session = self.database.session().await?;
        prefer_fast_compression(&session).await?;
        for table in tables {
            // A table that the server has refused was reported then.
            if exists(
                &session,
                "to_regclass",
                &qualified(&table.layout.schema, &table.layout.name),
            )
            .await?
            {
                Box::pin(self.load_table(&session, table)).await?;
                self.empty.remove(&name_of(table));
            }
        }
        Ok(())
    }

    async fn load_table(&self, session: &Session, table: &Table) -> Result<(), Fault> {
        let (layout, marks) = (&table.layout, self.database.marks());
        let (name, part) = (layout.display_name(), layout.oid.to_string());
        self.reporter.progress.show(&format!("rows of {name}"));
        let mut target = LoadTarget {
            search_path: table.search_path.clone(),
            ..LoadTarget::of(layout, &self.contents.facts)
        };
        let rows = || frames::read_rows(self.export.read(ExportPart::Rows(layout.oid.0)));
        match load_noted(session, marks, &target, &part, rows(), || None).await {
            Err(fault) if is_check_violation(&fault) => {
                self.database.defer_checks(&part).await?;
            }
            Err(fault) if is_rejection(&fault) => {}
            other => return other.map(drop),
        }
        target.is_lenient = true;
        load_noted(session, marks, &target, &part, rows(), || None).await?;
        let differences = marks
            .row_differences(session)
            .await?
            .remove(&part)
            .unwrap_or_default();
        differences.reason.map_or(Ok(()), |reason| {
            let what = format!(
                "table {} lacks {} of its rows, which the server rejects: {reason}",
                name.escape_debug(),
                differences.missing
            );
            self.reporter.problem(&what, None)
        })
    }

    pub(super) async fn load_large_objects(&self) -> Result<(), Fault> {
        let objects = &self.contents.large_objects;
        if objects.is_empty() {
            return Ok(());
        }
        self.reporter.progress.show("large objects");
        let (session, chunks) = (
            self.database.session().await?,
            frames::read_chunks(self.export.read(ExportPart::LargeObjects)),
        );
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
                // Its table may be absent, or have no numbers in that column.
                Err(fault) if !fault.is_retryable() => {}
                other => other?,
            }
        }
        Ok(())
    }
}
