//! The problems of standbys.

use holdfast_proto::v1;
use holdfast_types::{JobState, printable};

use super::{Health, Level, Problems};
use crate::standbys::{list_standbys, name_member};

/// The lag beyond the delay that is not reported, in seconds. A quiet log has a segment for each minute.
const TOLERANCE_SECONDS: f64 = 120.0;

/// Says what is wrong with a standby that a job keeps, as the rest of a sentence about it.
#[must_use]
pub fn describe_standby_problem(standby: &v1::Standby) -> Option<String> {
    let status = standby.status.as_ref()?;
    let lag = standby.lag_seconds;
    Some(match status.hindrance.as_str() {
        why if status.vanished => format!("has vanished: {why}"),
        "" if lag > TOLERANCE_SECONDS => format!("is {lag:.0} s behind"),
        why if lag > TOLERANCE_SECONDS => format!("is {lag:.0} s behind: {why}"),
        why if status.as_of.is_empty() => format!("is not kept current: {why}"),
        _ if !status.blocker.is_empty() => {
            format!("is not ready for a promotion: {}", status.blocker)
        }
        _ => return None,
    })
}

/// Whether a later job is for the same standby, or an earlier one still keeps it.
fn is_superseded(job: &v1::Job, standby: &v1::Standby, jobs: &[v1::Job]) -> bool {
    jobs.iter().any(|other| {
        (other.id > job.id || !other.has_ended())
            && other.source == job.source
            && name_member(other) == name_member(job)
            && other
                .standby
                .as_ref()
                .is_some_and(|kept| kept.database == standby.database)
    })
}

impl Health {
    pub(super) fn check_standbys(&self, found: &mut Problems) {
        let jobs = self.jobs.as_deref().unwrap_or_default();
        for (job, standby) in list_standbys(jobs) {
            let Some((status, what)) = standby
                .status
                .as_ref()
                .zip(describe_standby_problem(standby))
            else {
                continue;
            };
            let id = job.id;
            let name = &standby.database;
            let mut remedy = format!("holdfast job show {id}");
            if status.vanished {
                remedy =
                    format!("{remedy}; if it is not needed any more: holdfast job cancel {id}");
            }
            let what = printable(&format!("standby {name} on source {} {what}", job.source));
            found.add(Level::Warning, what, &status.as_of, remedy);
            found.alert_standby(&job.source, name);
        }
        self.check_dropped_standbys(jobs, found);
    }

    /// Reports each standby that was dropped while its job ran, for as long as that job is listed.
    fn check_dropped_standbys(&self, jobs: &[v1::Job], found: &mut Problems) {
        for job in jobs.iter().filter(|job| job.is_in(JobState::Succeeded)) {
            let source = &job.source;
            let Some(standby) = job.standby.as_ref().filter(|standby| standby.dropped) else {
                continue;
            };
            let is_registered = self.sources.iter().any(|known| known.name == *source);
            if !is_registered || is_superseded(job, standby, jobs) {
                continue;
            }
            let name = printable(&standby.database);
            found.add(
                Level::Warning,
                format!("standby {name} on source {source} was dropped, and no job builds it again"),
                &job.finished,
                format!(
                    "add it again with `holdfast standby add`; if that was intended, acknowledge this warning, or: holdfast source remove {source}"
                ),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{BEFORE, NOW, healthy};
    use super::*;

    fn job(id: u64, state: &str, lag_seconds: f64, status: Option<v1::StandbyStatus>) -> v1::Job {
        v1::Job {
            id,
            source: "bank".to_owned(),
            state: state.to_owned(),
            finished: if state == "running" { "" } else { BEFORE }.to_owned(),
            standby: Some(v1::Standby {
                database: "shop".to_owned(),
                lag_seconds,
                status,
                dropped: state == "succeeded",
                ..v1::Standby::default()
            }),
            ..v1::Job::default()
        }
    }

    #[test]
    fn a_standby_that_is_gone_is_a_warning_until_there_is_another() {
        let status = |vanished, as_of: &str| {
            Some(v1::StandbyStatus {
                vanished,
                as_of: as_of.to_owned(),
                ..v1::StandbyStatus::default()
            })
        };
        let vanished = || job(1, "running", -1.0, status(true, ""));
        let dropped = || job(1, "succeeded", -1.0, None);
        let building = || job(2, "running", -1.0, None);
        let current = || job(2, "running", 1.0, status(false, NOW));
        for (jobs, expected, alerts) in [
            (vec![current()], "", 0),
            (vec![vanished()], "has vanished", 1),
            (vec![vanished(), building()], "has vanished", 1),
            (vec![vanished(), current()], "", 0),
            (vec![job(1, "canceled", -1.0, None)], "", 0),
            (vec![dropped()], "was dropped", 0),
            (vec![dropped(), building()], "", 0),
        ] {
            let health = Health {
                jobs: Some(jobs),
                ..healthy()
            };
            let found = health.evaluate(NOW.parse().expect("a time"), None);
            assert_eq!(
                found.all.len(),
                usize::from(!expected.is_empty()),
                "{found:?}"
            );
            assert!(
                found
                    .all
                    .iter()
                    .all(|problem| problem.what.contains(expected))
            );
            assert_eq!(found.alerts.len(), alerts, "{found:?}");
        }
    }
}
