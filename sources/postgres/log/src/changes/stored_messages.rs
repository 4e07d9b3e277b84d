//! The change log as a follower stores it: `pgoutput` messages, each after its length (u32 BE).
//!
//! The messages are not interpreted, so they depend on no layer. Whoever reads them translates them
//! exactly like messages from the slot. The only change is that a replicated transaction has the
//! time zero, in place of its origin's time.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::TryStreamExt;
use futures::stream::BoxStream;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::pgoutput::{Message, decode};
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::event::Transaction;
use super::time_cut::TimeCut;
use super::translator::transaction;
use crate::commits::Commits;
use crate::visibility::SnapshotIds;

/// The size of a message's length, in bytes.
const LENGTH: usize = 4;

/// Returns the transaction that a message begins, if it begins one.
///
/// # Errors
/// `Corrupted` if the message is malformed.
pub fn begun_by(message: &Bytes) -> Result<Option<Transaction>, Fault> {
    if message.first() != Some(&b'B') {
        return Ok(None);
    }
    match decode(message.clone())? {
        Message::Begin { commit, time, xid } => Ok(Some(transaction(commit, time, xid))),
        _ => Ok(None),
    }
}

/// Appends a message in its stored form.
pub fn frame(message: &[u8], out: &mut BytesMut) {
    // The protocol limits a message to 1 GiB.
    out.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    out.put_slice(message);
}

/// Takes the first message from stored ones, if all of it is there.
pub fn unframe(stored: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(*stored.first_chunk::<LENGTH>()?) as usize;
    (stored.len() - LENGTH >= length).then(|| {
        stored.advance(LENGTH);
        stored.split_to(length).freeze()
    })
}

/// Sets the time of a stored `Begin` message, which `stored` starts with, to zero.
pub fn erase_time(stored: &mut [u8]) {
    // The message's kind and the commit's LSN come first.
    const TIME: Range<usize> = LENGTH + 9..LENGTH + 17;
    if let Some(time) = stored.get_mut(TIME) {
        time.fill(0);
    }
}

/// Passes each transaction from a position on exactly once.
///
/// The server describes a relation only before its first change in a session, which may belong to
/// a skipped transaction. The filter therefore keeps the newest description of each relation, and
/// passes it before the next change that needs it.
#[derive(Debug)]
pub struct MessageFilter {
    /// Transactions that committed before this position are skipped.
    next: WalPosition,
    /// If a snapshot is given, the transactions that are invisible in the snapshot are skipped too.
    snapshot: Option<SnapshotIds>,
    /// The commits that were skipped because `snapshot` does not see them.
    unseen: BTreeSet<WalPosition>,
    /// The commits that are skipped because the reader already has them.
    known: Commits,
    is_wanted: bool,
    /// Each relation's description, and whether it was passed on.
    relations: BTreeMap<u32, (Bytes, bool)>,
}

impl MessageFilter {
    /// Creates a filter for the transactions that commit at or after `start`.
    #[must_use]
    pub fn new(start: WalPosition) -> Self {
        Self {
            next: start,
            snapshot: None,
            unseen: BTreeSet::new(),
            known: Commits::default(),
            is_wanted: false,
            relations: BTreeMap::new(),
        }
    }

    /// Starts output that can be read without the earlier output, at `start` or later.
    pub fn restart(&mut self, start: WalPosition) {
        self.next = self.next.max(start);
        for (_, is_passed) in self.relations.values_mut() {
            *is_passed = false;
        }
    }

    /// Returns the messages to pass on for one message, in order.
    ///
    /// # Errors
    /// `Corrupted` if the message is malformed.
    pub fn pass(&mut self, message: Bytes) -> Result<[Option<Bytes>; 2], Fault> {
        if let Some(begun) = begun_by(&message)? {
            let is_seen = self
                .snapshot
                .as_ref()
                .is_none_or(|snapshot| snapshot.sees(begun.xid));
            let is_new = begun.commit >= self.next;
            if is_new && !is_seen {
                self.unseen.insert(begun.commit);
            }
            self.is_wanted = is_new && is_seen && !self.known.has(begun.commit);
            self.next = self.next.max(begun.commit.plus(1));
        }
        let relation = || {
            // A truncation starts with a count and flags. Reading the first OID suffices, because a
            // table that is known only by name has a truncation message of its own.
            let start = if message.first() == Some(&b'T') { 6 } else { 1 };
            let oid = message.get(start..).and_then(<[u8]>::first_chunk::<4>);
            oid.map(|oid| u32::from_be_bytes(*oid)).ok_or_else(cut_off)
        };
        let description = match message.first() {
            Some(b'R') => {
                // A slice would keep the whole receive buffer alive.
                let own = Bytes::copy_from_slice(&message);
                self.relations.insert(relation()?, (own, false));
                return Ok([None, None]);
            }
            // Types, origins and logical messages are never used.
            Some(b'Y' | b'O' | b'M') => return Ok([None, None]),
            _ if !self.is_wanted => return Ok([None, None]),
            Some(b'I' | b'U' | b'D' | b'T') => match self.relations.get_mut(&relation()?) {
                Some((description, is_passed)) if !*is_passed => {
                    *is_passed = true;
                    Some(description.clone())
                }
                _ => None,
            },
            _ => None,
        };
        Ok([description, Some(message)])
    }
}

/// Reads the messages of a window from consecutive segments, which may overlap.
pub struct CollectedMessages {
    source: BoxStream<'static, Result<Bytes, Fault>>,
    buffer: BytesMut,
    filter: MessageFilter,
    ahead: Option<Bytes>,
    window: Range<WalPosition>,
    /// The messages end before the window's first commit with a later time.
    pub(super) cut: TimeCut,
    is_over: bool,
}

