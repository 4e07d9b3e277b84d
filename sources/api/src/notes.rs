//! Notes for the user about a job that continues.

use holdfast_types::{
    Fault, MAX_NOTE_BYTES, NoteKind, Shortfall, Timestamp, check_shortfalls, write_time_note,
};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicBool};

use crate::shortfalls::ShortfallGate;

/// The maximum number of pending notes. Further notes are dropped, and one last note reports that.
const MAX_PENDING_NOTES: usize = 200;
/// The maximum number of pending problems.
const MAX_PENDING_PROBLEMS: usize = 1000;

/// Collects human-readable notes about anything unusual in a job: a different extension version, a
/// constraint that rows violate, or the backup mode and its reason. The job's runner takes them
/// periodically and stores them with the job. Clones share the notes.
///
/// A repeated step repeats its notes, but the job keeps each only once.
///
/// A **problem** is a note about an object that is missing from the backup, or was not restored.
/// Jobs count their problems. A **shortfall** means that rows are missing or wrong. It stops a job that is
/// [refusing](Self::refusing), and is a problem of any other.
#[derive(Debug, Clone, Default)]
pub struct Notes {
    waiting: Arc<Mutex<Vec<Note>>>,
    has_problems: Arc<AtomicBool>,
    gate: Arc<Mutex<ShortfallGate>>,
    /// Whether a problem is an error.
    is_strict: bool,
    /// The kind of the notes that this clone adds.
    kind: Option<Box<NoteKind>>,
}

/// A note for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The human-readable text.
    pub text: String,
    /// Whether the note reports something that is missing from the result.
    pub is_problem: bool,
    /// What the note means, if code decides by it.
    pub kind: Option<NoteKind>,
}

impl Notes {
    /// Creates the notes for a job that fails at its first problem.
    #[must_use]
    pub fn strict() -> Self {
        Self {
            is_strict: true,
            ..Self::default()
        }
    }

    /// Makes [`Self::check_shortfalls`] fail for each shortfall that none of these names accepts.
    #[must_use]
    pub fn refusing(self, accepted: &[String]) -> Self {
        *self.gate.lock() = ShortfallGate {
            accepted: accepted.to_vec(),
            stopping: Some(Vec::new()),
        };
        self
    }

    /// Records that rows are missing or wrong. The job goes on, so that one refusal can name all causes. It must
    /// call [`Self::check_shortfalls`] before anybody can use its result. An accepted shortfall is a plain note.
    ///
    /// # Errors
    /// The same as [`Notes::problem`], if the job refuses nothing.
    pub fn shortfall(&self, shortfall: Shortfall) -> Result<(), Fault> {
        let mut gate = self.gate.lock();
        let remedy = Some(shortfall.remedy.as_str()).filter(|remedy| !remedy.is_empty());
        if gate.accepts(&shortfall) {
            let what = format!("accepted: {}", shortfall.what);
            self.add(remedy.map_or_else(|| what.clone(), |remedy| join_remedy(&what, remedy)));
            return Ok(());
        }
        let Some(stopping) = &mut gate.stopping else {
            return self.problem(&shortfall.what, remedy);
        };
        if !stopping.contains(&shortfall) {
            stopping.push(shortfall);
        }
        Ok(())
    }

    /// Returns the shortfalls so far that stop the job.
    #[must_use]
    pub fn list_shortfalls(&self) -> Vec<Shortfall> {
        self.gate.lock().list_stopping()
    }

    /// Fails if a shortfall so far stops the job.
    ///
    /// # Errors
    /// The refusal of [`check_shortfalls`].
    pub fn check_shortfalls(&self) -> Result<(), Fault> {
        check_shortfalls(&self.list_shortfalls(), &[])
    }

    /// Makes all shortfalls problems, because the result is in use and cannot be taken back.
    pub fn stop_refusing(&self) {
        let stopping = self.gate.lock().stopping.take();
        for shortfall in stopping.into_iter().flatten() {
            self.warn(shortfall.what);
        }
    }

