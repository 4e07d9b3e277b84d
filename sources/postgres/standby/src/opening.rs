//! The start of a standby's job. It takes the standby over, or builds one and swaps it in.

use futures::FutureExt;
use holdfast_postgres_restore::database_destination::find_destination;
use holdfast_postgres_restore::finish::database::DatabaseFinisher;
use holdfast_postgres_restore::finish::publish::end_sessions;
use holdfast_postgres_restore::plan::definitions::read_definitions;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::select::{SelectedDatabase, broken};
use holdfast_postgres_restore::{
    DatabaseDestination, DatabaseRestore, Marks, RestoreName, RestoreReporter, TargetFacts,
};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::standby::Standby;
use holdfast_types::{Fault, Millis, RowSum};

use super::large_objects::LargeObjectStep;
use super::position::{StandbyPosition, mark_unlogged_rows};
use super::promotion::last_step::check_promotable;
use super::readers::check_reader;
use super::{
    access, change, enter_standby, find_name, find_time, is_standby, scheduled_jobs, select_next,
    silence,
};
use crate::definitions::{check_passive, hash_early, list_objects};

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
pub(crate) async fn set_problems_apart(session: &Session) -> Result<(), Fault> {
    let table = Marks::of_standby().table();
    change(session, &format!("UPDATE {table} SET mark = mark || '/early' WHERE mark ~ '^problem/' AND mark !~ '/early$'")).await
}

