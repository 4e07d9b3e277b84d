//! Restore tests: recurring restores of a schedule's newest backup into scratch databases.

use holdfast_types::{
    ByteCount, Cadence, ErrorCode, Fault, JobId, JobSpec, JobState, Millis, NoteKind, Position,
    RestoreJob, RowCount, ScheduleId, SourceName, Timestamp, added,
};
use serde::{Deserialize, Serialize};

use crate::catalogue::LayerRecord;
use crate::job::Job;
use crate::ledger::Ledger;
use crate::schedule::ScheduleRecord;

/// The restore test of a schedule or pair, and its results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTestRecord {
    /// The full schedule.
    pub schedule: ScheduleId,
    /// The cadence: five-field cron, in UTC.
    pub cron: String,
    /// The scratch source. `None` means a private server, or the backed-up source if its kind has none.
    pub into: Option<SourceName>,
    /// When the next test is due. Always after `last_due`, because request keys contain it.
    pub next_run: Timestamp,
    /// When the last test was due.
    pub last_due: Option<Timestamp>,
    /// The newest result.
    pub last: Option<RestoreTestResult>,
    /// The newest result that is a pass.
    pub last_pass: Option<RestoreTestResult>,
    /// The last tests that could not be submitted, oldest first.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub unstarted: Vec<UnstartedTest>,
}

/// A restore test that got no job. The cause is often the store, so the ledger remembers the test
/// until the leader can record it there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnstartedTest {
    /// When the leader gave up.
    pub at: Timestamp,
    /// The schedule's collection at that time.
    pub collection: String,
    /// Why the job was refused.
    pub error: Fault,
}

/// The result of one restore test. It outlives the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTestResult {
    /// When the test ended.
    pub finished_at: Timestamp,
    /// The restore, or `None` if it could not be submitted.
    pub restore: Option<TestedRestore>,
    /// Why the test failed.
    pub error: Option<Fault>,
}

/// A summary of a restore test's job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestedRestore {
    pub job: JobId,
    /// The time from the job's start to its end.
    pub duration: Millis,
    /// The backup's collection.
    pub collection: String,
    /// The directory of the backup's full.
    pub chain: String,
    /// The backup's end.
    pub end: Timestamp,
    /// The rows that were loaded.
    pub rows: RowCount,
    /// Their size.
    pub bytes: ByteCount,
    /// What was loaded, if that was not the whole backup.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub sample: Option<TestedSample>,
    /// Why the job had no server, and has only verified the backup's objects.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub not_restored: Option<String>,
}

/// The part of a backup that a restore test loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestedSample {
    /// The number of samples that had passed before.
    pub turn: u64,
    /// Its contents, for display.
    pub description: String,
}

/// A change to a restore test. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreTestChange {
    /// Creates the restore test, or changes it and keeps its results.
    Set {
        /// When it runs. An unchanged cadence keeps its next time.
        cadence: Cadence,
        /// The scratch source. `None` means a private server, or the backed-up source if its kind has none.
        into: Option<SourceName>,
    },
    /// Removes the restore test and its results. A running job continues.
    Drop,
    /// Makes a test due now.
    RunNow,
    /// Records that the leader has submitted, skipped or failed to submit a due test. The result of
    /// a submitted test is recorded when its job ends.
    Fire {
        /// The time at which the test was due.
        due: Timestamp,
        /// The next regular time.
        next: Timestamp,
        /// Why the job could not be submitted.
        error: Option<Fault>,
    },
}

impl RestoreTestResult {
    /// Returns whether the test has restored the backup, without an error.
    #[must_use]
    pub fn is_pass(&self) -> bool {
        let restore = self.restore.as_ref();
        self.error.is_none() && restore.is_some_and(|restore| restore.not_restored.is_none())
    }
}

impl RestoreTestRecord {
    /// Returns the turn of the next sample. A sample keeps its turn until it passes.
    #[must_use]
    pub fn next_turn(&self) -> u64 {
        let restore = self
            .last_pass
            .as_ref()
            .and_then(|pass| pass.restore.as_ref());
        let sample = restore.and_then(|restore| restore.sample.as_ref());
        sample.map_or(0, |sample| sample.turn.saturating_add(1))
    }

    /// Sets the next run, always later than the last due time.
    pub(crate) fn run_at(&mut self, time: Timestamp) {
        let after_last = self.last_due.map(|due| due.plus(Millis(1)));
        self.next_run = after_last.map_or(time, |floor| floor.max(time));
    }
}

