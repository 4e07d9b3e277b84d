//! Checks holds while no job reads them, because they still use the server's disk.

use holdfast_postgres_log::hold;
use holdfast_postgres_log::hold::{HoldNames, PREFIX, SlotState, WalStatus};
use holdfast_postgres_schema::system_catalog::databases;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_source::HoldStatus;
use holdfast_types::{ErrorCode, Fault, HoldId};

use crate::follow::idle::is_slot_followed;
use crate::{PostgresMember, any_database, wal_budget};

/// See [`holdfast_source::LoggedSource::look_after_hold`].
pub(crate) async fn look_after(
    member: &PostgresMember,
    hold: HoldId,
) -> Result<Vec<HoldStatus>, Fault> {
    let session = any_database(member).await?;
    let mut statuses = Vec::new();
    for database in databases(&session).await? {
        let names = member.hold_names(hold, database.oid)?;
        let Some(state) = hold::state(&session, &names.slot).await? else {
            continue;
        };
        if state.invalidated.is_some() || matches!(state.wal_status, WalStatus::Lost) {
            return Err(lost(&names.slot, &state));
        }
        wal_budget::check(member, &session, hold, &names, None).await?;
        if state.known_plugin().is_some_and(Plugin::needs_publication)
            && let Err(fault) =
                unpublish_keyless_tables(member, &session, &database.name, &names).await
        {
            tracing::warn!(database = %database.name, %fault, "cannot maintain a publication");
        }
        statuses.push(status_of(member, &session, names.slot, state).await?);
    }
    Ok(statuses)
}

/// Returns the status of all Holdfast slots on the server.
pub(crate) async fn all(
    member: &PostgresMember,
    session: &Session,
) -> Result<Vec<HoldStatus>, Fault> {
    let rows = session
        .query(
            "SELECT s.slot_name::text FROM pg_catalog.pg_replication_slots s
             WHERE pg_catalog.starts_with(s.slot_name::text, $1) AND NOT s.temporary ORDER BY 1",
            &[&PREFIX],
        )
        .await?;
    let mut statuses = Vec::new();
    for row in rows {
        let name: String = row.get(0);
        let Some(state) = hold::state(session, &name).await? else {
            continue;
        };
        statuses.push(status_of(member, session, name, state).await?);
    }
    Ok(statuses)
}

/// Unpublishes tables that have lost their primary key, because publishing blocks their updates.
/// The next layer copies them in full.
async fn unpublish_keyless_tables(
    member: &PostgresMember,
    control: &Session,
    database: &str,
    names: &HoldNames,
) -> Result<(), Fault> {
    let session = control
        .unless_database_wanted(member.control(database))
        .await?;
    for table in hold::unpublish_unidentified(&session, &names.publication).await? {
        tracing::warn!(
            database,
            schema = %table.schema,
            table = %table.name,
            "removed a table without a primary key from the publication, so that it can be updated"
        );
    }
    Ok(())
}

fn lost(slot: &str, state: &SlotState) -> Fault {
    let why = state
        .invalidated
        .as_deref()
        .unwrap_or("its WAL was removed");
    Fault::new(
        ErrorCode::HistoryGone,
        format!("the server invalidated replication slot {slot}: {why}"),
    )
    .hint("take a full backup: it starts a new chain; back up more often, or let the server keep more WAL for slots")
}

/// Converts a slot's state to the source-independent hold status.
async fn status_of(
    member: &PostgresMember,
    session: &Session,
    name: String,
    state: SlotState,
) -> Result<HoldStatus, Fault> {
    let status = match state.wal_status {
        WalStatus::Reserved => "reserved",
        WalStatus::Extended => "extended",
        WalStatus::Unreserved => "unreserved",
        WalStatus::Lost => "lost",
    };
    let active = state.active_pid.is_some() || is_slot_followed(session, &name).await?;
    Ok(HoldStatus {
        name,
        database: state.database.unwrap_or_default(),
        wal_retained_bytes: state.retained_bytes,
        wal_budget_bytes: wal_budget::budget(member, session).await?,
        wal_status: match state.invalidated {
            Some(reason) => format!("{status}: {reason}"),
            None => status.to_owned(),
        },
        xmin_age: state.catalog_age,
        active,
    })
}
