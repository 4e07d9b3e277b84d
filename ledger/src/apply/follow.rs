//! The life cycle of follow jobs.
//!
//! Nobody submits a follow job. It starts when a backup with a recovery point succeeds, and it
//! succeeds when its chain ends. In between it starts an incremental whenever the log stops
//! covering an object. All of this happens inside the command that causes it, so no leader can
//! miss a step.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_types::{
    ALL_DATABASES, BackupSpec, DatabaseName, Fault, HoldId, HoldUse, JobEvent, JobId, JobSpec,
    JobState, LayerPath, LogGap, LogReport, Millis, RequestKey, TaskId, Timestamp, fail_point,
    printable,
};

use super::Apply;
use super::automatic_layers::is_urgent;
use crate::command::WATCH_LEVEL;
use crate::follow::{FollowedDatabase, layer_for_follower};
use crate::hold::ChainHold;
use crate::job::Job;
use crate::ledger::Ledger;

/// A restore reads all log since the newest layer, so that layer should not be older than this.
const MAX_LAYER_AGE: Millis = Millis(24 * 3_600_000);

/// The time without an automatic incremental after which the wait starts afresh.
const CALM: Millis = Millis(900_000);

/// The number of bits of a job id below its time in milliseconds.
const ID_TIME_SHIFT: u32 = 20;

/// The maximum length of an automatic incremental's description, in characters.
const MAX_DESCRIPTION: usize = 256;

