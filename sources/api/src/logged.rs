//! The contract between Holdfast and a log-based database.
//!
//! Such a source cannot be read as of a past time, and the end of a backup is only known once it is
//! reached. A backup of a member therefore has three steps:
//!
//! 1. [`LoggedSource::begin`] places the hold and splits the member into spans.
//! 2. Workers read the spans, in any order and at different times.
//! 3. When all spans are done, the **settling** spans combine them into one consistent state and
//!    report its end position. They also write the catalog files that describe the member's part of
//!    the layer.
//!
//! Layers are read through their catalog files, which only the source understands.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_types::check::ScheduleScope;
use holdfast_types::standby::DatabaseIdentity;
use holdfast_types::standby::{Promotion, Standby};
use holdfast_types::{
    BackupOptions, ByteCount, DatabaseName, Fault, HoldId, JobId, KeyRange, LogEnd, LogRemainder,
    Mismatch, Position, Relation, RelationId, Resolved, RestoreOptions, RestoreTest, RowCount,
    RowSum, SettledDatabase, TableName, Target, Timestamp,
};
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::sync::Arc;

use crate::definition::ObjectDefinition;
use crate::follow::{LogFollower, LogReader, LoggedFollow};
use crate::keys::{KeyLookup, TupleKey};
use crate::lost_commits::LostCommitSink;
use crate::notes::Notes;
use crate::promotion::{OldDatabaseState, PromotionPreview};
use crate::row::RowBatch;
use crate::standby::StandbyStep;
use crate::standby_server::StandbyServer;
use crate::steps::Steps;
use crate::work_files::WorkFiles;
use holdfast_types::check::{HoldStatus, MemberCheck};

/// A backup of one member.
#[derive(Debug, Clone)]
pub struct LoggedBackup {
    /// The backup job.
    pub job: JobId,
    /// The hold, which exists once [`LoggedSource::begin`] returns. An incremental uses its chain's
    /// hold.
    pub hold: HoldId,
    /// Whether the hold outlives the job, so that an incremental can follow. Otherwise it only
    /// serves this job.
    pub keeps_hold: bool,
    /// The databases or tables to back up.
    pub target: Target,
    /// Whether the source has other members. If so, this member plans only those of the named
    /// databases and tables that it has, possibly none. After all members are planned, each name is
    /// checked to exist on at least one of them. The plan must therefore contain at least one
    /// relation, even without spans, for each name that the member has.
    pub partial: bool,
    /// This member's catalog files from the parent layer. Empty for a full backup, or if the member
    /// had none of the target.
    pub parent: Vec<Bytes>,
    /// Reads this member's objects in the parent layer, which is its last layer. `None` for a
    /// full backup.
    pub parent_layer: Option<Arc<dyn LayerReader>>,
    /// The chain's collected log, if it has one. The hold may have released these changes, and a
    /// follower may be advancing it during the backup.
    pub log: Option<Arc<dyn LogReader>>,
    /// The files that spans leave for the settling spans.
    pub work_files: Arc<dyn WorkFiles>,
    /// Whether to keep every change since the parent's end, so that any commit can be restored.
    pub history: bool,
    /// The size at which a part is closed.
    pub part_size: ByteCount,
    /// Further options. An incremental has the same exclusions as its chain.
    pub options: BackupOptions,
    /// Whether it is a chain's last incremental, which is compared with the next full.
    pub has_next_full: bool,
    /// Collects notes for the user.
    pub notes: Notes,
    /// Receives the progress of the current phase.
    pub steps: Steps,
    /// Receives the commits that the chain has and the member lacks, even if the backup then fails.
    pub lost_commits: LostCommitSink,
}

/// A relation and its spans, which cover it from the open start to the open end.
///
/// The source defines the meaning of the bounds. A range is read in the order of its bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedRelation {
    /// The relation. A settling relation represents a database and has its name
    /// ([`TableName::of_database`]).
    pub relation: Relation,
    /// The spans, each with its estimated size. A relation may have none. A settling relation has
    /// one, the open range.
    pub spans: Vec<(KeyRange, ByteCount)>,
    /// Whether this is a settling relation, which is read after all other relations of the member.
    pub settles: bool,
}

