//! The storage format of a Holdfast collection: span files, tuple files, catalog files, parts,
//! manifests, the rules of a chain, the merging of layers, and encryption.
//! `docs/internals/FORMAT.md` describes every byte.
//!
//! The crate only converts between bytes and values. It has no I/O, clock, async or concurrency:
//! every value belongs to one task. It makes nothing durable; a layer exists once its manifest
//! does.
//!
//! # Invariants
//! * A reader checks every digest before it trusts a byte, bounds every length by the actual input,
//!   and never panics on hostile input.
//! * Writers are deterministic.

#![warn(missing_debug_implementations)]
#![cfg_attr(
    not(test),
    deny(
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::panic,
        clippy::arithmetic_side_effects
    )
)]

mod catalog_file;
mod chain;
mod entry;
mod envelope;
mod indexed_file;
mod key_index;
mod key_info;
mod manifest;
mod merge;
mod pack;
mod part;
mod read_at;
mod segment;
mod span_file;
mod tuple_file;
mod version_log;
mod wire;

pub use catalog_file::CatalogFile;
pub use chain::{
    AppendRequest, Chain, ChosenPoint, Compaction, DatabaseRun, Layer, MemberPlan, PointRequest,
    RestorePlan, RestorePoint, RestoreRelation, describe_log_end, describe_unreachable_log,
};
pub use entry::{Change, Entry};
pub use envelope::{DataKey, Envelope, Frame, FramedObject};
pub use key_index::{
    BlockKeys, IndexedFile, KeyIndex, KeyIndexSections, KeyIndexWriter, KeyProbes,
};
pub use key_info::{Kdf, KeyInfo, KeyInfoName, KeyWrap, WrapKind};
pub use manifest::{LayerRelation, LayerTotals, Manifest, ManifestMember, PartRef};
pub use merge::{MergeStep, Merger};
pub use pack::{PackEntry, StoredSegment, decode_pack, decode_pack_index, encode_pack};
pub use part::{ManifestEntry, PartReader, PartSummary, PartWriter};
pub use read_at::ReadAt;
pub use segment::{Segment, SegmentGaps, SegmentPoints};
pub use span_file::{
    GroupValues, SpanBlock, SpanFileOptions, SpanFileReader, SpanFileSummary, SpanFileWriter,
    SpanIndex, SpanTail,
};
pub use tuple_file::{
    TupleBlock, TupleDecoder, TupleFields, TupleFileOptions, TupleFileReader, TupleFileSummary,
    TupleFileWriter, TupleIndex, TupleRow, TupleRows, TupleTail,
};
pub use version_log::{VersionBatch, decode_relations, encode_relations};

/// The maximum length of a key, in bytes.
pub const MAX_KEY_LENGTH: usize = 1 << 20;

/// The maximum length of a value, in bytes.
pub(crate) const MAX_VALUE_LENGTH: usize = 1 << 30;
