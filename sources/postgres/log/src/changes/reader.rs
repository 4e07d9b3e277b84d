//! Reads a window of the change log.

use crate::hold::HoldNames;
use crate::summary::TransactionCounter;
use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_postgres_server::copy::CopyRows;
use holdfast_postgres_server::identifier::{identifier_list, literal};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::decode;
use holdfast_postgres_server::plugin::{Plugin, TEST_DECODING_OPTIONS};
use holdfast_postgres_server::session::{Session, is_temp_file_limit};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{ErrorCode, Fault, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::sender_read::SenderRead;
use super::stored_messages::{CollectedMessages, MessageFilter};
use super::{
    BoundTable, CarriedColumns, Event, RowTally, TextDecoder, TimeCut, Translator,
    UnplannedRelation,
};
use crate::commits::Commits;
use crate::hold;
use crate::snapshot::parse_lsn;
use crate::visibility::SnapshotIds;

/// The amount of WAL that one read covers, in bytes. Each read decodes again from the slot's
/// restart position, and the server keeps its whole result in temporary files. Smaller chunks cost
/// the server time, and larger ones disk space.
pub const CHUNK: u64 = 512 << 20;

/// The maximum wait for the end of a window to be flushed. PostgreSQL's own bound is three times
/// `wal_writer_delay`.
pub const FLUSH_DEADLINE: Duration = Duration::from_secs(60);

/// The maximum wait for another session to release the slot.
const FREE_DEADLINE: Duration = Duration::from_secs(10);

/// The interval between two polls of the flushed position.
const FLUSH_POLL: Duration = Duration::from_millis(20);

/// The time that the server may spend decoding before it sends the first change. It decodes a whole
/// chunk, starting at the slot's restart position, which may double the work.
pub(super) const DECODE_DEADLINE: Duration = Duration::from_secs(3600);

/// The number of columns in the result: position, transaction id and message.
const COLUMNS: usize = 3;

/// Selects the changes to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowRequest {
    pub slot: String,
    /// The publications, which must have existed since the start of the window. A slot of
    /// `test_decoding` has none.
    pub publications: Vec<String>,
    /// The half-open range of commit LSNs.
    pub window: Range<WalPosition>,
}

impl WindowRequest {
    /// Selects a window of a hold.
    pub fn of(names: &HoldNames, plugin: Plugin, window: Range<WalPosition>) -> Self {
        Self {
            slot: names.slot.clone(),
            publications: names
                .publication_for(plugin)
                .map(str::to_owned)
                .into_iter()
                .collect(),
            window,
        }
    }
}

/// Splits a window into chunks of at most [`CHUNK`] bytes of WAL. Reading in chunks only pays off
/// if the slot advances between them.
#[must_use]
pub fn chunks(window: &Range<WalPosition>) -> Vec<Range<WalPosition>> {
    let mut chunks = Vec::new();
    let mut start = window.start;
    while start < window.end {
        let end = start.plus(CHUNK).min(window.end);
        chunks.push(start..end);
        start = end;
    }
    chunks
}

/// Builds the statement that reads a window.
#[must_use]
pub(crate) fn peek_statement(request: &WindowRequest) -> String {
    let publications = identifier_list(request.publications.iter().map(String::as_str));
    let options = if publications.is_empty() {
        TEST_DECODING_OPTIONS
            .map(|(name, value)| format!("'{name}', '{value}'"))
            .join(", ")
    } else {
        format!(
            "'proto_version', '1', 'publication_names', {}, 'binary', 'true'",
            literal(&publications)
        )
    };
    format!(
        "COPY (SELECT lsn, xid, data FROM pg_catalog.pg_logical_slot_peek_binary_changes({}, {}, NULL, \
         {options})) TO STDOUT (FORMAT binary)",
        literal(&request.slot),
        literal(&request.window.end.to_string()),
    )
}

/// Waits until the server has flushed its WAL up to `position`. With `synchronous_commit = off`, a
/// commit is visible before that, but only flushed WAL is decoded and survives a crash.
///
/// The session must be outside a transaction. This function commits an empty one to trigger a
/// flush, which could take seconds on an idle server.
///
/// # Errors
/// A query fails, or [`ErrorCode::DeadlineExceeded`] after [`FLUSH_DEADLINE`].
pub async fn wait_until_flushed(session: &Session, position: WalPosition) -> Result<(), Fault> {
    if position == WalPosition::ZERO {
        return Ok(());
    }
    let waited = tokio::time::timeout(FLUSH_DEADLINE, async {
        let mut is_asked = session.info().in_recovery;
        while flushed(session).await? < position {
            tokio::time::sleep(FLUSH_POLL).await;
            if !is_asked {
                // The commit record wakes the WAL writer, which ignores records that no commit
                // follows.
                session
                    .query("SELECT pg_catalog.pg_current_xact_id()", &[])
                    .await?;
                is_asked = true;
            }
        }
        Ok(())
    });
    waited.await.unwrap_or_else(|_| {
        Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("the server did not flush its WAL to {position} within {FLUSH_DEADLINE:?}"),
        ))
    })
}