/// The maximum total size of a database's planned relations ([`LoggedRelation::planned_bytes`]).
/// The settling span receives them all in one message, and every coordinator keeps them in memory
/// until the job ends.
pub const PLANNED_BYTES: usize = 12 << 20;

/// The size of a relation in a message, excluding its definition.
const RELATION_OVERHEAD: usize = 512;

impl LoggedRelation {
    /// Returns the size that counts towards [`PLANNED_BYTES`].
    #[must_use]
    pub fn planned_bytes(&self) -> usize {
        self.relation.definition.len() + RELATION_OVERHEAD
    }
}

/// Writes rows, one object at a time.
///
/// Rows are packed in the background while the source continues to read. An error may therefore
/// surface in a later call, at the latest when the object ends. After an error, or after a call is
/// cancelled, all further calls fail.
#[async_trait]
pub trait TupleWriter: Send {
    /// Begins an object of rows with `columns` columns, in PostgreSQL's `COPY … BINARY` format. The
    /// previous object must have ended.
    async fn begin_tuples(&mut self, columns: u16) -> Result<(), Fault>;

    /// Like [`Self::begin_tuples`], for rows that [`LayerReader::find_tuples`] should find.
    async fn begin_keyed_tuples(&mut self, columns: u16, key: TupleKey) -> Result<(), Fault> {
        let _ = key;
        self.begin_tuples(columns).await
    }

    /// Adds whole rows, without header and trailer.
    async fn tuples(&mut self, rows: Bytes) -> Result<(), Fault>;

    /// Ends the object. Returns its name, or `None` if it would be empty.
    async fn end_tuples(&mut self) -> Result<Option<String>, Fault>;
}

/// Writes a source's data into a layer. Objects are durable when [`LayerWriter::advance`] returns,
/// and belong to the layer only then.
#[async_trait]
pub trait LayerWriter: TupleWriter {
    /// Opens another tuple writer for parallel use. Its objects belong to the next call of
    /// [`LayerWriter::advance`], and must have ended by then. An error in one writer fails all of
    /// them.
    fn tuple_writer(&mut self) -> Result<Box<dyn TupleWriter>, Fault>;

    /// Adds a batch to an object of row versions, sorted by key with the newest version first.
    /// Batches are appended until [`LayerWriter::end_rows`].
    async fn rows(&mut self, rows: RowBatch) -> Result<(), Fault>;

    /// Like [`LayerWriter::rows`], but cheaper for many short rows.
    async fn numbered_rows(&mut self, rows: Vec<NumberedRows>) -> Result<(), Fault>;

    /// Ends the object of row versions. Returns its name, or `None` if it would be empty.
    async fn end_rows(&mut self) -> Result<Option<String>, Fault>;

    /// Writes an object in the source's own format, such as a catalog or a schema dump, and returns
    /// its name.
    async fn catalog(&mut self, bytes: Bytes) -> Result<String, Fault>;

    /// Checkpoints the range up to `upto` (`None` for the whole range), with the objects written
    /// since the last call. Returns once the checkpoint is committed. After an error, the caller
    /// must stop.
    ///
    /// A settling span is a single step. It only reports the bytes read here, and its objects are
    /// committed when it ends.
    async fn advance(&mut self, upto: Option<Bytes>, read: ByteCount) -> Result<(), Fault>;
}

/// Rows of a tuple object, ready for `COPY … FROM`.
#[derive(Debug, Clone)]
pub struct TupleBlock {
    /// Whole rows, one after another.
    pub bytes: Bytes,
    /// The byte range of each row.
    pub rows: Vec<Range<usize>>,
}

/// Rows that have no keys of their own. A row's key is `group` and then its number (u32 BE each).
#[derive(Debug, Clone)]
pub struct NumberedRows {
    /// The first half of all keys.
    pub group: u32,
    /// The number of the first row. The others follow it.
    pub first: u32,
    /// The position of all rows.
    pub position: Position,
    /// The values.
    pub block: TupleBlock,
}

