//! Finds standbys among jobs.

use holdfast_proto::v1;
use holdfast_types::JobPurpose;
use std::collections::BTreeMap;

/// Returns each standby that is built or kept, with its job. During a rebuild, returns the earlier
/// job.
#[must_use]
pub fn list_standbys(jobs: &[v1::Job]) -> Vec<(&v1::Job, &v1::Standby)> {
    let unfinished = jobs.iter().filter(|job| !job.has_ended());
    let mut all: Vec<_> = unfinished
        .filter_map(|job| Some((job, job.standby.as_ref()?)))
        .collect();
    all.sort_by_key(|(job, standby)| (standby.lag_seconds >= 0.0, has_vanished(standby), job.id));
    let places = all.into_iter().map(|(job, standby)| {
        (
            (&job.source, name_member(job), &standby.database),
            (job, standby),
        )
    });
    places
        .into_iter()
        .collect::<BTreeMap<_, _>>()
        .into_values()
        .collect()
}

/// Whether a standby's server has lost it, and no job has built it again yet.
#[must_use]
pub fn has_vanished(standby: &v1::Standby) -> bool {
    standby
        .status
        .as_ref()
        .is_some_and(|status| status.vanished)
}

/// Returns the member that has a job's standby.
#[must_use]
pub fn name_member(job: &v1::Job) -> &str {
    job.members.first().map_or("", |member| &member.name)
}

/// Whether a job promotes a standby. Its kind is that of a restore.
#[must_use]
pub fn is_promotion(job: &v1::Job) -> bool {
    job.purpose() == JobPurpose::Promotion
}
