//! Gathers what is promised for each target of a source, and what the ledger has to show for it.

use holdfast_ledger::{Job, LayerRecord, Ledger, ScheduleRecord};
use holdfast_types::{JobSpec, JobState, Millis, ScheduledLayer, SourceName, Target};
use std::collections::BTreeMap;

use super::protection::is_newer_layer;
use crate::schedule::ends_chain;

/// The backups of one target in one collection.
#[derive(Debug, Default)]
pub(super) struct Promise<'a> {
    /// The schedules that take them.
    pub(super) schedules: Vec<&'a ScheduleRecord>,
    /// The job that follows the log.
    pub(super) follower: Option<&'a Job>,
    /// The follow job that ended last, if its chain still exists.
    pub(super) former_follower: Option<&'a Job>,
    pub(super) newest_layer: Option<&'a LayerRecord>,
    /// The last backup that found its chain unusable.
    broken_by: Option<&'a Job>,
}

/// Identifies a promise of a source: its collection, and its target in canonical form.
pub(super) type PromiseKey<'a> = (&'a str, String);

type PromisesBySource<'a> = BTreeMap<&'a SourceName, BTreeMap<PromiseKey<'a>, Promise<'a>>>;

impl<'a> Promise<'a> {
    /// Whether a schedule or a job renews its backups.
    fn is_renewed(&self) -> bool {
        !self.schedules.is_empty() || self.follower.is_some()
    }

    /// Whether somebody relies on new backups.
    fn is_binding(&self) -> bool {
        self.is_renewed() || self.find_lost_follower().is_some()
    }

    /// Returns the follow job that a fault has ended, if there is no backup since. Nobody has asked
    /// for that end, so its recovery point is still owed.
    fn find_lost_follower(&self) -> Option<&'a Job> {
        let follower = self.former_follower?;
        let backed_up = Some(self.newest_layer?.committed_at);
        let is_lost = match follower.state() {
            JobState::Failed => follower.finished_at() > backed_up,
            JobState::Succeeded => self.broken_by.is_some_and(|backup| {
                backup.finished_at() > backed_up && backup.finished_at() <= follower.finished_at()
            }),
            _ => false,
        };
        is_lost.then_some(follower)
    }

    /// Returns the schedule that runs most often, preferring those that are not paused.
    pub(super) fn choose_schedule(&self) -> Option<&'a ScheduleRecord> {
        self.schedules.iter().copied().max_by_key(|schedule| {
            let is_frequent =
                schedule.layer == ScheduledLayer::Incremental && !schedule.waits_for_full;
            (schedule.is_active(), is_frequent, !schedule.waits_for_full)
        })
    }

    /// Returns the recovery point that the follower keeps, or else that a schedule asks for.
    pub(super) fn find_recovery_point(&self) -> Option<Millis> {
        let follower = match self.schedules.as_slice() {
            [] => self.follower.or_else(|| self.find_lost_follower()),
            _ => self.follower,
        };
        let kept = follower.and_then(|job| job.spec().recovery_point());
        let schedules = self.schedules.iter();
        let asked = schedules.filter_map(|schedule| schedule.template.options.recovery_point);
        kept.or(asked.min())
    }
}

/// Returns the promises of each source. Backups that nothing renews have one too, unless another
/// collection gets backups of the same target.
pub(super) fn list_promises(ledger: &Ledger) -> PromisesBySource<'_> {
    let mut all = PromisesBySource::new();
    for schedule in ledger.schedules() {
        let template = &schedule.template;
        let promise = find_entry(
            &mut all,
            &template.source,
            &template.collection,
            &template.target,
        );
        promise.schedules.push(schedule);
    }
    for layer in ledger.catalogue().iter() {
        let promise = find_entry(&mut all, &layer.source, &layer.collection, &layer.target);
        let newest = promise.newest_layer.get_or_insert(layer);
        if is_newer_layer(layer, newest) {
            *newest = layer;
        }
    }
    for job in ledger.jobs() {
        match job.spec().as_ref() {
            JobSpec::Follow(spec) => {
                let promise = find_entry(&mut all, &spec.source, &spec.collection, &spec.target);
                let full = ledger.catalogue().layer(&spec.collection, &spec.path);
                if !job.state().is_terminal() {
                    promise.follower = Some(job);
                } else if full.is_some() {
                    promise.former_follower = Some(job);
                }
            }
            JobSpec::Backup(spec) if has_found_end(job) => {
                let promise = find_entry(&mut all, &spec.source, &spec.collection, &spec.target);
                promise.broken_by = Some(job);
            }
            _ => {}
        }
    }
    for promises in all.values_mut() {
        drop_superseded(promises, Promise::is_renewed);
        drop_superseded(promises, Promise::is_binding);
        promises.retain(|_, promise| promise.is_binding() || promise.newest_layer.is_some());
    }
    all
}

/// Keeps only the preferred promises of each target that has any.
fn drop_superseded<'a>(
    promises: &mut BTreeMap<PromiseKey<'a>, Promise<'a>>,
    is_preferred: fn(&Promise<'a>) -> bool,
) {
    let preferred = promises.iter().filter(|(_, promise)| is_preferred(promise));
    let targets: Vec<String> = preferred.map(|((_, target), _)| target.clone()).collect();
    promises.retain(|(_, target), promise| is_preferred(promise) || !targets.contains(target));
}

fn has_found_end(backup: &Job) -> bool {
    let fault = backup.fault();
    fault.is_some_and(|fault| ends_chain(Some(backup.id()), fault))
}

fn find_entry<'map, 'a>(
    all: &'map mut PromisesBySource<'a>,
    source: &'a SourceName,
    collection: &'a str,
    target: &Target,
) -> &'map mut Promise<'a> {
    let of_source = all.entry(source).or_default();
    of_source.entry((collection, target.normal())).or_default()
}
