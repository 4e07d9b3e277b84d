//! Creating, changing and running schedules, and recording the results of their runs.

use std::sync::Arc;

use holdfast_types::{
    Cadence, CopyChange, ErrorCode, Fault, JobId, JobState, NewSchedule, OnPrevious, Pairing,
    Refresh, RunResult, ScheduleChange, ScheduleId, ScheduleVerb, ScheduledLayer, ScheduledRun,
    SourceName, Timestamp,
};

use super::Apply;
use crate::command::WATCH_LEVEL;
use crate::outcome::Outcome;
use crate::schedule::{LastRun, MAX_FORMER_KEYS, ScheduleRecord};

/// The maximum number of schedules. The leader checks all of them every second.
const MAX_SCHEDULES: usize = 10_000;
/// The maximum length of a label, in bytes.
const MAX_LABEL_BYTES: usize = 1024;
/// The maximum length of a cadence, in bytes.
const MAX_CRON_BYTES: usize = 256;

impl Apply<'_> {
    pub(super) fn create_schedule(
        &mut self,
        new: &NewSchedule,
        if_not_exists: bool,
    ) -> Result<Outcome, Fault> {
        let is_labelled = |schedule: &ScheduleRecord| schedule.label == new.label;
        if if_not_exists && self.ledger.schedules.values().any(is_labelled) {
            return Ok(Outcome::NoOp);
        }
        self.registered(&new.template.source)?;
        self.check_reachable(&new.template.access)?;
        if let Some(copy) = &new.template.copy {
            self.check_reachable(&copy.to.access)?;
        }
        check_label(&new.label)?;
        check_cron(&new.full_cadence.cron)?;
        let partner = new.incremental.as_ref().map(|(id, _)| *id);
        for id in [Some(new.full), partner].into_iter().flatten() {
            self.check_new(id)?;
        }
        if partner == Some(new.full) {
            return Err(taken_error(new.full));
        }
        let full = ScheduleRecord {
            id: new.full,
            label: new.label.clone(),
            template: Arc::new(new.template.clone()),
            layer: ScheduledLayer::Full,
            cron: new.full_cadence.cron.clone(),
            partner,
            on_failure: new.on_failure,
            on_previous: new.on_previous,
            paused: false,
            waits_for_full: false,
            next_run: Some(new.full_cadence.next),
            last_due: None,
            last: None,
            failures_in_a_row: 0,
            created_at: self.at,
            keys_version: 0,
            former_keys: Vec::new(),
            owner: self.caller.clone(),
            upgrade_since: None,
            cadence_since: None,
        };
        if let Some((id, cron)) = &new.incremental {
            check_cron(cron)?;
            let half = self.incremental_schedule_for(&full, *id, cron);
            self.ledger.schedules.insert(*id, half);
        }
        self.ledger.schedules.insert(full.id, full);
        self.update_refresh(new.full, &Refresh::default(), &new.template.options.refresh);
        Ok(Outcome::Done)
    }

    /// Builds the incremental schedule for a full schedule. It starts running once there is a full.
    fn incremental_schedule_for(
        &self,
        full: &ScheduleRecord,
        id: ScheduleId,
        cron: &str,
    ) -> ScheduleRecord {
        ScheduleRecord {
            id,
            layer: ScheduledLayer::Incremental,
            cron: cron.to_owned(),
            partner: Some(full.id),
            on_previous: OnPrevious::Wait,
            paused: false,
            waits_for_full: true,
            upgrade_since: None,
            cadence_since: None,
            next_run: None,
            last_due: None,
            last: None,
            failures_in_a_row: 0,
            created_at: self.at,
            ..full.clone()
        }
    }

    fn check_new(&self, id: ScheduleId) -> Result<(), Fault> {
        if self.ledger.schedules.contains_key(&id) {
            return Err(taken_error(id));
        }
        if self.ledger.schedules.len() >= MAX_SCHEDULES {
            return Err(Fault::new(
                ErrorCode::ResourceExhausted,
                format!("the limit of {MAX_SCHEDULES} schedules is reached"),
            )
            .hint("drop a schedule that is no longer used"));
        }
        Ok(())
    }

    pub(super) fn schedule_mut(&mut self, id: ScheduleId) -> Result<&mut ScheduleRecord, Fault> {
        self.ledger.schedules.get_mut(&id).ok_or_else(|| {
            Fault::not_found(format!("there is no schedule {id}"))
                .hint("list the schedules with: holdfast schedule list")
        })
    }

    /// Returns the ids of a pair: the full schedule, and the incremental one if it exists.
    pub(super) fn pair_of(
        &mut self,
        id: ScheduleId,
    ) -> Result<(ScheduleId, Option<ScheduleId>), Fault> {
        let record = self.schedule_mut(id)?;
        Ok(match (record.layer, record.partner) {
            (ScheduledLayer::Incremental, Some(full)) => (full, Some(id)),
            (_, partner) => (id, partner),
        })
    }

    pub(super) fn control_schedule(
        &mut self,
        id: ScheduleId,
        verb: ScheduleVerb,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let record = self.schedule_mut(id)?;
        match verb {
            // An ordinary pause does not end by itself, so a pause for an upgrade never replaces it.
            ScheduleVerb::Pause | ScheduleVerb::PauseForUpgrade
                if record.paused && record.upgrade_since.is_none() =>
            {
                return Ok(Outcome::NoOp);
            }
            ScheduleVerb::Pause => {
                record.pause();
                record.upgrade_since = None;
            }
            ScheduleVerb::PauseForUpgrade => {
                record.pause();
                record.upgrade_since = Some(at);
            }
            ScheduleVerb::Resume { .. } if !record.paused => return Ok(Outcome::NoOp),
            ScheduleVerb::Resume { next } => {
                record.paused = false;
                record.upgrade_since = None;
                record.failures_in_a_row = 0;
                if record.is_active() {
                    record.run_at(next);
                }
            }
            ScheduleVerb::RunNow if record.paused => {
                return Err(Fault::precondition(format!(
                    "schedule {id} is paused, so it cannot run now"
                ))
                .hint(format!("resume it first: holdfast schedule resume {id}")));
            }
            ScheduleVerb::RunNow if record.waits_for_full => {
                return Err(Fault::precondition(format!(
                    "schedule {id} waits for its first full backup"
                ))
                .hint("run the schedule of its full backups"));
            }
            ScheduleVerb::RunNow => record.run_at(at),
            ScheduleVerb::Drop => self.forget_schedule(id)?,
        }
        Ok(Outcome::Done)
    }

    /// Drops a schedule. Dropping the full schedule also drops the incremental one, but not the
    /// reverse.
    fn forget_schedule(&mut self, id: ScheduleId) -> Result<(), Fault> {
        let (full, incremental) = self.pair_of(id)?;
        let former = self.schedule_mut(incremental.unwrap_or(full))?.clone();
        if id == full {
            self.ledger.schedules.remove(&full);
            self.ledger.keeps.remove(&full);
            self.ledger.restore_tests.remove(&full);
            self.ledger.refreshes.remove(&full);
        } else {
            self.schedule_mut(full)?.partner = None;
        }
        if let Some(incremental) = incremental {
            self.ledger.schedules.remove(&incremental);
        }
        self.close_chains_of(&former);
        Ok(())
    }

    pub(super) fn alter_schedule(
        &mut self,
        id: ScheduleId,
        change: &ScheduleChange,
    ) -> Result<Outcome, Fault> {
        let (full, incremental) = self.pair_of(id)?;
        let former = self.schedule_mut(incremental.unwrap_or(full))?.clone();
        if let Some(label) = &change.label {
            check_label(label)?;
        }
        for cadence in [&change.full, &change.incremental].into_iter().flatten() {
            check_cron(&cadence.cron)?;
        }
        if let Some(Pairing::Pair(new, cron)) = &change.pairing
            && self.schedule_mut(full)?.partner.is_none()
        {
            check_cron(cron)?;
            self.check_new(*new)?;
        }
        if let Some((_, access)) = &change.collection {
            self.check_reachable(access)?;
        }
        if let Some(CopyChange::Set(copy)) = &change.copy {
            self.check_reachable(&copy.to.access)?;
        }
        if change.keys.is_some() {
            self.check_former_keys_limit(full)?;
        }
        // All checks have passed, so apply the changes.
        self.pair_as(full, change.pairing.as_ref())?;
        let (_, incremental) = self.pair_of(full)?;
        let now = (self.ledger.command_level() >= WATCH_LEVEL).then_some(self.at);
        let record = self.schedule_mut(full)?;
        let before = Arc::clone(&record.template);
        alter(record, change, change.full.as_ref(), now);
        if let Some(on_previous) = change.on_previous {
            record.on_previous = on_previous;
        }
        let after = Arc::clone(&record.template);
        self.update_follower(&before, &after);
        self.update_refresh(full, &before.options.refresh, &after.options.refresh);
        if let Some(incremental) = incremental {
            let record = self.schedule_mut(incremental)?;
            let moves = (change.collection.as_ref())
                .is_some_and(|(collection, _)| *collection != record.template.collection);
            alter(record, change, change.incremental.as_ref(), now);
            if moves {
                record.wait_for_full();
                // No chain in the new collection uses the former keys.
                record.former_keys.clear();
            }
        }
        self.close_chains_of(&former);
        Ok(Outcome::Done)
    }

    /// Checks the limit on former keys. The incremental schedule keeps the keys of every chain that
    /// may be the newest.
    fn check_former_keys_limit(&mut self, full: ScheduleId) -> Result<(), Fault> {
        let (_, Some(incremental)) = self.pair_of(full)? else {
            return Ok(());
        };
        if self.schedule_mut(incremental)?.former_keys.len() < MAX_FORMER_KEYS {
            return Ok(());
        }
        Err(Fault::precondition(format!(
                "the keys of schedule {full} were changed {MAX_FORMER_KEYS} times since the last incremental, and the old keys must be kept until the next one"
            ),
        )
        .hint(format!("run it first: holdfast schedule run {full}, and then {incremental}")))
    }

    fn pair_as(&mut self, full: ScheduleId, pairing: Option<&Pairing>) -> Result<(), Fault> {
        let record = self.schedule_mut(full)?;
        match (pairing, record.partner) {
            (Some(Pairing::Single), Some(incremental)) => {
                record.partner = None;
                self.ledger.schedules.remove(&incremental);
            }
            (Some(Pairing::Pair(new, cron)), None) => {
                record.partner = Some(*new);
                let record = record.clone();
                let half = self.incremental_schedule_for(&record, *new, cron);
                self.ledger.schedules.insert(*new, half);
            }
            _ => {}
        }
        Ok(())
    }

    /// Records a schedule's next regular time, which the leader computed.
    pub(super) fn plan_schedule(
        &mut self,
        id: ScheduleId,
        next: Timestamp,
    ) -> Result<Outcome, Fault> {
        let record = self.schedule_mut(id)?;
        if !record.needs_next() {
            return Ok(Outcome::NoOp);
        }
        record.run_at(next);
        Ok(Outcome::Done)
    }

    /// Records whether a due run has started. Refused if it is no longer due, because another
    /// proposal came first.
    pub(super) fn fire_schedule(
        &mut self,
        id: ScheduleId,
        due: Timestamp,
        next: Timestamp,
        result: &RunResult,
        opened_by: Option<u32>,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let run = ScheduledRun { schedule: id, due };
        if let RunResult::Job(job) = result
            && let Some(other) = self.existing_job(*job).and_then(|job| job.scheduled)
            && other != run
        {
            return Err(Fault::precondition(format!(
                "job {job} is another run, of schedule {}",
                other.schedule
            )));
        }
        let record = self.schedule_mut(id)?;
        if record.next_run != Some(due) {
            return Err(Fault::precondition(format!(
                "no run of schedule {id} is due at {due}"
            )));
        }
        record.last_due = Some(due);
        record.run_at(next);
        if let Some(version) = opened_by {
            record.forget_keys_before(version);
        }
        match result {
            RunResult::Skipped => Ok(Outcome::Done),
            RunResult::Refused(fault) => {
                record.last = Some(LastRun {
                    job: None,
                    result: Some(Err(fault.clone())),
                });
                record.failed(at);
                let layer = record.layer;
                let partner = record.partner;
                // If the chain cannot be extended, start a new one now instead of at the next
                // regular time.
                if layer == ScheduledLayer::Incremental
                    && fault.code == ErrorCode::ChainRule
                    && let Some(full) = partner.and_then(|id| self.ledger.schedules.get_mut(&id))
                    && full.is_active()
                {
                    full.run_at(at);
                }
                Ok(Outcome::Done)
            }
            RunResult::Job(job) => {
                record.last = Some(LastRun {
                    job: Some(*job),
                    result: None,
                });
                // If the job is already forgotten, it ended long ago and its result is unknown.
                if let Some(job) = self.existing_job(*job) {
                    job.scheduled = Some(run);
                }
                self.run_ended(*job);
                Ok(Outcome::Done)
            }
        }
    }

    /// Records a terminal job's result in its schedule.
    pub(super) fn run_ended(&mut self, id: JobId) {
        let at = self.at;
        let Some(job) = self.ledger.jobs.get(&id) else {
            return;
        };
        let (Some(run), true) = (job.scheduled, job.state.is_terminal()) else {
            return;
        };
        let result = match job.state {
            JobState::Succeeded => Ok(()),
            state => Err(job.fault().cloned().unwrap_or_else(|| {
                Fault::new(ErrorCode::Cancelled, format!("job {id} was {state}"))
            })),
        };
        let collection = job.spec.as_backup().map(|spec| spec.collection.clone());
        let Some(record) = self.ledger.schedules.get_mut(&run.schedule) else {
            return;
        };
        let succeeded = result.is_ok();
        if let Some(last) = &mut record.last
            && last.job == Some(id)
        {
            last.result = Some(result);
        }
        if !succeeded {
            record.failed(at);
            return;
        }
        record.failures_in_a_row = 0;
        let layer = record.layer;
        let partner = record.partner;
        self.make_expiry_due(run.schedule, layer, partner);
        if layer == ScheduledLayer::Full
            && let Some(waiting) = partner.and_then(|id| self.ledger.schedules.get_mut(&id))
            && waiting.waits_for_full
            && collection.as_ref() == Some(&waiting.template.collection)
        {
            // The leader will compute its next time.
            waiting.waits_for_full = false;
        }
    }

    /// Checks that no schedule backs up the source, or tests restores on it.
    pub(super) fn check_unscheduled(&self, source: &SourceName) -> Result<(), Fault> {
        let mut all = self.ledger.schedules.values();
        match all.find(|schedule| schedule.template.source == *source) {
            None => self
                .check_not_refreshed(source)
                .and_then(|()| self.check_not_scratch(source)),
            Some(schedule) => Err(Fault::precondition(format!(
                "source {source} cannot be dropped while schedule {} backs it up",
                schedule.id
            ))
            .hint(format!(
                "drop the schedule first: holdfast schedule remove {}",
                schedule.id
            ))),
        }
    }
}

