//! The problems of follow jobs.

use holdfast_proto::v1;
use holdfast_types::{LogGap, Millis, Timestamp, printable};

use super::{Health, Level, Problems, time};

/// How long a large change counts as a problem.
const LARGE_CHANGE_SHOWN: Millis = Millis(3_600_000);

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
    /// Reports the recent changes that an alert rule does not allow, each with the command that shows it.
    pub(super) fn check_large_changes(&self, found: &mut Problems, now: Timestamp) {
        for job in self
            .jobs
            .iter()
            .flatten()
            .filter(|job| job.finished.is_empty())
        {
            for database in &job.followed {
                for change in &database.large_changes {
                    let Some(at) =
                        time(&change.time).filter(|at| now.since(*at) < LARGE_CHANGE_SHOWN)
                    else {
                        continue;
                    };
                    let (who, selection) = match change.transaction.as_str() {
                        "" => ("somebody".to_owned(), format!("--until {at} --largest")),
                        id => (format!("transaction {id}"), format!("--transaction {id}")),
                    };
                    let what = format!(
                        "{who} {} in database {} of source {}",
                        printable(&change.what),
                        printable(&database.database),
                        job.source
                    );
                    found.add(
                        Level::Warning,
                        what,
                        &change.time,
                        format!("holdfast changes {} {selection}", job.source),
                    );
                    found.alert_large_change(&job.source, at);
                }
            }
        }
    }

    /// Reports the tables that a follow job has found unreadable.
    pub(super) fn check_followers(&self, found: &mut Problems) {
        for job in self.jobs.iter().flatten() {
            if job.finished.is_empty() {
                check_unreadable(job, found);
            }
        }
    }
}
