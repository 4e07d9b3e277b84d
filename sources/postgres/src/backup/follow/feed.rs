//! Reads a follower's changes from the slot.
//!
//! A WAL sender decodes each record once, so it is preferred. Reading through SQL starts over at
//! the slot's restart position each time, but needs no WAL sender and cannot be mistaken for a
//! synchronous standby.

use bytes::{Bytes, BytesMut};
use holdfast_source::LogSink;
use holdfast_types::{ErrorCode, Fault, Timestamp};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::last_changes::LastChanges;
use crate::backup::PostgresMember;
use crate::layer::catalog::DatabaseCatalog;
use crate::log::changes::{
    MessageFilter, SlotMessages, WindowRequest, begun_by, erase_time, frame, wait_until_free,
};
use crate::log::hold;
use crate::log::hold::HoldNames;
use crate::log::snapshot::log_end;
use crate::server::layout::WalPosition;
use crate::server::replication::{LogStream, ReplicationSession, StreamEvent, SystemIdentity};
use crate::server::session::{Purpose, Session};

/// The WAL senders that followers leave free, for standbys and for the snapshots of backups.
const SPARE_SENDERS: i64 = 3;

/// The bytes of messages that are passed to the sink at once.
const BATCH_BYTES: usize = 256 << 10;

/// The silence after which the server is asked for its progress.
const PING_AFTER: Duration = Duration::from_millis(100);

/// The interval at which an idle stream tells the server that it is alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(400);
/// The silence after which the connection counts as lost. The server does not reply while it
/// decodes a transaction without published changes, which can take long.
const SILENCE_LIMIT: Duration = Duration::from_secs(900);

/// Whether `synchronous_standby_names` matches every replication connection. The application's
/// commits would then wait for the follower, or count it as a standby.
const MATCHES_ALL: &str =
    "SELECT pg_catalog.strpos(pg_catalog.current_setting('synchronous_standby_names'), '*') > 0";

/// The first `PostgreSQL` version whose standbys can synchronise logical slots.
const HAS_FAILOVER_SLOTS: u32 = 17;

const LACKS_FAILOVER: &str = "SELECT 1 FROM pg_catalog.pg_replication_slots
WHERE slot_name::pg_catalog.text = $1 AND NOT failover";

const FREE_SENDERS: &str = "SELECT pg_catalog.current_setting('max_wal_senders')::int8 - count(*)
FROM pg_catalog.pg_stat_replication";

/// Ends the WAL sender of a follower. It spares a backup that reads the slot, because backups use
/// SQL.
const END_FOLLOWER: &str = "SELECT pg_catalog.pg_terminate_backend(r.pid)
FROM pg_catalog.pg_replication_slots s JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid
WHERE s.slot_name::pg_catalog.text = $1";

/// Uses a slot without moving it, if the server invalidates idle slots. A slot that is read through
/// SQL is otherwise unused for as long as the server writes no WAL.
const KEEP_ACTIVE: &str =
    "SELECT pg_catalog.pg_replication_slot_advance(slot_name, confirmed_flush_lsn)::pg_catalog.text
FROM pg_catalog.pg_replication_slots WHERE slot_name::pg_catalog.text = $1 AND NOT active
AND pg_catalog.current_setting('idle_replication_slot_timeout', true) <> '0'";

/// The connection over which changes arrive.
enum Transport {
    Stream {
        stream: LogStream,
        /// The first message of a transaction after the previous window.
        ahead: Option<Bytes>,
    },
    Sql(Session),
}

/// The changes of one slot.
pub(super) struct Feed {
    transport: Transport,
    names: HoldNames,
    filter: MessageFilter,
    pub(super) last_changes: LastChanges,
}

/// The transactions of a round.
#[derive(Debug, Default)]
pub(super) struct RoundSummary {
    pub(super) transactions: u64,
    /// The latest commit time.
    pub(super) latest: Timestamp,
    /// The transactions that have committed although they were still open at the window's end.
    pub(super) open_committed: BTreeSet<u32>,
}

/// Passes the messages of a window to a sink.
struct WindowWriter<'a> {
    window: Range<WalPosition>,
    open: &'a BTreeSet<u32>,
    filter: &'a mut MessageFilter,
    sink: &'a mut dyn LogSink,
    batch: BytesMut,
    is_in_transaction: bool,
    /// The time of a transaction of the window that has just begun, and its place in the batch. The
    /// next message shows whether that time is the server's own.
    begun: Option<(Timestamp, usize)>,
    summary: &'a mut RoundSummary,
    last_changes: &'a mut LastChanges,
}