/// Applies the changes that a pair shares, and this schedule's own cadence.
fn alter(
    record: &mut ScheduleRecord,
    change: &ScheduleChange,
    cadence: Option<&Cadence>,
    now: Option<Timestamp>,
) {
    let moves = (change.collection.as_ref())
        .is_some_and(|(collection, _)| *collection != record.template.collection);
    if moves || cadence.is_some_and(|cadence| cadence.cron != record.cron) {
        record.cadence_since = now;
    }
    if let Some(change) = &change.copy {
        Arc::make_mut(&mut record.template).copy = match change {
            CopyChange::Set(copy) => Some(Box::new(copy.clone())),
            CopyChange::Drop => None,
        };
    }
    if let Some(label) = &change.label {
        record.label.clone_from(label);
    }
    if let Some(on_failure) = change.on_failure {
        record.on_failure = on_failure;
    }
    let mut template = record.template.as_ref().clone();
    if let Some((collection, access)) = &change.collection {
        template.collection.clone_from(collection);
        template.access = access.clone();
    }
    if let Some(history) = change.history {
        template.history = history;
    }
    if let Some(locality) = &change.execution_locality {
        template.execution_locality = locality.clone();
    }
    if let Some(options) = &change.options {
        template.options = options.clone();
    }
    record.template = Arc::new(template);
    if let Some(keys) = &change.keys {
        record.change_keys(keys);
    }
    if let Some(cadence) = cadence {
        record.cron.clone_from(&cadence.cron);
        if record.is_active() {
            record.run_at(cadence.next);
        }
    }
}

fn taken_error(id: ScheduleId) -> Fault {
    Fault::new(
        ErrorCode::AlreadyExists,
        format!("there is a schedule {id} already"),
    )
    .hint("generate new ids and try again")
}

fn check_label(label: &str) -> Result<(), Fault> {
    if label.is_empty() || label.len() > MAX_LABEL_BYTES {
        return Err(Fault::invalid(format!(
            "a schedule's label must have 1 to {MAX_LABEL_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Checks only the length of a cadence. The proposer validates its meaning.
pub(super) fn check_cron(cron: &str) -> Result<(), Fault> {
    if cron.is_empty() || cron.len() > MAX_CRON_BYTES {
        return Err(Fault::invalid(format!(
            "a schedule's cron expression must have 1 to {MAX_CRON_BYTES} bytes"
        )));
    }
    Ok(())
}
