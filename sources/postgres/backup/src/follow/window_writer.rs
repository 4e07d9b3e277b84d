//! Passes the messages of one window from a follower's connection to its sink.

use bytes::{Bytes, BytesMut};
use holdfast_postgres_log::changes::{
    LineSampler, MessageFilter, SlotMessages, TextDecoder, Transaction, begun_by, erase_time, frame,
};
use holdfast_postgres_log::summary::{Summary, TransactionCounter};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::replication::{LogStream, StreamEvent};
use holdfast_postgres_server::session::Session;
use holdfast_source::LogSink;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Timestamp, fail_point};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::alerts::AlertCandidates;
use super::ddl_watch::RoundCommits;
use super::last_changes::LastChanges;
use super::removals::RemovalEnds;

/// The bytes of messages that are passed to the sink at once.
const BATCH_BYTES: usize = 256 << 10;

/// The silence after which the server is asked for its progress.
const PING_AFTER: Duration = Duration::from_millis(100);

/// The silence after which the connection counts as lost. The server does not reply while it
/// decodes a transaction without published changes, which can take long.
const SILENCE_LIMIT: Duration = Duration::from_secs(900);

/// The transactions of a round.
#[derive(Debug, Default)]
pub(super) struct RoundSummary {
    pub(super) transactions: u64,
    /// The latest commit time.
    pub(super) latest: Timestamp,
    pub(super) last_commit: Option<Transaction>,
    /// The transactions that have committed although they were still open at the window's end.
    pub(super) open_committed: BTreeSet<u32>,
    pub(super) changes: Summary,
    pub(super) alerts: AlertCandidates,
    pub(super) commits: RoundCommits,
    pub(super) removal_ends: RemovalEnds,
    pub(super) lines: LineSampler,
}

impl RoundSummary {
    fn add_removals(&mut self, transaction: &TransactionSummary) {
        let end = WalPosition(transaction.commit.unwrap_or_default()).plus(1);
        for (table, counts) in &transaction.tables {
            if counts.updated + counts.deleted > 0 {
                self.removal_ends.insert(table.clone(), end);
            }
        }
    }
}

/// Passes the messages of a window to a sink.
pub(super) struct WindowWriter<'a> {
    pub(super) window: Range<WalPosition>,
    /// If it is later, the window grows by the next commit before this position. The slot must not be
    /// confirmed inside a commit record, and `test_decoding` shows only where that ends.
    pub(super) furthest: WalPosition,
    pub(super) open: &'a BTreeSet<u32>,
    pub(super) filter: &'a mut MessageFilter,
    pub(super) counter: &'a mut TransactionCounter,
    pub(super) sink: &'a mut dyn LogSink,
    /// While the sink waits for its store, this session checks whether a statement needs the
    /// database for itself.
    pub(super) control: &'a Session,
    pub(super) batch: BytesMut,
    pub(super) is_in_transaction: bool,
    /// The time of a transaction of the window that has just begun, and its place in the batch. The
    /// next message shows whether that time is the server's own.
    pub(super) begun: Option<(Timestamp, usize)>,
    pub(super) summary: &'a mut RoundSummary,
    /// Only `pgoutput` shows how long a table kept its definition.
    pub(super) last_changes: Option<&'a mut LastChanges>,
}

/// Lets other work run during a large transaction, whose messages are always ready. A complete point on the
/// same thread could otherwise neither end its snapshot nor give way.
#[derive(Default)]
struct MessageTurns(u32);

impl MessageTurns {
    /// The number of messages between two turns of other work.
    const MESSAGES: u32 = 256;

    async fn count(&mut self) {
        self.0 = (self.0 + 1) % Self::MESSAGES;
        if self.0 == 0 {
            tokio::task::yield_now().await;
        }
    }
}