impl Feed {
    /// Checks that the slot has every change from `start`, and connects to it.
    ///
    /// # Errors
    /// `HistoryGone` if it does not, or a server error.
    pub(super) async fn open(
        member: &PostgresMember,
        control: &Session,
        base: &DatabaseCatalog,
        names: HoldNames,
        start: WalPosition,
    ) -> Result<Self, Fault> {
        // Connect one database at a time, so that each counts the WAL senders of the others.
        let _turn = member.connecting.lock().await;
        let (slot, name) = (names.slot.as_str(), base.facts.name.as_str());
        let dsn = member.dsn.with_database(name);
        let mut sender = ReplicationSession::connect(&member.env, &dsn).await?;
        let now = sender.identify().await?;
        let then = SystemIdentity {
            system_id: base.system_id,
            timeline: base.timeline,
            flushed: start,
        };
        hold::verify_present(control, slot, name, start, &then, &now).await?;
        if now.flushed < start {
            // The replication connection may have reached a standby that lags.
            if log_end(control).await? >= start {
                return Err(several_servers());
            }
            return Err(give_up(control, slot, start, now.flushed).await);
        }
        // A former follower may not have noticed the end of its lease.
        control.query(END_FOLLOWER, &[&slot]).await?;
        enable_failover(&mut sender, control, slot).await?;
        let free: i64 = control.query_one(FREE_SENDERS, &[]).await?.get(0);
        let transport = if free < SPARE_SENDERS || matches_all(control).await? {
            drop(sender);
            Transport::Sql(Session::connect(&member.env, &dsn, Purpose::Data).await?)
        } else {
            wait_until_free(control, slot).await?;
            let stream = LogStream::start(
                sender,
                control.info(),
                &names.slot,
                &names.publication,
                start,
            )
            .await?;
            // From now on only this stream can move the slot, so this check is final.
            let state = hold::state(control, slot).await?;
            hold::verify(state.as_ref(), name, start, &then, &now)?;
            if state.and_then(|state| state.active_pid) != Some(stream.pid()) {
                return Err(several_servers());
            }
            Transport::Stream {
                stream,
                ahead: None,
            }
        };
        Ok(Self {
            transport,
            names,
            filter: MessageFilter::new(start),
            last_changes: LastChanges::default(),
        })
    }

    /// Passes the transactions that commit in a window to `sink`, and adds them to `summary`. The
    /// window must be flushed, and start where the previous one ended. `open` lists the
    /// transactions to look out for.
    pub(crate) async fn read(
        &mut self,
        control: &Session,
        window: Range<WalPosition>,
        open: &BTreeSet<u32>,
        sink: &mut dyn LogSink,
        summary: &mut RoundSummary,
    ) -> Result<(), Fault> {
        self.filter.restart(window.start);
        let mut writer = WindowWriter {
            window,
            open,
            filter: &mut self.filter,
            sink,
            batch: BytesMut::new(),
            is_in_transaction: false,
            begun: None,
            summary,
            last_changes: &mut self.last_changes,
        };
        match &mut self.transport {
            Transport::Stream { stream, ahead } => {
                if matches_all(control).await? {
                    let message = "synchronous_standby_names now matches every WAL sender";
                    return Err(Fault::unavailable(message));
                }
                stream.ping().await?;
                *ahead = writer.take_stream(stream, ahead.take()).await?;
            }
            Transport::Sql(_) if writer.window.is_empty() => {
                control.query(KEEP_ACTIVE, &[&self.names.slot]).await?;
            }
            Transport::Sql(session) => writer.take_sql(session, control, &self.names).await?,
        }
        writer.finish().await
    }

    /// Runs `work`, and meanwhile keeps the WAL sender from timing out. The follower leaves the
    /// server's `wal_sender_timeout` alone, because it also bounds the server's shutdown.
    pub(super) async fn keep_alive_during<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(done) = tokio::time::timeout(KEEP_ALIVE_INTERVAL, &mut work).await {
                return Ok(done);
            }
            if let Transport::Stream { stream, .. } = &mut self.transport {
                stream.keep_alive().await?;
            }
        }
    }

    /// Ends the stream, and waits until the slot is free. The feed is unusable afterwards.
    pub(super) async fn release_slot(&mut self, control: &Session) -> Result<(), Fault> {
        control.query(END_FOLLOWER, &[&self.names.slot]).await?;
        wait_until_free(control, &self.names.slot).await
    }

    /// Advances the slot.
    pub(super) async fn confirm(
        &mut self,
        control: &Session,
        upto: WalPosition,
    ) -> Result<(), Fault> {
        match &mut self.transport {
            Transport::Stream { stream, .. } => stream.confirm(upto).await,
            Transport::Sql(_) => hold::advance(control, &self.names.slot, upto)
                .await
                .map(drop),
        }
    }
}

/// Makes the slot a failover slot, if the server has them. The chain then survives the promotion of
/// a standby that synchronises slots.
async fn enable_failover(
    sender: &mut ReplicationSession,
    control: &Session,
    slot: &str,
) -> Result<(), Fault> {
    if control.info().major() < HAS_FAILOVER_SLOTS
        || control.query(LACKS_FAILOVER, &[&slot]).await?.is_empty()
    {
        return Ok(());
    }
    wait_until_free(control, slot).await?;
    match sender.enable_failover(slot).await {
        // A managed service may forbid it. The log can be followed all the same.
        Err(fault) if !fault.is_retryable() && fault.code != ErrorCode::DeadlineExceeded => {
            tracing::warn!(slot, %fault, "cannot enable failover for a replication slot");
            Ok(())
        }
        other => other,
    }
}

