//! The labels that some notes of jobs begin with.

use crate::Timestamp;

/// The label of a note of the kind [`NextStep`](crate::NoteKind::NextStep).
pub const NEXT_STEP: &str = "next: ";

/// The label of a note of the kind [`OpenEarly`](crate::NoteKind::OpenEarly). Scripts wait for it.
pub const OPEN_EARLY: &str = "open: ";

/// The label of a problem of the kind [`Access`](crate::NoteKind::Access).
pub const ACCESS: &str = "access: ";

/// The maximum length of a job's note, in bytes. Longer notes are truncated.
pub const MAX_NOTE_BYTES: usize = 600;

/// Writes the text of a note of the kind [`DataAsOf`](crate::NoteKind::DataAsOf).
#[must_use]
pub fn write_time_note(time: Timestamp) -> String {
    format!("data as of: {time}")
}
