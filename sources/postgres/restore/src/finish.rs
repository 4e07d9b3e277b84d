//! The end of a restore. It builds the objects that follow the rows, verifies the loaded data, and
//! publishes.

mod activation;
mod attachments;
pub mod comparison;
pub mod database;
pub(crate) mod duplicates;
mod excess_rights;
pub(crate) mod indexes;
mod late_keys;
pub mod matviews;
mod own_sql;
pub mod publish;
mod related_objects;
mod statistics;

use futures::FutureExt;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, RowSum};

use self::database::DatabaseFinisher;
use self::late_keys::LateKeys;
pub(crate) use self::related_objects::RelatedObjects;
use self::related_objects::publish_tables;
use crate::database_destination::find_destination;
use crate::early_opening::{EarlyOpening, has_opened_whole};
use crate::plan::definitions::read_definitions;
use crate::plan::is_bare;
use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase};
use crate::test_owners::fit_to_role;
use crate::{DatabaseDestination, RestoreReporter, TargetFacts, exists};

/// Does the work of [`crate::Restorer::finish`].
pub(crate) async fn finish_restore(
    resources: &Resources,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<RowSum, Fault> {
    let server = &resources.server;
    let selection = resources
        .selector
        .select_cached(restore, layer_reader)
        .await?;
    let fitted = fit_to_role(server, restore, &selection, layer_reader).await?;
    let restore = fitted.as_deref().unwrap_or(restore);
    let maintenance = server.maintenance().await?;
    let target = TargetFacts::read(&maintenance).await?;
    // Only the first database uses this session, so that it is not left idle for long.
    let mut maintenance = Some(maintenance);
    let mut total = RowSum::default();
    let mut finished = Vec::new();
    let mut late_keys = Vec::new();
    for database in &selection.databases {
        if matches!(database.stage, SelectionStage::First(_))
            || has_opened_whole(server, restore, database, &selection.databases)
                .boxed()
                .await?
        {
            continue;
        }
        let definitions = read_definitions(server, restore, database, &target, layer_reader);
        let definitions = definitions.await?;
        if is_bare(restore, database, &definitions.subset) {
            continue;
        }
        let finisher = DatabaseFinisher::new(resources, restore, database, layer_reader);
        let sum = match find_destination(server, restore, database, layer_reader).await? {
            DatabaseDestination::New(new) => {
                let mut steps = definitions.steps();
                let late = LateKeys::extract(
                    &mut steps,
                    restore,
                    database,
                    &definitions,
                    &new,
                    layer_reader,
                );
                late_keys.push((&database.name, late.boxed().await?));
                finisher
                    .finish_new(&definitions, &steps, &target, maintenance.take(), &new)
                    .boxed()
                    .await?
            }
            DatabaseDestination::Existing(tables) => {
                maintenance = None;
                finisher.finish_tables(&tables).boxed().await?
            }
        };
        total.merge(&sum);
        let around = match &database.into {
            TargetDatabase::Existing(tables) if matches!(database.stage, SelectionStage::Only) => {
                RelatedObjects::of(restore, database, tables, &definitions, &target)?
            }
            _ => RelatedObjects::default(),
        };
        finished.push((database, around));
    }
    drop(maintenance);
    restore.notes.check_shortfalls()?;
    restore.notes.stop_refusing();
    let mut whole_databases = Vec::new();
    if !restore.purpose.is_test() {
        restore.steps.begin("publishing", 0, 0);
    }
    for (database, around) in finished {
        match find_destination(server, restore, database, layer_reader).await? {
            DatabaseDestination::New(new) => {
                let reporter = RestoreReporter::of(restore, &database.name);
                if !new.is_test() {
                    // Without the backup's privileges, a replacement has those of the old database.
                    let has_grants =
                        restore.options.rights.grants || new.replaces_any && !new.is_in_place();
                    new.publish(has_grants, restore.options.rights.owners, &reporter)
                        .await?;
                }
                whole_databases.push((database, new));
            }
            DatabaseDestination::Existing(tables) => {
                Box::pin(publish_tables(server, restore, database, &tables, around)).await?;
            }
        }
    }
    for database in &selection.databases {
        EarlyOpening::new(resources, restore, layer_reader)
            .add_last_objects(database, &target)
            .boxed()
            .await?;
    }
    for database in &selection.databases {
        if matches!(database.stage, SelectionStage::First(_))
            && let DatabaseDestination::New(new) =
                find_destination(server, restore, database, layer_reader).await?
        {
            whole_databases.push((database, new));
        }
    }
    for (database, new) in whole_databases {
        DatabaseFinisher::new(resources, restore, database, layer_reader)
            .accept(&new, &target)
            .boxed()
            .await?;
    }
    for (name, keys) in &late_keys {
        keys.announce(restore, name);
    }
    for (name, keys) in late_keys {
        keys.validate(resources, restore, name).boxed().await?;
    }
    if !restore.purpose.is_test() {
        server.wait_for_standbys(restore).boxed().await;
    }
    restore.steps.clear();
    resources.forget(restore.job);
    Ok(total)
}

/// Removes the values of the provider's own sequences.
pub fn remove_provider_sequences(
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
pub async fn keep_existing(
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
