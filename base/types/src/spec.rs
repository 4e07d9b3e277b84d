//! Resolved job specifications. They contain everything that a leader or worker needs, and are
//! fixed when the job is accepted.

mod description;

use serde::{Deserialize, Serialize};

use crate::access::CollectionAccess;
use crate::added;
use crate::chain_key::ChainKey;
use crate::comparison::NextFull;
use crate::copy::{CopySpec, CopyTarget};
use crate::digest::Digest;
use crate::ids::{HoldId, SourceName};
use crate::job::JobKind;
use crate::layer_path::LayerPath;
use crate::locality::Locality;
use crate::options::BackupOptions;
use crate::position::Hlc;
use crate::restore_spec::{RestoreJob, RestoreSpec};
use crate::source::{MemberRecord, Target};
use crate::source_kind::SourceKind;
use crate::stored_job::StoredSpec;
use crate::units::Millis;

/// Which layer a backup writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupMode {
    /// A new full, in a directory named by its end time.
    Full,
    /// An incremental on the newest full.
    AppendToLatest,
    /// An incremental on the full in this subdirectory.
    AppendTo(String),
}

/// The layer that an incremental continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentLayer {
    /// The parent's path.
    pub path: LayerPath,
    /// The digest of its manifest, which detects a replaced parent.
    pub manifest: Digest,
    /// Its end, which is this layer's start.
    pub end: Hlc,
}

/// A member that a backup reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMember {
    /// The member as registered when the job was accepted.
    pub member: MemberRecord,
}

/// The hold that retains the history that a backup reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldUse {
    /// The job's own hold, released when the job ends.
    Job,
    /// The job's own hold, kept for later incrementals if the job succeeds.
    StartChain,
    /// The hold that the chain's full created.
    Chain(HoldId),
    /// No hold, because the backup is a compaction and reads no source. It merges these layers of
    /// its chain, given oldest first with their manifest digests.
    Merge(Vec<(LayerPath, Digest)>),
}

/// A backup job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSpec {
    /// The source.
    pub source: SourceName,
    /// Its kind.
    pub kind: SourceKind,
    /// Its members.
    pub members: Vec<BackupMember>,
    /// The objects to back up.
    pub target: Target,
    /// The address of the collection's default store, which identifies the collection.
    pub collection: String,
    /// The access data of its stores.
    #[serde(default)]
    pub access: CollectionAccess,
    /// The path of the new layer.
    pub path: LayerPath,
    /// The layer that this one continues, or `None` for a full.
    pub parent: Option<ParentLayer>,
    /// The layer's inclusive end. Every member is read as of this position.
    ///
    /// For a log-based source ([`SourceKind::is_logged`]), this is the time when the job was
    /// accepted. The layer ends later, at the members' positions once everything is read.
    pub end: Hlc,
    /// Whether every version since the parent's end is kept.
    pub history: bool,
    /// Only workers whose locality contains this run the job.
    pub execution_locality: Locality,
    /// Logical bytes after which a worker closes a part and checkpoints it.
    pub part_size: u64,
    /// The hold that retains the history to read.
    pub hold: HoldUse,
    /// The chain's key, if it is encrypted.
    pub encryption: Option<ChainKey>,
    /// What the user has asked for. This and the next fields are serialised with [`JobSpec`].
    #[serde(skip)]
    pub options: BackupOptions,
    /// For an incremental, whether its chain has a collected log. The hold may then have released
    /// changes that only the collection has. The ledger sets this.
    #[serde(skip)]
    pub uses_log: bool,
    /// For a chain's last incremental, the full with which it compares the chain. The leader sets this.
    #[serde(skip)]
    pub next_full: Option<Box<NextFull>>,
}

impl BackupSpec {
    /// Returns the layers that a compaction merges, oldest first. Empty for any other backup.
    #[must_use]
    pub fn merged(&self) -> &[(LayerPath, Digest)] {
        match &self.hold {
            HoldUse::Merge(layers) => layers,
            HoldUse::Job | HoldUse::StartChain | HoldUse::Chain(_) => &[],
        }
    }

    /// Returns whether the backup merges layers instead of reading its source.
    #[must_use]
    pub fn is_compaction(&self) -> bool {
        matches!(self.hold, HoldUse::Merge(_))
    }
}

/// A verify job, which compares every object of the layers with the manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifySpec {
    /// The address of the collection's default store, which identifies the collection.
    pub collection: String,
    /// The access data of its stores.
    #[serde(default)]
    pub access: CollectionAccess,
    /// The layers, oldest first, with the digest of each manifest.
    pub layers: Vec<(LayerPath, Digest)>,
    /// Only workers whose locality contains this run the job.
    pub execution_locality: Locality,
    /// The chain's key, if it is encrypted.
    pub encryption: Option<ChainKey>,
}

/// An expiry job, which removes whole chains from a collection. The chains are selected when it is
/// accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireSpec {
    /// The address of the collection's default store, which identifies the collection.
    pub collection: String,
    /// The access data of its stores.
    #[serde(default)]
    pub access: CollectionAccess,
    /// The directories of the chains' fulls, in removal order.
    pub chains: Vec<String>,
    /// The rule that selected them, as shown in the job's description.
    pub rule: String,
    /// Always empty, because no worker takes part.
    pub execution_locality: Locality,
    /// Those of the chains that keep their full, and lose only their log and incrementals.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub shed: Vec<String>,
}

