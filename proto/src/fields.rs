//! Typed values of the fields that the released protocol carries as text. Front ends use these, so
//! that each spelling is known in one place.

use holdfast_types::{
    AsOf, FaultKind, Hlc, JobKind, JobPurpose, JobState, NEXT_STEP, NoteKind, ScheduledLayer,
    Timestamp, UndoExtent,
};

use crate::v1;

const ACTIVE_SCHEDULE: &str = "ACTIVE";
const PAUSED_SCHEDULE: &str = "PAUSED";
/// Starts the state of a schedule that a failure has paused.
const PAUSED_BY: &str = "paused: ";
const ACTIVE_HOLD: &str = "active";
const RELEASING_HOLD: &str = "releasing";
const COMPACTED_LAYER: &str = "compacted";

impl v1::Job {
    /// Returns the kind, or `None` for one of a newer release.
    #[must_use]
    pub fn kind(&self) -> Option<JobKind> {
        (JobKind::ALL.into_iter()).find(|kind| kind.to_string() == self.kind)
    }

    /// Returns the state, or `None` for one of a newer release.
    #[must_use]
    pub fn state(&self) -> Option<JobState> {
        (JobState::ALL.into_iter()).find(|state| state.as_str() == self.state)
    }

    /// Whether the job is in this state.
    #[must_use]
    pub fn is_in(&self, state: JobState) -> bool {
        self.state() == Some(state)
    }

    /// Whether its state is final. A state of a newer release is not.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state().is_some_and(JobState::is_terminal)
    }

    /// Returns what the job is for.
    #[must_use]
    pub fn purpose(&self) -> JobPurpose {
        JobPurpose::find(&self.purpose).unwrap_or(JobPurpose::Ordinary)
    }

    /// Returns the kind of one of its notes or problems.
    #[must_use]
    pub fn find_note_kind(&self, note: &str) -> Option<NoteKind> {
        find_note_kind(&self.typed_notes, note)
    }

    /// Returns what the job suggests doing next, without the label.
    pub fn next_steps(&self) -> impl Iterator<Item = &str> {
        self.notes
            .iter()
            .filter(|note| self.find_note_kind(note) == Some(NoteKind::NextStep))
            .map(|note| note.strip_prefix(NEXT_STEP).unwrap_or(note))
    }

    /// Returns the time or position that the job's data has. A restore may give an earlier state
    /// than was requested. Of several databases, the earliest counts.
    #[must_use]
    pub fn data_as_of(&self) -> String {
        let kinds = self.typed_notes.iter().filter_map(v1::TypedNote::read_kind);
        let times = kinds.filter_map(|kind| match kind {
            NoteKind::DataAsOf(time) => Some(time),
            _ => None,
        });
        times
            .min()
            .map_or_else(|| self.as_of.clone(), |time| Hlc::at(time).to_string())
    }

    /// Returns the notes that are neither problems, next steps nor times, and that still hold.
    pub fn plain_notes(&self) -> impl Iterator<Item = &str> {
        let notes = self.notes.iter();
        notes
            .filter(|note| !self.problems.contains(note))
            .map(String::as_str)
            .filter(|note| match self.find_note_kind(note) {
                Some(NoteKind::NextStep | NoteKind::DataAsOf(_)) => false,
                Some(NoteKind::OpenEarly) => !self.is_in(JobState::Succeeded),
                _ => true,
            })
    }

    /// Returns what the job waits for, to be shown after the word "waiting".
    pub fn wait_causes(&self) -> impl Iterator<Item = &str> {
        let causes = self.waiting.iter();
        causes.map(|cause| cause.strip_prefix("waiting for ").unwrap_or(cause))
    }
}

fn find_note_kind(typed_notes: &[v1::TypedNote], note: &str) -> Option<NoteKind> {
    let typed = typed_notes.iter().find(|typed| typed.text == note);
    typed?.read_kind()
}

impl v1::ExportChunk {
    /// Returns the kind of one of its notes or problems.
    #[must_use]
    pub fn find_note_kind(&self, note: &str) -> Option<NoteKind> {
        find_note_kind(&self.typed_notes, note)
    }
}

impl v1::JobWait {
    /// Returns the underlying cause of its error.
    #[must_use]
    pub fn find_error_kind(&self) -> Option<FaultKind> {
        self.error_kind.as_ref()?.read()
    }
}

impl v1::FailedCheck {
    /// Returns the underlying cause of its error.
    #[must_use]
    pub fn find_error_kind(&self) -> Option<FaultKind> {
        self.error_kind.as_ref()?.read()
    }
}

impl v1::UndoPlan {
    /// Returns what the undo takes back.
    #[must_use]
    pub fn extent(&self) -> UndoExtent {
        UndoExtent::find(&self.extent).unwrap_or(UndoExtent::Transactions)
    }
}

impl v1::Schedule {
    /// Spells the field `status`.
    #[must_use]
    pub fn spell_status(is_active: bool) -> String {
        if is_active {
            ACTIVE_SCHEDULE.to_owned()
        } else {
            PAUSED_SCHEDULE.to_owned()
        }
    }