/// Waits until no session reads the slot. A session that was closed during a read releases the slot
/// a moment later. If the wait times out, the following read fails with an error that names the
/// holder.
pub async fn wait_until_free(session: &Session, slot: &str) -> Result<(), Fault> {
    const READ: &str = "SELECT count(*) > 0 FROM pg_catalog.pg_replication_slots WHERE slot_name::pg_catalog.text = $1 AND active";
    let waited = tokio::time::timeout(FREE_DEADLINE, async {
        while session.query_one(READ, &[&slot]).await?.get(0) {
            tokio::time::sleep(FLUSH_POLL).await;
        }
        Ok(())
    });
    waited.await.unwrap_or(Ok(()))
}

async fn flushed(session: &Session) -> Result<WalPosition, Fault> {
    let row = session
        .query_one(
            "SELECT (CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
             ELSE pg_catalog.pg_current_wal_flush_lsn() END)::pg_catalog.text",
            &[],
        )
        .await?;
    parse_lsn(row.get(0))
}

/// The connection over which a slot's output arrives.
#[derive(Debug)]
enum SlotOutput {
    /// The first row is read ahead.
    Sql {
        rows: Box<CopyRows>,
        first: Option<Tuple>,
    },
    Sender(SenderRead),
}

impl SlotOutput {
    /// Returns once the server has decoded the window, or a WAL sender holds the slot.
    async fn open(session: &Session, request: &WindowRequest) -> Result<Self, Fault> {
        match Self::peek(session, request).await {
            Err(fault) if is_temp_file_limit(&fault) => {
                let sender = Box::pin(SenderRead::start(session, request)).await;
                let context = "the changes exceed temp_file_limit, and so need a WAL sender";
                sender
                    .map(Self::Sender)
                    .map_err(|fault| fault.context(context))
            }
            other => other,
        }
    }

    async fn peek(session: &Session, request: &WindowRequest) -> Result<Self, Fault> {
        let stream = session
            .copy_out_within(DECODE_DEADLINE, &peek_statement(request))
            .await?;
        let mut rows = Box::new(CopyRows::new(stream, COLUMNS));
        let first = rows.next().await?;
        Ok(Self::Sql { rows, first })
    }

    async fn next(&mut self) -> Result<Option<(WalPosition, Bytes)>, Fault> {
        match self {
            Self::Sql { rows, first } => {
                let row = match first.take() {
                    Some(row) => Some(row),
                    None => rows.next().await?,
                };
                row.as_ref().map(split_row).transpose()
            }
            Self::Sender(sender) => sender.next().await,
        }
    }
}

/// The messages of a window, read from the slot without advancing it.
#[derive(Debug)]
pub struct SlotMessages<'a> {
    output: SlotOutput,
    /// For a slot of `test_decoding`, the decoder and its control session.
    decoding: Option<(&'a mut TextDecoder, &'a Session)>,
}

impl<'a> SlotMessages<'a> {
    /// Starts reading, as [`ChangeStream::open`] does.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn open(session: &Session, request: &WindowRequest) -> Result<Self, Fault> {
        wait_until_free(session, &request.slot).await?;
        let output = SlotOutput::open(session, request)
            .await
            .map_err(|fault| fault.context("reading the change stream"))?;
        Ok(Self {
            output,
            decoding: None,
        })
    }

    /// Like [`Self::open`], from a temporary copy of the request's slot that belongs to `session`.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn open_own(
        session: &Session,
        copy: &str,
        request: &WindowRequest,
    ) -> Result<Self, Fault> {
        let request = WindowRequest {
            slot: copy.to_owned(),
            ..request.clone()
        };
        let output = SlotOutput::peek(session, &request).await;
        Ok(Self {
            output: output.map_err(|fault| fault.context("reading the change stream"))?,
            decoding: None,
        })
    }

    /// Like [`Self::open`], for a slot that another process may advance. Returns `None` if the slot
    /// has passed the window's start, because the server would silently skip those changes.
    /// `control` is another session.
    ///
    /// # Errors
    /// The server returns an error, such as `Unavailable` while the slot is in use.
    pub async fn open_checked(
        session: &Session,
        control: &Session,
        request: &WindowRequest,
    ) -> Result<Option<Self>, Fault> {
        let messages = Self::open(session, request).await?;
        // The read has begun, and a slot never moves back. Its position now is therefore an upper
        // bound for the read.
        let slot = hold::state(control, &request.slot).await?;
        let is_complete = slot.is_some_and(|slot| slot.confirmed <= request.window.start);
        Ok(is_complete.then_some(messages))
    }

    /// Passes the lines of `test_decoding` through a decoder, if there is one.
    pub fn decoded_by(
        mut self,
        decoder: Option<&'a mut TextDecoder>,
        control: &'a Session,
    ) -> Self {
        self.decoding = decoder.map(|decoder| (decoder, control));
        self
    }

    /// Returns the next message, or `None` at the end.
    ///
    /// # Errors
    /// As [`ChangeStream::next`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            if let Some((decoder, _)) = &mut self.decoding
                && let Some(message) = decoder.pop().await?
            {
                return Ok(Some(message));
            }
            match (self.output.next().await?, &mut self.decoding) {
                (output, None) => return Ok(output.map(|(_, message)| message)),
                (Some((position, line)), Some((decoder, control))) => {
                    if decoder.push(position, line) {
                        Box::pin(decoder.convert(control)).await?;
                    }
                }
                (None, Some((decoder, control))) => {
                    Box::pin(decoder.convert(control)).await?;
                    return decoder.pop().await;
                }
            }
        }
    }
}