impl Job {
    /// For the job of a restore test, returns the full schedule whose backup it restores.
    #[must_use]
    pub fn restore_test_of(&self) -> Option<ScheduleId> {
        self.spec
            .is_restore_test()
            .then(|| self.request()?.schedule())?
    }

    /// Returns the result of a restore test's or a refresh's job, which has ended at the given time.
    #[must_use]
    pub fn restore_test_result(&self, finished_at: Timestamp) -> Option<RestoreTestResult> {
        let JobSpec::Restore(spec) = self.spec.as_ref() else {
            return None;
        };
        let chain = spec.layers.first().map(|(path, _)| path.full.clone());
        let error = failure(self);
        let not_restored = self.notes.iter().find_map(|note| match note.find_kind()? {
            NoteKind::NotRestored { reason } if error.is_none() => Some(reason),
            _ => None,
        });
        Some(RestoreTestResult {
            finished_at,
            restore: Some(TestedRestore {
                job: self.id,
                duration: finished_at.since(self.started_at.unwrap_or(self.created_at)),
                collection: spec.collection.clone(),
                chain: chain.unwrap_or_default(),
                end: match spec.as_of {
                    Position::Hlc(end) => end.wall,
                    // A test restores the end of a layer, which is always an instant.
                    _ => Timestamp::default(),
                },
                rows: self.counters.rows,
                bytes: self.counters.bytes_written,
                sample: find_sample(self),
                not_restored,
            }),
            error,
        })
    }
}

/// Returns the sample that the members have reported, unless they all loaded everything.
fn find_sample(job: &Job) -> Option<TestedSample> {
    let RestoreJob::Test { test, .. } = job.spec.restore_job()? else {
        return None;
    };
    let turn = test.sample?.turn;
    let descriptions: Vec<String> = job
        .notes
        .iter()
        .filter_map(|note| match note.find_kind()? {
            NoteKind::Sample { description } => Some(description),
            _ => None,
        })
        .collect();
    if descriptions.is_empty() {
        return None;
    }
    Some(TestedSample {
        turn,
        description: descriptions.join("; on another member, "),
    })
}

/// Returns why a terminal job is a failed test.
fn failure(job: &Job) -> Option<Fault> {
    let id = job.id;
    let cancelled = || Fault::new(ErrorCode::Cancelled, format!("job {id} was cancelled"));
    match job.state {
        JobState::Succeeded => {
            let first = &job.problems.named.first()?.text;
            let message = match job.problems.named.len() {
                1 => format!("the restore had a problem: {first}"),
                _ => format!("the restore had several problems; the first: {first}"),
            };
            Some(Fault::precondition(message))
        }
        JobState::RevertFailed => {
            let cause = job.fault().cloned().unwrap_or_else(cancelled).message;
            let message = format!("{cause}; its scratch databases could not be dropped");
            let hint = format!("in PostgreSQL, drop the databases named holdfast_restore_{id}_…");
            Some(Fault::precondition(message).hint(hint))
        }
        _ => Some(job.fault().cloned().unwrap_or_else(cancelled)),
    }
}

impl Ledger {
    /// Returns all restore tests, sorted by their full schedules.
    pub fn restore_tests(&self) -> impl Iterator<Item = &RestoreTestRecord> {
        self.restore_tests.values()
    }

    /// Looks up the restore test of a full schedule.
    #[must_use]
    pub fn restore_test(&self, full: ScheduleId) -> Option<&RestoreTestRecord> {
        self.restore_tests.get(&full)
    }

    /// Returns the unfinished job of a full schedule's restore test.
    #[must_use]
    pub fn running_restore_test(&self, full: ScheduleId) -> Option<&Job> {
        self.open_jobs()
            .find(|job| job.restore_test_of() == Some(full) && !job.state().is_terminal())
    }

    /// Returns the layer that a restore test restores: the last one of the newest chain with the
    /// schedule's collection, source and target.
    #[must_use]
    pub fn layer_to_test(&self, schedule: &ScheduleRecord) -> Option<&LayerRecord> {
        let template = &schedule.template;
        let target = template.target.normal();
        let mut newest_first = self.catalogue.of_collection(&template.collection).rev();
        let found = newest_first
            .find(|layer| layer.source == template.source && layer.target.normal() == target)?;
        self.catalogue.newest(&found.collection, &found.path.full)
    }
}
