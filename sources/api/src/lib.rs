//! What Holdfast asks of a database it protects: the [`Source`] trait and its capabilities. The
//! conformance suite for implementations is in `tests/support/source/`.
//!
//! A [`Source`] value is a client of **one member**. Any worker in the member's locality can make
//! one at any time; nothing that matters lives in it, so that a worker may die and another take
//! over with no more than the member's record.

mod definition;
mod export;
mod follow;
mod history;
mod keys;
mod logged;
mod lost_commits;
mod notes;
mod point;
mod private_test;
mod promotion;
mod row;
mod shortfalls;
mod source;
mod standby;
mod standby_server;
mod steps;
mod work_files;

pub use definition::{Definitions, ObjectDefinition};
pub use export::{ExportPiece, Exporter};
pub use follow::{LogFollower, LogReader, LogRound, LogSink, LoggedFollow};
pub use history::ChangeHistory;
pub use holdfast_types::SettledDatabase;
pub use holdfast_types::check::{CheckFinding, CheckLevel, DatabaseSize, HoldStatus, MemberCheck};
pub use keys::{KeyLookup, TupleKey};
pub use logged::{
    LayerReader, LayerWriter, LoadProgress, LoggedBackup, LoggedCompaction, LoggedRelation,
    LoggedRestore, LoggedSource, NumberedRows, PLANNED_BYTES, RestorePurpose, TupleBlock,
    TupleWriter,
};
pub use lost_commits::LostCommitSink;
pub use notes::{Note, Notes};
pub use point::{POINT_LAYER, PointAttempt, PointMaker, PointSink};
pub use private_test::{PrivateTestOutcome, PrivateTester};
pub use promotion::{OldDatabaseState, PromotionPreview, ReplacedDatabase};
pub use row::{Change, Row, RowBatch};
pub use shortfalls::ShortfallKind;
pub use source::{
    Capabilities, Fingerprint, ReadRequest, RestoreTable, RowStream, Source, SourceFactory,
    successor,
};
pub use standby::{CutoverPromotion, CutoverTurn, StandbyState, StandbyStep};
pub use standby_server::{StandbyName, StandbyServer};
pub use steps::{StepProgress, Steps};
pub use work_files::{Extent, ExtentWriter, WorkFiles, WorkFolder};