/// Returns the position and the output in a row of the result.
fn split_row(row: &Tuple) -> Result<(WalPosition, Bytes), Fault> {
    let mut fields = row.fields();
    if let (Some(Field::Value(position)), Some(Field::Value(data))) = (fields.next(), fields.last())
        && let Ok(position) = position.try_into()
    {
        return Ok((
            WalPosition(u64::from_be_bytes(position)),
            row.bytes().slice_ref(data),
        ));
    }
    Err(Fault::corrupted("the change stream has an empty message"))
}

/// A slot's messages from the start of a window. Earlier messages are skipped, because they may
/// describe a table as it was before DDL.
#[derive(Debug)]
struct WindowMessages<'a> {
    messages: SlotMessages<'a>,
    filter: MessageFilter,
    ahead: Option<Bytes>,
}

impl WindowMessages<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        while self.ahead.is_none() {
            let Some(message) = self.messages.next().await? else {
                break;
            };
            // The filter drops origins, which say that a commit's time is not the server's own.
            if message.first() == Some(&b'O') {
                return Ok(Some(message));
            }
            let [description, message] = self.filter.pass(message)?;
            self.ahead = message;
            if description.is_some() {
                return Ok(description);
            }
        }
        Ok(self.ahead.take())
    }
}

/// The origin of a stream's messages.
#[derive(Debug)]
enum MessageSource<'a> {
    Slot(WindowMessages<'a>),
    Collection(CollectedMessages),
}

/// A stream of a window's events. It holds one message in memory.
#[derive(Debug)]
pub struct ChangeStream<'a> {
    source: MessageSource<'a>,
    translator: Translator,
    counter: Option<TransactionCounter>,
    /// The summary of the transaction that ended last.
    counted: Option<TransactionSummary>,
}

impl<'a> ChangeStream<'a> {
    /// Starts reading a window without advancing the slot. `session` must be a data session and
    /// outlive the stream. The end of the window must be flushed ([`wait_until_flushed`]).
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn open(
        session: &Session,
        request: &WindowRequest,
        layouts: impl IntoIterator<Item = Arc<Layout>>,
    ) -> Result<Self, Fault> {
        let messages = SlotMessages::open(session, request).await?;
        Ok(Self::of_slot(messages, request.window.clone(), layouts))
    }

    /// Translates the messages of a window that is being read from the slot.
    pub fn of_slot(
        messages: SlotMessages<'a>,
        window: Range<WalPosition>,
        layouts: impl IntoIterator<Item = Arc<Layout>>,
    ) -> Self {
        Self {
            source: MessageSource::Slot(WindowMessages {
                messages,
                filter: MessageFilter::new(window.start),
                ahead: None,
            }),
            translator: Translator::new(window, layouts),
            counter: None,
            counted: None,
        }
    }

    /// Reads a window from the changes of consecutive segments, which must cover it. The stream
    /// ends before the first commit with a time after `until`.
    pub fn of_segments(
        changes: BoxStream<'static, Result<Bytes, Fault>>,
        window: Range<WalPosition>,
        until: Timestamp,
        layouts: impl IntoIterator<Item = Arc<Layout>>,
    ) -> Self {
        let messages = CollectedMessages::new(changes, window.clone(), until);
        Self {
            source: MessageSource::Collection(messages),
            translator: Translator::new(window, layouts),
            counter: None,
            counted: None,
        }
    }

    /// Like [`Self::of_segments`], for the transactions that a snapshot sees.
    pub fn of_snapshot(
        changes: BoxStream<'static, Result<Bytes, Fault>>,
        window: Range<WalPosition>,
        snapshot: SnapshotIds,
        layouts: impl IntoIterator<Item = Arc<Layout>>,
    ) -> Self {
        let messages = CollectedMessages::new(changes, window.clone(), Timestamp::MAX);
        Self {
            source: MessageSource::Collection(messages.seen_by(snapshot)),
            translator: Translator::new(window, layouts),
            counter: None,
            counted: None,
        }
    }