impl NumberedRows {
    /// Returns each row's key and value.
    pub fn iter(&self) -> impl Iterator<Item = ([u8; 8], &[u8])> {
        let first = u64::from(self.group) << 32 | u64::from(self.first);
        let values = self.block.rows.iter();
        let values = values.map(|range| &self.block.bytes[range.clone()]);
        (first..).map(u64::to_be_bytes).zip(values)
    }

    /// Returns the size of the keys and values, in bytes.
    #[must_use]
    pub fn logical_len(&self) -> usize {
        self.block.bytes.len() + size_of::<u64>() * self.block.rows.len()
    }
}

/// Reads one member's part of a chain's layers, oldest first.
#[async_trait]
pub trait LayerReader: Send + Sync {
    /// Returns the number of layers.
    fn layers(&self) -> usize;

    /// Returns a layer's catalog files, one per database. Each is the last object that a settling
    /// span wrote.
    async fn catalogs(&self, layer: usize) -> Result<Vec<Bytes>, Fault>;

    /// Returns the databases of the newest layer, in the order of its catalog files. Only followers
    /// need this.
    fn databases(&self) -> Vec<RelationId> {
        Vec::new()
    }

    /// Returns the requested databases that are missing from the newest layer, each with the
    /// reason.
    fn missing_databases(&self) -> Vec<(DatabaseName, String)> {
        Vec::new()
    }

    /// Returns the time that names a layer in listings. Its databases may have ended earlier.
    fn named_end(&self, layer: usize) -> Option<Timestamp> {
        let _ = layer;
        None
    }

    /// Returns the collected log, if a restore's point lies after the newest layer.
    fn log(&self) -> Option<Arc<dyn LogReader>> {
        None
    }

    /// Returns the chain's whole collected log, which may be empty.
    fn whole_log(&self) -> Option<Arc<dyn LogReader>> {
        None
    }

    /// Returns a reader of the layers that restore the newest one, if this one has only that.
    async fn whole_chain(&self) -> Result<Arc<dyn LayerReader>, Fault> {
        Err(Fault::unsupported("the earlier layers are not available"))
    }

    /// Returns a reader of the full that ends the chain, if the job compares the two. It waits a
    /// moment for that full to be committed.
    async fn next_full(&self) -> Result<Option<Arc<dyn LayerReader>>, Fault> {
        Ok(None)
    }

    /// Returns the differences from the server that any layer of the chain has found in a database.
    /// That includes the layers after those of this reader.
    async fn mismatches(&self, database: RelationId) -> Result<Vec<Mismatch>, Fault> {
        let _ = database;
        Ok(Vec::new())
    }

    /// Returns the transactions that undos have recorded in the collection. Some may never have committed.
    async fn list_undos(&self) -> Result<Vec<u64>, Fault> {
        Ok(Vec::new())
    }

    /// Records that a transaction belongs to an undo, for as long as the chain is kept.
    async fn record_undo(&self, transaction: u64) -> Result<(), Fault> {
        let _ = transaction;
        Err(Fault::unsupported("the collection takes no records"))
    }

    /// Reads an object in the source's own format.
    async fn blob(&self, layer: usize, name: &str) -> Result<Bytes, Fault>;

    /// Returns the names of the objects that a relation's spans wrote, in range order.
    async fn objects(&self, layer: usize, relation: RelationId) -> Result<Vec<String>, Fault>;

    /// Returns the size of the rows in those objects, or zero if it is unknown.
    async fn span_bytes(&self, layer: usize, relation: RelationId) -> Result<ByteCount, Fault> {
        let _ = (layer, relation);
        Ok(ByteCount(0))
    }

    /// Returns the size of the rows in each of the named objects.
    async fn object_sizes(&self, layer: usize, names: &[String]) -> Result<Vec<ByteCount>, Fault> {
        let _ = (layer, names);
        Err(Fault::unsupported(
            "the sizes of the backup's objects are unknown",
        ))
    }

    /// Streams the rows of a tuple object.
    fn tuples(&self, layer: usize, name: &str) -> BoxStream<'static, Result<TupleBlock, Fault>>;

