//! Lets the followers of an idle server keep one connection each, and ask next to nothing.
//!
//! While the server's WAL and its snapshot stay the same, no row and no definition can have changed. Only
//! a sequence can move without either. So a round checks those three, and repeats the one before.
//!
//! An idle follower has closed its stream. It *claims* its slot with an advisory lock instead, so that no
//! backup reads or advances the slot and leaves a hole in the log.

use holdfast_env::Env;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::{CLIENTS, Session};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_postgres_server::throttle::Connections;
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;
use tokio::sync::Mutex;

/// The first half of a claim's key: "idle" in ASCII. The second is a hash of the slot's name.
const CLAIM: i32 = 0x6964_6c65;

/// What stays the same on an idle server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServerState {
    pub(super) end: WalPosition,
    pub(super) snapshot: String,
    /// The number of replication slots, which is needed because dropping a slot writes no WAL.
    slots: u64,
    pub(super) invalidates_idle_slots: bool,
}

/// The result of one look at a server.
#[derive(Debug, Clone)]
pub(super) struct ServerActivity {
    /// Every commit that was acknowledged by then is in the state.
    pub(super) time: Timestamp,
    pub(super) state: ServerState,
    /// The databases that a statement [wants for itself](holdfast_postgres_server::database_lock).
    pub(super) wanted: Vec<Oid>,
    pub(super) connections: Connections,
}

impl ServerActivity {
    async fn read(session: &Session) -> Result<Self, Fault> {
        // The query uses the time of the statement, because that time precedes its snapshot.
        let sql = format!(
            include_str!("idle/activity.sql"),
            usable = Connections::USABLE,
            clients = CLIENTS
        );
        let rows = query_rows(session, "cannot check whether the server is idle", &sql).await?;
        let row = rows
            .first()
            .ok_or_else(|| Fault::internal("a query returned no row"))?;
        let wanted = row.text("wanted_databases");
        Ok(Self {
            time: Timestamp::from_micros(row.number("now_micros")?),
            state: ServerState {
                end: row.number("wal_end")?,
                snapshot: row.text("snapshot"),
                slots: row.number("slots")?,
                invalidates_idle_slots: row.flag("invalidates_idle_slots"),
            },
            wanted: wanted.split(' ').flat_map(str::parse).map(Oid).collect(),
            connections: Connections::of(row.number("usable_connections")?, row.number("clients")?),
        })
    }
}

/// The last look at a member, which all its followers share. It only tells them when to look themselves.
#[derive(Debug, Default)]
pub(crate) struct ActivityWatch(Mutex<Option<(Duration, ServerActivity)>>);

impl ActivityWatch {
    /// Looks through `session`, unless the last look is younger than `max_age`.
    pub(super) async fn read(
        &self,
        env: &Env,
        session: &Session,
        max_age: Duration,
    ) -> Result<ServerActivity, Fault> {
        // One follower's broken connection must not hold up the others.
        let Ok(mut last) = tokio::time::timeout(max_age, self.0.lock()).await else {
            return ServerActivity::read(session).await;
        };
        let now = env.clock.monotonic();
        if let Some((_, activity)) = last.as_ref().filter(|(at, _)| now < *at + max_age) {
            return Ok(activity.clone());
        }
        let activity = ServerActivity::read(session).await?;
        *last = Some((now, activity.clone()));
        Ok(activity)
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
