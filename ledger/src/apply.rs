//! Applies commands, with one file per group. Everything here is a pure function of the state and
//! the command.

mod access;
mod automatic_layers;
mod cluster;
mod compaction;
mod connections;
mod control;
mod expiry;
mod follow;
mod follower_settings;
mod grants;
mod held;
mod holds;
mod keep;
mod layers;
mod leases;
mod lifecycle;
mod lone_followers;
mod moves;
mod notify;
mod outages;
mod refresh;
mod reports;
mod restore_test;
mod retention;
mod rewind;
mod schedules;
mod sources;
mod submit;
mod trend;
mod users;
mod workers;

use std::collections::BTreeSet;

use holdfast_types::{Fault, HoldId, JobId, Timestamp};

use crate::access::Principal;
use crate::command::{Action, Command};
use crate::effect::Effect;
use crate::job::Job;
use crate::ledger::Ledger;
use crate::outcome::Outcome;
use crate::pending::pending_for_job;

/// The context of one command: the state, the proposer's time, and the effects that became pending.
#[derive(Debug)]
pub(crate) struct Apply<'a> {
    ledger: &'a mut Ledger,
    at: Timestamp,
    /// Who asked for the command.
    caller: Principal,
    /// Jobs that moved to another state or phase: all their pending effects are reported.
    moved: BTreeSet<JobId>,
    /// Holds whose release became pending.
    holds: BTreeSet<HoldId>,
    /// Whether a slot became free or a task became ready, so that every job with ready tasks needs
    /// dispatching.
    dispatch: bool,
}

impl<'a> Apply<'a> {
    pub(crate) fn new(ledger: &'a mut Ledger, command: &Command) -> Self {
        Self {
            ledger,
            at: command.at,
            caller: (command.call.as_ref().map(|call| call.caller.clone())).unwrap_or_default(),
            moved: BTreeSet::new(),
            holds: BTreeSet::new(),
            dispatch: false,
        }
    }

    /// Applies a command.
    pub(crate) fn perform(&mut self, action: &Action) -> Outcome {
        match action {
            Action::Batch(actions) => Outcome::Batch(
                actions
                    .iter()
                    .map(|action| match action {
                        Action::Batch(_) => {
                            Outcome::Refused(Fault::invalid("a batch cannot hold a batch"))
                        }
                        action => self.perform_one(action),
                    })
                    .collect(),
            ),
            action => self.perform_one(action),
        }
    }