/// Gives a job its standby: either the existing database, or a database that the job has loaded.
#[derive(Clone, Copy)]
pub(crate) struct StandbyOpening<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> StandbyOpening<'a> {
    pub(crate) fn new(
        resources: &'a Resources,
        restore: &'a LoggedRestore,
        layer_reader: &'a dyn LayerReader,
    ) -> Self {
        Self {
            resources,
            restore,
            layer_reader,
        }
    }

    /// Whether a job must load a database, because there is no standby or its definitions are outdated.
    pub(crate) async fn needs_new_standby(self) -> Result<bool, Fault> {
        let server = &self.resources.server;
        let RestorePurpose::Standby(standby) = &self.restore.purpose else {
            return check_promotable(server, self.restore).await.map(|()| false);
        };
        let maintenance = server.maintenance().await?;
        let target = TargetFacts::read(&maintenance).await?;
        check_roles(standby, &target, &maintenance.info().user)?;
        if let Some(reader) = &standby.reader {
            check_reader(&maintenance, reader).await?;
        }
        let mut without_rows = silence(self.restore);
        without_rows.options.schema_only = true;
        let next = select_next(
            &self.resources.selector,
            &without_rows,
            None,
            self.layer_reader,
        )
        .await?;
        let database = next.database();
        let definitions =
            read_definitions(server, self.restore, database, &target, self.layer_reader).await?;
        check_passive(&definitions)?;
        let hidden = RestoreName::new(self.restore.job, database.number);
        if !is_standby(&maintenance, &database.name).await? {
            check_own_database(&database.name, &maintenance.info().database)?;
            scheduled_jobs::check_name_is_free(&maintenance, database).await?;
            return Ok(true);
        }
        if server.has_database(&maintenance, hidden.database()).await? {
            return Ok(true);
        }
        let session = enter_standby(server, &database.name).await?;
        let Some(position) = StandbyPosition::read(&session).await? else {
            let message = format!(
                "database {} has the comment of a standby, but not its position",
                database.name.escape_debug()
            );
            return Err(Fault::precondition(message).hint("drop it, or choose another name"));
        };
        position.check_origin(database)?;
        let hash = hash_early(&definitions, &database.newest()?.catalog)?;
        Ok(position.needs_rebuild(next.time, &hash))
    }

    /// Publishes the database that the job has loaded, if any. Then makes the standby the job's own.
    pub(crate) async fn open_standby(self, standby: &Standby) -> Result<RowSum, Fault> {
        let server = &self.resources.server;
        let hidden = RestoreName::new(self.restore.job, 0);
        let mut sum = RowSum::default();
        if server
            .has_database(&server.maintenance().await?, hidden.database())
            .await?
        {
            let selection = self
                .resources
                .selector
                .select_cached(self.restore, self.layer_reader)
                .await?;
            let database = selection
                .databases
                .first()
                .ok_or_else(|| broken("it has no database"))?;
            let DatabaseDestination::New(new) =
                find_destination(server, self.restore, database, self.layer_reader).await?
            else {
                return Err(broken("a standby is not a new database"));
            };
            sum = self.complete_standby(database, &new).boxed().await?;
            self.take_over(standby, new.hidden()).await?;
            self.swap_in(&new).await?;
        }
        self.resources.forget(self.restore.job);
        self.restore.steps.clear();
        let maintenance = server.maintenance().await?;
        if let Err(fault) = self
            .resources
            .find_dump_tool(maintenance.info().major())
            .await
        {
            let hint = fault.hint.unwrap_or_default();
            self.restore.notes.add(format!(
                "each schema change will rebuild the standby: {}; {hint}",
                fault.message
            ));
        }
        let former = name_former(hidden.database());
        if server.has_database(&maintenance, &former).await? {
            server.drop_hidden(&maintenance, &former).await?;
        }
        self.take_over(standby, find_name(self.restore)?).await?;
        Ok(sum)
    }

    /// Checks and indexes the loaded rows. Then one transaction turns the restore's marks into a standby's.
    async fn complete_standby(
        self,
        database: &SelectedDatabase,
        new: &DatabaseRestore,
    ) -> Result<RowSum, Fault> {
        // If the server crashes and empties the unlogged tables, this session fails.
        let session = new.session().await?;
        if StandbyPosition::read(&session).await?.is_some() {
            return Ok(RowSum::default());
        }
        let target = TargetFacts::read(&session).await?;
        let mut definitions = read_definitions(
            &self.resources.server,
            self.restore,
            database,
            &target,
            self.layer_reader,
        )
        .await?;
        definitions.keep_early();
        let steps = definitions.steps();
        let limits = self.resources.limits.for_indexes();
        let reporter = RestoreReporter::of(self.restore, &database.name);
        let mut position = StandbyPosition::default();
        let large_objects = LargeObjectStep {
            restore: self.restore,
            session: &session,
            database,
            scratch_dirs: &self.resources.scratch_dirs,
            layer_reader: self.layer_reader,
            may_wait: false,
        };
        position.large_objects = large_objects.take(None, false).boxed().await?;
        let destination = DatabaseDestination::New(new.clone());
        let sum = DatabaseFinisher::new(self.resources, self.restore, database, self.layer_reader)
            .complete_rows(&destination, &session)
            .boxed()
            .await?;
        new.compute_cyclic_columns(self.restore, database, &session)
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
        position.move_to(&database.state, find_time(self.restore, database)?)?;
        position.compared_at = position.time;
        let catalog = &database.newest()?.catalog;
        position.early_definitions = hash_early(&definitions, catalog)?;
        list_objects(&definitions, catalog).store(&session).await?;
        position.commit(&session).await?;
        Ok(sum)
    }

    /// Gives a standby the job's settings, unless it is promoted or a newer job has it.
    async fn take_over(self, standby: &Standby, name: &str) -> Result<(), Fault> {
        let is_free = |position: &StandbyPosition| position.is_free_for(self.restore.job);
        let session = enter_standby(&self.resources.server, name).await?;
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
            position.job = self.restore.job;
            position.reader.clone_from(&standby.reader);
            position.is_delayed = standby.delay > Millis(0);
            position.is_outdated = false;
            position.offered = None;
            position.checked_schema.clear();
        }
        position.commit(&session).await
    }

    async fn swap_in(self, new: &DatabaseRestore) -> Result<(), Fault> {
        let session = self.resources.server.maintenance().await?;
        if is_standby(&session, &new.name).await? {
            return replace_standby(&session, new).await;
        }
        new.free_name(&session).await?;
        new.rename(&session, &new.name).await?;
        new.drop_replaced(&session, &RestoreReporter::of(self.restore, &new.name))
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
