//! The times of the incrementals that a follow job starts.

use holdfast_types::{BackupSpec, JobKind, JobState, LogGap, LogReport, Millis, Timestamp};

use super::Apply;
use crate::command::{CLOCK_TOLERANCE, WATCH_LEVEL, WRONG_CLOCK_LEVEL};
use crate::follow::FollowBody;
use crate::job::Job;

/// The wait after an automatic incremental. It doubles with each one that closely follows another,
/// so that a source that changes its schema all the time does not get thousands of layers a day.
const FIRST_BACKOFF: Millis = Millis(1000);

/// The longest such wait, and the wait after an automatic incremental that did not succeed.
const MAX_BACKOFF: Millis = Millis(600_000);

/// The longest wait while a database's log is not collected at all, as after a failover or its creation.
const URGENT_BACKOFF: Millis = Millis(30_000);

/// The number of incrementals in a row after which another one is unlikely to help.
const MAX_URGENT_ATTEMPTS: u32 = 20;

impl Apply<'_> {
    /// Returns the time that dates an automatic incremental. A chain never gets back behind the
    /// date of a layer, so the server's clock counts if the leader's is far ahead.
    pub(super) fn time_for_layer(&self, follower: &BackupSpec, report: &LogReport) -> Timestamp {
        let prefers_server = self.ledger.command_level() >= WRONG_CLOCK_LEVEL
            && follower.kind.is_logged()
            && report.error.is_none()
            && self.at.since(report.until) > CLOCK_TOLERANCE;
        if prefers_server {
            report.until
        } else {
            self.at
        }
    }

    /// Returns whether it is too soon after `last`, a follower's last incremental.
    pub(super) fn backs_off(&self, last: &Job, follower: &FollowBody, report: &LogReport) -> bool {
        let Some(finished) = last.finished_at else {
            return true;
        };
        let mut backoff = backoff_after(last, follower.layers_in_a_row);
        if self.ledger.command_level() >= WRONG_CLOCK_LEVEL {
            if finished.since(self.at) > CLOCK_TOLERANCE {
                return false;
            }
            let attempts = if self.ledger.command_level() >= WATCH_LEVEL {
                follower.urgent_in_a_row
            } else {
                follower.layers_in_a_row
            };
            let is_urgent = is_urgent(report)
                && last.state != JobState::Canceled
                && (attempts < MAX_URGENT_ATTEMPTS || self.has_restored_since(last, finished));
            if is_urgent {
                backoff = backoff.min(URGENT_BACKOFF);
            }
        }
        self.at.since(finished) < backoff
    }

    /// Returns whether a restore may have brought back a database that a backup has missed.
    fn has_restored_since(&self, backup: &Job, time: Timestamp) -> bool {
        self.ledger.jobs.values().any(|job| {
            job.finished_at > Some(time)
                && job.kind() == JobKind::Restore
                && job.spec.source() == backup.spec.source()
        })
    }
}

/// Returns whether a report says that a database's log is not collected at all.
pub(super) fn is_urgent(report: &LogReport) -> bool {
    report.error.is_some() || report.gaps.iter().any(LogGap::is_new_database)
}

/// Returns the wait after an automatic incremental that closely followed `in_a_row` others.
fn backoff_after(layer: &Job, in_a_row: u32) -> Millis {
    let doubled = FIRST_BACKOFF
        .0
        .saturating_mul(2u64.saturating_pow(in_a_row));
    match layer.state {
        JobState::Succeeded => Millis(doubled).min(MAX_BACKOFF),
        _ => MAX_BACKOFF,
    }
}