    /// Streams those blocks of a table's tuple objects that may have one of the keys, in any order.
    /// Returns `None` if none of the objects has an index.
    async fn find_tuples(
        &self,
        layer: usize,
        names: &[String],
        lookup: KeyLookup,
    ) -> Result<Option<BoxStream<'static, Result<TupleBlock, Fault>>>, Fault> {
        let _ = (layer, names, lookup);
        Ok(None)
    }

    /// Streams the row versions of the named objects within a key range, merged by key with the
    /// newest version first. The versions of one key may span several batches.
    fn rows(
        &self,
        layer: usize,
        names: &[String],
        range: KeyRange,
    ) -> BoxStream<'static, Result<RowBatch, Fault>>;

    /// Streams the values of an object of [`NumberedRows`] within a key range, each block with its
    /// group. A group may have several blocks.
    fn numbered_rows(
        &self,
        layer: usize,
        name: &str,
        range: KeyRange,
    ) -> BoxStream<'static, Result<(u32, TupleBlock), Fault>>;
}

impl Debug for dyn LayerReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayerReader").finish_non_exhaustive()
    }
}

/// What a source does with the rows that it has loaded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum RestorePurpose {
    /// It publishes them.
    #[default]
    Restore,
    /// It checks them, and never publishes them.
    Test(RestoreTest),
    /// It leaves their database unfinished, and keeps it current.
    Standby(Standby),
    /// It finishes such a database.
    Promotion(Promotion),
}

impl RestorePurpose {
    /// Returns the restore test, if this is one.
    #[must_use]
    pub fn test(&self) -> Option<RestoreTest> {
        match self {
            Self::Test(test) => Some(*test),
            _ => None,
        }
    }

    /// Returns the promotion, if this is one.
    #[must_use]
    pub fn promotion(&self) -> Option<Promotion> {
        match self {
            Self::Promotion(promotion) => Some(*promotion),
            _ => None,
        }
    }

    /// Returns whether this is a restore test.
    #[must_use]
    pub fn is_test(&self) -> bool {
        self.test().is_some()
    }

    /// Returns whether this is a restore test on a private server.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.test().is_some_and(|test| test.is_private)
    }

    /// Returns whether the job keeps or promotes a standby.
    #[must_use]
    pub fn is_of_standby(&self) -> bool {
        matches!(self, Self::Standby(_) | Self::Promotion(_))
    }
}

/// A restore onto one member.
#[derive(Debug, Clone)]
pub struct LoggedRestore {
    /// The restore job.
    pub job: JobId,
    /// The databases or tables to restore.
    pub target: Target,
    /// The restore point, or `None` for the end of the newest layer. It is either a wall time
    /// ([`Position::Hlc`]), or a position in the member's log that selects all earlier commits.
    pub as_of: Option<Position>,
    /// Databases to rename: old → new.
    pub databases: BTreeMap<DatabaseName, DatabaseName>,
    /// Tables that get a new name, database or schema: old → new.
    pub tables: BTreeMap<TableName, TableName>,
    /// Whether to restore individual tables into existing databases (`true`), or to create whole
    /// databases.
    pub into_existing: bool,
    /// What the loaded rows are for.
    pub purpose: RestorePurpose,
    /// What to restore, and how.
    pub options: RestoreOptions,
    /// What the leader has found out about the state.
    pub resolved: Resolved,
    /// The number of bytes to load between checkpoints.
    pub part_size: ByteCount,
    /// Collects notes for the user.
    pub notes: Notes,
    /// Receives the progress of the current phase.
    pub steps: Steps,
}

/// A compaction of one member's layers.
#[derive(Debug, Clone)]
pub struct LoggedCompaction {
    /// The size at which a part is closed.
    pub part_size: ByteCount,
    /// Receives the progress of the current phase.
    pub steps: Steps,
}

/// Receives the checkpoints of a load.
#[async_trait]
pub trait LoadProgress: Send {
    /// Records that the range up to `upto` (`None` for the whole range) is loaded and durable.
    async fn advance(
        &mut self,
        upto: Option<Bytes>,
        read: ByteCount,
        written: ByteCount,
        rows: RowCount,
    ) -> Result<(), Fault>;
}

