//! The contract between Holdfast and a database.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_types::{
    ByteCount, Digest, ErrorCode, Fault, Hlc, HoldId, JobId, KeyRange, MemberRecord, Position,
    Relation, RelationId, RowCount, SeenLogins, SourceKind, TableName, Target, Window,
};
use std::fmt::Debug;
use std::sync::Arc;

use crate::export::Exporter;
use crate::history::ChangeHistory;
use crate::logged::{LayerReader, LoggedRestore, LoggedSource};
use crate::private_test::PrivateTester;
use crate::row::RowBatch;

/// The features that a source supports. A job that needs others is rejected at submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    /// The source can read at a past position, so a backup can be AS OF a time.
    pub time_travel: bool,
    /// The source can read the versions between two positions, which incrementals and history
    /// require.
    pub changes: bool,
    /// Rows can be written back.
    pub restore: bool,
}

/// A read of part of a relation.
#[derive(Debug, Clone)]
pub struct ReadRequest {
    /// The relation to read.
    pub relation: RelationId,
    /// The keys to read. A resumed read passes the same end and a later start.
    pub range: KeyRange,
    /// The versions to read. With `after: None`, reads the rows visible at `upto`, without deleted
    /// ones. Otherwise reads the changes in `(after, upto]`, including deletions: the last version
    /// of each key, or every version with `history`.
    pub window: Window,
}

/// A stream of ordered row batches that ends at the end of the range. It holds one batch in memory
/// at a time. A batch never splits the versions of one key.
pub type RowStream = BoxStream<'static, Result<RowBatch, Fault>>;

/// A table that a restore creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreTable {
    /// The relation as the backup described it.
    pub relation: Relation,
    /// The restored table's name.
    pub name: TableName,
}

/// A count and an order-independent digest of a relation's visible rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Fingerprint {
    /// Visible rows.
    pub rows: RowCount,
    /// The size of their keys and values, in bytes.
    pub bytes: ByteCount,
    /// Byte-wise sum (mod 2^256, little endian) of the BLAKE3 digests of every row's `key length
    /// (u32 LE) ‖ key ‖ value`, so that spans can be summed in any order.
    pub digest: Digest,
}

/// A client of one member.
///
/// Every method is idempotent: after a failure or a crash, it may be called again with the same
/// arguments and has the same result. Every method is cancel-safe: it may be dropped at any await,
/// and the member then stops on its own. Transient errors are `Unavailable`. Any other error fails
/// the task. The implementation sets the deadlines.
#[async_trait]
pub trait Source: Debug + Send + Sync {
    /// Returns the source's capabilities.
    fn capabilities(&self) -> Capabilities;

    /// Returns the member's current position. Also advances the member's clock to `at_least`, so
    /// that all later commits come after it. Fails with `FailedPrecondition` if `at_least` is
    /// further in the future than the member allows.
    async fn position(&self, at_least: Position) -> Result<Position, Fault>;

    /// Retains all history after `at` until the hold is released. Fails with `HistoryGone` if some
    /// of it was already discarded.
    async fn hold(&self, hold: HoldId, at: Position) -> Result<(), Fault>;

    /// Releases a hold. Succeeds if the hold does not exist.
    async fn release(&self, hold: HoldId) -> Result<(), Fault>;

    /// Returns the target's relations at a position, sorted by id. Fails with `NotFound` if a name
    /// in the target does not exist.
    async fn describe(&self, target: &Target, at: Position) -> Result<Vec<Relation>, Fault>;

    /// Returns the target's relations that were dropped in `(after, upto]`, sorted by id and with
    /// [`Relation::dropped_at`] set. A layer with history contains them up to that position.
    /// Unknown names are ignored. Fails with `HistoryGone` if the window starts before the GC
    /// threshold.
    async fn dropped(
        &self,
        target: &Target,
        after: Position,
        upto: Position,
    ) -> Result<Vec<Relation>, Fault> {
        let _ = (target, after, upto);
        Ok(Vec::new())
    }

    /// Returns the target's databases that exist at `upto`, sorted by id. With `after`, also
    /// returns those dropped in `(after, upto]`. Each is a relation with no rows and no table name,
    /// whose id is never used by another relation of the member.
    ///
    /// Unknown names are ignored, and a target of tables has no databases. A source whose databases
    /// cannot be empty may return nothing.
    async fn describe_databases(
        &self,
        target: &Target,
        after: Option<Position>,
        upto: Position,
    ) -> Result<Vec<Relation>, Fault> {
        let _ = (target, after, upto);
        Ok(Vec::new())
    }

    /// Returns the names of all databases at a position.
    async fn databases(&self, at: Position) -> Result<Vec<String>, Fault>;

