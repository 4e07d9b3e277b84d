//! Turns the lines of `test_decoding` into `pgoutput` messages, so that one path reads both.
//!
//! The lines say less, and the messages show that:
//!
//! * Tables have only names. See [`Relation::NAMED`].
//! * Only the end of a commit record is known, so its last byte stands for the commit. A slot must
//!   never be confirmed inside that record, because the server would skip the transaction.
//! * A replicated commit looks like any other, but has its origin's time. So while the server has a
//!   replication origin, no commit has a time.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::{Relation, encode};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::test_decoding::{
    Line, LineAction, PrintedChange, PrintedField, PrintedValue, parse,
};
use holdfast_postgres_server::text_form::{Form, ServerValues, parse_timestamp};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::event::Transaction;
use super::signatures::{LineKind, Signature, Signatures};
use super::transaction_queue::TransactionQueue;
use super::translator::transaction;
use crate::hold::parse_bad_page;
use crate::scratch_dirs::ScratchDirs;

/// The bytes of lines that are converted at once.
const BATCH_BYTES: usize = 256 << 10;

/// Whether the server has a replication origin that may belong to this database.
const HAS_ORIGINS: &str =
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_origin o WHERE NOT EXISTS (
    SELECT FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
    WHERE d.datname <> pg_catalog.current_database() AND o.roname ~ ('^pg_' || s.oid || '(_|$)')))";

/// Returns whether the session's database may apply replicated transactions.
pub async fn has_origins(session: &Session) -> Result<bool, Fault> {
    Ok(session.query_one(HAS_ORIGINS, &[]).await?.get(0))
}

/// Converts the lines of one slot. No method is cancel-safe.
#[derive(Debug)]
pub struct TextDecoder {
    slot: String,
    signatures: Signatures,
    /// Whether the server had replication origins at the last two checks.
    had_origins: [bool; 2],
    /// The lines that are not converted yet, with their positions.
    lines: Vec<(WalPosition, Bytes)>,
    line_bytes: usize,
    queue: TransactionQueue,
    /// The tables whose page ranges a worker has given up, each with the page that it could not read.
    pub bad_pages: BTreeMap<Oid, u32>,
    /// The kept tables that may have had a change that cannot be used. The caller may take them.
    pub unusable: BTreeSet<Oid>,
    /// Whether the open transaction has changed a row.
    has_rows: bool,
    /// The transactions that changed no rows, by commit. They give no messages. `None` unless the
    /// caller collects them.
    empty: Option<BTreeMap<WalPosition, Transaction>>,
}

/// The result of the first pass over a line.
enum Converted<'a> {
    Message(Bytes),
    /// A change with values that the server must convert.
    Pending(PrintedChange<'a>, Arc<Signature>),
    Commit {
        begin: Bytes,
        commit: Bytes,
    },
}

impl TextDecoder {
    pub fn new(slot: &str, scratch_dirs: &Arc<ScratchDirs>) -> Self {
        Self {
            slot: slot.to_owned(),
            signatures: Signatures::default(),
            had_origins: [false; 2],
            lines: Vec::new(),
            line_bytes: 0,
            queue: TransactionQueue::new(Arc::clone(scratch_dirs)),
            bad_pages: BTreeMap::new(),
            unusable: BTreeSet::new(),
            has_rows: false,
            empty: None,
        }
    }

    /// Creates a decoder that also remembers the transactions without rows.
    pub fn with_empty_transactions(slot: &str, scratch_dirs: &Arc<ScratchDirs>) -> Self {
        Self {
            empty: Some(BTreeMap::new()),
            ..Self::new(slot, scratch_dirs)
        }
    }

    /// Returns the transactions without rows that committed in a window, and forgets the earlier ones.
    pub fn take_empty(&mut self, window: &Range<WalPosition>) -> Vec<Transaction> {
        let Some(empty) = &mut self.empty else {
            return Vec::new();
        };
        let later = empty.split_off(&window.end);
        let mut taken = std::mem::replace(empty, later);
        taken.split_off(&window.start).into_values().collect()
    }

    /// Also keeps the values of each table whose name is not among the `known` ones. Such a table was
    /// created or renamed after they were read.
    pub fn keep_unknown_tables(&mut self, known: BTreeSet<QualifiedName>) {
        self.signatures.known_names = Some(known);
    }

