//! A standby is an unfinished restore of one database, which moves from state to state.
//!
//! 1. An ordinary restore loads it, with only its early definitions. [`opening`] gives it its name.
//! 2. Each [`step`] is one transaction that writes rows, and the standby's [`position`].
//! 3. A [`promotion`] takes a last step, and adds the late definitions. A [`cutover`] may precede it.
//!
//! A step may include a [`schema_change`]. If that fails, another job repeats the first part beside the standby.
//!
//! # Concurrency
//! Whoever changes a standby first locks its position, and decides from that what is left to do. So no
//! step is repeated or skipped. A job stops once the position names a newer one.

mod access;
mod advance;
mod creation;
pub mod cutover;
mod definitions;
mod keeper;
mod large_objects;
mod opening;
mod position;
mod promoters;
mod promotion;
mod readers;
mod rejected_rows;
mod scheduled_jobs;
mod schema_change;
mod server;
mod source_objects;
mod step;
mod table_changes;
mod table_comparison;
mod table_writer;
mod write_order;

use holdfast_postgres_restore::for_standby::is_standby;
use holdfast_postgres_restore::select::{SelectedDatabase, Selection, broken};
use holdfast_postgres_restore::selector::Selector;
use holdfast_postgres_restore::{DatabaseRestore, Marks, RestoreName, RestoreServer};
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_postgres_state::increment::KnownState;
use holdfast_source::{LayerReader, LoggedRestore, Notes};
use holdfast_types::{Fault, Position, Target, Timestamp};

use self::position::StandbyPosition;

pub use self::keeper::StandbyKeeper;

/// A state that a standby may move to.
struct NextState {
    /// The selection, which has exactly one database.
    selection: Selection,
    time: Timestamp,
    /// Whether the state was selected by an LSN. Its real time is then later than `time`.
    is_undated: bool,
}

impl NextState {
    fn database(&self) -> &SelectedDatabase {
        &self.selection.databases[0]
    }
}

/// Returns the name of a job's standby.
fn find_name(restore: &LoggedRestore) -> Result<&str, Fault> {
    match &restore.target {
        Target::Databases(names) if names.len() == 1 => {
            Ok(restore.databases.get(&names[0]).unwrap_or(&names[0]))
        }
        _ => Err(broken("a standby is not of one database")),
    }
}

/// Returns the time of a selected state. For an LSN, only an earlier time is known.
fn find_time(restore: &LoggedRestore, database: &SelectedDatabase) -> Result<Timestamp, Fault> {
    let requested = restore.as_of.and_then(Position::time);
    Ok(database
        .earlier_time
        .or(requested)
        .unwrap_or(database.newest()?.catalog.ended_at))
}

/// Returns the time by which a restore names its state.
fn find_offered(restore: &LoggedRestore, layer_reader: &dyn LayerReader) -> Option<Timestamp> {
    let layer_end = layer_reader.named_end(layer_reader.layers().saturating_sub(1));
    restore.as_of.and_then(Position::time).or(layer_end)
}

/// Returns a copy of a restore whose notes go nowhere.
fn silence(restore: &LoggedRestore) -> LoggedRestore {
    LoggedRestore {
        notes: Notes::default(),
        ..restore.clone()
    }
}

/// Returns the time last offered to the standby, if the standby is promoted or that time is later than the job's.
async fn read_standby_time(
    server: &RestoreServer,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<Option<Timestamp>, Fault> {
    let session = enter_standby(server, find_name(restore)?).await?;
    let decides = |position: &StandbyPosition| {
        position.is_promoted || position.offered > find_offered(restore, layer_reader)
    };
    Ok(StandbyPosition::read(&session)
        .await?
        .filter(decides)
        .and_then(|position| position.offered))
}

async fn enter_standby(server: &RestoreServer, name: &str) -> Result<Session, Fault> {
    server.keeping_role().local_session(name).await
}

/// Opens a session in which the event triggers of extensions do not fire, if the role may prevent that.
async fn enter_for_step(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
) -> Result<Session, Fault> {
    let session = address_standby(server, restore, database)?
        .session()
        .await?;
    if let Some(setting) = event_triggers::off_setting(&session).await? {
        change(&session, &format!("SET {setting}")).await?;
    }
    Ok(session)
}

async fn select_next(
    selector: &Selector,
    restore: &LoggedRestore,
    known: Option<KnownState>,
    layer_reader: &dyn LayerReader,
) -> Result<NextState, Fault> {
    let selection = Box::pin(selector.select(restore, known, layer_reader)).await?;
    let [database] = selection.databases.as_slice() else {
        return Err(broken("a standby is not of one database"));
    };
    Ok(NextState {
        time: find_time(restore, database)?,
        is_undated: database.earlier_time.is_none()
            && matches!(restore.as_of, Some(Position::Lsn(_))),
        selection,
    })
}

/// Returns the restore that goes on in the standby, under its final name.
fn address_standby(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
) -> Result<DatabaseRestore, Fault> {
    // A step creates no definitions, and has not asked for a placement.
    let facts = match database.placement.get() {
        Some(placement) => placement.facts.clone(),
        None => database.newest()?.catalog.facts.clone(),
    };
    let hidden = RestoreName::new(restore.job, database.number);
    let mut standby = DatabaseRestore::new(server.keeping_role(), &hidden, facts, &database.name);
    standby.work_db.database.clone_from(&database.name);
    standby.work_db.marks = Marks::of_standby();
    Ok(standby)
}

async fn change(session: &Session, sql: &str) -> Result<(), Fault> {
    run(session, "cannot change the standby", sql).await
}