impl ExpireSpec {
    /// The maximum number of chains per job, which must fit into one Raft log entry.
    pub const MOST_CHAINS: usize = 1000;
}

/// The specification of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredSpec", into = "StoredSpec")]
pub enum JobSpec {
    /// A backup.
    Backup(BackupSpec),
    /// A restore, or another job that reads a state.
    Restore(RestoreSpec),
    /// A verification.
    Verify(VerifySpec),
    /// An expiry.
    Expire(ExpireSpec),
    /// A verification that reads no objects. It only checks in the stores' listings that every
    /// object exists with the right length.
    CheckFiles(VerifySpec),
    /// The collection of a chain's log. The specification is also the template of the incrementals
    /// that the job starts. Its path is the chain's full, and its hold is [`HoldUse::Chain`].
    Follow(BackupSpec),
    /// A copy into another collection.
    Copy(CopySpec),
}

impl JobSpec {
    /// The kind of job.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        match self {
            Self::Backup(_) => JobKind::Backup,
            Self::Restore(_) => JobKind::Restore,
            Self::Verify(_) | Self::CheckFiles(_) => JobKind::Verify,
            Self::Expire(_) => JobKind::Expire,
            Self::Follow(_) => JobKind::Follow,
            Self::Copy(_) => JobKind::Copy,
        }
    }

    /// Returns the access data of the collection's stores.
    #[must_use]
    pub fn access(&self) -> &CollectionAccess {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => &spec.access,
            Self::Restore(spec) => &spec.access,
            Self::Verify(spec) | Self::CheckFiles(spec) => &spec.access,
            Self::Expire(spec) => &spec.access,
            Self::Copy(spec) => &spec.access,
        }
    }

    /// Returns the access data mutably, for renewing secrets.
    pub fn access_mut(&mut self) -> &mut CollectionAccess {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => &mut spec.access,
            Self::Restore(spec) => &mut spec.access,
            Self::Verify(spec) | Self::CheckFiles(spec) => &mut spec.access,
            Self::Expire(spec) => &mut spec.access,
            Self::Copy(spec) => &mut spec.access,
        }
    }

    /// Returns the specification of a backup or a compaction.
    #[must_use]
    pub fn as_backup(&self) -> Option<&BackupSpec> {
        match self {
            Self::Backup(spec) => Some(spec),
            _ => None,
        }
    }

    /// Returns what a job that reads a state does with it.
    #[must_use]
    pub fn restore_job(&self) -> Option<&RestoreJob> {
        match self {
            Self::Restore(spec) => Some(&spec.job),
            _ => None,
        }
    }

    /// Returns whether the job is a restore test.
    #[must_use]
    pub fn is_restore_test(&self) -> bool {
        matches!(self.restore_job(), Some(RestoreJob::Test { .. }))
    }

    /// Returns the recovery point of a backup's or a follower's chain.
    #[must_use]
    pub fn recovery_point(&self) -> Option<Millis> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => spec.options.recovery_point,
            _ => None,
        }
    }

    /// Returns how long the job waits out an outage, unless the cluster's setting decides.
    #[must_use]
    pub fn give_up_after(&self) -> Option<Millis> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => spec.options.give_up_after,
            Self::Restore(spec) => spec.options().give_up_after,
            _ => None,
        }
    }

    /// Returns the kind of the source that is read or written, if any.
    #[must_use]
    pub fn source_kind(&self) -> Option<SourceKind> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => Some(spec.kind),
            Self::Restore(spec) => Some(spec.kind),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => None,
        }
    }

    /// Returns the member with this index in [`Self::members`].
    #[must_use]
    pub fn member(&self, index: u32) -> Option<&MemberRecord> {
        let index = index as usize;
        match self {
            Self::Backup(spec) | Self::Follow(spec) => Some(&spec.members.get(index)?.member),
            Self::Restore(spec) => Some(&spec.members.get(index)?.member),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => None,
        }
    }

    /// Returns the path of a backup's layer, the chain that a job reads, or the first chain that an
    /// expiry removes. It is empty for a copy.
    #[must_use]
    pub fn main_path(&self) -> String {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => spec.path.to_string(),
            Self::Restore(_) | Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) => {
                self.chains().next().unwrap_or_default().to_owned()
            }
            Self::Copy(_) => String::new(),
        }
    }

    /// Returns the second collection of a copy.
    #[must_use]
    pub fn copy_target(&self) -> Option<&CopyTarget> {
        match self {
            Self::Copy(spec) => Some(&spec.to),
            _ => None,
        }
    }

    /// Returns the number of the store that receives a backup member's data. `member` is its index
    /// in the specification.
    #[must_use]
    pub fn store_of(&self, member: u32) -> u16 {
        match self {
            Self::Backup(spec) | Self::Follow(spec) if !spec.access.localities.is_empty() => {
                let found = spec.members.get(member as usize);
                found.map_or(0, |found| spec.access.store_of(&found.member.locality))
            }
            Self::Backup(_)
            | Self::Restore(_)
            | Self::Verify(_)
            | Self::CheckFiles(_)
            | Self::Expire(_)
            | Self::Copy(_)
            | Self::Follow(_) => 0,
        }
    }

    /// The address of the collection's default store.
    #[must_use]
    pub fn collection(&self) -> &str {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => &spec.collection,
            Self::Restore(spec) => &spec.collection,
            Self::Verify(spec) | Self::CheckFiles(spec) => &spec.collection,
            Self::Expire(spec) => &spec.collection,
            Self::Copy(spec) => &spec.collection,
        }
    }

    /// The source that is read or written, if any.
    #[must_use]
    pub fn source(&self) -> Option<&SourceName> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => Some(&spec.source),
            Self::Restore(spec) => Some(&spec.source),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => None,
        }
    }

    /// Returns the members that are read or written, in task order. Verifications and expiries have
    /// none.
    #[must_use]
    pub fn members(&self) -> Vec<&MemberRecord> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => {
                spec.members.iter().map(|member| &member.member).collect()
            }
            Self::Restore(spec) => spec.members.iter().map(|member| &member.member).collect(),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => Vec::new(),
        }
    }

    /// Returns the members mutably.
    pub fn members_mut(&mut self) -> Vec<&mut MemberRecord> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => (spec.members.iter_mut())
                .map(|member| &mut member.member)
                .collect(),
            Self::Restore(spec) => (spec.members.iter_mut())
                .map(|member| &mut member.member)
                .collect(),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => Vec::new(),
        }
    }

    /// The key of the chain that is written or read, if it is encrypted.
    #[must_use]
    pub fn encryption(&self) -> Option<&ChainKey> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => spec.encryption.as_ref(),
            Self::Restore(spec) => spec.encryption.as_ref(),
            Self::Copy(spec) => spec.encryption.as_ref(),
            Self::Verify(spec) | Self::CheckFiles(spec) => spec.encryption.as_ref(),
            // An expiry does not read the chains that it removes.
            Self::Expire(_) => None,
        }
    }

    /// Returns the chain's key mutably.
    pub(crate) fn encryption_mut(&mut self) -> Option<&mut ChainKey> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => spec.encryption.as_mut(),
            Self::Restore(spec) => spec.encryption.as_mut(),
            Self::Copy(spec) => spec.encryption.as_mut(),
            Self::Verify(spec) | Self::CheckFiles(spec) => spec.encryption.as_mut(),
            Self::Expire(_) => None,
        }
    }

    /// Returns the keys of all chains that the job opens.
    pub fn chain_keys(&self) -> impl Iterator<Item = &ChainKey> {
        let others: Vec<_> = match self {
            Self::Backup(spec) => spec.next_full.iter().map(|full| &full.key).collect(),
            Self::Restore(spec) => spec
                .resolved
                .later_chains
                .iter()
                .map(|chain| &chain.key)
                .collect(),
            _ => Vec::new(),
        };
        self.encryption()
            .into_iter()
            .chain(others.into_iter().flatten())
    }

    /// Like [`Self::chain_keys`], but mutably.
    pub fn chain_keys_mut(&mut self) -> impl Iterator<Item = &mut ChainKey> {
        let keys = match self {
            Self::Backup(spec) => {
                let next = spec.next_full.as_mut();
                vec![
                    spec.encryption.as_mut(),
                    next.and_then(|full| full.key.as_mut()),
                ]
            }
            Self::Restore(spec) => {
                let later = spec.resolved.later_chains.iter_mut();
                let later = later.map(|chain| chain.key.as_mut());
                later.chain([spec.encryption.as_mut()]).collect()
            }
            other => vec![other.encryption_mut()],
        };
        keys.into_iter().flatten()
    }

    /// The filter on the workers' localities.
    #[must_use]
    pub fn execution_locality(&self) -> &Locality {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => &spec.execution_locality,
            Self::Restore(spec) => &spec.execution_locality,
            Self::Verify(spec) | Self::CheckFiles(spec) => &spec.execution_locality,
            Self::Expire(spec) => &spec.execution_locality,
            Self::Copy(spec) => &spec.execution_locality,
        }
    }

    /// Returns the chains that the job writes, reads or removes, as the directories of their fulls.
    pub fn chains(&self) -> impl Iterator<Item = &str> {
        let (one, layers, many): (Option<&String>, &[(LayerPath, Digest)], &[String]) = match self {
            Self::Backup(spec) | Self::Follow(spec) => (Some(&spec.path.full), &[], &[]),
            Self::Restore(spec) => (None, &spec.layers, &[]),
            Self::Verify(spec) | Self::CheckFiles(spec) => (None, &spec.layers, &[]),
            Self::Expire(spec) => (None, &[], &spec.chains),
            Self::Copy(spec) => (None, &[], &spec.chains),
        };
        let read = layers.iter().map(|(path, _)| &path.full);
        one.into_iter().chain(read).chain(many).map(String::as_str)
    }
}
