//! What a job or an undo is for, as front ends learn it.

use crate::undo::{Undo, UndoPart};
use crate::{JobSpec, RestoreJob};

/// Tells apart the jobs that share a [`JobKind`](crate::JobKind).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobPurpose {
    /// The job does what its kind says.
    Ordinary,
    /// A backup that merges layers.
    Compaction,
    /// A restore that sets rows of a live database back.
    Undo,
    /// A restore that promotes a standby.
    Promotion,
}

impl JobPurpose {
    const ALL: [Self; 4] = [
        Self::Ordinary,
        Self::Compaction,
        Self::Undo,
        Self::Promotion,
    ];

    /// Returns the purpose of a job.
    #[must_use]
    pub fn of(spec: &JobSpec) -> Self {
        match spec {
            JobSpec::Backup(spec) if spec.is_compaction() => Self::Compaction,
            JobSpec::Restore(spec) => match spec.job {
                RestoreJob::Undo { .. } => Self::Undo,
                RestoreJob::Promotion { .. } => Self::Promotion,
                _ => Self::Ordinary,
            },
            _ => Self::Ordinary,
        }
    }

    /// Returns the stable name in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ordinary => "ordinary",
            Self::Compaction => "compaction",
            Self::Undo => "undo",
            Self::Promotion => "promotion",
        }
    }

    /// Parses the stable name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.as_str() == name)
    }
}

/// What an undo takes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UndoExtent {
    /// One transaction, or some.
    Transactions,
    /// All changes of a period.
    Period,
    /// The loss of the values of dropped columns.
    DroppedColumns,
}

impl UndoExtent {
    const ALL: [Self; 3] = [Self::Transactions, Self::Period, Self::DroppedColumns];

    /// Returns the extent of an undo.
    #[must_use]
    pub fn of(undo: &Undo) -> Self {
        match (undo.commit, &undo.part) {
            (Some(_), _) | (None, UndoPart::Transactions(_) | UndoPart::Deletions) => {
                Self::Transactions
            }
            (None, UndoPart::Whole) => Self::Period,
            (None, UndoPart::DroppedColumns(_)) => Self::DroppedColumns,
        }
    }

    /// Returns the stable name in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Transactions => "transactions",
            Self::Period => "period",
            Self::DroppedColumns => "dropped_columns",
        }
    }

    /// Parses the stable name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.as_str() == name)
    }
}
