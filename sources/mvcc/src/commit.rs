//! Group commit: transactions and loads that arrive during a sync share the next one.
//!
//! # Concurrency
//! The caller that acquires the writer commits the queued requests of all callers, and sends each
//! its result. Nothing runs in the background, and the queue is bounded in bytes. A cancelled
//! caller leaves its request in the queue. The request is skipped if its group has not been formed
//! yet, and otherwise commits.

use holdfast_source::{Change, Row};
use holdfast_types::{ErrorCode, Fault, Hlc, JobId, RelationId, TableName};
use parking_lot::Mutex;
use redb::{CursorError, ReadableTable, WriteTransaction};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

use crate::catalogue::Catalogue;
use crate::error::{StepError, StepResult};
use crate::layout::{self, CHANGES, IndexRun, ROWS, RUN_KEYS, RUN_SPAN, Raw};
use crate::mutation::Mutation;
use crate::store::Inner;
use crate::writer::{MemoryUpdate, Writer, open_runs, save_run};

/// The maximum size of the queued requests, in KiB. Further requests wait to enter the queue.
const QUEUE_KIB: usize = 64 * 1024;

/// The maximum size of the requests that share one commit and sync, in bytes. It is half of the
/// unwritten data that redb keeps in the default cache. A transaction that runs during a restore
/// waits for at most this much data.
const MAX_GROUP_LENGTH: usize = 16 * 1024 * 1024;

/// The maximum number of requests that share one commit.
const MAX_GROUP_REQUESTS: usize = 1024;

/// A request to the writer.
pub(crate) enum CommitRequest {
    /// A transaction of an application.
    Write {
        mutations: Vec<Mutation>,
        /// Reject the transaction if one of its keys has a version after this position.
        unless_changed_since: Option<Hlc>,
    },
    /// Rows of a restore.
    Load {
        job: JobId,
        table: TableName,
        rows: Vec<Row>,
    },
}

/// A queued request, and the channel for its result.
struct PendingCommit {
    request: CommitRequest,
    length: usize,
    answer: oneshot::Sender<Result<Hlc, Fault>>,
}

/// Requests that wait for the writer.
pub(crate) struct CommitQueue {
    waiting: Mutex<VecDeque<PendingCommit>>,
    room: Semaphore,
}

impl std::fmt::Debug for CommitQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommitQueue").finish_non_exhaustive()
    }
}

impl Default for CommitQueue {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            room: Semaphore::new(QUEUE_KIB),
        }
    }
}

impl CommitQueue {
    fn push(&self, pending: PendingCommit) {
        self.waiting.lock().push_back(pending);
    }

    /// Takes the next group, skipping the requests of cancelled callers.
    fn take_group(&self) -> Vec<PendingCommit> {
        let mut waiting = self.waiting.lock();
        let mut group = Vec::new();
        let mut length = 0;
        while group.len() < MAX_GROUP_REQUESTS
            && let Some(next) = waiting.front()
            && (group.is_empty() || length + next.length <= MAX_GROUP_LENGTH)
        {
            length += next.length;
            if let Some(pending) = waiting.pop_front()
                && !pending.answer.is_closed()
            {
                group.push(pending);
            }
        }
        group
    }
}

/// Queues a request and waits until it is committed or refused.
pub(crate) async fn submit(
    inner: &Arc<Inner>,
    request: CommitRequest,
    length: usize,
) -> Result<Hlc, Fault> {
    let kib = u32::try_from(length / 1024 + 1).unwrap_or(u32::MAX);
    let _room = inner
        .queue
        .room
        .acquire_many(kib)
        .await
        .map_err(|_| Fault::unavailable("the member is shutting down"))?;
    let (answer, mut result) = oneshot::channel();
    inner.queue.push(PendingCommit {
        request,
        length,
        answer,
    });
    loop {
        let mut writer = tokio::select! {
            biased;
            answer = &mut result => return answer.unwrap_or_else(|_| Err(lost())),
            writer = Arc::clone(&inner.writer).lock_owned() => writer,
        };
        match result.try_recv() {
            Ok(answer) => return answer,
            Err(oneshot::error::TryRecvError::Closed) => return Err(lost()),
            Err(oneshot::error::TryRecvError::Empty) => {}
        }
        let group = inner.queue.take_group();
        let reserve = inner.options.reserve;
        inner
            .env
            .blocking(move || commit_group(&mut writer, group, reserve.0))
            .await;
    }
}

fn lost() -> Fault {
    Fault::new(
        ErrorCode::Unknown,
        "the member stopped before it reported the outcome of the transaction",
    )
}

