//! The slot of a hold.

use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::SystemIdentity;
use holdfast_postgres_server::session::Session;
use holdfast_types::{ErrorCode, Fault};
use tokio_postgres::types::ToSql;

use super::HoldNames;
use crate::snapshot::parse_lsn;
use crate::standby::{DECODES_ON_STANDBY, check_recovered};

/// The availability of the WAL that a slot needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WalStatus {
    /// Within `max_wal_size`.
    Reserved,
    /// Retained for the slot beyond `max_wal_size`.
    Extended,
    /// About to be removed. Advancing the slot can still save it.
    Unreserved,
    /// Removed.
    Lost,
}

/// The state of a slot, as the server reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotState {
    /// The database that the slot decodes.
    pub database: Option<String>,
    /// The slot's output plugin.
    pub plugin: Option<String>,
    /// The process that currently uses the slot.
    pub active_pid: Option<i32>,
    /// The start of the WAL that the slot retains.
    pub restart: WalPosition,
    /// The confirmed position. Transactions that committed before it are not returned again.
    pub confirmed: WalPosition,
    /// The size of the retained WAL, from `restart` to the end, in bytes.
    pub retained_bytes: u64,
    /// The bytes that can still be written before the slot is at risk. `None` without
    /// `max_slot_wal_keep_size`.
    pub safe_bytes: Option<u64>,
    /// Whether the required WAL is available.
    pub wal_status: WalStatus,
    /// The reason that the server invalidated the slot, if it did (version 16 and later).
    pub invalidated: Option<String>,
    /// The age, in transactions, of the oldest catalog rows that the slot retains.
    pub catalog_age: u64,
    /// The age, in transactions, of the oldest snapshot of any session. That snapshot holds back
    /// vacuum on the server.
    pub oldest_snapshot_age: u64,
}

impl SlotState {
    /// Returns the slot's plugin, if it has one that Holdfast can read.
    pub fn known_plugin(&self) -> Option<Plugin> {
        Plugin::named(self.plugin.as_deref()?)
    }
}

/// Returns a slot's state, or `None` if it does not exist.
///
/// # Errors
/// The query fails.
pub async fn state(session: &Session, slot: &str) -> Result<Option<SlotState>, Fault> {
    let invalidated = match session.info().major() {
        0..=15 => "NULL::text",
        16 => "CASE WHEN s.conflicting THEN 'it conflicted with recovery' END",
        _ => "s.invalidation_reason",
    };
    let sql = format!(
        include_str!("slot/slot_state.sql"),
        invalidated = invalidated
    );
    let rows = session.query(&sql, &[&slot]).await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };
    let position =
        |column: &str| parse_lsn(row.get::<_, Option<&str>>(column)).unwrap_or(WalPosition::ZERO);
    let bytes = |column: &str| {
        let bytes: Option<i64> = row.get(column);
        bytes.map(|bytes| u64::try_from(bytes).unwrap_or(0))
    };
    let age = |column: &str| u64::try_from(row.get::<_, i32>(column)).unwrap_or(0);
    Ok(Some(SlotState {
        database: row.get("database"),
        plugin: row.get("plugin"),
        active_pid: row.get("active_pid"),
        restart: position("restart_lsn"),
        confirmed: position("confirmed_flush_lsn"),
        retained_bytes: bytes("retained_bytes").unwrap_or(0),
        safe_bytes: bytes("safe_wal_size"),
        wal_status: match row.get::<_, Option<&str>>("wal_status") {
            Some("reserved") => WalStatus::Reserved,
            Some("extended") => WalStatus::Extended,
            Some("unreserved") => WalStatus::Unreserved,
            Some(_) | None => WalStatus::Lost,
        },
        invalidated: row.get("invalidation_reason"),
        catalog_age: age("catalog_age"),
        oldest_snapshot_age: age("oldest_snapshot_age"),
    }))
}

/// Checks that a slot still yields every change from `from`. The slot must exist, belong to this
/// hold, have all its WAL, and not have been advanced externally. The server and its timeline must
/// be unchanged.
///
/// # Errors
/// `HistoryGone`, with the reason that the chain is broken.
pub fn verify(
    state: Option<&SlotState>,
    database: &str,
    from: WalPosition,
    then: &SystemIdentity,
    now: &SystemIdentity,
) -> Result<(), Fault> {
    let broken = |why: String| {
        Err(Fault::new(ErrorCode::HistoryGone, why)
            .hint("take a full backup: it starts a new chain"))
    };
    if now.system_id != then.system_id {
        return broken("this is not the server on which the chain was started".to_owned());
    }
    if now.timeline != then.timeline {
        return broken(format!(
            "the server's timeline changed (now {}, was {}): it was promoted or restored",
            now.timeline, then.timeline
        ));
    }
    let Some(slot) = state else {
        return broken(
            "the replication slot is gone: it was dropped, or the server was restored (Patroni drops the slots that its ignore_slots does not match)".to_owned(),
        );
    };
    if let Some(reason) = &slot.invalidated {
        return broken(format!(
            "the server invalidated the replication slot: {reason}"
        ));
    }
    if slot.wal_status == WalStatus::Lost {
        return broken(
            "the server removed WAL that the replication slot needed (max_slot_wal_keep_size)"
                .to_owned(),
        );
    }
    if slot.known_plugin().is_none() || slot.database.as_deref() != Some(database) {
        return broken(
            "another replication slot has taken the name of the chain's slot".to_owned(),
        );
    }
    if slot.confirmed > from {
        return broken(format!(
            "the replication slot starts at {}, but changes are needed from {from}: it was recreated, or another client read it",
            slot.confirmed
        ));
    }
    Ok(())
}

