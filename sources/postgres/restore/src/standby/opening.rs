//! The start of a standby's job. It takes the standby over, or builds one and swaps it in.

use futures::FutureExt;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::standby::Standby;
use holdfast_types::{Fault, Millis, RowSum};

use super::large_objects::LargeObjectStep;
use super::position::{StandbyPosition, mark_unlogged_rows};
use super::readers::check_reader;
use super::{access, change, find_name, find_time, is_standby, scheduled_jobs, silence};
use crate::finish::publish::end_sessions;
use crate::select::{SelectedDatabase, broken};
use crate::{
    DatabaseDestination, DatabaseRestore, Marks, RestoreName, RestoreReporter, Restorer,
    TargetFacts,
};

fn check_roles(standby: &Standby, target: &TargetFacts, own_role: &str) -> Result<(), Fault> {
    if !target.may_create_databases {
        let message = "the role may not create databases, which a standby needs";
        return Err(
            Fault::precondition(message).hint(format!("ALTER ROLE {} CREATEDB", quote(own_role)))
        );
    }
    match standby.reader.as_deref() {
        Some(reader) if reader == own_role => Err(Fault::invalid(
            "the reader is the role that writes the standby",
        )
        .hint("name another role, or none")),
        Some(reader) if !target.roles.contains(reader) => {
            let message = format!(
                "the reader {} does not exist on the standby's server",
                reader.escape_debug()
            );
            Err(Fault::precondition(message).hint(format!("CREATE ROLE {} LOGIN", quote(reader))))
        }
        _ => Ok(()),
    }
}

/// A session cannot rename its own database, which building, swapping and promoting a standby need.
fn check_own_database(standby: &str, maintenance: &str) -> Result<(), Fault> {
    if standby != maintenance {
        return Ok(());
    }
    let message = format!(
        "the standby cannot be the database {}, because the server's address names that",
        standby.escape_debug()
    );
    Err(Fault::precondition(message)
        .hint("register the server with another database in its address, such as postgres, or use --new-db-name"))
}

/// Returns the name of the standby that a job's database has replaced.
fn name_former(hidden: &str) -> String {
    format!("{hidden}_former")
}

/// Renames the marks of problems, because the entries of a later schema have other numbers.
pub(super) async fn set_problems_apart(session: &Session) -> Result<(), Fault> {
    let table = Marks::of_standby().table();
    change(session, &format!("UPDATE {table} SET mark = mark || '/early' WHERE mark ~ '^problem/' AND mark !~ '/early$'")).await
}

impl Restorer {
    /// Whether a job must load a database, because there is no standby or its definitions are outdated.
    pub(crate) async fn needs_new_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<bool, Fault> {
        let Some(standby) = &restore.job_options.standby else {
            return self.check_promotable(restore).await.map(|()| false);
        };
        let maintenance = self.target.maintenance().await?;
        let target = TargetFacts::read(&maintenance).await?;
        check_roles(standby, &target, &maintenance.info().user)?;
        if let Some(reader) = &standby.reader {
            check_reader(&maintenance, reader).await?;
        }
        let mut without_rows = silence(restore);
        without_rows.options.schema_only = true;
        let next = self.select_next(&without_rows, None, layer_reader).await?;
        let database = next.database();
        let definitions = self
            .definitions(restore, database, &target, layer_reader)
            .await?;
        definitions.check_passive()?;
        let hidden = RestoreName::new(restore.job, database.number);
        if !is_standby(&maintenance, &database.name).await? {
            check_own_database(&database.name, &maintenance.info().database)?;
            scheduled_jobs::check_name_is_free(&maintenance, database).await?;
            return Ok(true);
        }
        if self
            .target
            .has_database(&maintenance, hidden.database())
            .await?
        {
            return Ok(true);
        }
        let session = self.enter_standby(&database.name).await?;
        let Some(position) = StandbyPosition::read(&session).await? else {
            let message = format!(
                "database {} has the comment of a standby, but not its position",
                database.name.escape_debug()
            );
            return Err(Fault::precondition(message).hint("drop it, or choose another name"));
        };
        position.check_origin(database)?;
        let hash = definitions.hash_early(&database.newest()?.catalog)?;
        Ok(position.needs_rebuild(next.time, &hash))
    }

    /// Publishes the database that the job has loaded, if any. Then makes the standby the job's own.
    pub(crate) async fn open_standby(
        &self,
        restore: &LoggedRestore,
        standby: &Standby,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        let hidden = RestoreName::new(restore.job, 0);
        let mut sum = RowSum::default();
        if self
            .target
            .has_database(&self.target.maintenance().await?, hidden.database())
            .await?
        {
            let selection = self.selection(restore, layer_reader).await?;
            let database = selection
                .databases
                .first()
                .ok_or_else(|| broken("it has no database"))?;
            let DatabaseDestination::New(new) =
                self.destination(restore, database, layer_reader).await?
            else {
                return Err(broken("a standby is not a new database"));
            };
            sum = self
                .complete_standby(restore, database, &new, layer_reader)
                .boxed()
                .await?;
            self.take_over(restore, standby, new.hidden()).await?;
            self.swap_in(restore, &new).await?;
        }
        self.forget(restore.job);
        restore.steps.clear();
        let maintenance = self.target.maintenance().await?;
        if let Err(fault) = self.tool(maintenance.info().major()).await {
            let hint = fault.hint.unwrap_or_default();
            restore.notes.add(format!(
                "each schema change will rebuild the standby: {}; {hint}",
                fault.message
            ));
        }
        let former = name_former(hidden.database());
        if self.target.has_database(&maintenance, &former).await? {
            self.target.drop_hidden(&maintenance, &former).await?;
        }
        self.take_over(restore, standby, find_name(restore)?)
            .await?;
        Ok(sum)
    }