fn commit_group(writer: &mut Writer, group: Vec<PendingCommit>, reserve: u64) {
    let room = writer.engine.available().and_then(|available| {
        if available >= reserve {
            return Ok(());
        }
        Err(Fault::new(
            ErrorCode::StorageFull,
            format!("the member's disk has {available} bytes left; {reserve} are kept in reserve"),
        )
        .hint("free or add disk space; reads still work"))
    });
    if let Err(fault) = room {
        return answer_all(group, &fault);
    }
    let positions: Vec<Hlc> = group.iter().map(|_| writer.tick()).collect();
    let result = writer.run(|writer, transaction| {
        let mut application = GroupCommit::new(writer, transaction)?;
        let mut results = Vec::with_capacity(group.len());
        for (pending, position) in group.iter().zip(&positions) {
            results.push(application.apply(&pending.request, *position)?);
        }
        let taken = application.taken.clone();
        Ok(((results, taken), application.finish()?))
    });
    match result {
        Ok((results, taken)) => {
            for (relation, (rows, bytes)) in taken {
                writer.shared.counters.written(relation, rows, bytes);
            }
            let committed = results.iter().filter(|result| result.is_ok()).count();
            writer.shared.counters.committed(committed as u64);
            for (pending, result) in group.into_iter().zip(results) {
                // A cancelled caller does not need the result.
                let _ = pending.answer.send(result);
            }
        }
        Err(fault) => answer_all(group, &fault),
    }
}

fn answer_all(group: Vec<PendingCommit>, fault: &Fault) {
    for pending in group {
        let _ = pending.answer.send(Err(fault.clone()));
    }
}

/// Applies one group's requests in one redb transaction.
struct GroupCommit<'t> {
    writer: &'t Writer,
    catalogue: Arc<crate::directory::Directory>,
    rows: redb::Table<'t, Raw, Raw>,
    changes: redb::Table<'t, Raw, u64>,
    runs: redb::Table<'t, Raw, Raw>,
    /// The newest run of each relation written so far.
    newest: BTreeMap<RelationId, IndexRun>,
    /// The rows and bytes written, by relation.
    taken: BTreeMap<RelationId, (u64, u64)>,
}

impl<'t> GroupCommit<'t> {
    fn new(writer: &'t Writer, transaction: &'t WriteTransaction) -> StepResult<Self> {
        Ok(Self {
            writer,
            catalogue: writer.shared.directory(),
            rows: transaction.open_table(ROWS)?,
            changes: transaction.open_table(CHANGES)?,
            runs: open_runs(transaction)?,
            newest: BTreeMap::new(),
            taken: BTreeMap::new(),
        })
    }

    /// Applies one request. An inner error fails only the request, and an outer error fails the
    /// group.
    fn apply(&mut self, request: &CommitRequest, position: Hlc) -> StepResult<Result<Hlc, Fault>> {
        match request {
            CommitRequest::Write {
                mutations,
                unless_changed_since,
            } => self.write(mutations, *unless_changed_since, position),
            CommitRequest::Load { job, table, rows } => self.load(*job, table, rows, position),
        }
    }

    fn write(
        &mut self,
        mutations: &[Mutation],
        unless_changed_since: Option<Hlc>,
        position: Hlc,
    ) -> StepResult<Result<Hlc, Fault>> {
        let relations = match resolve(&self.catalogue.catalogue, mutations) {
            Ok(relations) => relations,
            Err(fault) => return Ok(Err(fault)),
        };
        if let Some(since) = unless_changed_since {
            for (mutation, relation) in mutations.iter().zip(&relations) {
                if self.changed_since(*relation, &mutation.key, since)? {
                    let fault = Fault::precondition(format!(
                        "a row of table \"{}\" has changed since {}",
                        mutation.table, since.wall
                    ));
                    return Ok(Err(fault.hint("read the row again and retry")));
                }
            }
        }
        for (mutation, relation) in mutations.iter().zip(relations) {
            let value = mutation.value().map(AsRef::as_ref);
            self.put_row(relation, &mutation.key, position, value)?;
            self.note_change(relation, &mutation.key, position, mutation.logical_len())?;
        }
        Ok(Ok(position))
    }

    fn load(
        &mut self,
        job: JobId,
        table: &TableName,
        rows: &[Row],
        position: Hlc,
    ) -> StepResult<Result<Hlc, Fault>> {
        let relation = match self.catalogue.catalogue.loadable_table(job, table) {
            Ok(relation) => relation,
            Err(fault) => return Ok(Err(fault)),
        };
        for row in self.append_rows(relation, rows)? {
            if let Change::Put(value) = &row.change {
                self.put_row(relation, &row.key, Hlc::ZERO, Some(value))?;
            }
        }
        Ok(Ok(position))
    }