/// Reads the slot's current state and checks it with [`verify`].
///
/// # Errors
/// `Unavailable` if the server is a standby without such a slot of its own. This is
/// transient, because a primary's address may lead to a standby while the primary restarts.
pub async fn verify_present(
    session: &Session,
    slot: &str,
    database: &str,
    from: WalPosition,
    then: &SystemIdentity,
    now: &SystemIdentity,
) -> Result<(), Fault> {
    let state = state(session, slot).await?;
    let is_same = (now.system_id, now.timeline) == (then.system_id, then.timeline);
    if is_same && session.info().in_recovery && !is_standbys_own(session, slot).await? {
        return Err(Fault::unavailable(
            "the address currently points to a standby, which lacks the chain's replication slot",
        )
        .hint("to back up the standby instead, take a full backup of it"));
    }
    verify(state.as_ref(), database, from, then, now)?;
    check_recovered(session).await
}

/// Returns whether a standby has a slot that can continue a chain there. A failover slot belongs to a primary,
/// and only a primary can maintain a publication.
pub async fn is_standbys_own(session: &Session, slot: &str) -> Result<bool, Fault> {
    const OWN: &str = "SELECT FROM pg_catalog.pg_replication_slots s WHERE s.slot_name::text = $1
        AND s.plugin = 'test_decoding' AND pg_catalog.to_jsonb(s) ->> 'failover' IS DISTINCT FROM 'true'";
    Ok(session.info().major() >= DECODES_ON_STANDBY
        && !session.query(OWN, &[&slot]).await?.is_empty())
}

/// Advances a slot, which lets the server discard the WAL before `upto`. Call this only when all
/// earlier changes are durable and committed. Succeeds if the slot is already past that position.
///
/// # Errors
/// `NotFound` if the slot does not exist, `Unavailable` while it is in use, or any other server
/// error.
pub async fn advance(
    session: &Session,
    slot: &str,
    upto: WalPosition,
) -> Result<WalPosition, Fault> {
    if let Some(state) = state(session, slot).await?
        && state.confirmed >= upto
    {
        return Ok(state.confirmed);
    }
    let upto = upto.to_string();
    let parameters: [&(dyn ToSql + Sync); 2] = [&slot, &upto];
    let statement = session.client().query_one(
        "SELECT end_lsn::text FROM pg_catalog.pg_replication_slot_advance($1::text::pg_catalog.name, $2::text::pg_catalog.pg_lsn)",
        &parameters,
    );
    let row = session.within(ADVANCE_DEADLINE, statement).await?;
    parse_lsn(row.get(0))
}

/// The deadline for advancing a slot. The server rereads the WAL from the slot's restart point.
const ADVANCE_DEADLINE: std::time::Duration = std::time::Duration::from_secs(1800);

/// Drops a hold's slot, even if it is in use, and its publication. Succeeds if they do not exist.
///
/// # Errors
/// `Unavailable` if the slot stays in use, or any other server error.
pub async fn release(session: &Session, names: &HoldNames) -> Result<(), Fault> {
    drop_slot(session, &names.slot).await?;
    // Do not drop a publication that Holdfast did not create. Even dropping none would fire event
    // triggers.
    if super::publication::kind(session, &names.publication).await? != Some(true) {
        return Ok(());
    }
    super::publication::remove(session, &names.publication).await
}

/// Whether the hold with this tag has a slot in any database.
pub async fn has_slots(session: &Session, tag: &str) -> Result<bool, Fault> {
    const SLOTS: &str = "SELECT FROM pg_catalog.pg_replication_slots
        WHERE pg_catalog.starts_with(slot_name::text, $1)";
    let rows = session
        .query(SLOTS, &[&HoldNames::slot_prefix(tag)])
        .await?;
    Ok(!rows.is_empty())
}

/// Drops a Holdfast slot if it exists, even if it is in use.
pub async fn drop_slot(session: &Session, name: &str) -> Result<(), Fault> {
    let mut tries = 0;
    while let Some(slot) = state(session, name).await? {
        let sql = "SELECT pg_catalog.pg_drop_replication_slot($1::text::pg_catalog.name)";
        match session.query(sql, &[&name]).await {
            Ok(_) => return Ok(()),
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(()),
            Err(fault) if tries == RELEASE_TRIES => return Err(fault),
            Err(_) => {}
        }
        if let Some(pid) = slot.active_pid {
            // This is a leftover Holdfast session that reads or creates the slot. A role may always
            // terminate its own sessions.
            let sql = "SELECT pg_catalog.pg_terminate_backend($1)";
            session.query(sql, &[&pid]).await?;
        }
        tries += 1;
        tokio::time::sleep(RELEASE_PAUSE).await;
    }
    Ok(())
}

/// The maximum number of retries to drop a slot that is in use. `RELEASE_PAUSE` separates them.
const RELEASE_TRIES: u32 = 20;
const RELEASE_PAUSE: std::time::Duration = std::time::Duration::from_millis(250);
