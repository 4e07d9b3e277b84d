//! Progress reporting for work that is not measured in rows.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of running steps that are listed by name.
const MAX_NAMED_STEPS: usize = 8;

/// The maximum length of a step's name, in bytes.
const LONGEST_NAME: usize = 200;

/// The progress of one phase of a task, such as building a restore's indexes or copying a backup's
/// relations in full.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StepProgress {
    /// A human-readable name for the phase: `indexes of database bank`.
    pub phase: String,
    /// The number of finished steps.
    pub done: u64,
    /// The total number of steps, or zero if they are not counted.
    pub total: u64,
    /// The bytes that the finished steps covered.
    pub bytes_done: u64,
    /// The bytes that all steps cover, or zero if unknown.
    pub bytes_total: u64,
    /// The names of the running steps, or of what the task is waiting for.
    pub now: Vec<String>,
}

/// The state behind [`Steps`].
#[derive(Debug, Default)]
struct StepsState {
    progress: Option<StepProgress>,
    /// The progress of each running step, in bytes.
    reached: BTreeMap<String, u64>,
    changes: u64,
}

impl StepsState {
    fn forget(&mut self, name: &str) {
        self.reached.remove(name);
        if let Some(progress) = &mut self.progress
            && let Some(place) = progress.now.iter().position(|other| other == name)
        {
            progress.now.remove(place);
        }
    }
}

/// The handle through which a source reports its current activity. The task's runner displays it
/// but does not store it. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Steps(Arc<Mutex<StepsState>>);

impl Steps {
    fn lock(&self) -> MutexGuard<'_, StepsState> {
        self.0.lock()
    }

    fn change(&self, change: impl FnOnce(&mut StepProgress)) {
        let mut state = self.lock();
        change(state.progress.get_or_insert_default());
        state.changes += 1;
    }

    /// Begins a phase of `total` steps that cover `bytes_total` bytes. Zero means unknown.
    pub fn begin(&self, phase: impl Into<String>, total: u64, bytes_total: u64) {
        let phase = phase.into();
        self.lock().reached.clear();
        self.change(|progress| {
            *progress = StepProgress {
                phase,
                total,
                bytes_total,
                ..StepProgress::default()
            };
        });
    }

    /// Records the start of a step. Several steps may run at once.
    pub fn started(&self, name: &str) {
        let name = short(name);
        self.change(|progress| {
            if progress.now.len() < MAX_NAMED_STEPS {
                progress.now.push(name.to_owned());
            }
        });
    }

    /// Records how many of its bytes a running step has processed.
    pub fn reached(&self, name: &str, bytes: u64) {
        let mut state = self.lock();
        state.reached.insert(short(name).to_owned(), bytes);
        state.changes += 1;
    }

    /// Records the end of a step that covered `bytes` bytes.
    pub fn ended(&self, name: &str, bytes: u64) {
        let mut state = self.lock();
        state.forget(short(name));
        let progress = state.progress.get_or_insert_default();
        progress.done += 1;
        progress.bytes_done += bytes;
        state.changes += 1;
    }

    /// Removes a step without counting it as done. The phase continues.
    pub fn given_up(&self, name: &str) {
        let mut state = self.lock();
        state.forget(short(name));
        state.changes += 1;
    }

    /// Adds bytes that were processed in the middle of a step.
    pub fn moved(&self, bytes: u64) {
        self.change(|progress| progress.bytes_done += bytes);
    }

    /// Clears all progress.
    pub fn clear(&self) {
        let mut state = self.lock();
        state.progress = None;
        state.reached.clear();
        state.changes += 1;
    }

    /// Returns the current progress and the number of changes so far.
    #[must_use]
    pub fn read_progress(&self) -> (Option<StepProgress>, u64) {
        let state = self.lock();
        let mut progress = state.progress.clone();
        if let Some(progress) = &mut progress {
            progress.bytes_done += state.reached.values().sum::<u64>();
        }
        (progress, state.changes)
    }
}

fn short(name: &str) -> &str {
    let kept = name.floor_char_boundary(LONGEST_NAME.min(name.len()));
    name.get(..kept).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_counted_and_the_next_phase_begins_anew() {
        let steps = Steps::default();
        assert_eq!(steps.read_progress(), (None, 0));
        let shown = steps.clone();
        steps.begin("indexes", 3, 100);
        steps.started("a");
        steps.started("b");
        steps.ended("a", 60);
        steps.moved(5);
        let (progress, changes) = shown.read_progress();
        let expected = StepProgress {
            phase: "indexes".to_owned(),
            done: 1,
            total: 3,
            bytes_done: 65,
            bytes_total: 100,
            now: vec!["b".to_owned()],
        };
        assert_eq!(progress, Some(expected));
        let bytes = || shown.read_progress().0.map(|progress| progress.bytes_done);
        steps.reached("b", 10);
        steps.reached("b", 20);
        assert_eq!(bytes(), Some(85));
        steps.started("c");
        steps.reached("c", 7);
        steps.ended("c", 9);
        assert_eq!(bytes(), Some(94), "what is done was not reached besides");
        steps.given_up("b");
        assert_eq!(bytes(), Some(74));
        let (progress, later) = shown.read_progress();
        assert!(later > changes);
        assert_eq!(
            progress.map(|progress| (progress.done, progress.now.len())),
            Some((2, 0))
        );
        steps.begin("rights", 1, 0);
        let (progress, _) = shown.read_progress();
        assert_eq!(
            progress.map(|progress| (progress.phase, progress.done, progress.bytes_done)),
            Some(("rights".to_owned(), 0, 0))
        );
        steps.clear();
        assert_eq!(shown.read_progress().0, None);
    }

    #[test]
    fn names_are_bounded_and_leave_by_what_they_came_by() {
        let steps = Steps::default();
        steps.begin("copies", 100, 0);
        let names: Vec<String> = (0..20)
            .map(|n| format!("{n:02}{}", "ä".repeat(300)))
            .collect();
        names.iter().for_each(|name| steps.started(name));
        let now = steps.read_progress().0.expect("a phase").now;
        assert_eq!(now.len(), MAX_NAMED_STEPS);
        assert!(now.iter().all(|name| name.len() <= LONGEST_NAME));
        names.iter().for_each(|name| steps.ended(name, 1));
        let progress = steps.read_progress().0.expect("a phase");
        assert_eq!((progress.done, progress.now.len()), (20, 0));
    }
}