    /// Checks and indexes the loaded rows. Then one transaction turns the restore's marks into a standby's.
    async fn complete_standby(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        new: &DatabaseRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        // If the server crashes and empties the unlogged tables, this session fails.
        let session = new.session().await?;
        if StandbyPosition::read(&session).await?.is_some() {
            return Ok(RowSum::default());
        }
        let target = TargetFacts::read(&session).await?;
        let mut definitions = self
            .definitions(restore, database, &target, layer_reader)
            .await?;
        definitions.keep_early();
        let steps = definitions.steps();
        let limits = self.index_limits();
        let reporter = RestoreReporter::of(restore, &database.name);
        let mut position = StandbyPosition::default();
        let large_objects = LargeObjectStep {
            restore,
            session: &session,
            database,
            scratch_dirs: &self.scratch_dirs,
            layer_reader,
            may_wait: false,
        };
        position.large_objects = large_objects.take(None, false).boxed().await?;
        let destination = DatabaseDestination::New(new.clone());
        let sum = self
            .complete_rows(restore, database, &destination, &session, layer_reader)
            .boxed()
            .await?;
        new.compute_cyclic_columns(restore, database, &session)
            .boxed()
            .await?;
        new.indexes(&steps, limits, &reporter).await?;
        new.work_db.after(&steps.after, limits, &reporter).await?;
        new.fill(&steps, &[], limits, &reporter).await?;

        let marks = Marks::of_standby();
        let sql = format!(
            "BEGIN; ALTER SCHEMA {} RENAME TO {}; DELETE FROM {table} WHERE mark ~ '^(entry|part|noted)/'",
            quote(new.marks().schema()),
            quote(marks.schema()),
            table = marks.table()
        );
        change(&session, &sql).await?;
        set_problems_apart(&session).await?;
        mark_unlogged_rows(&session).await?;
        access::restrict(&session).await?;
        scheduled_jobs::let_launcher_write(&session, database).await?;
        position.move_to(&database.state, find_time(restore, database)?)?;
        position.compared_at = position.time;
        let catalog = &database.newest()?.catalog;
        position.early_definitions = definitions.hash_early(catalog)?;
        definitions.list_objects(catalog).store(&session).await?;
        position.commit(&session).await?;
        Ok(sum)
    }

    /// Gives a standby the job's settings, unless it is promoted or a newer job has it.
    async fn take_over(
        &self,
        restore: &LoggedRestore,
        standby: &Standby,
        name: &str,
    ) -> Result<(), Fault> {
        let is_free = |position: &StandbyPosition| position.is_free_for(restore.job);
        let session = self.enter_standby(name).await?;
        if !StandbyPosition::read(&session)
            .await?
            .as_ref()
            .is_some_and(is_free)
        {
            return Ok(());
        }
        let mut position = StandbyPosition::seize(&session).await?;
        if is_free(&position) {
            access::replace_reader(
                &session,
                position.reader.as_deref(),
                standby.reader.as_deref(),
            )
            .await?;
            position.job = restore.job;
            position.reader.clone_from(&standby.reader);
            position.is_delayed = standby.delay > Millis(0);
            position.is_outdated = false;
            position.offered = None;
            position.checked_schema.clear();
        }
        position.commit(&session).await
    }

    async fn swap_in(&self, restore: &LoggedRestore, new: &DatabaseRestore) -> Result<(), Fault> {
        let session = self.target.maintenance().await?;
        if is_standby(&session, &new.name).await? {
            return replace_standby(&session, new).await;
        }
        new.free_name(&session).await?;
        new.rename(&session, &new.name).await?;
        new.drop_replaced(&session, &RestoreReporter::of(restore, &new.name))
            .await
    }
}

/// Swaps two databases in one transaction, unless the promotion of the older one has begun by then.
async fn replace_standby(session: &Session, new: &DatabaseRestore) -> Result<(), Fault> {
    let rename =
        |from: &str, to: &str| format!("ALTER DATABASE {} RENAME TO {};", quote(from), quote(to));
    let former = name_former(new.hidden());
    end_sessions(session, new.hidden()).await?;
    end_sessions(session, &new.name).await?;
    change(session, &format!("BEGIN; {}", rename(&new.name, &former))).await?;
    if !is_standby(session, &former).await? {
        return Err(new.taken_error());
    }
    change(
        session,
        &format!("{} COMMIT", rename(new.hidden(), &new.name)),
    )
    .await
}