impl WindowWriter<'_> {
    /// Reads the window from a WAL sender. Returns the first message after it, if that has arrived.
    pub(super) async fn take_stream(
        &mut self,
        stream: &mut LogStream,
        mut ahead: Option<Bytes>,
        mut decoding: Option<(&mut TextDecoder, &Session)>,
    ) -> Result<Option<Bytes>, Fault> {
        let mut reached = WalPosition::ZERO;
        let mut turns = MessageTurns::default();
        loop {
            turns.count().await;
            if let Some((decoder, _)) = &mut decoding
                && ahead.is_none()
            {
                ahead = decoder.pop().await?;
            }
            if let Some(message) = ahead.take() {
                if !self.add(&message)? {
                    return Ok(Some(message));
                }
                if self.is_batch_full() {
                    self.flush().await?;
                    // The server's requests for a reply are queued behind the changes, so the
                    // follower replies unasked.
                    stream.ping().await?;
                }
                continue;
            }
            if reached >= self.window.end && !self.is_in_transaction {
                return Ok(None);
            }
            match (receive(stream).await?, &mut decoding) {
                (StreamEvent::Message(_, message), None) => ahead = Some(message),
                (StreamEvent::Message(position, line), Some((decoder, control))) => {
                    let is_full = decoder.push(position, line);
                    if is_full || position > self.furthest {
                        Box::pin(decoder.convert(control)).await?;
                    }
                    if is_full {
                        stream.ping().await?;
                    }
                    if position > self.furthest {
                        // The server has sent every commit before a later change.
                        reached = position;
                    }
                }
                (event @ (StreamEvent::Progress(sent) | StreamEvent::Ping(sent)), decoding) => {
                    if matches!(event, StreamEvent::Ping(_)) {
                        stream.keep_alive().await?;
                    }
                    if let Some((decoder, control)) = decoding
                        && sent >= self.window.end
                    {
                        Box::pin(decoder.convert(control)).await?;
                    }
                    reached = sent;
                }
            }
        }
    }

    /// Reads the window through SQL.
    pub(super) async fn take_sql(&mut self, mut messages: SlotMessages<'_>) -> Result<(), Fault> {
        // Read to the end, so that the session can be used again.
        let mut is_inside = true;
        let mut turns = MessageTurns::default();
        while let Some(message) = messages.next().await? {
            turns.count().await;
            // A decoder describes each relation only once.
            if is_inside || message.first() == Some(&b'R') {
                is_inside &= self.add(&message)?;
            }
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
                if begun.commit >= self.furthest {
                    return Ok(false);
                }
                self.window.end = begun.commit.plus(1);
                self.furthest = self.window.end;
            }
            self.is_in_transaction = true;
            if self.open.contains(&begun.xid) {
                self.summary.open_committed.insert(begun.xid);
            }
            if begun.commit >= self.window.start {
                self.summary.transactions += 1;
                self.summary.last_commit = Some(begun);
                self.begun = begun.time.map(|time| (time, self.batch.len()));
            }
        }
        if let Some(last_changes) = &mut self.last_changes {
            last_changes.note(message, self.summary.latest);
        }
        let is_new =
            |transaction: &TransactionSummary| transaction.commit >= Some(self.window.start.0);
        if let Some(counted) = self.counter.count(message)?.filter(is_new) {
            self.summary.alerts.add(&counted);
            self.summary.commits.add(&counted);
            self.summary.add_removals(&counted);
            self.summary.changes.add(counted);
        }
        if message.first() == Some(&b'C') {
            self.is_in_transaction = false;
        }
        for passed in self.filter.pass(message.clone())?.into_iter().flatten() {
            if passed.first() == Some(&b'D') && fail_point::is_active("drops-deletions") {
                continue;
            }
            self.summary.lines.add(&passed)?;
            frame(&passed, &mut self.batch);
            if passed.first() == Some(&b'U')
                && fail_point::is_active("alters-updates")
                && let Some(last) = self.batch.last_mut()
            {
                *last ^= 1;
            }
        }
        Ok(true)
    }

    fn is_batch_full(&self) -> bool {
        self.batch.len() >= BATCH_BYTES && self.begun.is_none()
    }

    async fn flush(&mut self) -> Result<(), Fault> {
        let writing = self.sink.write(self.batch.split().freeze());
        self.control.unless_database_wanted(writing).await
    }

    /// Returns the end of the window.
    pub(super) async fn finish(mut self) -> Result<WalPosition, Fault> {
        if self.is_in_transaction {
            let message = "the change stream ends inside a transaction";
            return Err(Fault::corrupted(message));
        }
        if !self.batch.is_empty() {
            self.flush().await?;
        }
        Ok(self.window.end)
    }
}

/// Receives the next item, and asks a silent server for its progress.
async fn receive(stream: &mut LogStream) -> Result<StreamEvent, Fault> {
    if let Ok(event) = tokio::time::timeout(PING_AFTER, stream.next()).await {
        return event;
    }
    stream.ping().await?;
    let answer = tokio::time::timeout(SILENCE_LIMIT, stream.next()).await;
    answer.map_err(|_| {
        Fault::unavailable(format!("the server sent no changes for {SILENCE_LIMIT:?}"))
    })?
}
