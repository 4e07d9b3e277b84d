//! The kinds of notes by which code decides.

use serde::{Deserialize, Serialize};

use crate::{MAX_NOTE_BYTES, MovedDatabase, Timestamp, released_text};

/// What a job's note means. A note that only people read has no kind. The ledger stores the names of the
/// variants and their fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteKind {
    /// The text suggests a next step after a restore.
    NextStep,
    /// A database can be used, although its restore has not ended.
    OpenEarly,
    /// A role cannot do what it could do at the source.
    Access,
    /// A restored database has the state of this time, whatever was requested.
    DataAsOf(Timestamp),
    /// A restore test has loaded only a sample.
    Sample {
        /// What the sample contains, for display.
        description: String,
    },
    /// A backup lacks a database because a cutover has moved it.
    MovedDatabase(MovedDatabase),
    /// Somebody has dropped the job's standby.
    StandbyDropped,
    /// A restore test had no server, and has only verified the backup's objects.
    NotRestored {
        /// Why, and the way out, for display.
        reason: String,
    },
}

impl NoteKind {
    /// Returns a note's kind. Releases up to 0.5.0 give none, so their sentences are recognised instead.
    #[must_use]
    pub fn find(given: Option<Self>, text: &str) -> Option<Self> {
        given.or_else(|| released_text::read_note(text))
    }

    /// Cuts the fields to the length that a job stores.
    #[must_use]
    pub fn bounded(self) -> Self {
        match self {
            Self::Sample { mut description } => {
                description.truncate(description.floor_char_boundary(MAX_NOTE_BYTES));
                Self::Sample { description }
            }
            Self::NotRestored { mut reason } => {
                reason.truncate(reason.floor_char_boundary(MAX_NOTE_BYTES));
                Self::NotRestored { reason }
            }
            Self::MovedDatabase(moved) => Self::MovedDatabase(moved.bounded()),
            other => other,
        }
    }
}
