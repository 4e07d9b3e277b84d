//! The part of a job's state that only one kind of job has.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_types::{ByteCount, Digest, Findings, JobKind, JobSpec, LostCommits, RowCount, added};
use serde::{Deserialize, Serialize};

use crate::command::PartRef;
use crate::file_list::{FileList, ManifestEntry};
use crate::follow::FollowBody;
use crate::job::Job;

/// The state that is specific to a job's kind. The variant always matches the job's specification.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum JobBody {
    Backup(BackupBody),
    Restore(RestoreBody),
    Verify(VerifyBody),
    Expire(ExpireBody),
    Follow(FollowBody),
    Copy,
}

impl JobBody {
    /// The body of a new job.
    pub(crate) fn new(kind: JobKind) -> Self {
        match kind {
            JobKind::Backup => Self::Backup(BackupBody::default()),
            JobKind::Restore => Self::Restore(RestoreBody::default()),
            JobKind::Verify => Self::Verify(VerifyBody::default()),
            JobKind::Expire => Self::Expire(ExpireBody::default()),
            JobKind::Follow => Self::Follow(FollowBody::default()),
            JobKind::Copy => Self::Copy,
        }
    }

    pub(crate) fn kind(&self) -> JobKind {
        match self {
            Self::Backup(_) => JobKind::Backup,
            Self::Restore(_) => JobKind::Restore,
            Self::Verify(_) => JobKind::Verify,
            Self::Expire(_) => JobKind::Expire,
            Self::Follow(_) => JobKind::Follow,
            Self::Copy => JobKind::Copy,
        }
    }
}

/// A backup's file list, and the state of its layer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct BackupBody {
    pub(crate) list: FileList,
    /// Everything that the manifest names is durable, so the manifest may be written or may exist.
    pub(crate) committing: bool,
    /// The manifest is durable, and the layer entered the catalogue.
    pub(crate) committed: bool,
    pub(crate) swept: Option<SweepTotals>,
    /// The layer left the catalogue because its chain was removed.
    pub(crate) layer_expired: bool,
    /// By the member's index, the commits in the chain's log that the member no longer has.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) lost_commits: BTreeMap<u32, LostCommits>,
}

/// The results of a restore's finish tasks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RestoreBody {
    pub(crate) finish_results: Vec<FinishResult>,
}

/// The damage that a verification has found so far.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct VerifyBody {
    pub(crate) findings: Findings,
}

/// An expiry's progress through its chains.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ExpireBody {
    /// The chain that is being removed.
    pub(crate) expiring: Option<String>,
    /// The chains that were removed.
    pub(crate) expired: BTreeMap<String, ExpiredChain>,
}

/// The objects and bytes that the sweep after a job's end removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepTotals {
    /// The number of removed objects.
    pub objects: u64,
    /// The size of the removed objects.
    pub bytes: ByteCount,
}

/// The result of a restored member's finish task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishResult {
    /// Index of the member in the job's specification.
    pub member: u32,
    /// Rows counted.
    pub rows: RowCount,
    /// Their digest.
    pub fingerprint: Option<Digest>,
}

/// The result of removing a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExpiredChain {
    /// The number of removed objects.
    pub objects: u64,
    /// The size of the removed objects.
    pub bytes: ByteCount,
    /// The number of objects that a store refused to delete.
    pub refused: u64,
}

impl Job {
    /// The body of a backup; `None` for other kinds.
    pub(crate) fn backup(&self) -> Option<&BackupBody> {
        match &self.body {
            JobBody::Backup(backup) => Some(backup),
            _ => None,
        }
    }

    pub(crate) fn backup_mut(&mut self) -> Option<&mut BackupBody> {
        match &mut self.body {
            JobBody::Backup(backup) => Some(backup),
            _ => None,
        }
    }

    fn expiry(&self) -> Option<&ExpireBody> {
        match &self.body {
            JobBody::Expire(expiry) => Some(expiry),
            _ => None,
        }
    }

    /// The body of an expiry; `None` for other kinds.
    pub(crate) fn expiry_mut(&mut self) -> Option<&mut ExpireBody> {
        match &mut self.body {
            JobBody::Expire(expiry) => Some(expiry),
            _ => None,
        }
    }

    /// The durable parts of a backup's file list, in order.
    #[must_use]
    pub fn parts(&self) -> &[PartRef] {
        self.backup().map_or(&[], |backup| backup.list.parts())
    }

    /// The next part of a backup's file list to write: its number, and its objects in order.
    #[must_use]
    pub fn sealed_part(&self) -> Option<(u32, Arc<Vec<ManifestEntry>>)> {
        let (number, entries) = self.backup()?.list.sealed()?;
        Some((number, Arc::clone(entries)))
    }

    /// Whether everything that the manifest names is durable, so it may be written or may exist.
    #[must_use]
    pub fn is_committing(&self) -> bool {
        self.backup().is_some_and(|backup| backup.committing)
    }

    /// Whether a backup's layer is, or was, in the catalogue.
    #[must_use]
    pub fn is_committed(&self) -> bool {
        self.backup().is_some_and(|backup| backup.committed)
    }

    /// Whether a backup's layer has since been removed from its collection.
    #[must_use]
    pub fn layer_expired(&self) -> bool {
        self.backup().is_some_and(|backup| backup.layer_expired)
    }

    /// What the sweep after a backup's end removed.
    #[must_use]
    pub fn swept(&self) -> Option<SweepTotals> {
        self.backup()?.swept
    }

    /// Whether the sweep after a backup's end is pending.
    pub(crate) fn needs_sweep(&self) -> bool {
        self.state.is_terminal() && self.backup().is_some_and(|backup| backup.swept.is_none())
    }

    /// Whether the manifest may have become durable without the ledger's knowledge.
    pub(crate) fn may_have_manifest(&self) -> bool {
        self.is_committing() && !self.is_committed() && self.swept().is_none()
    }

    /// The results of a restore's finish tasks.
    #[must_use]
    pub fn finish_results(&self) -> &[FinishResult] {
        match &self.body {
            JobBody::Restore(restore) => &restore.finish_results,
            _ => &[],
        }
    }

    /// The damage that a verification has found so far.
    #[must_use]
    pub fn findings(&self) -> &Findings {
        static NONE: Findings = Findings {
            objects: 0,
            named: Vec::new(),
        };
        match &self.body {
            JobBody::Verify(verify) => &verify.findings,
            _ => &NONE,
        }
    }

    /// The chain that an expiry is removing.
    #[must_use]
    pub fn expiring(&self) -> Option<&str> {
        self.expiry()?.expiring.as_deref()
    }

    /// The chains that an expiry has removed, with the result for each.
    #[must_use]
    pub fn expired(&self) -> &BTreeMap<String, ExpiredChain> {
        static NONE: BTreeMap<String, ExpiredChain> = BTreeMap::new();
        self.expiry().map_or(&NONE, |expiry| &expiry.expired)
    }

    /// The chain that an expiry is removing, or else the next one.
    #[must_use]
    pub fn next_to_expire(&self) -> Option<&str> {
        let JobSpec::Expire(spec) = self.spec.as_ref() else {
            return None;
        };
        let mut left = (spec.chains.iter()).filter(|chain| !self.expired().contains_key(*chain));
        self.expiring().or_else(|| left.next().map(String::as_str))
    }
}