    /// Keeps the values of these tables from now on. The changes of all others are only counted.
    pub async fn keep_tables(
        &mut self,
        session: &Session,
        layouts: &[Arc<Layout>],
    ) -> Result<(), Fault> {
        self.signatures
            .keep_tables(session, &self.slot, layouts)
            .await
    }

    /// Looks for replication origins. Call it after the end of each window is chosen.
    pub async fn check_origins(&mut self, session: &Session) -> Result<(), Fault> {
        self.had_origins = [self.had_origins[1], has_origins(session).await?];
        Ok(())
    }

    /// Adds a line. Returns whether it is time to [convert](Self::convert).
    pub fn push(&mut self, position: WalPosition, line: Bytes) -> bool {
        self.line_bytes += line.len();
        self.lines.push((position, line));
        self.line_bytes >= BATCH_BYTES
    }

    /// Forgets the lines whose messages were not taken. Call it when their connection ends, because the next one
    /// sends them again.
    pub fn forget_lines(&mut self) {
        self.lines.clear();
        self.line_bytes = 0;
        self.queue.clear();
        self.signatures.forget();
    }

    /// Returns the next message of the transactions whose commits were converted.
    pub async fn pop(&mut self) -> Result<Option<Bytes>, Fault> {
        self.queue.pop().await
    }

    /// Converts the lines so far. `session` must be a control session outside a transaction.
    ///
    /// # Errors
    /// `Corrupted` if a line is malformed, a server error, or a failing disk.
    pub async fn convert(&mut self, session: &Session) -> Result<(), Fault> {
        let lines = std::mem::take(&mut self.lines);
        self.line_bytes = 0;
        let mut server = ServerValues::default();
        let mut out = BytesMut::new();
        let mut converted = Vec::with_capacity(lines.len());
        for (position, line) in &lines {
            let line = parse(line)?;
            self.has_rows |= matches!(line, Line::Change(_) | Line::Truncate { .. });
            match line {
                Line::Begin => self.has_rows = false,
                Line::Message(message) => {
                    self.bad_pages.extend(parse_bad_page(&self.slot, message));
                }
                Line::Commit { xid, time } => converted.extend(self.commit(*position, xid, time)?),
                Line::Truncate {
                    tables,
                    restart_identity,
                } => {
                    for table in tables {
                        let found = self
                            .signatures
                            .find(session, table, &[], LineKind::Truncation)
                            .await?;
                        self.unusable.extend(&found.0.spoils);
                        let number = describe(found, &mut converted).relation.oid;
                        let message = encode::truncate(number, restart_identity);
                        converted.push(Converted::Message(message));
                    }
                }
                Line::Change(change) => {
                    let line = match change.action {
                        LineAction::Delete => LineKind::Deletion,
                        _ => LineKind::Row,
                    };
                    let found = self
                        .signatures
                        .find(session, change.table, &change.fields, line);
                    let signature = describe(found.await?, &mut converted);
                    let misses = server.misses;
                    self.unusable.extend(&signature.spoils);
                    if signature.lacks_key(&change) {
                        self.unusable.extend(signature.table);
                    }
                    let encoded = put_change(&change, &signature, &mut out, &mut server);
                    let message = out.split().freeze();
                    converted.push(match encoded {
                        Some(()) if server.misses == misses => Converted::Message(message),
                        _ => Converted::Pending(change, signature),
                    });
                }
            }
        }
        server.fetch(session).await?;
        for step in converted {
            match step {
                Converted::Message(message) => self.queue.push(&message),
                Converted::Commit { begin, commit } => self.queue.commit(&begin, &commit),
                Converted::Pending(change, signature) => {
                    self.complete(&change, &signature, &mut server);
                }
            }
        }
        self.queue.bound_memory().await
    }