impl fmt::Debug for CollectedMessages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CollectedMessages({:?})", self.window)
    }
}

impl CollectedMessages {
    pub fn new(
        source: BoxStream<'static, Result<Bytes, Fault>>,
        window: Range<WalPosition>,
        until: Timestamp,
    ) -> Self {
        Self {
            source,
            buffer: BytesMut::new(),
            filter: MessageFilter::new(window.start),
            ahead: None,
            window,
            cut: TimeCut::new(until),
            is_over: false,
        }
    }

    /// Keeps only the transactions that a snapshot sees.
    pub(super) fn seen_by(mut self, snapshot: SnapshotIds) -> Self {
        self.filter.snapshot = Some(snapshot);
        self
    }

    pub(super) fn skip_known(&mut self, known: Commits) {
        self.filter.known = known;
    }

    /// After the last message, returns the commits of the state that they lead to.
    pub(super) fn commits(&self) -> Commits {
        Commits {
            end: self.window.end,
            lacking: self.filter.unseen.clone(),
        }
    }

    /// Returns the next message, or `None` at the end of the window. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        while self.ahead.is_none() && !self.is_over {
            let Some(message) = self.stored().await? else {
                break;
            };
            if let Some(begun) = begun_by(&message)? {
                let is_inside = if begun.commit >= self.window.end {
                    false
                } else if begun.commit < self.filter.next {
                    // Overlapping segments repeat transactions. The cut must take each commit only once.
                    true
                } else {
                    self.cut.take(begun.commit, begun.time)
                };
                if !is_inside {
                    self.window.end = self.window.end.min(begun.commit);
                    self.is_over = true;
                    break;
                }
            }
            let [description, message] = self.filter.pass(message)?;
            self.ahead = message;
            if description.is_some() {
                return Ok(description);
            }
        }
        Ok(self.ahead.take())
    }

    async fn stored(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            if let Some(message) = unframe(&mut self.buffer) {
                return Ok(Some(message));
            }
            match self.source.try_next().await? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(cut_off()),
            }
        }
    }
}

fn cut_off() -> Fault {
    Fault::corrupted("a message of the log is cut off")
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};

    use super::*;
    use holdfast_types::ErrorCode;

    /// The time of a commit whose message says 0.
    const EPOCH: u64 = 946_684_800_000_000;

    fn begin(commit: u64, time: i64) -> Bytes {
        let mut message = BytesMut::from(&b"B"[..]);
        message.put_u64(commit);
        message.put_i64(time);
        message.put_u32(9);
        message.freeze()
    }

    /// A message about relation 1. The filter reads nothing after the relation.
    fn about(kind: u8, mark: u8) -> Bytes {
        Bytes::from(vec![kind, 0, 0, 0, 1, mark])
    }

    fn commit() -> Bytes {
        Bytes::from_static(b"C")
    }

    /// Reads stored messages that arrive three bytes at a time.
    async fn read(stored: &[Bytes], window: Range<u64>, until: u64) -> Vec<Bytes> {
        let mut bytes = BytesMut::new();
        for message in stored {
            frame(message, &mut bytes);
        }
        let chunks: Vec<_> = bytes
            .chunks(3)
            .map(Bytes::copy_from_slice)
            .map(Ok)
            .collect();
        let window = WalPosition(window.start)..WalPosition(window.end);
        let until = Timestamp::from_micros(EPOCH + until);
        let mut messages = CollectedMessages::new(stream::iter(chunks).boxed(), window, until);
        let mut all = Vec::new();
        while let Some(message) = messages.next().await.expect("a message") {
            all.push(message);
        }
        all
    }

    #[tokio::test]
    async fn overlapping_segments_give_each_transaction_once() {
        let first = [begin(10, 1), about(b'R', 1), about(b'I', 1), commit()];
        let second = [begin(20, 2), about(b'I', 2), commit()];
        let stored = [&first[..], &first, &second].concat();
        let again = [begin(20, 2), about(b'R', 1), about(b'I', 2), commit()];
        assert_eq!(read(&stored, 0..99, 99).await, [first, again].concat());
    }

    #[tokio::test]
    async fn a_window_gets_only_the_newest_description_from_before_it() {
        let stored = [
            [begin(10, 1), about(b'R', 1), about(b'I', 1), commit()],
            [begin(20, 2), about(b'R', 2), about(b'I', 2), commit()],
            [begin(30, 3), about(b'U', 3), about(b'D', 4), commit()],
            [begin(40, 4), about(b'U', 5), about(b'D', 6), commit()],
        ];
        let description = about(b'R', 2);
        let update = about(b'U', 3);
        let expected = [begin(30, 3), description, update, about(b'D', 4), commit()];
        assert_eq!(read(&stored.concat(), 21..40, 99).await, expected);
    }

    #[tokio::test]
    async fn a_time_ends_before_the_first_later_commit_of_the_window() {
        let transactions = [(10, 9), (20, 2), (30, 6), (40, 3)];
        let stored = transactions.map(|(at, time)| [begin(at, time), commit()]);
        let expected = [begin(20, 2), commit()];
        assert_eq!(read(&stored.concat(), 20..99, 5).await, expected);
    }

    #[tokio::test]
    async fn a_message_that_is_cut_off_is_an_error() {
        let source = stream::iter([Ok(Bytes::from_static(&[0, 0, 0, 2, b'C']))]).boxed();
        let mut messages =
            CollectedMessages::new(source, WalPosition(0)..WalPosition(9), Timestamp::MAX);
        let fault = messages.next().await.expect_err("cut off");
        assert_eq!(fault.code, ErrorCode::Corrupted);
    }
}
