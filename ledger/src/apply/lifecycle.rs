//! Automatic transitions of jobs: through their phases, to a halt when their last lease ends, and
//! to a terminal state.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::{
    Epoch, EventOutcome, Fault, FaultKind, IllegalTransition, JobEvent, JobId, JobKind, JobSpec,
    JobState, Phase, TableName, Target, fail_point,
};

use super::Apply;
use crate::command::WATCH_LEVEL;
use crate::job::FailureReason;
use crate::job_body::JobBody;
use crate::member_state::MemberState;
use crate::settings::Setting;

/// How many missing names an error lists.
const MISSING_SHOWN: usize = 5;

impl Apply<'_> {
    /// Applies an event to a job, if its state allows it. Only this function changes a job's state.
    pub(super) fn fire(&mut self, id: JobId, event: JobEvent) -> Result<EventOutcome, Fault> {
        let at = self.at;
        let job = self.job_mut(id)?;
        let event_outcome = job
            .state
            .next(event, job.cannot_succeed())
            .map_err(|illegal| explain(id, illegal))?;
        if let EventOutcome::Move(state) = event_outcome {
            job.enter(state, at);
            self.moved.insert(id);
        }
        Ok(event_outcome)
    }

    /// Makes all automatic transitions that are possible. Called after every change; idempotent.
    pub(super) fn advance_job(&mut self, id: JobId) {
        // This terminates, because every round moves the state or the phase forwards.
        while self.advance_job_once(id) {}
        if let Some(job) = self.ledger.jobs.get(&id)
            && !job.needs_attention()
        {
            self.ledger.attention.remove(&id);
        }
    }

    fn advance_job_once(&mut self, id: JobId) -> bool {
        let Some(job) = self.existing_job(id) else {
            return false;
        };
        match job.state {
            // The pause arrived during the manifest write, too late. The layer exists, and no work
            // remains.
            JobState::PauseRequested | JobState::Paused
                if job.is_committed() && job.failure_reason.is_none() =>
            {
                let moved = self.fired(id, JobEvent::Complete);
                self.end_job(id);
                moved
            }
            JobState::PauseRequested
                if job.is_quiet() && job.lone_followers().next().is_none()
                    || fail_point::is_active("pauses-at-once") =>
            {
                self.fired(id, JobEvent::Quiesced)
            }
            JobState::CancelRequested if job.is_quiet() => {
                let moved = self.fired(id, JobEvent::Quiesced);
                self.begin_reverting(id);
                moved
            }
            JobState::Running => self.advance(id),
            JobState::Reverting if job.tasks.reverts.is_done() => {
                let canceled = matches!(job.failure_reason, Some(FailureReason::Canceled));
                let moved = self.fired(id, JobEvent::Reverted { canceled });
                self.end_job(id);
                moved
            }
            JobState::Pending
            | JobState::PauseRequested
            | JobState::Paused
            | JobState::CancelRequested
            | JobState::Reverting => false,
            JobState::Succeeded
            | JobState::Failed
            | JobState::Canceled
            | JobState::RevertFailed => {
                // The last lingering lease may just have ended. That unblocks the sweep and the
                // release of the job's holds, including one that has passed to a chain.
                if job.lingering.is_empty() {
                    self.moved.insert(id);
                    let holds = self.ledger.holds.values();
                    (self.holds).extend(holds.filter(|hold| hold.job == id).map(|hold| hold.id));
                }
                false
            }
        }
    }

    fn fired(&mut self, id: JobId, event: JobEvent) -> bool {
        matches!(self.fire(id, event), Ok(EventOutcome::Move(_)))
    }

    /// Moves a running job to its next phase when the current one is complete.
    fn advance(&mut self, id: JobId) -> bool {
        let at = self.at;
        let Some(job) = self.existing_job(id) else {
            return false;
        };
        if job.started_at.is_none() {
            job.started_at = Some(at);
            let members = job.members();
            job.member_states = vec![MemberState::default(); members.len()];
            job.tasks.begin_planning(members);
            self.moved.insert(id);
            return true;
        }
        match job.phase {
            Phase::Planning if job.tasks.plans.is_done() => {
                begin_transferring(job);
                let missing = missing_everywhere(job);
                self.moved.insert(id);
                if let Some(fault) = missing {
                    self.note_error(id, None, fault.clone());
                    // Cannot be refused, because the job is running.
                    let _ = self.fail_job(id, fault);
                }
                true
            }
            Phase::Transferring => {
                let (spans, done) = job.tasks.spans();
                if spans != done {
                    return false;
                }
                job.phase = Phase::Finishing;
                if matches!(job.kind(), JobKind::Restore | JobKind::Copy) {
                    let members = job.members();
                    job.tasks.begin_finishing(members);
                    job.counters.finishes_total = job.tasks.finishes.len();
                }
                self.moved.insert(id);
                true
            }
            Phase::Finishing => self.finish(id),
            Phase::Planning => false,
        }
    }

    /// Performs the steps that remain once every span is transferred.
    fn finish(&mut self, id: JobId) -> bool {
        let limit = self.ledger.settings.get(Setting::PartListThreshold);
        let Some(job) = self.existing_job(id) else {
            return false;
        };
        let spec = Arc::clone(&job.spec);
        let complete = match &mut job.body {
            JobBody::Backup(backup) => {
                if backup.list.seal(1, limit, |member| spec.store_of(member)) {
                    self.moved.insert(id);
                    return false;
                }
                if backup.list.is_drained() && !backup.committing {
                    backup.committing = true;
                    self.moved.insert(id);
                    return false;
                }
                backup.committed
            }
            JobBody::Restore(_) if !job.tasks.finishes.is_done() => false,
            JobBody::Restore(_) if spec.is_restore_test() && !job.tasks.is_dropping() => {
                self.begin_dropping_scratch(id);
                return true;
            }
            // Only a restore test has revert tasks while it runs.
            JobBody::Restore(_) => job.tasks.reverts.is_done(),
            JobBody::Verify(verify) => match verify.findings.fault() {
                // Every object was checked, and some are damaged.
                Some(fault) => return self.fail_job(id, fault).is_ok(),
                None => true,
            },
            JobBody::Expire(_) => job.next_to_expire().is_none(),
            JobBody::Follow(_) => false,
            JobBody::Copy => job.tasks.finishes.is_done(),
        };
        if !complete {
            return false;
        }
        let moved = self.fired(id, JobEvent::Complete);
        self.end_job(id);
        moved
    }

    /// Starts reverting a job, and discards its remaining work. A restore reverts on every member
    /// whose plan task was ever leased, because planning creates the tables, unless that task never got
    /// into its server.
    pub(super) fn begin_reverting(&mut self, id: JobId) {
        let judges_plans = self.ledger.command_level() >= WATCH_LEVEL;
        let Some(job) = self.existing_job(id) else {
            return;
        };
        if job.state != JobState::Reverting {
            return;
        }
        let members: Vec<_> = if job.kind() == JobKind::Restore {
            let errors = job.errors.iter().map(|error| &error.fault);
            let was_shut_out = judges_plans
                && job.errors_total == job.errors.len() as u64
                && errors.chain(job.fault()).all(keeps_out);
            let plans = job.tasks.plans.steps.iter();
            plans
                .filter(|step| step.work.epoch != Epoch::ZERO)
                .filter(|step| !was_shut_out || step.work.epoch != Epoch(step.work.attempts.into()))
                .map(|step| step.member)
                .collect()
        } else {
            Vec::new()
        };
        job.tasks.begin_reverting(members);
        // Keep the parts of a committing job: its manifest may be durable, and then the layer
        // exists.
        if let Some(backup) = job.backup_mut() {
            backup.list.clear(backup.committing);
        }
        self.moved.insert(id);
    }

    /// Trims a terminal job to the state needed for display and clean-up.
    pub(super) fn end_job(&mut self, id: JobId) {
        let at = self.at;
        let Some(job) = self.existing_job(id) else {
            return;
        };
        if !job.state.is_terminal() || job.finished_at.is_some() {
            return;
        }
        job.finished_at = Some(at);
        self.end_hold_of(id);
        if let Some(job) = self.existing_job(id) {
            for member_state in &mut job.member_states {
                member_state.relations = Arc::default();
                member_state.settled_relations = Arc::default();
            }
            job.tasks = Default::default();
            match &mut job.body {
                JobBody::Backup(backup) => backup.list.clear(true),
                JobBody::Expire(expiry) => expiry.expiring = None,
                JobBody::Restore(_) | JobBody::Verify(_) | JobBody::Follow(_) | JobBody::Copy => {}
            }
            // A backup keeps its key until the sweep, which must read its manifest.
            if job.kind() != JobKind::Backup {
                job.forget_key();
            }
        }
        self.run_ended(id);
        self.restore_test_ended(id);
        self.refresh_ended(id);
        self.moved.insert(id);
    }
}

