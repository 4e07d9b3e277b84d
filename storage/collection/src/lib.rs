//! Access to collections over any `object_store` back end, with write-once objects and verified
//! reads. This is the only crate that builds object keys.
//!
//! Purpose: implements the layout of `docs/internals/FORMAT.md` on a store.
//!
//! Invariants: an object is only written to a key that does not exist, and is never overwritten. An
//! object that a manifest names is trusted only after its length and digest are checked. Deletion
//! is list → validate → delete.
//!
//! Concurrency: a [`CollectionStore`] is a cheap handle that any number of tasks may share. Racing
//! writers of one key are distinguished by content.
//!
//! Crash consistency: a layer exists once its manifest does, and an uncommitted layer is swept.
//! Every operation may be repeated after a crash or a lost response.

#![warn(missing_debug_implementations)]

mod backup_id;
mod cache;
mod census;
mod claim;
mod cloud;
mod confined_store;
mod copy;
mod deadline;
mod directory_access;
mod directory_listing;
mod entries;
mod error;
mod error_response;
mod expiry;
mod followers;
mod inventory;
mod key_indexes;
mod key_info;
mod layers;
mod layout;
mod listing;
mod log;
mod lost_layers;
mod move_records;
mod names;
mod open_calls;
mod options;
mod pins;
mod placement;
mod presence;
mod probe;
mod protection_records;
mod provider;
mod rate_limits;
mod residency;
mod response_body;
mod scope;
mod signed_text;
mod span_object;
mod store;
mod succession;
mod sweep;
mod tail;
mod test_records;
mod tuple_object;
mod undo_records;
mod uri;
mod verify;
mod work_files;

pub use backup_id::BackupId;
pub use cache::{Freshness, ObjectCache};
pub use census::{Census, DatabaseCensus, MemberCensus};
pub use claim::Claim;
pub use copy::{ChainCopier, LogScan, LogToCopy, ObjectToCopy};
pub use error::{as_damage, is_damage};
pub use expiry::{ExpiryMark, ExpiryReport, UnfinishedLayer};
pub use followers::{FollowerDismissal, FollowerMark};
pub use holdfast_http::{Stall, unless_stalled};
pub use key_indexes::BlocksByFile;
pub use listing::{ChainSelection, ChainSummary};
pub use log::{DatabaseLog, HourCheck, LogUpload, PreparedObject, QuietLog, continues_pack};
pub use lost_layers::LostLayer;
pub use move_records::{DatabaseMove, MoveRecord, MoveRecords};
pub use names::{DataName, PartName, is_full_subdir};
pub use open_calls::{OpenCall, OpenCalls, StoreWait};
pub use options::{LimitKind, StoreLimit, StoreOptions};
pub use presence::Presence;
pub use probe::ProbeReport;
pub use protection_records::{
    ProtectionEvent, ProtectionRecord, ProtectionRecordName, RecordedPromise, RecordedRead,
};
pub use provider::{StoreProvider, SystemStores};
pub use residency::{Amount, ResidencyReport, StoreHoldings};
pub use scope::{LayerScope, ScopeItem};
pub use span_object::SpanObject;
pub use store::{CollectionStore, LAYERS_AT_ONCE, SMALL_OBJECT};
pub use succession::TakenUpChain;
pub use sweep::SweepReport;
pub use test_records::{RecordedRestore, TestOutcome, TestRecord, TestRecordName};
pub use tuple_object::TupleObject;
pub use uri::{CollectionUri, Location, Reference, Scheme, StoreLocality};
pub use verify::{Damage, Depth, VerifyReport};
pub use work_files::WorkDirectory;
