//! Gives a follow job the current settings of its schedule.
//!
//! The job keeps its progress and its hold, so its log gets no gap. Its workers restart their
//! tasks when they see another [`Job::settings_version`].

use std::sync::Arc;

use holdfast_types::{BackupOptions, BackupSpec, BackupTemplate, JobSpec, RequestKey};

use super::Apply;
use crate::job::Job;

impl Apply<'_> {
    /// Updates or ends the follower of a schedule whose template has changed.
    pub(super) fn update_follower(&mut self, before: &BackupTemplate, after: &BackupTemplate) {
        if !self.ledger.updates_followers() {
            return;
        }
        let Some(job) = self.ledger.follower_of(after) else {
            return;
        };
        let id = job.id();
        let Some((old, hold)) = job.follows() else {
            return;
        };
        if after.options.recovery_point.is_none() {
            // A follower that the schedule never asked for belongs to a manual backup.
            if before.options.recovery_point.is_some() {
                let kind = old.kind;
                self.end_follower(id, "its schedule no longer has a recovery point");
                self.release_unfollowed(hold, kind);
            }
            return;
        }
        let mut new = with_settings(old, after);
        // Other localities would move the chain's objects to other stores.
        if before.access != after.access && old.access.localities == after.access.localities {
            new.access = after.access.clone();
        }
        if new == *old {
            return;
        }
        let Some(job) = self.existing_job(id) else {
            return;
        };
        job.spec = Arc::new(JobSpec::Follow(new));
        if let Some(body) = job.follow_mut() {
            body.settings_version = body.settings_version.wrapping_add(1);
        }
    }

    /// Returns a backup's specification with the settings that its schedule has now. They may have
    /// changed while the backup ran.
    pub(super) fn refresh_settings(&self, job: &Job, backup: &BackupSpec) -> BackupSpec {
        let schedule = job.request().and_then(RequestKey::schedule);
        match schedule.and_then(|id| self.ledger.schedule(id)) {
            Some(schedule)
                if self.ledger.updates_followers()
                    && backup.options.recovery_point.is_some()
                    && backup.collection == schedule.template.collection =>
            {
                with_settings(backup, &schedule.template)
            }
            _ => backup.clone(),
        }
    }
}

/// Copies the settings that a follower uses for itself or for the incrementals that it starts.
fn with_settings(spec: &BackupSpec, template: &BackupTemplate) -> BackupSpec {
    let own = spec.options.clone();
    let options = BackupOptions {
        // These hold for a whole chain.
        exclude: own.exclude,
        globals: own.globals,
        publication: own.publication,
        no_chain: own.no_chain,
        // These concern only the schedule's own runs.
        description: own.description,
        compare: own.compare,
        compact: own.compact,
        prove_limit_mib: own.prove_limit_mib,
        refresh: own.refresh,
        ..template.options.clone()
    };
    BackupSpec {
        history: template.history,
        execution_locality: template.execution_locality.clone(),
        options,
        ..spec.clone()
    }
}