impl Apply<'_> {
    /// Starts, updates or ends the follow job of a chain to which backup `id` has added a layer.
    pub(super) fn follow_layer(&mut self, id: JobId, hold: HoldId, backup: &BackupSpec) {
        let is_held = |record: &crate::HoldRecord| record.releasing.is_none();
        let Some(job) = self.ledger.jobs.get(&id) else {
            return;
        };
        if !self.ledger.holds.get(&hold).is_some_and(is_held) {
            return;
        }
        let databases = databases_of(job, backup);
        let is_scheduled = job.request.as_ref().is_some_and(RequestKey::is_of_a_run);
        let owner = job.owner.clone();
        let current = self.refresh_settings(job, backup);
        let wanted = (current.options.recovery_point).map(|_| follow_spec(&current, hold));

        // A schedule's options decide. An occasional backup without the option changes nothing.
        let ends = |job: &&Job| match (job.follows(), &wanted) {
            (Some((old, _)), Some(new)) => {
                job.state == JobState::Running && differs(self.ledger, old, new)
            }
            _ => is_scheduled,
        };
        if let Some(old) = self.ledger.follower(hold).filter(ends).map(Job::id) {
            self.end_follower(old, "a later backup has other options");
        }

        let follower = match (self.ledger.follower(hold).map(Job::id), wanted) {
            (None, None) => return,
            (None, Some(spec)) => {
                let new = self.new_job_id();
                self.insert_job(new, JobSpec::Follow(spec), None, None, owner);
                if let Some(record) = self.ledger.holds.get_mut(&hold) {
                    record.has_log = true;
                }
                new
            }
            (Some(old), wanted) => {
                // The credentials may be newer.
                if let (Some(job), Some(spec)) = (self.existing_job(old), wanted) {
                    *Arc::make_mut(&mut job.spec).access_mut() = spec.access;
                }
                old
            }
        };
        if let Some(body) = self.existing_job(follower).and_then(Job::follow_mut) {
            let before = std::mem::replace(&mut body.members, databases);
            for (now, before) in body.members.iter_mut().zip(before) {
                for (name, database) in now {
                    if let Some(known) = before.get(name) {
                        database.continue_from(known);
                    }
                }
            }
        }
    }

    /// Ends the follow job of a hold that is being released.
    pub(super) fn end_follower_of(&mut self, hold: HoldId) {
        if let Some(id) = self.ledger.follower(hold).map(Job::id) {
            self.end_follower(id, "its chain has ended");
        }
    }

    /// Ends the followers of a source's older chains in the collection of a full without a hold.
    pub(super) fn end_older_followers(&mut self, full: &BackupSpec) {
        let is_older = |chain: &ChainHold| {
            chain.collection == full.collection && chain.layer.full < full.path.full
        };
        let older: Vec<HoldId> = (self.ledger.holds.values())
            .filter(|hold| hold.source == full.source && hold.chain.as_ref().is_some_and(is_older))
            .map(|hold| hold.id)
            .collect();
        for hold in older {
            self.end_follower_of(hold);
            self.release_unfollowed(hold, full.kind);
        }
    }

    pub(super) fn end_follower(&mut self, id: JobId, why: &str) {
        self.revoke_leases(id);
        // Only a pending job can start. Every other state of a live follower can complete.
        let _ = self.fire(id, JobEvent::Start);
        let _ = self.fire(id, JobEvent::Complete);
        if let Some(job) = self.existing_job(id) {
            job.note(None, &format!("stopped following because {why}"));
        }
        self.end_job(id);
        self.advance_job(id);
    }

    /// Marks an incremental whose chain has a collected log. A worker that cannot read the log
    /// then rejects the job, instead of missing the changes that the hold has released.
    pub(super) fn note_log(&self, spec: &mut JobSpec) {
        if let JobSpec::Backup(spec) = spec
            && let HoldUse::Chain(hold) = spec.hold
            && self
                .ledger
                .holds
                .get(&hold)
                .is_some_and(|record| record.has_log)
            && !fail_point::is_active("ignores-collected-log")
        {
            spec.uses_log = true;
        }
    }

    /// Records a follower's report. Its acceptance allows the follower to advance the hold.
    pub(super) fn take_log_report(
        &mut self,
        task: TaskId,
        report: &LogReport,
    ) -> Result<(), Fault> {
        let at = self.at;
        let report = report.clone().bounded();
        let job = self.job_mut(task.job)?;
        let member = job.tasks.member(task.index);
        let Some(body) = job.follow_mut() else {
            let message = format!("task {task} follows no log");
            return Err(Fault::internal(message));
        };
        let databases = body.members.get_mut(member.unwrap_or_default() as usize);
        // The newest layer may lack the database, and the follower has yet to notice.
        if let Some(known) = databases.and_then(|databases| databases.get_mut(&report.database)) {
            known.take_report(&report);
        }
        if report.error.is_none() {
            job.counters.bytes_written += report.written;
            job.goes_on(member);
            if let Some(step) = job.tasks.plan_mut(task.index) {
                step.work.progressed(at);
            }
        }
        if let Some(spec) = self.due_layer(task.job, &report) {
            self.start_layer(task.job, spec, is_urgent(&report));
        }
        Ok(())
    }

    /// Returns the incremental that a follower's report calls for, if one may start now.
    fn due_layer(&self, follower: JobId, report: &LogReport) -> Option<BackupSpec> {
        let job = self.ledger.jobs.get(&follower)?;
        let (spec, _) = job.follows().filter(|_| job.state == JobState::Running)?;
        let now = self.time_for_layer(spec, report);
        if !report.needs_layer && now.since(report.base.wall) < MAX_LAYER_AGE {
            return None;
        }
        let body = job.follow()?;
        if let Some(last) = body.last_layer.and_then(|id| self.ledger.jobs.get(&id))
            && self.backs_off(last, body, report)
        {
            return None;
        }
        let parent = (self.ledger.catalogue).newest(&spec.collection, &spec.path.full);
        // The follower may not know the newest layer yet, which may have closed the gap.
        let parent = parent.filter(|parent| parent.end == report.base)?;
        Some(layer_for_follower(spec, parent, now, describe(report)))
    }

    /// Submits an incremental for a follower. If another backup is writing to the chain, the
    /// submission is refused, and a later report repeats it.
    fn start_layer(&mut self, follower: JobId, spec: BackupSpec, is_urgent: bool) {
        let id = self.new_job_id();
        if (self.submit_job(id, HoldId(id.0), &JobSpec::Backup(spec), None)).is_err() {
            return;
        }
        let jobs = &self.ledger.jobs;
        let last = jobs.get(&follower).and_then(|job| job.follow()?.last_layer);
        let finished = last.and_then(|last| jobs.get(&last)?.finished_at);
        let is_in_a_row = finished.is_some_and(|finished| self.at.since(finished) < CALM);
        let counts_as_urgent =
            is_urgent && is_in_a_row && self.ledger.command_level() >= WATCH_LEVEL;
        let Some(job) = self.existing_job(follower) else {
            return;
        };
        let owner = job.owner.clone();
        if let Some(body) = job.follow_mut() {
            body.last_layer = Some(id);
            body.urgent_in_a_row = if counts_as_urgent {
                body.urgent_in_a_row.saturating_add(1)
            } else {
                0
            };
            body.layers_in_a_row = if is_in_a_row {
                body.layers_in_a_row.saturating_add(1)
            } else {
                0
            };
        }
        if let Some(job) = self.existing_job(id) {
            job.owner = owner;
        }
    }

    /// Returns an unused id that sorts like those that coordinators generate. A coordinator that
    /// draws the same id is refused, and draws another.
    fn new_job_id(&self) -> JobId {
        let mut id = self.at.as_millis() << ID_TIME_SHIFT;
        while self.check_ids(JobId(id), HoldId(id)).is_err() {
            id = id.wrapping_add(1);
        }
        JobId(id)
    }
}

