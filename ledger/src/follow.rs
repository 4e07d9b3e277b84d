//! The state of a follow job, which collects a chain's log between its layers.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    BackupOptions, BackupSpec, BackupTemplate, DatabaseName, Epoch, FaultKind, Hlc, HoldId,
    HoldUse, JobId, JobSpec, LargeChange, LayerPath, LogGap, LogReport, Millis, OpenTransaction,
    ParentLayer, TaskId, Timestamp, added, incremental_subdir,
};
use serde::{Deserialize, Serialize};

use crate::LayerRecord;
use crate::job::Job;
use crate::job_body::JobBody;
use crate::ledger::Ledger;

/// The time resolution of a directory's name.
const NAME_STEP: Millis = Millis(10);

/// The command level from which a follow job gets the changed settings of its schedule.
const SETTINGS_LEVEL: u32 = 5;

/// The progress of a follow job. Its size depends on the number of databases, and not on the
/// amount of log. The collection lists the segments.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct FollowBody {
    /// For each member, the databases of the chain's newest layer.
    pub(crate) members: Vec<BTreeMap<DatabaseName, FollowedDatabase>>,
    /// The last incremental that this job started.
    pub(crate) last_layer: Option<JobId>,
    /// The number of such incrementals that closely preceded the last one.
    pub(crate) layers_in_a_row: u32,
    /// The ended leases whose followers may go on alone, by task and epoch.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) lone_leases: BTreeSet<(u32, Epoch)>,
    /// How often a change of its schedule has changed the job's specification.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) settings_version: u32,
    /// The number of the last incrementals that each had to bring a database's log back.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) urgent_in_a_row: u32,
}

/// How far a database is protected.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FollowedDatabase {
    /// The exclusive end of the committed log, or 0 before the first report. The follower lets the
    /// member discard its log up to here.
    pub end: u64,
    /// The latest restorable time, by the member's clock.
    pub until: Timestamp,
    /// The first objects that the log cannot restore.
    pub gaps: Vec<LogGap>,
    /// The number of all such objects.
    pub gaps_total: u64,
    /// Why the log is not being collected, if it is not.
    pub error: Option<String>,
    /// The kind of that error. Read it with [`Self::find_error_kind`].
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub error_kind: Option<Box<FaultKind>>,
    /// The time of the newest complete point, if it restores all that the chain covers.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub complete_until: Option<Timestamp>,
    /// Why the next complete point is overdue, if it is.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub hindrance: Option<String>,
    /// The last changes that the job's alert rule did not allow.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub large_changes: Vec<LargeChange>,
    /// The transaction for which the first backup of a new database has to wait.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub open_transaction: Option<OpenTransaction>,
}

impl FollowedDatabase {
    /// Records a follower's report. No report takes back a time that was restorable.
    pub(crate) fn take_report(&mut self, report: &LogReport) {
        self.end = self.end.max(report.end);
        self.until = self.until.max(report.until);
        self.complete_until = self.complete_until.max(report.complete_until);
        self.error.clone_from(&report.error);
        self.error_kind.clone_from(&report.error_kind);
        self.hindrance.clone_from(&report.hindrance);
        self.open_transaction.clone_from(&report.open_transaction);
        LargeChange::merge(&mut self.large_changes, &report.large_changes);
        // A new follower that cannot connect knows of no gap.
        if report.error.is_none() || report.end > 0 {
            self.gaps.clone_from(&report.gaps);
            self.gaps_total = report.gaps_total;
        }
    }

    /// Adds what was `known` before the layer whose end this is. If the log goes beyond the layer, only
    /// the follower's next report can say which gaps are closed.
    pub(crate) fn continue_from(&mut self, known: &Self) {
        self.end = known.end;
        self.complete_until = known.complete_until;
        self.large_changes.clone_from(&known.large_changes);
        if known.until <= self.until {
            return;
        }
        self.gaps.clone_from(&known.gaps);
        for gap in &mut self.gaps {
            gap.until = gap.until.max(self.until);
        }
        self.gaps_total = known.gaps_total;
        self.hindrance.clone_from(&known.hindrance);
        self.until = known.until;
    }

