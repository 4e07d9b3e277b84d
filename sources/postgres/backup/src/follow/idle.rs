//! Lets the followers of an idle server keep one connection each, and ask next to nothing.
//!
//! While the server's WAL and its snapshot stay the same, no row and no definition can have changed. Only
//! a sequence can move without either. So a round checks those three, and repeats the one before.
//!
//! An idle follower has closed its stream. It *claims* its slot with an advisory lock instead, so that no
//! backup reads or advances the slot and leaves a hole in the log. A visitor has no connection, and goes by the
//! looks of the others.

use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::{CLIENTS, Session};
use holdfast_postgres_server::throttle::Connections;
use holdfast_types::{Fault, Timestamp};

/// The first half of a claim's key: "idle" in ASCII. The second is a hash of the slot's name.
const CLAIM: i32 = 0x6964_6c65;

/// What stays the same on an idle server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServerState {
    pub(super) end: WalPosition,
    pub(super) snapshot: String,
    /// The number of replication slots, which is needed because dropping a slot writes no WAL.
    slots: i64,
    pub(super) invalidates_idle_slots: bool,
}

/// The result of one look at a server.
#[derive(Debug, Clone)]
pub(crate) struct ServerActivity {
    /// Every commit that was acknowledged by then is in the state.
    pub(super) time: Timestamp,
    pub(super) state: ServerState,
    /// The databases that a statement [wants for itself](holdfast_postgres_server::database_lock).
    pub(super) wanted: Vec<Oid>,
    pub(super) connections: Connections,
}

impl ServerActivity {
    pub(super) async fn read(session: &Session) -> Result<Self, Fault> {
        // The query uses the time of the transaction, because that time precedes its snapshot.
        let sql = format!(
            include_str!("idle/activity.sql"),
            usable = Connections::USABLE,
            clients = CLIENTS
        );
        let row = session.query_one(&sql, &[]).await?;
        let end = row.get::<_, &str>("wal_end").parse();
        let wanted: Vec<u32> = row.get("wanted_databases");
        Ok(Self {
            time: Timestamp::from_micros(row.get::<_, i64>("now_micros").cast_unsigned()),
            state: ServerState {
                end: end.map_err(|_| Fault::internal("the server returned no WAL position"))?,
                snapshot: row.get("snapshot"),
                slots: row.get("slots"),
                invalidates_idle_slots: row.get("invalidates_idle_slots"),
            },
            wanted: wanted.into_iter().map(Oid).collect(),
            connections: Connections::of(row.get("usable_connections"), row.get("clients")),
        })
    }
}

/// Claims a slot for a session. Returns `false` if the application happens to hold that lock.
pub(super) async fn claim_slot(session: &Session, slot: &str) -> Result<bool, Fault> {
    let sql = "SELECT pg_catalog.pg_try_advisory_lock_shared($1, pg_catalog.hashtext($2))";
    Ok(session.query_one(sql, &[&CLAIM, &slot]).await?.get(0))
}

pub(super) async fn release_claim(session: &Session, slot: &str) -> Result<(), Fault> {
    let sql = "SELECT pg_catalog.pg_advisory_unlock_shared($1, pg_catalog.hashtext($2))";
    session.query(sql, &[&CLAIM, &slot]).await.map(drop)
}

/// Returns whether a follower streams from a slot, or claims it. It then advances the slot itself.
pub(crate) async fn is_slot_followed(session: &Session, slot: &str) -> Result<bool, Fault> {
    const IS_CLAIMED: &str =
        "SELECT FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND objsubid = 2
        AND classid = $1::int4::oid AND objid = pg_catalog.hashtext($2)::oid";
    const IS_STREAMED: &str = "SELECT FROM pg_catalog.pg_replication_slots s
        JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid WHERE s.slot_name::pg_catalog.text = $1";
    // A follower opens its stream before it releases its claim.
    Ok(!session
        .query(IS_CLAIMED, &[&CLAIM, &slot])
        .await?
        .is_empty()
        || !session.query(IS_STREAMED, &[&slot]).await?.is_empty())
}