/// A client of one log-based member.
///
/// Every method is idempotent: it may be called again with the same arguments after a failure or a
/// crash. Every method may also be dropped at any await, and the member then stops on its own.
/// Transient errors are `Unavailable`. Any other error fails the task.
#[async_trait]
pub trait LoggedSource: Debug + Send + Sync {
    /// Checks whether and how everything on the member can be backed up, and reports its holds.
    /// Changes nothing.
    async fn check(&self) -> Result<MemberCheck, Fault> {
        Ok(MemberCheck::default())
    }

    /// Like [`Self::check`], for the databases of a schedule and all that it needs at its peak.
    async fn check_schedule(&self, scope: &ScheduleScope) -> Result<MemberCheck, Fault> {
        let _ = scope;
        self.check().await
    }

    /// Returns the target's databases, tables and patterns that match nothing on the member. This
    /// is only a quick check, because the user is waiting. [`LoggedSource::begin`] checks again.
    async fn missing(&self, target: &Target) -> Result<Vec<TableName>, Fault> {
        let _ = target;
        Ok(Vec::new())
    }

    /// Returns the suffixes in `endings` for which the name of one of `tables` is taken on the
    /// member, by an object of any kind. The empty suffix stands for the unchanged names. The user
    /// is waiting for the result.
    async fn taken_endings(
        &self,
        tables: &[TableName],
        endings: &[String],
    ) -> Result<Vec<String>, Fault> {
        let _ = (tables, endings);
        Ok(Vec::new())
    }

    /// Places the hold if necessary, describes the member and splits it into spans. Fails with
    /// `HistoryGone` if the parent's hold is lost, which breaks the chain.
    async fn begin(&self, backup: &LoggedBackup) -> Result<Vec<LoggedRelation>, Fault>;

