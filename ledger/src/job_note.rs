//! A job's notes about unusual events, and its problems: items that it had to skip.

use holdfast_types::{MAX_NOTE_BYTES, NoteKind, added};
use serde::{Deserialize, Serialize};

/// The maximum number of notes per job. The oldest are kept.
pub(crate) const MAX_JOB_NOTES: usize = 100;
/// The maximum number of problems per job. The oldest are kept.
pub(crate) const MAX_JOB_PROBLEMS: usize = 1000;

/// An unusual event that did not stop the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobNote {
    /// The index of the affected member in the job's specification.
    pub member: Option<u32>,
    /// The text, for display.
    pub text: String,
    /// What it means. Read it with [`Self::find_kind`].
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub kind: Option<Box<NoteKind>>,
}

/// The items that a job had to skip.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Problems {
    /// The oldest problems.
    pub named: Vec<JobNote>,
    /// Whether there are more.
    pub are_more: bool,
}

impl JobNote {
    /// Creates a note, truncating its text if necessary.
    pub(crate) fn new(member: Option<u32>, text: &str) -> Self {
        let kept = text.floor_char_boundary(MAX_NOTE_BYTES.min(text.len()));
        Self {
            member,
            text: text.get(..kept).unwrap_or_default().to_owned(),
            kind: None,
        }
    }

    pub(crate) fn with_kind(mut self, kind: Option<&NoteKind>) -> Self {
        self.kind = kind.map(|kind| Box::new(kind.clone().bounded()));
        self
    }

    /// Returns the kind, also of a note from an older release.
    #[must_use]
    pub fn find_kind(&self) -> Option<NoteKind> {
        NoteKind::find(self.kind.as_deref().cloned(), &self.text)
    }

    /// Whether both say the same. During an upgrade, a retried task may repeat a note with or without its kind.
    fn repeats(&self, other: &Self) -> bool {
        let lacks_kind = self.kind.is_none() || other.kind.is_none();
        self.member == other.member
            && self.text == other.text
            && (lacks_kind || self.kind == other.kind)
    }
}

/// Adds a note unless it is a duplicate. Sets `are_more` instead if the list is full.
pub(crate) fn remember(
    notes: &mut Vec<JobNote>,
    are_more: &mut bool,
    max_notes: usize,
    note: JobNote,
) {
    if notes.iter().any(|known| note.repeats(known)) {
        return;
    }
    if notes.len() < max_notes {
        notes.push(note)
    } else {
        *are_more = true
    }
}
