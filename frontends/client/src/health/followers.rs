//! The problems of follow jobs.

use holdfast_proto::v1;
use holdfast_types::{LogGap, printable};

use super::{Health, Level, Problems};

/// Returns whether a schedule's backups start a follow job.
#[must_use]
pub fn has_recovery_point(schedule: &v1::Schedule) -> bool {
    let mut options = schedule.options.iter().flat_map(|options| &options.given);
    options.any(|option| option.name == "recovery_point")
}

/// Reports the tables of each database that the role can no longer read.
fn check_unreadable(job: &v1::Job, found: &mut Problems) {
    for database in &job.followed {
        let mut lost = database
            .gaps
            .iter()
            .filter(|gap| LogGap::is_unreadable(&gap.reason));
        let Some(gap) = lost.next() else {
            continue;
        };
        let others = if lost.next().is_some() {
            ", like others"
        } else {
            ""
        };
        let what = format!(
            "{} of source {} is not protected{others}: {}",
            LogGap::locate(&gap.object, &database.database),
            job.source,
            gap.reason
        );
        let remedy = format!("holdfast source check {}", job.source);
        found.add(
            Level::Critical,
            printable(&what),
            &gap.restorable_until,
            remedy,
        );
        found.alert_unprotected(
            &job.source,
            &format!("{} {}", database.member, database.database),
        );
    }
}

impl Health {
    /// Reports the tables that a follow job has found unreadable.
    pub(super) fn check_followers(&self, found: &mut Problems) {
        for job in self.jobs.iter().flatten() {
            if job.finished.is_empty() {
                check_unreadable(job, found);
            }
        }
    }
}
