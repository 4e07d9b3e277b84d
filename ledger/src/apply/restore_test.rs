//! Changing and running restore tests, and recording their results.

use holdfast_types::{
    Cadence, Fault, JobId, JobSpec, RequestKey, ScheduleId, SourceName, Timestamp,
};

use super::Apply;
use super::refresh::REFRESH_LEVEL;
use super::schedules::check_cron;
use crate::job::Job;
use crate::outcome::Outcome;
use crate::restore_test::{RestoreTestChange, RestoreTestRecord, RestoreTestResult, UnstartedTest};

/// The command level from which the ledger remembers the tests that got no job.
const UNSTARTED_LEVEL: u32 = 5;

/// The number of such tests that it remembers for each schedule.
const MAX_UNSTARTED: usize = 64;

impl Apply<'_> {
    pub(super) fn change_restore_test(
        &mut self,
        schedule: ScheduleId,
        change: &RestoreTestChange,
    ) -> Result<Outcome, Fault> {
        let (full, _) = self.pair_of(schedule)?;
        match change {
            RestoreTestChange::Set { cadence, into } => {
                self.set_restore_test(full, cadence, into.as_ref())
            }
            RestoreTestChange::Drop => Ok(match self.ledger.restore_tests.remove(&full) {
                Some(_) => Outcome::Done,
                None => Outcome::NoOp,
            }),
            RestoreTestChange::RunNow => self.run_restore_test(full),
            RestoreTestChange::Fire { due, next, error } => {
                self.fire_restore_test(full, *due, *next, error.as_ref())
            }
        }
    }

    fn set_restore_test(
        &mut self,
        full: ScheduleId,
        cadence: &Cadence,
        into: Option<&SourceName>,
    ) -> Result<Outcome, Fault> {
        check_cron(&cadence.cron)?;
        if let Some(into) = into {
            self.registered(into)?;
        }
        let new = RestoreTestRecord {
            schedule: full,
            cron: cadence.cron.clone(),
            into: None,
            next_run: cadence.next,
            last_due: None,
            last: None,
            last_pass: None,
            unstarted: Vec::new(),
        };
        let record = self.ledger.restore_tests.entry(full).or_insert(new);
        record.into = into.cloned();
        if record.cron != cadence.cron {
            record.cron.clone_from(&cadence.cron);
            record.run_at(cadence.next);
        }
        Ok(Outcome::Done)
    }

    fn restore_test_mut(&mut self, full: ScheduleId) -> Result<&mut RestoreTestRecord, Fault> {
        self.ledger.restore_tests.get_mut(&full).ok_or_else(|| {
            let message = format!("schedule {full} has no restore test");
            Fault::not_found(message).hint(format!(
                "add one with --prove weekly, or in SQL with CREATE SCHEDULE FOR RESTORE TEST OF SCHEDULE {full}"
            ))
        })
    }

    fn run_restore_test(&mut self, full: ScheduleId) -> Result<Outcome, Fault> {
        self.restore_test_mut(full)?;
        let schedule = self.schedule_mut(full)?.clone();
        let refuse = |message: String, hint: String| Err(Fault::precondition(message).hint(hint));
        if schedule.paused {
            return refuse(
                format!("schedule {full} is paused, and so is its restore test"),
                format!("resume it first: holdfast schedule resume {full}"),
            );
        }
        if self.ledger.layer_to_test(&schedule).is_none() {
            return refuse(
                format!("schedule {full} has no backup to test yet"),
                format!("take one first: holdfast schedule run {full}"),
            );
        }
        self.check_no_restore_test_runs(full)?;
        let at = self.at;
        self.restore_test_mut(full)?.run_at(at);
        Ok(Outcome::Done)
    }

    fn fire_restore_test(
        &mut self,
        full: ScheduleId,
        due: Timestamp,
        next: Timestamp,
        error: Option<&Fault>,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let keeps_unstarted = self.ledger.command_level() >= UNSTARTED_LEVEL;
        let collection = self.schedule_mut(full)?.template.collection.clone();
        let record = self.restore_test_mut(full)?;
        if record.next_run != due {
            return Err(Fault::precondition(format!(
                "no restore test of schedule {full} is due at {due}"
            )));
        }
        record.last_due = Some(due);
        record.run_at(next);
        if let Some(error) = error {
            record.last = Some(RestoreTestResult {
                finished_at: at,
                restore: None,
                error: Some(error.clone()),
            });
            if keeps_unstarted {
                if record.unstarted.len() >= MAX_UNSTARTED {
                    record.unstarted.remove(0);
                }
                record.unstarted.push(UnstartedTest {
                    at,
                    collection,
                    error: error.clone(),
                });
            }
        }
        Ok(Outcome::Done)
    }

    /// Refuses the job of a restore test while another job of that test runs.
    pub(super) fn check_restore_test(
        &self,
        spec: &JobSpec,
        request: Option<&RequestKey>,
    ) -> Result<(), Fault> {
        match request.and_then(RequestKey::schedule) {
            Some(full) if spec.is_restore_test() => self.check_no_restore_test_runs(full),
            _ => Ok(()),
        }
    }

    fn check_no_restore_test_runs(&self, full: ScheduleId) -> Result<(), Fault> {
        let Some(job) = self.ledger.running_restore_test(full) else {
            return Ok(());
        };
        let message = format!("job {} is a restore test of schedule {full}", job.id);
        Err(Fault::precondition(message).hint("wait for that job, or cancel it"))
    }

    /// Refuses to drop the scratch source of a restore test.
    pub(super) fn check_not_scratch(&self, source: &SourceName) -> Result<(), Fault> {
        let mut tests = self.ledger.restore_tests();
        let Some(test) = tests.find(|test| test.into.as_ref() == Some(source)) else {
            return Ok(());
        };
        let full = test.schedule;
        let message = format!(
            "source {source} cannot be dropped while the restore test of schedule {full} uses it"
        );
        Err(Fault::precondition(message)
            .hint("give that restore test another scratch source, or remove it"))
    }

    /// Starts dropping the scratch databases once every member has finished. The job succeeds only
    /// after that, so a crash at any point can neither leave them behind nor fake a pass.
    pub(super) fn begin_dropping_scratch(&mut self, id: JobId) {
        let Some(job) = self.existing_job(id) else {
            return;
        };
        match compare_rows(job) {
            Ok(()) => {
                let members = job.members();
                job.tasks.begin_dropping(members);
                self.moved.insert(id);
            }
            Err(fault) => {
                self.note_error(id, None, fault.clone());
                // Cannot be refused, because the job is running.
                let _ = self.fail_job(id, fault);
            }
        }
    }

    /// Records the result of a terminal job, if it belongs to a restore test.
    pub(super) fn restore_test_ended(&mut self, id: JobId) {
        let Some(job) = self.ledger.jobs.get(&id) else {
            return;
        };
        let is_separate = self.ledger.command_level() >= REFRESH_LEVEL;
        let Some(full) =
            job.restore_test_of()
                .or(if is_separate { None } else { job.refresh_of() })
        else {
            return;
        };
        let Some(record) = self.ledger.restore_tests.get_mut(&full) else {
            return;
        };
        let Some(result) = job.restore_test_result(self.at) else {
            return;
        };
        if result.is_pass() {
            record.last_pass = Some(result.clone());
        }
        record.last = Some(result);
    }
}

/// Compares the rows that the members have counted with those that were loaded. A log-based source
/// compares each table itself.
fn compare_rows(job: &Job) -> Result<(), Fault> {
    let is_logged = matches!(job.spec.as_ref(), JobSpec::Restore(spec) if spec.kind.is_logged());
    let counted = job.finish_results().iter().map(|result| result.rows.0);
    let counted = counted.fold(0, u64::saturating_add);
    let loaded = job.counters.rows.0;
    if is_logged || counted == loaded {
        return Ok(());
    }
    let message = format!("{loaded} rows were loaded, but the scratch databases have {counted}");
    Err(Fault::corrupted(message).hint("check the scratch source and the backup"))
}