/// Returns the specification of the job that follows a backup's chain.
fn follow_spec(backup: &BackupSpec, hold: HoldId) -> BackupSpec {
    let mut spec = BackupSpec {
        path: LayerPath::full(backup.path.full.clone()),
        parent: None,
        hold: HoldUse::Chain(hold),
        ..backup.clone()
    };
    spec.uses_log = false;
    spec.options.compare = false;
    spec.next_full = None;
    spec.options.description.clear();
    // Only a full writes the key info.
    if let Some(key) = &mut spec.encryption {
        key.info = Default::default();
    }
    spec
}

/// Returns whether a follower must be replaced to obey a new specification.
fn differs(ledger: &Ledger, old: &BackupSpec, new: &BackupSpec) -> bool {
    // Earlier releases ignore these options here, and all coordinators must decide alike.
    let watches_differently = old.options.alert_rows != new.options.alert_rows
        || old.options.globals != new.options.globals;
    old.options.recovery_point != new.options.recovery_point
        || old.options.point_budget != new.options.point_budget
        || old.execution_locality != new.execution_locality
        || old.history != new.history
        || (watches_differently && ledger.updates_followers())
}

/// Returns the databases in a backup's layer for each member, restorable until the layer's end.
fn databases_of(job: &Job, spec: &BackupSpec) -> Vec<BTreeMap<DatabaseName, FollowedDatabase>> {
    let of_member = |(index, _)| {
        let until: Timestamp = job.complete_until(index).unwrap_or(job.end(spec)).wall;
        let relations = job.held_relations(index);
        let databases = (relations.iter())
            .filter(|relation| relation.name.is_database() && relation.dropped_at.is_none());
        let followed = FollowedDatabase {
            until,
            ..FollowedDatabase::default()
        };
        if !spec.kind.is_logged() {
            return BTreeMap::from([(ALL_DATABASES.1.to_owned(), followed)]);
        }
        databases
            .map(|relation| (relation.name.database.clone(), followed.clone()))
            .collect()
    };
    (0u32..).zip(&spec.members).map(of_member).collect()
}

/// Describes why an automatic incremental is taken. The manifest records this, so the last
/// restorable time of a dropped table can be found in the collection.
fn describe(report: &LogReport) -> String {
    let database = &report.database;
    let mut gaps = report.gaps.iter();
    let cause = gaps
        .find(|gap| !LogGap::is_unreadable(&gap.reason))
        .or(report.gaps.first());
    let text = match (report.needs_layer, &report.error, cause) {
        (false, ..) => "automatic: the previous layer is a day old".to_owned(),
        (true, None, Some(gap)) => format!(
            "automatic: after {}, {database}: {} ({})",
            gap.until, gap.object, gap.reason
        ),
        (true, None, None) => "automatic: the collected log has grown large".to_owned(),
        (true, ..) => format!("automatic: after {}, database {database}", report.until),
    };
    printable(&text).chars().take(MAX_DESCRIPTION).collect()
}