    /// Returns a clone that gives its notes a kind: `notes.with_kind(NoteKind::NextStep).add(text)`.
    #[must_use]
    pub fn with_kind(&self, kind: impl Into<Option<NoteKind>>) -> Self {
        Self {
            kind: kind.into().map(Box::new),
            ..self.clone()
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Note>> {
        self.waiting.lock()
    }

    /// Whether a problem is an error.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Records that something is missing from the result, and why. `remedy` is the statement or
    /// command that fixes it.
    ///
    /// # Errors
    /// Fails with `FailedPrecondition` and the same text if the job is strict.
    pub fn problem(&self, what: impl Into<String>, remedy: Option<&str>) -> Result<(), Fault> {
        self.add_difference(what.into(), remedy, true)
    }

    /// Records that an object exists but is incomplete, such as a constraint that is not validated
    /// for existing rows. This does not count as a problem.
    ///
    /// # Errors
    /// The same as [`Notes::problem`].
    pub fn difference(&self, what: impl Into<String>, remedy: Option<&str>) -> Result<(), Fault> {
        self.add_difference(what.into(), remedy, false)
    }

    fn add_difference(
        &self,
        what: String,
        remedy: Option<&str>,
        is_problem: bool,
    ) -> Result<(), Fault> {
        if self.is_strict {
            let fault = Fault::precondition(what);
            return Err(match remedy {
                Some(remedy) => fault.hint(remedy),
                None => fault,
            });
        }
        let text = match remedy {
            Some(remedy) => join_remedy(&what, remedy),
            None => what,
        };
        self.push(text, is_problem);
        Ok(())
    }

    /// Records a problem that the job has already dealt with, so even a strict one goes on.
    pub fn warn(&self, text: impl Into<String>) {
        self.push(text.into(), true);
    }

    /// Adds a note.
    pub fn add(&self, text: impl Into<String>) {
        self.push(text.into(), false);
    }

    /// Notes that a database has the state of `time`, whatever was requested.
    pub fn add_time(&self, time: Timestamp) {
        self.with_kind(NoteKind::DataAsOf(time))
            .add(write_time_note(time));
    }

    /// Adds a note or a problem. Problems have a separate limit, so notes cannot crowd them out.
    fn push(&self, text: String, is_problem: bool) {
        self.has_problems
            .fetch_or(is_problem, atomic::Ordering::Relaxed);
        let mut notes = self.lock();
        let limit = if is_problem {
            MAX_PENDING_PROBLEMS
        } else {
            MAX_PENDING_NOTES
        };
        let alike = notes.iter().filter(|note| note.is_problem == is_problem);
        let note = match alike.count().cmp(&limit) {
            Ordering::Less => Note {
                text,
                is_problem,
                kind: self.kind.as_deref().cloned(),
            },
            Ordering::Equal => Note {
                text: "further notes were omitted: see the worker's log".to_owned(),
                is_problem,
                kind: None,
            },
            Ordering::Greater => return,
        };
        notes.push(note);
    }

    /// Whether a problem was recorded, even if it has been taken since.
    #[must_use]
    pub fn has_problems(&self) -> bool {
        self.has_problems.load(atomic::Ordering::Relaxed)
    }

    /// Whether no notes are pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Removes the pending notes and returns their texts.
    #[must_use]
    pub fn take(&self) -> Vec<String> {
        self.take_all().into_iter().map(|note| note.text).collect()
    }

    /// Removes and returns the pending notes.
    #[must_use]
    pub fn take_all(&self) -> Vec<Note> {
        std::mem::take(&mut *self.lock())
    }
}

/// Appends a remedy. If a job would cut the note, the reason is shortened instead, because a part of
/// a statement may do something else than the whole. A remedy that leaves it too little is omitted.
fn join_remedy(what: &str, remedy: &str) -> String {
    const MIN_REASON_BYTES: usize = 150;
    let remedy = format!("; to fix it: {remedy}");
    if what.len() + remedy.len() <= MAX_NOTE_BYTES {
        return format!("{what}{remedy}");
    }
    let room = MAX_NOTE_BYTES.saturating_sub(remedy.len() + '…'.len_utf8());
    match what.get(..what.floor_char_boundary(room)) {
        Some(start) if room >= MIN_REASON_BYTES => format!("{start}…{remedy}"),
        _ => what.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ShortfallKind;
    use holdfast_types::FaultKind;

    #[test]
    fn a_remedy_is_whole_or_absent() {
        let what = "é".repeat(400);
        let remedy = "DROP INDEX i; CREATE INDEX i ON t (a);";
        let note = join_remedy(&what, remedy);
        assert!(note.len() <= MAX_NOTE_BYTES && note.ends_with(remedy));
        assert_eq!(join_remedy("why", &remedy.repeat(20)), "why");
    }

    #[test]
    fn a_problem_is_a_note_or_an_error() {
        let notes = Notes::default();
        assert_eq!(notes.problem("index i is missing", Some("REINDEX")), Ok(()));
        notes.add("a note");
        let taken = notes.take_all();
        assert_eq!(taken[0].text, "index i is missing; to fix it: REINDEX");
        assert!(taken[0].is_problem && !taken[1].is_problem);
        let fault = Notes::strict().problem("index i is missing", Some("REINDEX"));
        let fault = fault.expect_err("a strict job fails");
        assert_eq!(fault.hint.as_deref(), Some("REINDEX"));
    }

    #[test]
    fn one_refusal_names_all_shortfalls_and_a_kind_stands_for_many() {
        let lack = |notes: &Notes, table: usize| {
            let kind = ShortfallKind::Table(format!("t{table}"));
            let recorded = notes.shortfall(kind.describe("it is missing", None));
            recorded.expect("the job goes on");
        };
        let refused_names = |notes: &Notes| match notes.check_shortfalls().err()?.find_kind()? {
            FaultKind::Shortfalls { names } => Some(names.join(" ")),
            _ => None,
        };
        let notes = Notes::default().refusing(&["rows:t0".to_owned()]);
        (0..3).for_each(|table| lack(&notes, table));
        assert_eq!(refused_names(&notes).as_deref(), Some("rows:t1 rows:t2"));
        (3..9).for_each(|table| lack(&notes, table));
        assert_eq!(refused_names(&notes).as_deref(), Some("rows"));
        assert_eq!(notes.take(), ["accepted: it is missing"]);

        let accepting = Notes::strict().refusing(&["rows".to_owned()]);
        lack(&accepting, 1);
        assert!(accepting.check_shortfalls().is_ok() && !accepting.has_problems());
        let reporting = Notes::default();
        lack(&reporting, 1);
        assert!(reporting.check_shortfalls().is_ok() && reporting.has_problems());
    }

    #[test]
    fn so_many_notes_wait() {
        let notes = Notes::default();
        let other = notes.clone();
        (0..1000).for_each(|number| other.add(number.to_string()));
        let taken = notes.take();
        assert_eq!(taken.len(), MAX_PENDING_NOTES + 1);
        assert!(
            taken
                .last()
                .is_some_and(|last| last.contains("further notes were omitted"))
        );
        assert!(notes.is_empty() && other.take().is_empty());
    }
}