    /// Returns the kind of its error, also if an older worker has reported it.
    #[must_use]
    pub fn find_error_kind(&self) -> Option<FaultKind> {
        FaultKind::find(self.error_kind.as_deref().cloned(), self.error.as_ref()?)
    }
}

impl Job {
    /// Returns the databases of a follow job, each with its member's index.
    pub fn followed(&self) -> impl Iterator<Item = (u32, &DatabaseName, &FollowedDatabase)> {
        let members = self.follow().into_iter().flat_map(|body| &body.members);
        (0u32..).zip(members).flat_map(|(member, databases)| {
            databases
                .iter()
                .map(move |(name, database)| (member, name, database))
        })
    }

    /// Returns the ended leases whose followers may go on alone, until the leader dismisses them.
    pub fn lone_followers(&self) -> impl Iterator<Item = (TaskId, Epoch)> {
        let leases = self.follow().into_iter().flat_map(|body| &body.lone_leases);
        leases.map(|&(index, epoch)| {
            (
                TaskId {
                    job: self.id,
                    index,
                },
                epoch,
            )
        })
    }

    /// Returns how often a change of its schedule has changed a follow job's specification.
    #[must_use]
    pub fn settings_version(&self) -> u32 {
        self.follow().map_or(0, |body| body.settings_version)
    }

    pub(crate) fn follow(&self) -> Option<&FollowBody> {
        match &self.body {
            JobBody::Follow(body) => Some(body),
            _ => None,
        }
    }

    pub(crate) fn follow_mut(&mut self) -> Option<&mut FollowBody> {
        match &mut self.body {
            JobBody::Follow(body) => Some(body),
            _ => None,
        }
    }

    /// Returns a follow job's specification, and the hold whose log it collects.
    pub(crate) fn follows(&self) -> Option<(&BackupSpec, HoldId)> {
        match self.spec.as_ref() {
            JobSpec::Follow(spec) => match spec.hold {
                HoldUse::Chain(hold) => Some((spec, hold)),
                _ => None,
            },
            _ => None,
        }
    }
}

impl Ledger {
    /// Returns the job that follows a hold, unless it has ended or is being cancelled.
    #[must_use]
    pub fn follower(&self, hold: HoldId) -> Option<&Job> {
        self.open_jobs().find(|job| {
            let is_live = !job.state.is_terminal() && !job.cannot_succeed();
            is_live && job.follows().is_some_and(|(_, own)| own == hold)
        })
    }

    /// Returns the job that follows the chain of a schedule with this template.
    #[must_use]
    pub fn follower_of(&self, template: &BackupTemplate) -> Option<&Job> {
        let is_of_schedule = |(spec, _): (&BackupSpec, HoldId)| {
            spec.source == template.source
                && spec.collection == template.collection
                && spec.target.normal() == template.target.normal()
        };
        let holds = self.holds().filter(|hold| hold.source == template.source);
        holds
            .filter_map(|hold| self.follower(hold.id))
            .find(|job| job.follows().is_some_and(is_of_schedule))
    }

    /// Returns whether the change of a schedule reaches its follow job at once.
    #[must_use]
    pub fn updates_followers(&self) -> bool {
        self.command_level() >= SETTINGS_LEVEL
    }
}

/// Returns an incremental on `parent` that has the options and the key of a follow job.
#[must_use]
pub fn layer_for_follower(
    follower: &BackupSpec,
    parent: &LayerRecord,
    now: Timestamp,
    description: String,
) -> BackupSpec {
    let end = now.max(parent.end.wall.plus(NAME_STEP));
    let own = incremental_subdir(parent.end.wall, end);
    BackupSpec {
        path: LayerPath::incremental(follower.path.full.clone(), own),
        parent: Some(ParentLayer {
            path: parent.path.clone(),
            manifest: parent.manifest,
            end: parent.end,
        }),
        end: Hlc::at(end),
        options: BackupOptions {
            recovery_point: None,
            point_budget: None,
            description,
            ..follower.options.clone()
        },
        ..follower.clone()
    }
}