/// Turns the plans into spans.
fn begin_transferring(job: &mut crate::job::Job) {
    let relations = job.tasks.adopt_plans();
    job.phase = Phase::Transferring;
    for ((member_state, segment), relations) in
        (job.member_states.iter_mut().zip(&job.tasks.segments)).zip(relations)
    {
        member_state.relations = Arc::new(relations);
        member_state.weight_total = segment.weight();
        member_state.spans_total = segment.len();
        job.counters.weight_total = job.counters.weight_total.saturating_add(segment.weight());
        job.counters.spans_total += segment.len();
    }
}

/// Returns an error if a backup's target has names that no member has. In a source with several
/// members each may lack some names, so this can be checked only after all have planned. A single
/// member reports the error itself. Log-based incrementals are exempt: their objects may have been
/// dropped, and only the end of the layer shows what exists.
fn missing_everywhere(job: &crate::job::Job) -> Option<Fault> {
    let JobSpec::Backup(spec) = job.spec.as_ref() else {
        return None;
    };
    let is_log_incremental = spec.kind.is_logged() && spec.parent.is_some();
    if spec.members.len() < 2 || is_log_incremental {
        return None;
    }
    let member_states = job
        .member_states
        .iter()
        .flat_map(|member_state| member_state.relations.iter());
    let there: Vec<_> = member_states
        .filter(|relation| relation.dropped_at.is_none())
        .map(|relation| &relation.name)
        .collect();
    let (what, missing): (&str, Vec<String>) = match &spec.target {
        Target::Source => {
            let problem = job.problems.named.first().filter(|_| there.is_empty())?;
            let source = &spec.source;
            let what = format!(
                "nothing of source {source} can be backed up: {}",
                problem.text
            );
            return Some(Fault::precondition(what));
        }
        Target::Databases(names) => {
            let found: BTreeSet<_> = there.iter().map(|name| &name.database).collect();
            let missing = names.iter().filter(|name| !found.contains(name));
            ("database", missing.cloned().collect())
        }
        Target::Tables(names) => {
            let found: BTreeSet<_> = there.into_iter().collect();
            let is_there = |name: &TableName| {
                let of_database = TableName::of_database(name.database.as_str());
                let is_whole = name.table == "*" && found.contains(&of_database);
                let stands_for = || found.iter().any(|relation| name.covers(relation));
                found.contains(name) || is_whole || (name.is_pattern() && stands_for())
            };
            let missing = names.iter().filter(|name| !is_there(name));
            ("table", missing.map(ToString::to_string).collect())
        }
    };
    let shown: Vec<_> = missing
        .iter()
        .take(MISSING_SHOWN)
        .map(|name| format!("\"{}\"", name.escape_debug()))
        .collect();
    let more = match missing.len() - shown.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    // A log-based source is read as of now, so the error gives no time.
    let when = if spec.kind.is_logged() {
        String::new()
    } else {
        format!(" at {}", spec.end)
    };
    (!missing.is_empty()).then(|| {
        Fault::not_found(format!(
            "{what} {}{more} does not exist on any member of source {}{when}",
            shown.join(", "),
            spec.source,
        ))
        .hint("back up what there is: no member has this name, at least not as of that time")
    })
}

/// Builds the error for an illegal event, with a hint.
fn explain(id: JobId, illegal: IllegalTransition) -> Fault {
    let fault = Fault::precondition(illegal.to_string()).context(format_args!("job {id}"));
    let hint = match illegal.state {
        state if state.is_terminal() => "the job has ended: submit a new one if you still need it",
        JobState::PauseRequested => {
            "its workers are being told to stop: ask again once the job is paused"
        }
        JobState::CancelRequested | JobState::Reverting => {
            "the job is being rolled back: wait until that has finished"
        }
        _ => return fault,
    };
    fault.hint(hint)
}

/// Returns whether an error says that a server has given no session.
fn keeps_out(fault: &Fault) -> bool {
    let kind = fault.kind.as_deref();
    kind.is_some_and(|kind| *kind == FaultKind::Unreachable || kind.is_refused_login())
}
