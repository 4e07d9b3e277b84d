//! The whole state as a stream of bytes.
//!
//! # Purpose
//! Snapshots for raft, the digest of the state, and the state on disk after a log was cut.
//!
//! # Format
//! `HFLEDGER`, version (u16), then sections. A section is: tag (u8), length of its payload (u64),
//! payload, and the BLAKE3-256 digest of number (u32, counting from 0), tag, length and payload.
//! All integers are little endian. The last section says how many there were. Sections are at most
//! a few MiB except for what one job's plans describe, so neither side ever holds the whole.
//!
//! In version 1, which is only read, a payload is a bare positional value. In version 2 it is a record with a
//! version of its own (see `codec`). It is tagged, except that spans stay positional to save space.
//!
//! # Invariants
//! The bytes are a function of the state: two nodes in the same state write the same ones. What is
//! computed from other state is not stored. Sections come in one order: the head, the records of
//! each kind, then every job followed by its spans.
//!
//! # Concurrency
//! Written from a clone of the state, which is cheap.
//!
//! # Crash consistency
//! A snapshot that was cut off or damaged anywhere is refused with the section's name; nothing of
//! it is used.

mod read;
mod write;

use holdfast_types::{Digest, Hasher, JobId, added};
use serde::{Deserialize, Serialize};

use crate::ledger::LogPosition;

pub(crate) use write::digest;

/// The newest version of snapshots.
pub(crate) const SNAPSHOT_VERSION: u16 = 2;

const MAGIC: &[u8; 8] = b"HFLEDGER";

/// The maximum section length, so that a corrupt length cannot exhaust memory.
const MAX_SECTION_BYTES: u64 = 1 << 30;

/// Chunks of spans per section: less than a MiB with typical keys.
const CHUNKS_PER_SECTION: usize = 64;

/// Records (layers, holds, …) in one section.
const RECORDS_PER_SECTION: usize = 1024;

/// The kind of a section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Tag {
    Head = 1,
    Sources = 2,
    Workers = 3,
    Holds = 4,
    Requests = 5,
    Layers = 6,
    Job = 7,
    Chunks = 8,
    End = 9,
    Connections = 10,
    Schedules = 11,
    Users = 12,
    /// Version 1 only. Later versions store findings in the job.
    Findings = 13,
    Keeps = 14,
    FormerHolds = 15,
    Grants = 16,
    Tokens = 17,
    AllowedStores = 18,
    Audit = 19,
    Channels = 20,
    Notifications = 21,
    RestoreTests = 22,
    Trends = 23,
    Acknowledgements = 24,
    Refreshes = 25,
}

impl Tag {
    /// Every tag, with its name in errors.
    const ALL: [(Self, &str); 25] = [
        (Self::Head, "head"),
        (Self::Sources, "sources"),
        (Self::Workers, "workers"),
        (Self::Holds, "holds"),
        (Self::Requests, "request keys"),
        (Self::Layers, "layers"),
        (Self::Job, "job"),
        (Self::Chunks, "spans"),
        (Self::End, "end"),
        (Self::Connections, "connections"),
        (Self::Schedules, "schedules"),
        (Self::Users, "users"),
        (Self::Findings, "findings"),
        (Self::Keeps, "retention rules"),
        (Self::FormerHolds, "holds on former servers"),
        (Self::Grants, "roles"),
        (Self::Tokens, "tokens"),
        (Self::AllowedStores, "allowed stores"),
        (Self::Audit, "audit log"),
        (Self::Channels, "notification channels"),
        (Self::Notifications, "notifications"),
        (Self::RestoreTests, "restore tests"),
        (Self::Trends, "daily figures"),
        (Self::Refreshes, "refreshes"),
        (Self::Acknowledgements, "acknowledged warnings"),
    ];

    fn from_byte(byte: u8) -> Option<Self> {
        let mut tags = Self::ALL.into_iter().map(|(tag, _)| tag);
        tags.find(|tag| *tag as u8 == byte)
    }

    fn name(self) -> &'static str {
        let found = Self::ALL.into_iter().find(|(tag, _)| *tag == self);
        found.map_or("unknown", |(_, name)| name)
    }
}

/// The draft or segment that chunks of spans belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum ChunkOwner {
    /// The plan at this index.
    Draft(u32),
    /// The segment of the member at this index.
    Segment(u32),
}

/// A run of chunks: `C` is borrowed when written and owned when read.
#[derive(Debug, Serialize, Deserialize)]
struct ChunkRun<C> {
    job: JobId,
    owner: ChunkOwner,
    chunks: C,
}

/// The first section: `S` is the settings, borrowed when written and owned when read.
#[derive(Debug, Serialize, Deserialize)]
struct HeadSection<S> {
    applied: LogPosition,
    chain: Digest,
    cluster: Option<holdfast_types::ClusterId>,
    settings: S,
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    command_level: u32,
}

/// Computes the digest of a section.
fn section_digest(number: u32, tag: u8, payload: &[u8]) -> Digest {
    Hasher::new()
        .update(&number.to_le_bytes())
        .update(&[tag])
        .update(&(payload.len() as u64).to_le_bytes())
        .update(payload)
        .finish()
}