    fn commit(
        &mut self,
        end: WalPosition,
        xid: u32,
        time: &[u8],
    ) -> Result<Option<Converted<'static>>, Fault> {
        let time = match self.had_origins {
            [false, false] => parse_timestamp(time),
            _ => Some(0),
        };
        let time = time.ok_or_else(|| Fault::corrupted("a commit has a malformed time"))?;
        let commit = WalPosition(end.0.saturating_sub(1));
        if !self.has_rows {
            if let Some(empty) = &mut self.empty {
                empty.insert(commit, transaction(commit, time, xid));
            }
            return Ok(None);
        }
        Ok(Some(Converted::Commit {
            begin: encode::begin(commit, time, xid),
            commit: encode::commit(commit, end, time),
        }))
    }

    /// Adds a change with the values that the server has converted. If a value's type has changed
    /// in the meantime, the change is added without values.
    fn complete(
        &mut self,
        change: &PrintedChange<'_>,
        signature: &Signature,
        server: &mut ServerValues,
    ) {
        let mut message = BytesMut::new();
        if put_change(change, signature, &mut message, server).is_none() {
            self.unusable.extend(signature.table);
            let relation = Relation {
                oid: Oid(0),
                identity: Relation::NAMED_EMPTY,
                ..signature.relation.clone()
            };
            self.queue.push(&encode::relation(&relation));
            message.clear();
            put_start(change.action, relation.oid, &mut message);
            put_empty_row(change.action, &mut message);
        }
        self.queue.push(&message);
    }
}

/// Adds the description of a new signature.
fn describe(
    (signature, is_new): (Arc<Signature>, bool),
    converted: &mut Vec<Converted<'_>>,
) -> Arc<Signature> {
    if is_new {
        converted.push(Converted::Message(encode::relation(&signature.relation)));
    }
    signature
}

fn put_start(action: LineAction, relation: Oid, out: &mut BytesMut) {
    out.put_u8(match action {
        LineAction::Insert => b'I',
        LineAction::Update => b'U',
        LineAction::Delete => b'D',
    });
    out.put_u32(relation.0);
}

/// Returns the byte before the last row of a change.
fn row_kind(action: LineAction) -> u8 {
    if action == LineAction::Delete {
        b'K'
    } else {
        b'N'
    }
}

fn put_empty_row(action: LineAction, out: &mut BytesMut) {
    out.put_u8(row_kind(action));
    out.put_u16(0);
}

fn put_change(
    change: &PrintedChange<'_>,
    signature: &Signature,
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    put_start(change.action, signature.relation.oid, out);
    if signature.relation.identity == Relation::NAMED_EMPTY {
        put_empty_row(change.action, out);
        return Some(());
    }
    let Some(old) = &change.old else {
        let values: Vec<_> = change.fields.iter().map(|field| &field.value).collect();
        return put_row(row_kind(change.action), &values, signature, out, server);
    };
    let old = spread(old, &change.fields);
    put_row(b'K', &old, signature, out, server)?;
    // Under `FULL`, the old row has the TOAST values that the new one lacks.
    let new = change.fields.iter().zip(old);
    let new = new.map(|(field, old)| match (&field.value, old) {
        (PrintedValue::Unchanged, PrintedValue::Text(_)) => old,
        (new, _) => new,
    });
    put_row(b'N', &new.collect::<Vec<_>>(), signature, out, server)
}

/// Returns the values that an old row has for each column of the new one.
fn spread<'a>(old: &'a [PrintedField<'a>], new: &[PrintedField<'_>]) -> Vec<&'a PrintedValue<'a>> {
    let mut old = old.iter().peekable();
    let values = new
        .iter()
        .map(|new| old.next_if(|old| old.name == new.name));
    values
        .map(|old| old.map_or(&PrintedValue::Null, |old| &old.value))
        .collect()
}

fn put_row(
    kind: u8,
    values: &[&PrintedValue<'_>],
    signature: &Signature,
    out: &mut BytesMut,
    server: &mut ServerValues,
) -> Option<()> {
    out.put_u8(kind);
    out.put_u16(u16::try_from(signature.sources.len()).ok()?);
    for (place, value_type) in &signature.sources {
        match (values.get(*place)?, value_type) {
            // No layout fits a column of an unknown type.
            (PrintedValue::Null, _) | (_, None) => out.put_u8(b'n'),
            (PrintedValue::Unchanged, _) => out.put_u8(b'u'),
            (PrintedValue::Text(text), Some(value_type)) => {
                let is_text = matches!(value_type.form, Form::Text);
                out.put_u8(if is_text { b't' } else { b'b' });
                value_type.put_value(text, out, server)?;
            }
        }
    }
    Some(())
}
