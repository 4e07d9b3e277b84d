//! Reads a follower's changes from the slot.
//!
//! A WAL sender decodes each record once. Reading through SQL starts over at
//! the slot's restart position each time, but needs no WAL sender and cannot be mistaken for a
//! synchronous standby. [`super::transport`] chooses between them.
//!
//! Here a *window* is the range of WAL that one round reads, and a *standby* is a physical replica. A database is
//! *wanted* while a statement such as `DROP DATABASE` waits for its sessions. The follower must then disconnect.

use super::window_writer::{RoundSummary, WindowWriter};
use bytes::{Bytes, BytesMut};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::changes::{
    MessageFilter, SlotMessages, TextDecoder, WindowRequest, wait_until_free,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_log::summary::TransactionCounter;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::{LogStream, ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_source::LogSink;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::followed_server::FollowedServer;
use super::last_changes::LastChanges;
use super::stream_guard::{StreamGuard, end_stream};

/// The bytes of WAL that one round covers at most, so that a follower that is far behind makes
/// progress durable on its way.
const STEP: u64 = 256 << 20;

/// The WAL senders that followers leave free, for standbys and for the snapshots of backups.
const SPARE_SENDERS: i64 = 3;

/// The interval at which an idle stream tells the server that it is alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(400);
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

/// Uses a slot without moving it, if the server invalidates idle slots. A slot that is read through
/// SQL is otherwise unused for as long as the server writes no WAL.
const KEEP_ACTIVE: &str =
    "SELECT pg_catalog.pg_replication_slot_advance(slot_name, confirmed_flush_lsn)::pg_catalog.text
FROM pg_catalog.pg_replication_slots WHERE slot_name::pg_catalog.text = $1 AND NOT active
AND pg_catalog.current_setting('idle_replication_slot_timeout', true) <> '0'";

/// The connection over which changes arrive.
enum FeedConnection {
    Stream {
        stream: Box<LogStream>,
        /// The first message of a transaction after the previous window.
        ahead: Option<Bytes>,
        guard: StreamGuard,
    },
    Sql(Session),
    /// Like `Sql`, over a session that is opened for each window.
    Visiting(Box<FollowedServer>),
}

/// The changes of one slot.
pub(super) struct Feed {
    transport: FeedConnection,
    names: HoldNames,
    plugin: Plugin,
    /// `None` for `pgoutput`.
    pub(super) decoder: Option<TextDecoder>,
    filter: MessageFilter,
    counter: TransactionCounter,
    pub(super) last_changes: LastChanges,
}

impl Feed {
    /// Checks that the slot has every change from `start`, and connects to it.
    ///
    /// # Errors
    /// `HistoryGone` if it does not, or a server error.
    pub(super) async fn open(
        server: &FollowedServer,
        control: &Session,
        base: &DatabaseCatalog,
        names: HoldNames,
        start: WalPosition,
        may_stream: bool,
    ) -> Result<Self, Fault> {
        let member = &server.member;
        // Connect one database at a time, so that each counts the WAL senders of the others.
        let _turn = member.connecting.lock().await;
        let slot = names.slot.as_str();
        let name = base.facts.name.as_str();
        let dsn = member.dsn.with_database(name);
        let plugin = base.plugin();
        let connecting = ReplicationSession::connect(&member.env, &dsn);
        let mut sender = control.unless_database_wanted(connecting).await?;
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
        end_stream(control, slot).await?;
        enable_failover(&mut sender, control, slot).await?;
        let free: i64 = control.query_one(FREE_SENDERS, &[]).await?.get(0);
        // Only a seated follower may keep its connections, so any other follower connects for each window.
        let transport = if !server.is_seated() {
            FeedConnection::Visiting(Box::new(server.clone()))
        } else if !may_stream || free < SPARE_SENDERS || matches_all(control).await? {
            drop(sender);
            let connecting = Session::connect(&member.env, &dsn, Purpose::Data);
            FeedConnection::Sql(control.unless_database_wanted(connecting).await?)
        } else {
            let connecting = Session::connect(&member.env, &dsn, Purpose::Control);
            let session = control
                .unless_database_wanted(connecting)
                .await?
                .keeping_plans();
            let guard = StreamGuard::start(server, session, slot, sender.pid()).await?;
            wait_until_free(control, slot).await?;
            let stream = LogStream::start(
                sender,
                control.info(),
                &names.slot,
                names.publication_for(plugin),
                start,
            )
            .await
            .map_err(Plugin::explain_refusal)?;
            // From now on only this stream can move the slot, so this check is final.
            let state = hold::state(control, slot).await?;
            hold::verify(state.as_ref(), name, start, &then, &now)?;
            if state.and_then(|state| state.active_pid) != Some(stream.pid()) {
                return Err(several_servers());
            }
            FeedConnection::Stream {
                stream: Box::new(stream),
                ahead: None,
                guard,
            }
        };
        Ok(Self {
            transport,
            plugin,
            decoder: plugin
                .prints_text()
                .then(|| TextDecoder::with_empty_transactions(slot, &member.scratch_dirs)),
            names,
            filter: MessageFilter::new(start),
            counter: TransactionCounter::default(),
            last_changes: LastChanges::default(),
        })
    }

    /// Passes the transactions that commit in a window to `sink`, and adds them to `summary`. The
    /// window must be flushed, and start where the previous one ended. `open` lists the
    /// transactions that were still open at the window's end, and `summary` records which of those commit.
    /// Returns the position reached, which is at most about `STEP` bytes after the window's start.
    pub(crate) async fn read(
        &mut self,
        control: &Session,
        window: Range<WalPosition>,
        open: &BTreeSet<u32>,
        sink: &mut dyn LogSink,
        summary: &mut RoundSummary,
    ) -> Result<WalPosition, Fault> {
        self.filter.restart(window.start);
        let end = window.end.min(window.start.plus(STEP));
        let is_text = self.decoder.is_some();
        let mut writer = WindowWriter {
            window: window.start..end,
            // The slot must not be confirmed inside a commit record, and `test_decoding` shows only where such a
            // record ends. So a shortened window may grow to include the next commit.
            furthest: if is_text { window.end } else { end },
            open,
            filter: &mut self.filter,
            counter: &mut self.counter,
            sink,
            control,
            batch: BytesMut::new(),
            is_in_transaction: false,
            begun: None,
            summary,
            last_changes: if is_text {
                None
            } else {
                Some(&mut self.last_changes)
            },
        };
        let decoder = self.decoder.as_mut();
        let request = WindowRequest::of(&self.names, self.plugin, writer.window.clone());
        let reading = async {
            match &mut self.transport {
                FeedConnection::Stream { stream, ahead, .. } => {
                    if matches_all(control).await? {
                        let message = "synchronous_standby_names now matches every WAL sender";
                        return Err(Fault::unavailable(message));
                    }
                    stream.ping().await?;
                    let decoding = decoder.map(|decoder| (decoder, control));
                    *ahead = writer.take_stream(stream, ahead.take(), decoding).await?;
                }
                _ if writer.window.is_empty() => {
                    control.query(KEEP_ACTIVE, &[&self.names.slot]).await?;
                }
                FeedConnection::Sql(session) => {
                    read_by_sql(session, control, &request, decoder, &mut writer).await?;
                }
                FeedConnection::Visiting(server) => {
                    let connecting = server.connect(Purpose::Data);
                    let session = control.unless_database_wanted(connecting).await?;
                    read_by_sql(&session, control, &request, decoder, &mut writer).await?;
                }
            }
            writer.finish().await
        };
        reading
            .await
            .map_err(|fault| explain_unprintable(self.plugin, Plugin::explain_refusal(fault)))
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
            if let FeedConnection::Stream { stream, guard, .. } = &mut self.transport {
                guard.check().await?;
                stream.keep_alive().await?;
            }
        }
    }

    /// Waits between two rounds.
    ///
    /// # Errors
    /// `Unavailable` if the follower must disconnect. That includes a shutdown of the server, which
    /// waits for the WAL sender.
    pub(super) async fn rest<T>(
        &mut self,
        server: &FollowedServer,
        control: &Session,
        pause: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        if let FeedConnection::Stream { guard, .. } = &mut self.transport {
            guard.check().await?;
            return self.keep_alive_during(pause).await;
        }
        server.unless_wanted(control, pause).await
    }

    pub(super) fn slot(&self) -> &str {
        &self.names.slot
    }

    /// Closes the connections. The slot can still be advanced.
    pub(super) async fn close(
        &mut self,
        server: &FollowedServer,
        control: &Session,
    ) -> Result<(), Fault> {
        // A stream may have begun to send a transaction after the last window.
        if let Some(decoder) = &mut self.decoder {
            decoder.forget_lines();
        }
        let closing = async {
            self.transport = FeedConnection::Visiting(Box::new(server.clone()));
            wait_until_free(control, &self.names.slot).await
        };
        control.with_database_locked(closing).await
    }

    /// Reads through SQL from now on.
    pub(super) async fn stop_streaming(
        &mut self,
        server: &FollowedServer,
        control: &Session,
    ) -> Result<(), Fault> {
        if matches!(self.transport, FeedConnection::Stream { .. }) {
            self.close(server, control).await?;
            let connecting = server.connect(Purpose::Data);
            self.transport = FeedConnection::Sql(control.unless_database_wanted(connecting).await?);
        }
        Ok(())
    }

    /// See [`StreamGuard::renew`].
    pub(super) async fn renew_lock(&mut self, control: &Session) -> Result<(), Fault> {
        match &self.transport {
            FeedConnection::Stream { guard, .. } => guard.renew(control).await,
            FeedConnection::Sql(_) | FeedConnection::Visiting(_) => Ok(()),
        }
    }

    /// Advances the slot.
    pub(super) async fn confirm(
        &mut self,
        control: &Session,
        upto: WalPosition,
    ) -> Result<(), Fault> {
        match &mut self.transport {
            FeedConnection::Stream { stream, .. } => stream.confirm(upto).await,
            FeedConnection::Sql(_) | FeedConnection::Visiting(_) => {
                let advancing = hold::advance(control, &self.names.slot, upto);
                control.with_database_locked(advancing).await.map(drop)
            }
        }
    }
}

/// Reads a window through SQL.
async fn read_by_sql(
    session: &Session,
    control: &Session,
    request: &WindowRequest,
    decoder: Option<&mut TextDecoder>,
    writer: &mut WindowWriter<'_>,
) -> Result<(), Fault> {
    let reading = async {
        let opening = SlotMessages::open_checked(session, control, request);
        // A new layer may have moved the slot. The next attempt starts at that layer.
        let messages = control
            .unless_database_wanted(opening)
            .await?
            .ok_or_else(|| {
                Fault::unavailable("the replication slot has moved past the follower")
            })?;
        writer.take_sql(messages.decoded_by(decoder, control)).await
    };
    session.with_database_locked(Box::pin(reading)).await
}

/// Makes the slot a failover slot, if the server has them. The chain then survives the promotion of
/// a standby that synchronises slots.
async fn enable_failover(
    sender: &mut ReplicationSession,
    control: &Session,
    slot: &str,
) -> Result<(), Fault> {
    if control.info().major() < HAS_FAILOVER_SLOTS
        || control.info().in_recovery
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

/// Ends the chain if the slot can never deliver a row.
fn explain_unprintable(plugin: Plugin, fault: Fault) -> Fault {
    let Some(advice) = plugin.recognise_unprintable(&fault) else {
        return fault;
    };
    let message = format!(
        "{} cannot print a changed row: {}",
        plugin.name(),
        fault.message
    );
    Fault::new(ErrorCode::HistoryGone, message)
        .caused_by(fault.cause)
        .hint(format!("take a full backup; {advice}"))
}

fn several_servers() -> Fault {
    let message = "the source's address leads to more than one server";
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