fn several_servers() -> Fault {
    let message = "the member's address leads to more than one server";
    Fault::unavailable(message).hint("use an address of the primary alone")
}

async fn matches_all(control: &Session) -> Result<bool, Fault> {
    Ok(control.query_one(MATCHES_ALL, &[]).await?.get(0))
}

/// Drops the slot of a server that has lost log that the chain has, for example because its disk
/// was rolled back. Once new log fills those positions, nothing would reveal the two histories.
async fn give_up(
    control: &Session,
    slot: &str,
    collected: WalPosition,
    flushed: WalPosition,
) -> Fault {
    if let Err(fault) = hold::drop_slot(control, slot).await {
        return fault;
    }
    let message = format!(
        "the server's log ends at {flushed}, and the chain has it up to {collected}: the server was set back"
    );
    Fault::new(ErrorCode::HistoryGone, message).hint("take a full backup: it starts a new chain")
}

impl WindowWriter<'_> {
    /// Reads the window from a WAL sender. Returns the first message after it, if that has arrived.
    async fn take_stream(
        &mut self,
        stream: &mut LogStream,
        mut ahead: Option<Bytes>,
    ) -> Result<Option<Bytes>, Fault> {
        let mut silence = Duration::ZERO;
        loop {
            let event = match ahead.take() {
                Some(message) => StreamEvent::Message(message),
                None => match tokio::time::timeout(PING_AFTER, stream.next()).await {
                    Ok(event) => event?,
                    Err(_) if silence >= SILENCE_LIMIT => {
                        let message = format!("the server sent no changes for {SILENCE_LIMIT:?}");
                        return Err(Fault::unavailable(message));
                    }
                    Err(_) => {
                        // A second request would only queue behind the unanswered one.
                        if silence.is_zero() {
                            stream.ping().await?;
                        }
                        silence += PING_AFTER;
                        continue;
                    }
                },
            };
            silence = Duration::ZERO;
            match event {
                StreamEvent::Progress(sent) | StreamEvent::Ping(sent) => {
                    if matches!(event, StreamEvent::Ping(_)) {
                        stream.keep_alive().await?;
                    }
                    if sent >= self.window.end && !self.is_in_transaction {
                        return Ok(None);
                    }
                }
                StreamEvent::Message(message) => {
                    if !self.add(&message)? {
                        return Ok(Some(message));
                    }
                    if self.is_batch_full() {
                        self.flush().await?;
                        // The server's own requests wait behind the changes.
                        stream.ping().await?;
                    }
                }
            }
        }
    }

    /// Reads the window through SQL.
    async fn take_sql(
        &mut self,
        session: &Session,
        control: &Session,
        names: &HoldNames,
    ) -> Result<(), Fault> {
        let request = WindowRequest {
            slot: names.slot.clone(),
            publications: vec![names.publication.clone()],
            window: self.window.clone(),
        };
        let opening = SlotMessages::open_checked(session, control, &request);
        let Some(mut messages) = opening.await? else {
            // A new layer has moved the slot. The next attempt starts at that layer.
            let message = "the replication slot has moved past the follower";
            return Err(Fault::unavailable(message));
        };
        // Read to the end, so that the session can be used again.
        let mut is_inside = true;
        while let Some(message) = messages.next().await? {
            is_inside = is_inside && self.add(&message)?;
            if self.is_batch_full() {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Adds a message. Returns `false` instead if it begins a transaction after the window.
    fn add(&mut self, message: &Bytes) -> Result<bool, Fault> {
        if let Some((time, place)) = self.begun.take() {
            match message.first() {
                Some(b'O') => erase_time(self.batch.get_mut(place..).unwrap_or_default()),
                _ => self.summary.latest = self.summary.latest.max(time),
            }
        }
        if let Some(begun) = begun_by(message)? {
            if begun.commit >= self.window.end {
                return Ok(false);
            }
            self.is_in_transaction = true;
            if self.open.contains(&begun.xid) {
                self.summary.open_committed.insert(begun.xid);
            }
            if begun.commit >= self.window.start {
                self.summary.transactions += 1;
                self.begun = begun.time.map(|time| (time, self.batch.len()));
            }
        }
        self.last_changes.note(message, self.summary.latest);
        if message.first() == Some(&b'C') {
            self.is_in_transaction = false;
        }
        for passed in self.filter.pass(message.clone())?.into_iter().flatten() {
            frame(&passed, &mut self.batch);
        }
        Ok(true)
    }

    fn is_batch_full(&self) -> bool {
        self.batch.len() >= BATCH_BYTES && self.begun.is_none()
    }

    async fn flush(&mut self) -> Result<(), Fault> {
        self.sink.write(self.batch.split().freeze()).await
    }

    async fn finish(mut self) -> Result<(), Fault> {
        if self.is_in_transaction {
            let message = "the change stream ends inside a transaction";
            return Err(Fault::corrupted(message));
        }
        if !self.batch.is_empty() {
            self.flush().await?;
        }
        Ok(())
    }
}