    fn perform_one(&mut self, action: &Action) -> Outcome {
        let result = match action {
            // Unreachable in practice: `perform` handles batches.
            Action::Batch(_) => Ok(Outcome::NoOp),
            Action::InitCluster { cluster } => self.init_cluster(*cluster),
            Action::SetSetting { name, value } => self.set_setting(name, *value),
            Action::RegisterSource { source } => self.register_source(source),
            Action::UpdateSource {
                source,
                track_moves,
            } => self.update_source(source, *track_moves),
            Action::DropSource {
                source,
                track_moves,
            } => self.drop_source(source, *track_moves),
            Action::RememberLogin { address, login } => Ok(self.remember_login(address, *login)),
            Action::FormerHoldReleased {
                hold,
                member,
                address,
            } => Ok(self.former_hold_released(*hold, member, address)),
            Action::RegisterWorker {
                worker,
                incarnation,
                locality,
                slots,
                version,
            } => self.register_worker(worker, *incarnation, locality, *slots, version),
            Action::ExpireWorker {
                worker,
                incarnation,
                clean,
            } => Ok(self.expire_worker(worker, *incarnation, *clean)),
            Action::SubmitJob {
                job,
                hold,
                spec,
                request,
            } => self.submit_job(*job, *hold, spec, request.as_ref()),
            Action::StartJob { job } => self.start_job(*job),
            Action::ControlJob { job, verb, reason } => {
                self.control_job(*job, *verb, reason.as_deref())
            }
            Action::FailJob { job, fault } => self.fail_job_command(*job, fault),
            Action::GrantLeases { grants } => Ok(self.grant_leases(grants)),
            Action::Reports { reports } => Ok(self.reports(reports)),
            Action::PartWritten { job, part, object } => self.part_written(*job, *part, object),
            Action::LayerCommitted {
                job,
                manifest,
                length,
            } => self.layer_committed(*job, *manifest, *length),
            Action::HoldReleased { hold, member } => self.hold_released(*hold, member),
            Action::JobSwept {
                job,
                objects,
                bytes,
            } => self.job_swept(*job, *objects, *bytes),
            Action::ForgetJobs { jobs } => Ok(self.forget_jobs(jobs)),
            Action::HoldAdvanced {
                hold,
                member,
                layer,
            } => self.hold_advanced(*hold, member, layer),
            Action::BeginExpiry { job, chain } => self.begin_expiry(*job, chain),
            Action::ChainExpired {
                job,
                chain,
                removed,
                note,
            } => self.chain_expired(*job, chain, *removed, note.as_deref()),
            Action::KeepChains { schedule, change } => self.keep_chains(*schedule, *change),
            Action::ExpiryBegun {
                schedule,
                due,
                result,
            } => self.expiry_begun(*schedule, *due, result),
            Action::RestoreTest { schedule, change } => self.change_restore_test(*schedule, change),
            Action::Refresh { schedule, change } => self.change_refresh(*schedule, change),
            Action::DropHold { hold } => self.drop_hold(*hold),
            Action::CreateSchedule {
                schedule,
                if_not_exists,
            } => self.create_schedule(schedule, *if_not_exists),
            Action::AlterSchedule { schedule, change } => self.alter_schedule(*schedule, change),
            Action::ControlSchedule { schedule, verb } => self.control_schedule(*schedule, *verb),
            Action::PlanSchedule { schedule, next } => self.plan_schedule(*schedule, *next),
            Action::RewindSchedule {
                schedule,
                next,
                next_test,
            } => self.rewind_schedule(*schedule, *next, *next_test),
            Action::FireSchedule {
                schedule,
                due,
                next,
                result,
                opened_by,
            } => self.fire_schedule(*schedule, *due, *next, result, *opened_by),
            Action::PutConnection { connection, alter } => self.put_connection(connection, *alter),
            Action::DropConnection { connection } => self.drop_connection(connection),
            Action::JobWaits {
                job,
                member,
                party,
                fault,
            } => self.job_waits(*job, *member, *party, fault),
            Action::Reseal { pairs } => Ok(self.ledger.reseal(pairs)),
            Action::RaiseLevel { level } => Ok(self.raise_level(*level)),
            Action::PutUser { user, alter } => self.put_user(user, *alter),
            Action::DropUser { user } => self.drop_user(user),
            Action::Access(change) => self.change_access(change),
            Action::Notify(change) => self.change_notify(change),
            Action::RecordTrends { days } => Ok(self.record_trends(days)),
            Action::NoteLoneFollowers {
                worker,
                incarnation,
            } => Ok(self.note_lone_followers(worker, *incarnation)),
            Action::LoneFollowerStopped { task, epoch } => {
                Ok(self.forget_lone_follower(*task, *epoch))
            }
            Action::Acknowledge { warning, until } => self.acknowledge(warning, *until),
        };
        result.unwrap_or_else(Outcome::Refused)
    }

    /// Returns the effects that became pending, in a fixed order and without duplicates.
    pub(crate) fn into_effects(self) -> Vec<Effect> {
        let mut effects = Vec::new();
        for job in &self.moved {
            if let Some(job) = self.ledger.jobs.get(job) {
                pending_for_job(job, &mut effects);
            }
        }
        for &hold in &self.holds {
            self.ledger.pending_for_hold(hold, &mut effects);
        }
        // Always check former holds: they are rare, and the end of any job may make one due.
        self.ledger.pending_for_former_holds(&mut effects);
        if self.dispatch {
            effects.extend(
                self.ledger
                    .dispatchable()
                    .filter(|job| !self.moved.contains(job))
                    .map(|job| Effect::Dispatch { job }),
            );
        }
        effects
    }

    fn job(&self, id: JobId) -> Result<&Job, Fault> {
        self.ledger.jobs.get(&id).ok_or_else(|| unknown_job(id))
    }

    fn job_mut(&mut self, id: JobId) -> Result<&mut Job, Fault> {
        self.ledger.jobs.get_mut(&id).ok_or_else(|| unknown_job(id))
    }

    /// Looks up a job that is expected to exist.
    fn existing_job(&mut self, id: JobId) -> Option<&mut Job> {
        self.ledger.jobs.get_mut(&id)
    }
}

fn unknown_job(id: JobId) -> Fault {
    Fault::not_found(format!("there is no job {id}")).hint("list the jobs with: holdfast job list")
}