    /// Returns the target's databases, tables and patterns that currently match nothing.
    async fn missing(&self, target: &Target) -> Result<Vec<TableName>, Fault> {
        let now = self.position(Hlc::ZERO.into()).await?;
        let singles: Vec<(TableName, Target)> = match target {
            Target::Source => Vec::new(),
            Target::Databases(names) => (names.iter())
                .map(|name| {
                    (
                        TableName::of_database(name),
                        Target::Databases(vec![name.clone()]),
                    )
                })
                .collect(),
            Target::Tables(names) => (names.iter())
                .map(|name| (name.clone(), Target::Tables(vec![name.clone()])))
                .collect(),
        };
        let mut missing = Vec::new();
        for (name, single) in singles {
            match self.describe(&single, now).await {
                Ok(_) => {}
                Err(fault) if fault.code == ErrorCode::NotFound => missing.push(name),
                Err(fault) => return Err(fault),
            }
        }
        Ok(missing)
    }

    /// Splits a relation's data in `window` into ordered ranges of about `target_bytes`, each with
    /// its estimated size. The ranges run from the open start to the open end without gap or
    /// overlap.
    async fn plan(
        &self,
        relation: RelationId,
        window: Window,
        target_bytes: ByteCount,
    ) -> Result<Vec<(KeyRange, ByteCount)>, Fault>;

    /// Reads rows. Fails with `HistoryGone` if the window starts before the GC threshold.
    async fn read(&self, request: ReadRequest) -> Result<RowStream, Fault>;

    /// Creates a restore's tables and explicitly listed databases, hidden from the application
    /// until [`Source::publish`]. Fails with `AlreadyExists` if a name is taken by an object that
    /// this restore did not create. With `into_existing` the databases must exist (`NotFound`).
    /// Without it they must not (`AlreadyExists`).
    async fn prepare_restore(
        &self,
        job: JobId,
        tables: &[RestoreTable],
        into_existing: bool,
    ) -> Result<(), Fault>;

    /// Durably writes rows to a prepared table. The rows must be `Put`s, in key order and with each
    /// key once. Writing the same rows again changes nothing.
    async fn load(&self, job: JobId, table: &TableName, rows: RowBatch) -> Result<(), Fault>;

    /// Returns the row count and digest of a prepared or published table.
    async fn fingerprint(
        &self,
        job: Option<JobId>,
        table: &TableName,
        range: KeyRange,
        at: Option<Position>,
    ) -> Result<Fingerprint, Fault>;

    /// Makes all tables of a restore visible at once. Idempotent.
    async fn publish(&self, job: JobId) -> Result<(), Fault>;

    /// Removes the tables and databases that an unpublished restore created. Idempotent, and
    /// succeeds if there is nothing to undo.
    async fn discard_restore(&self, job: JobId) -> Result<(), Fault>;
}

/// Creates clients of members.
pub trait SourceFactory: Debug + Send + Sync {
    /// Creates a client of a member, which connects lazily. Fails with `Unsupported` if this build
    /// does not support the kind.
    ///
    /// # Errors
    /// The address is malformed or the kind is unknown.
    fn member(&self, kind: SourceKind, member: &MemberRecord) -> Result<Arc<dyn Source>, Fault>;

    /// Creates a client of a log-based member ([`SourceKind::is_logged`]), which connects lazily.
    /// Fails with `Unsupported` if this build does not support the kind.
    ///
    /// # Errors
    /// The address is malformed or the kind is unknown.
    fn logged(
        &self,
        kind: SourceKind,
        member: &MemberRecord,
    ) -> Result<Arc<dyn LoggedSource>, Fault> {
        Err(Fault::unsupported(format!(
            "member {} is of kind {kind}, which this build does not support",
            member.name
        )))
    }

    /// Returns the logins of its clients since the last call.
    fn take_logins(&self) -> SeenLogins {
        SeenLogins::new()
    }

    /// Creates a reader of a member's changes. Without `member`, it has only the collection.
    ///
    /// # Errors
    /// The address is malformed, or the kind has no such reader.
    fn history(
        &self,
        kind: SourceKind,
        member: Option<&MemberRecord>,
    ) -> Result<Arc<dyn ChangeHistory>, Fault> {
        let _ = member;
        Err(Fault::unsupported(format!(
            "this build cannot read the changes of a source of kind {kind}"
        )))
    }

    /// Creates a reader of the one database that `restore` selects. It needs no server.
    ///
    /// # Errors
    /// The kind has no such reader.
    fn exporter(
        &self,
        kind: SourceKind,
        restore: LoggedRestore,
        layers: Arc<dyn LayerReader>,
    ) -> Result<Arc<dyn Exporter>, Fault> {
        let _ = (restore, layers);
        Err(Fault::unsupported(format!(
            "this build cannot export a source of kind {kind}"
        )))
    }

    /// Returns what tests restores on this machine.
    ///
    /// # Errors
    /// The kind has no private servers.
    fn private_tester(&self, kind: SourceKind) -> Result<Arc<dyn PrivateTester>, Fault> {
        Err(Fault::unsupported(format!(
            "this build cannot start a private server of kind {kind}"
        )))
    }
}

/// Returns the key directly after `key` in memcmp order. A read resumes there after `key`.
#[must_use]
pub fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}