    /// Spells the field `backup_type`.
    #[must_use]
    pub fn spell_layer(layer: ScheduledLayer) -> String {
        layer.as_str().to_ascii_uppercase()
    }

    /// Spells the field `state` of a schedule that this failure has paused.
    #[must_use]
    pub fn spell_pause(failure: &str) -> String {
        format!("{PAUSED_BY}{failure}")
    }

    /// Whether it runs when it is due.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.status == ACTIVE_SCHEDULE
    }

    /// Whether it was paused, or waits for its first full.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.status == PAUSED_SCHEDULE
    }

    /// Returns the kind of backup that it takes.
    #[must_use]
    pub fn layer(&self) -> ScheduledLayer {
        if self.backup_type == Self::spell_layer(ScheduledLayer::Incremental) {
            ScheduledLayer::Incremental
        } else {
            ScheduledLayer::Full
        }
    }

    /// Returns its state without saying that it is paused. Empty if there is nothing to report.
    #[must_use]
    pub fn state_cause(&self) -> &str {
        self.state.strip_prefix(PAUSED_BY).unwrap_or(&self.state)
    }
}

impl v1::Hold {
    /// Spells the field `state`.
    #[must_use]
    pub fn spell_state(is_releasing: bool) -> String {
        if is_releasing {
            RELEASING_HOLD.to_owned()
        } else {
            ACTIVE_HOLD.to_owned()
        }
    }

    /// Whether the hold is being removed from its members.
    #[must_use]
    pub fn is_releasing(&self) -> bool {
        self.state == RELEASING_HOLD
    }
}

impl v1::Layer {
    /// Marks the layer as the result of a compaction.
    pub fn mark_compacted(&mut self) {
        COMPACTED_LAYER.clone_into(&mut self.backup_type);
    }

    /// Whether a compaction wrote the layer.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.backup_type == COMPACTED_LAYER
    }
}

/// Parses an instant of the protocol: a time, or an exact position.
#[must_use]
pub fn parse_instant(text: &str) -> Option<Hlc> {
    text.parse::<AsOf>().ok()?.instant(Timestamp::MAX).ok()
}

/// The instants that one backup makes restorable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestorableTimes {
    /// The exclusive start of its history. `None`: only `until` can be restored.
    pub after: Option<Hlc>,
    /// The last instant.
    pub until: Hlc,
}

impl RestorableTimes {
    /// Returns the time at which they begin.
    #[must_use]
    pub fn start(self) -> Timestamp {
        self.after.unwrap_or(self.until).wall
    }
}

impl v1::ShowBackupResponse {
    /// Returns the field `restorable`, oldest first.
    pub fn restorable_times(&self) -> impl Iterator<Item = RestorableTimes> {
        self.restorable.iter().filter_map(|text| {
            let (after, until) = match text.trim_matches(['(', ']']).split_once(", ") {
                Some((after, until)) => (Some(parse_instant(after)?), parse_instant(until)?),
                None => (None, parse_instant(text)?),
            };
            Some(RestorableTimes { after, until })
        })
    }
}

impl v1::LargeChange {
    /// Names who has made the change, as the subject of a sentence.
    #[must_use]
    pub fn name_author(&self) -> String {
        if !self.transaction.is_empty() {
            format!("transaction {}", self.transaction)
        } else if self.since.is_empty() {
            "somebody".to_owned()
        } else {
            "a series of transactions".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_and_state_is_read_back_and_a_newer_one_is_unknown() {
        for (kind, state) in JobKind::ALL.into_iter().cycle().zip(JobState::ALL) {
            let job = v1::Job {
                kind: kind.to_string(),
                state: state.to_string(),
                ..v1::Job::default()
            };
            assert_eq!((job.kind(), job.state()), (Some(kind), Some(state)));
        }
        let newer = v1::Job {
            state: "thawing".to_owned(),
            ..v1::Job::default()
        };
        assert_eq!((newer.state(), newer.has_ended()), (None, false));
    }

    #[test]
    fn notes_are_sorted_into_problems_steps_and_the_rest() {
        let job = v1::Job {
            notes: ["one", "next: two", "three"].map(String::from).into(),
            problems: vec!["three".to_owned()],
            typed_notes: vec![v1::TypedNote::new(
                "next: two".to_owned(),
                &NoteKind::NextStep,
            )],
            ..v1::Job::default()
        };
        assert!(job.plain_notes().eq(["one"]) && job.next_steps().eq(["two"]));
    }

    #[test]
    fn restorable_times_keep_an_exact_end() {
        let second = "1970-01-01T00:00:01Z";
        let shown = v1::ShowBackupResponse {
            restorable: vec![second.to_owned(), format!("({second}, 2000000.0000000007]")],
            ..v1::ShowBackupResponse::default()
        };
        let times: Vec<_> = shown.restorable_times().collect();
        let second = parse_instant(second).expect("a time");
        assert_eq!((times[0].after, times[0].until), (None, second));
        assert_eq!((times[1].after, times[1].until.logical), (Some(second), 7));
    }
}