    /// For a stream of segments, returns where its time has cut it so far.
    #[must_use]
    pub fn time_cut(&self) -> Option<&TimeCut> {
        match &self.source {
            MessageSource::Slot(_) => None,
            MessageSource::Collection(messages) => Some(&messages.cut),
        }
    }

    /// Makes a stream of segments skip some transactions.
    pub fn skip_known(&mut self, known: Commits) {
        if let MessageSource::Collection(messages) = &mut self.source {
            messages.skip_known(known);
        }
    }

    /// At the end of a stream of segments, returns the commits of the state that it leads to.
    pub fn commits(&self) -> Option<Commits> {
        match &self.source {
            MessageSource::Slot(_) => None,
            MessageSource::Collection(messages) => Some(messages.commits()),
        }
    }

    /// Makes the stream count the changes of all tables, planned or not.
    pub fn count_changes(&mut self) {
        self.counter = Some(TransactionCounter::knowing(self.translator.layouts()));
    }

    /// After [`Event::Commit`], returns that transaction's counts.
    pub fn take_counted(&mut self) -> Option<TransactionSummary> {
        self.counted.take()
    }

    /// See [`Translator::keep_keys`].
    pub fn keep_keys(&mut self) {
        self.translator.keep_keys();
    }

    /// See [`Translator::keep_named_columns`].
    pub fn keep_named_columns(&mut self) {
        self.translator.keep_named_columns();
    }

    /// See [`Translator::keyless`].
    pub fn keyless(&self) -> impl Iterator<Item = Oid> {
        self.translator.keyless()
    }

    /// See [`Translator::carry`].
    pub fn carry(&mut self, relation: Oid, columns: CarriedColumns) {
        self.translator.carry(relation, columns);
    }

    /// See [`Translator::bind`].
    pub fn bind(&mut self, tables: Vec<BoundTable>) {
        self.translator.bind(tables);
    }

    /// See [`Translator::unplanned`].
    pub fn unplanned(&self) -> impl Iterator<Item = &UnplannedRelation> {
        self.translator.unplanned()
    }

    /// See [`Translator::tallies`].
    pub fn tallies(&self) -> &BTreeMap<Oid, RowTally> {
        self.translator.tallies()
    }

    /// See [`Translator::unplanned_tallies`].
    pub fn unplanned_tallies(&self) -> BTreeMap<String, RowTally> {
        self.translator.unplanned_tallies()
    }

    async fn message(&mut self) -> Result<Option<Bytes>, Fault> {
        match &mut self.source {
            MessageSource::Slot(messages) => messages.next().await,
            MessageSource::Collection(messages) => messages.next().await,
        }
    }

    /// Returns the next event, or `None` at the end of the window. After an error, the events so
    /// far are correct but incomplete, so read the window again.
    ///
    /// # Errors
    /// A server error, [`ErrorCode::Unavailable`] if the connection is lost, or
    /// [`ErrorCode::Corrupted`] if the stream is malformed.
    pub async fn next(&mut self) -> Result<Option<Event>, Fault> {
        if let Some(event) = self.translator.pop_bound_event() {
            return Ok(Some(event));
        }
        while let Some(message) = self.message().await? {
            if let Some(counter) = &mut self.counter {
                self.counted = counter.count(&message)?;
            }
            let event = self.translator.translate(decode(message)?)?;
            if let Some(event) = event.or_else(|| self.translator.pop_bound_event()) {
                return Ok(Some(event));
            }
        }
        if self.translator.is_between_transactions() {
            Ok(None)
        } else {
            Err(Fault::corrupted(
                "the change stream ends inside a transaction",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted_twice() {
        let request = WindowRequest {
            slot: "s'1".to_owned(),
            publications: vec!["a\"b'c".to_owned(), "d".to_owned()],
            window: WalPosition(1)..WalPosition(0x1_0000_00FF),
        };
        let statement = peek_statement(&request);
        assert!(statement.contains("('s''1', '1/FF', NULL,"), "{statement}");
        assert!(statement.contains(r#"'"a""b''c","d"'"#), "{statement}");
    }

    #[test]
    fn chunks_tile_the_window() {
        let window = WalPosition(7)..WalPosition(7 + 2 * CHUNK + 1);
        let chunks = chunks(&window);
        assert_eq!(chunks.len(), 3);
        assert_eq!(chunks[0].start, window.start);
        assert_eq!(chunks[2].end, window.end);
        assert!(chunks.windows(2).all(|pair| pair[0].end == pair[1].start));
        assert!(super::chunks(&(WalPosition(5)..WalPosition(5))).is_empty());
    }
}