    /// Appends rows through a cursor, as long as each fits directly after the previous one. Returns
    /// the remaining rows, starting at the first that is out of order or already loaded.
    ///
    /// With a cursor, redb fills each page completely. Individual inserts leave pages half empty
    /// and need a search each, so they write twice the bytes and take more than twice the work.
    fn append_rows<'r>(&mut self, relation: RelationId, rows: &'r [Row]) -> StepResult<&'r [Row]> {
        let Some(first) = rows.first() else {
            return Ok(rows);
        };
        let start = layout::row_key(relation, &first.key, Hlc::ZERO);
        let mut gap = self
            .rows
            .lower_bound_mut(Bound::Included(start.as_slice()))?;
        let mut stored = Vec::new();
        let mut left = rows;
        let mut bytes = 0;
        while let Some((row, rest)) = left.split_first() {
            let Change::Put(value) = &row.change else {
                break;
            };
            let row_key = layout::row_key(relation, &row.key, Hlc::ZERO);
            stored.resize(layout::stored_len(Some(value)), 0);
            layout::store_value(Some(value), &mut stored);
            match gap.insert_before(row_key.as_slice(), stored.as_slice()) {
                Ok(()) => {}
                Err(CursorError::UnorderedKey) => break,
                Err(error) => return Err(StepError::Engine(error.into())),
            }
            bytes += (row.key.len() + value.len()) as u64;
            left = rest;
        }
        gap.close()?;
        let taken = self.taken.entry(relation).or_default();
        taken.0 += (rows.len() - left.len()) as u64;
        taken.1 += bytes;
        Ok(left)
    }

    fn changed_since(&self, relation: RelationId, key: &[u8], since: Hlc) -> StepResult<bool> {
        let prefix = layout::row_prefix(relation, key);
        // Versions are stored newest first, so those after `since` precede this key.
        let end = layout::with_position(prefix.clone(), since);
        let mut range = self.rows.range(prefix.as_slice()..end.as_slice())?;
        Ok(range.next().transpose()?.is_some())
    }

    fn put_row(
        &mut self,
        relation: RelationId,
        key: &[u8],
        position: Hlc,
        value: Option<&[u8]>,
    ) -> StepResult<()> {
        let row_key = layout::row_key(relation, key, position);
        let length = layout::stored_len(value);
        let mut target = self.rows.insert_reserve(row_key.as_slice(), length)?;
        layout::store_value(value, target.as_mut());
        let (rows, bytes) = self.taken.entry(relation).or_default();
        *rows += 1;
        *bytes += (key.len() + length - 1) as u64;
        Ok(())
    }

    /// Records a changed key in the relation's newest run, or in a new run if that one is closed.
    fn note_change(
        &mut self,
        relation: RelationId,
        key: &[u8],
        position: Hlc,
        length: usize,
    ) -> StepResult<()> {
        let newest = match self.newest.get(&relation) {
            Some(run) => Some(*run),
            None => self.writer.newest_run(relation, &self.runs)?,
        };
        let mut run = match newest {
            Some(run) if run.keys < RUN_KEYS && run.first.wall.plus(RUN_SPAN) > position.wall => {
                run
            }
            complete => {
                if let Some(run) = complete.filter(|_| self.newest.contains_key(&relation)) {
                    save_run(&mut self.runs, relation, &run)?;
                }
                IndexRun {
                    first: position,
                    last: position,
                    keys: 0,
                    bytes: 0,
                }
            }
        };
        let change_key = layout::change_key(relation, run.first, key);
        let before = self
            .changes
            .get(change_key.as_slice())?
            .map(|bytes| bytes.value());
        let length = length as u64;
        self.changes
            .insert(change_key.as_slice(), before.unwrap_or(0) + length)?;
        run.keys += u64::from(before.is_none());
        run.bytes += length;
        run.last = position;
        self.newest.insert(relation, run);
        Ok(())
    }

    fn finish(mut self) -> StepResult<MemoryUpdate> {
        for (relation, run) in &self.newest {
            save_run(&mut self.runs, *relation, run)?;
        }
        let runs = self.newest.into_iter();
        Ok(MemoryUpdate {
            directory: None,
            runs: runs.map(|(relation, run)| (relation, Some(run))).collect(),
        })
    }
}

fn resolve(catalogue: &Catalogue, mutations: &[Mutation]) -> Result<Vec<RelationId>, Fault> {
    mutations
        .iter()
        .map(|mutation| catalogue.writable_table(&mutation.table))
        .collect()
}
