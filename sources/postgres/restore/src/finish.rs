//! The end of a restore. It builds the objects that follow the rows, verifies the loaded data, and
//! publishes.

mod attachments;
pub(crate) mod comparison;
pub(crate) mod database;
pub(crate) mod duplicates;
pub(crate) mod indexes;
mod lost_rows;
pub(crate) mod matviews;
pub(crate) mod publish;
mod related_objects;
mod statistics;

use futures::FutureExt;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, RestorePurpose, RowSum};

use self::related_objects::RelatedObjects;
use crate::plan::is_bare;
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase};
use crate::{DatabaseDestination, RestoreReporter, Restorer, TargetFacts, exists};

impl Restorer {
    /// The work of [`Self::finish`].
    pub(crate) async fn finish_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        match restore.job_options.purpose() {
            RestorePurpose::Standby(standby) => {
                return self
                    .open_standby(restore, standby, layer_reader)
                    .boxed()
                    .await;
            }
            RestorePurpose::Promotion(_) => {
                return self.promote(restore, layer_reader).boxed().await;
            }
            RestorePurpose::Restore | RestorePurpose::Test(_) | RestorePurpose::Undo(_) => {}
        }
        let selection = self.selection(restore, layer_reader).await?;
        let fitted = self.fit_to_role(restore, &selection, layer_reader).await?;
        let restore = fitted.as_deref().unwrap_or(restore);
        let maintenance = self.target.maintenance().await?;
        let target = TargetFacts::read(&maintenance).await?;
        // Only the first database uses this session, so that it is not left idle for long.
        let mut maintenance = Some(maintenance);
        let mut total = RowSum::default();
        let mut finished = Vec::new();
        for database in &selection.databases {
            if matches!(database.stage, SelectionStage::First(_))
                || self
                    .has_opened_whole(restore, database, &selection.databases)
                    .boxed()
                    .await?
            {
                continue;
            }
            let definitions = self.definitions(restore, database, &target, layer_reader);
            let definitions = definitions.await?;
            if is_bare(restore, database, &definitions.subset) {
                continue;
            }
            let sum = match (
                self.destination(restore, database, layer_reader).await?,
                maintenance.take(),
            ) {
                (DatabaseDestination::New(new), maintenance) => {
                    let server = (&target, maintenance);
                    self.finish_new(restore, database, &definitions, server, &new, layer_reader)
                        .boxed()
                        .await?
                }
                (DatabaseDestination::Existing(tables), maintenance) => {
                    drop(maintenance);
                    self.finish_tables(restore, database, &tables, layer_reader)
                        .boxed()
                        .await?
                }
            };
            lost_rows::report(restore, database, &sum)?;
            total.merge(&sum);
            let around = match &database.into {
                TargetDatabase::Existing(tables)
                    if matches!(database.stage, SelectionStage::Only) =>
                {
                    RelatedObjects::of(restore, database, tables, &definitions, &target)?
                }
                _ => RelatedObjects::default(),
            };
            finished.push((database, around));
        }
        drop(maintenance);
        let mut whole_databases = Vec::new();
        if !restore.job_options.purpose().is_test() {
            restore.steps.begin("publishing", 0, 0);
        }
        for (database, around) in finished {
            match self.destination(restore, database, layer_reader).await? {
                DatabaseDestination::New(new) => {
                    let reporter = RestoreReporter::of(restore, &database.name);
                    if !new.is_test() {
                        // Without the backup's privileges, a replacement has those of the old database.
                        let has_grants =
                            restore.options.grants || new.replaces_any && !new.is_in_place();
                        new.publish(has_grants, restore.options.owners, &reporter)
                            .await?;
                    }
                    whole_databases.push((database, new));
                }
                DatabaseDestination::Existing(tables) => {
                    Box::pin(self.publish_tables(restore, database, &tables, around)).await?;
                }
            }
        }
        for database in &selection.databases {
            self.add_last_objects(restore, database, &target, layer_reader)
                .boxed()
                .await?;
        }
        for database in &selection.databases {
            if matches!(database.stage, SelectionStage::First(_))
                && let DatabaseDestination::New(new) =
                    self.destination(restore, database, layer_reader).await?
            {
                whole_databases.push((database, new));
            }
        }
        for (database, new) in whole_databases {
            self.accept_database(restore, database, &new, &target, layer_reader)
                .boxed()
                .await?;
        }
        if !restore.job_options.purpose().is_test() {
            self.target.wait_for_standbys(restore).boxed().await;
        }
        restore.steps.clear();
        self.forget(restore.job);
        Ok(total)
    }
}

/// Removes the values of the provider's own sequences.
pub(crate) fn remove_provider_sequences(
    values: &mut Vec<SequenceValue>,
    database: &SelectedDatabase,
) -> Result<(), Fault> {
    let profile = database.source.provider.profile();
    let name = database.source_name()?;
    values.retain(|value| match &value.owned_by {
        Some((schema, table, _)) => !profile.has_table(name, schema, table),
        None => !profile.has_schema(name, &value.schema),
    });
    Ok(())
}

/// Keeps the values whose sequences exist. Those of a missing extension or table may not.
pub(crate) async fn keep_existing(
    session: &Session,
    values: Vec<SequenceValue>,
) -> Result<Vec<SequenceValue>, Fault> {
    let mut present = Vec::with_capacity(values.len());
    for value in values {
        let name = qualified(&value.schema, &value.name);
        if exists(session, "to_regclass", &name).await? {
            present.push(value);
        }
    }
    Ok(present)
}
