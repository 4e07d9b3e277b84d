//! The ledger's records of holds on sources' histories.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    Hlc, HoldId, JobId, LayerPath, MemberName, MemberRecord, Position, SourceKind, SourceName,
    Timestamp, added,
};
use serde::{Deserialize, Serialize};

use crate::schedule::ScheduleRecord;

/// A hold. It is kept while its job or chain may need the history, then released on each member,
/// and then forgotten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRecord {
    pub id: HoldId,
    /// The backup that needs the hold. For a chain's hold, the last one that used it.
    pub job: JobId,
    /// The source whose history is kept.
    pub source: SourceName,
    /// All history after this is kept.
    pub position: Hlc,
    /// When the job that created the hold was accepted. The hold's age counts from here.
    pub created_at: Timestamp,
    /// The chain that it belongs to, once that has a layer.
    pub chain: Option<ChainHold>,
    /// Set once the hold is no longer needed: the members that may have it and have not released it
    /// yet.
    pub releasing: Option<BTreeSet<MemberName>>,
    /// Whether a job has ever followed the hold. The members may then have released changes after
    /// [`Self::position`], which are in the chain's collected log.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub has_log: bool,
    /// Set once the schedule of its chain is gone, or needs the chain no more.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub closing: Option<Box<ChainClosing>>,
}

/// What the leader needs to give a chain its last incremental, after which it drops the hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainClosing {
    /// The schedule as it was, with its keys and the credentials of its stores.
    pub schedule: ScheduleRecord,
    /// The hold's job at that time. Only a later backup has all commits up to that time.
    pub after: JobId,
}

/// The chain that a hold serves. The next incremental reads from the end of the chain's newest
/// layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainHold {
    /// The collection's URI.
    pub collection: String,
    /// The chain's newest layer.
    pub layer: LayerPath,
    /// The members on which it is placed.
    pub members: BTreeSet<MemberName>,
    /// The members that have not yet advanced to the newest layer, each with the position up to
    /// which it may discard history.
    pub behind: BTreeMap<MemberName, Position>,
}

/// A hold that may remain on a member's former server. It is released there, and then forgotten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerHold {
    /// The hold. A chain's hold may be forgotten before this record is.
    pub hold: HoldId,
    /// The source.
    pub source: SourceName,
    /// The source's kind.
    pub kind: SourceKind,
    /// The member's former record, with its address and password.
    pub member: MemberRecord,
    /// When the member left.
    pub since: Timestamp,
}

/// A former hold's id, member and address.
pub(crate) type FormerHoldKey = (HoldId, MemberName, String);

impl FormerHold {
    pub(crate) fn key(&self) -> FormerHoldKey {
        let MemberRecord { name, address, .. } = &self.member;
        (self.hold, name.clone(), address.clone())
    }
}

impl HoldRecord {
    /// Returns whether the hold belongs to the chain whose full is in this directory of the
    /// collection.
    #[must_use]
    pub fn is_of_chain(&self, collection: &str, full: &str) -> bool {
        self.chain
            .as_ref()
            .is_some_and(|chain| chain.collection == collection && chain.layer.full == full)
    }
}