    /// Reads a range of a relation.
    async fn read(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        range: KeyRange,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault>;

    /// Settles a database, whose other relations are `planned`. The whole span is one step. The
    /// last object written must be the database's catalog file, through [`LayerWriter::catalog`].
    ///
    /// If an object, or the database itself, is unreadable for a reason specific to it, the job
    /// records a problem and the layer omits it. See [`holdfast_types::MissingObjects`].
    async fn settle(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        planned: &[Relation],
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault>;

    /// Merges a database's consecutive layers from `layer_reader` into one, without contacting the
    /// member. The result equals a single incremental without history that covers the same period.
    /// The last object written must be the database's catalog file, as in [`LoggedSource::settle`].
    ///
    /// If `database` is marked as dropped, the last layer omits it, and so does the new layer.
    async fn compact(
        &self,
        compaction: &LoggedCompaction,
        database: &Relation,
        layer_reader: &dyn LayerReader,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault> {
        let _ = (compaction, database, layer_reader, layer_writer);
        Err(Fault::unsupported(
            "layers of this kind of source cannot be merged",
        ))
    }

    /// Returns a database's timeline in the newest layer, or 0 if the source has none. A follower
    /// continues only that timeline.
    async fn timeline(
        &self,
        database: RelationId,
        layer_reader: &dyn LayerReader,
    ) -> Result<u32, Fault> {
        let _ = (database, layer_reader);
        Ok(0)
    }

    /// Starts following a database's log. `layer_reader` reads the chain's newest layer. Fails with
    /// `HistoryGone` if the hold no longer has the changes from the requested start.
    async fn follow(
        &self,
        follow: &LoggedFollow,
        layer_reader: &dyn LayerReader,
    ) -> Result<Box<dyn LogFollower>, Fault> {
        let _ = (follow, layer_reader);
        Err(Fault::unsupported(
            "the log of this kind of source cannot be followed",
        ))
    }

    /// Advances the hold, which releases the history up to `to`.
    async fn advance_hold(&self, hold: HoldId, to: Position) -> Result<(), Fault>;

    /// Returns the status of each part of a hold on the member. An empty result means that the hold
    /// is gone, which ends the chain that depends on it. If the hold exceeds its budget, drops it
    /// and fails with `HistoryGone`.
    ///
    /// This is called periodically for every hold, whether or not a job uses it.
    async fn look_after_hold(&self, hold: HoldId) -> Result<Vec<HoldStatus>, Fault>;

    /// Returns the status of all Holdfast holds on the member, from any cluster.
    async fn look_at_holds(&self) -> Result<Vec<HoldStatus>, Fault> {
        Ok(Vec::new())
    }

    /// Returns the major version of the member's server.
    async fn read_major_version(&self) -> Result<u32, Fault> {
        Err(Fault::unsupported(
            "this kind of source has no major version",
        ))
    }

    /// Returns what the member has after each of these ends of its collected log, in order. Changes nothing.
    async fn find_remainders(&self, ends: &[LogEnd]) -> Result<Vec<LogRemainder>, Fault> {
        Ok(vec![LogRemainder::NoHold; ends.len()])
    }

    /// Releases a hold. Succeeds if the hold does not exist.
    async fn release(&self, hold: HoldId) -> Result<(), Fault>;

    /// Reports for every object whether a restore would recreate it exactly, with a difference, or
    /// not at all, and gives the remedy. Changes nothing.
    async fn check_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<MemberCheck, Fault> {
        let _ = (restore, layer_reader);
        Err(Fault::unsupported(
            "this kind of source does not support a dry run of a restore",
        ))
    }

    /// Returns the definitions of the objects that existed at the end of the last layer, without
    /// contacting the member.
    async fn definitions(
        &self,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<ObjectDefinition>, Fault> {
        let _ = layer_reader;
        Err(Fault::unsupported(
            "backups of this kind of source have no definitions",
        ))
    }

    /// Checks that everything can be restored, creates the target objects hidden from applications,
    /// and splits the load into spans.
    async fn begin_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<LoggedRelation>, Fault>;

    /// Loads a range of a relation. Each row is loaded exactly once, even across repeated calls.
    async fn load(
        &self,
        restore: &LoggedRestore,
        relation: &Relation,
        range: KeyRange,
        layer_reader: &dyn LayerReader,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault>;

    /// Builds the objects that follow the rows, verifies the loaded data, and makes everything
    /// visible at once.
    async fn finish_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault>;

    /// Describes the server of a job's standby, or returns `None` if this kind of source cannot.
    async fn inspect_standby_server(
        &self,
        restore: &LoggedRestore,
    ) -> Result<Option<StandbyServer>, Fault> {
        let _ = restore;
        Ok(None)
    }

    /// Moves the standby that [`Self::finish_restore`] has left to the state of `restore`, in one
    /// transaction. It never moves back.
    async fn advance_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<StandbyStep, Fault> {
        let _ = (restore, layer_reader);
        Err(Fault::unsupported("this kind of source has no standbys"))
    }

    /// Returns the promotion of a cutover, which has not done anything yet.
    fn begin_cutover(&self) -> Result<Box<dyn crate::CutoverPromotion + '_>, Fault> {
        Err(Fault::unsupported("this kind of source has no cutover"))
    }

    /// Returns `None` if a promotion onto this kind of source closes no database.
    fn preview_promotion(&self) -> Option<Box<dyn PromotionPreview + '_>> {
        None
    }

    /// Looks for the database that a promotion on another member replaces. It gives up on the server within seconds.
    async fn find_old_database(
        &self,
        name: &str,
        identity: DatabaseIdentity,
    ) -> Result<OldDatabaseState, Fault> {
        let _ = (name, identity);
        Ok(OldDatabaseState::Gone)
    }

    /// Returns the time that a promotion must take instead of that of `restore`, because the standby is past
    /// that, or an earlier promotion has begun.
    async fn read_standby_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<Timestamp>, Fault> {
        let _ = (restore, layer_reader);
        Ok(None)
    }

    /// Undoes a restore that is not yet visible. Succeeds if there is nothing to undo.
    async fn discard_restore(&self, job: JobId) -> Result<(), Fault>;
}
