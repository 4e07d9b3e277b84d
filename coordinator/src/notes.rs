//! The leader's information on jobs beyond the ledger: their rates and recurring failures. It is
//! volatile, and a new leader starts without any.

use holdfast_types::{Fault, JobId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The window over which a rate is computed.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// The minimum period for computing a rate. Anything shorter is noise.
const MIN_RATE_PERIOD: Duration = Duration::from_millis(500);
/// The maximum number of samples per job: the window at four samples per second, plus a margin.
const MAX_SAMPLES: usize = 64;

/// A job's progress at one time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// The time on the monotonic clock.
    pub(crate) at: Duration,
    /// Bytes read.
    pub(crate) bytes: u64,
    /// Weight done, in estimated bytes.
    pub(crate) weight: u64,
}

/// A job's rate of progress.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Rate {
    /// Bytes per second.
    pub(crate) bytes: f64,
    /// Weight per second.
    pub(crate) weight: f64,
}

#[derive(Debug, Default)]
struct JobNotes {
    samples: VecDeque<Sample>,
    /// The currently failing effects by name, each with its first failure time and latest error.
    errors: BTreeMap<&'static str, (Timestamp, Fault)>,
}

/// The notes of all jobs.
#[derive(Debug, Default)]
pub(crate) struct Notes(Mutex<BTreeMap<JobId, JobNotes>>);

impl Notes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, JobNotes>> {
        self.0.lock()
    }

    /// Adds a sample.
    pub(crate) fn sample(&self, job: JobId, sample: Sample) {
        let mut notes = self.lock();
        let samples = &mut notes.entry(job).or_default().samples;
        samples.push_back(sample);
        while samples.len() > MAX_SAMPLES
            || samples
                .front()
                .is_some_and(|first| sample.at.saturating_sub(first.at) > RATE_WINDOW)
        {
            samples.pop_front();
        }
    }

    /// Forgets every job that is not in the list, because it no longer makes progress.
    pub(crate) fn retain(&self, jobs: &BTreeSet<JobId>) {
        self.lock().retain(|job, _| jobs.contains(job));
    }

    /// Returns a job's recent rate. It is zero if the job made no progress, or there are too few
    /// samples.
    pub(crate) fn rate(&self, job: JobId, now: Duration) -> Rate {
        let notes = self.lock();
        let Some(samples) = notes.get(&job).map(|notes| &notes.samples) else {
            return Rate::default();
        };
        let (Some(first), Some(last)) = (samples.front(), samples.back()) else {
            return Rate::default();
        };
        let period = now.saturating_sub(first.at);
        if period < MIN_RATE_PERIOD {
            return Rate::default();
        }
        let per_second = |from: u64, to: u64| to.saturating_sub(from) as f64 / period.as_secs_f64();
        Rate {
            bytes: per_second(first.bytes, last.bytes),
            weight: per_second(first.weight, last.weight),
        }
    }

    /// Records that an effect of a job failed and will be retried.
    pub(crate) fn record_error(
        &self,
        job: JobId,
        effect: &'static str,
        now: Timestamp,
        fault: Fault,
    ) {
        let mut notes = self.lock();
        let errors = &mut notes.entry(job).or_default().errors;
        let since = errors.get(effect).map_or(now, |(since, _)| *since);
        errors.insert(effect, (since, fault));
    }

    /// Records that an effect of a job has recovered.
    pub(crate) fn note_recovery(&self, job: JobId, effect: &'static str) {
        if let Some(notes) = self.lock().get_mut(&job) {
            notes.errors.remove(effect);
        }
    }

    /// Returns a job's recurring errors, each with the time at which it began.
    pub(crate) fn errors(&self, job: JobId) -> Vec<(Timestamp, Fault)> {
        let notes = self.lock();
        let Some(notes) = notes.get(&job) else {
            return Vec::new();
        };
        notes
            .errors
            .iter()
            .map(|(effect, (since, fault))| (*since, fault.clone().context(effect)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(seconds: u64, bytes: u64) -> Sample {
        Sample {
            at: Duration::from_secs(seconds),
            bytes,
            weight: bytes * 2,
        }
    }

    #[test]
    fn the_rate_is_that_of_the_last_while() {
        let notes = Notes::default();
        let job = JobId(1);
        assert_eq!(notes.rate(job, Duration::ZERO), Rate::default());
        for second in 0..30 {
            let bytes = if second < 15 { 0 } else { (second - 15) * 100 };
            notes.sample(job, sample(second, bytes));
        }
        let rate = notes.rate(job, Duration::from_secs(29));
        assert!((rate.bytes - 100.0).abs() < 1.0, "{rate:?}");
        assert!((rate.weight - 200.0).abs() < 2.0, "{rate:?}");
    }

    #[test]
    fn a_job_that_stands_still_slows_down() {
        let notes = Notes::default();
        let job = JobId(1);
        notes.sample(job, sample(0, 0));
        notes.sample(job, sample(1, 1000));
        let soon = notes.rate(job, Duration::from_secs(2)).bytes;
        let late = notes.rate(job, Duration::from_secs(9)).bytes;
        assert!(soon > late && late > 0.0);
    }

    #[test]
    fn a_failing_effect_is_shown_until_it_recovers() {
        let notes = Notes::default();
        let job = JobId(1);
        let fault = |text| Fault::unavailable(text);
        let fails = |second: u64, text| {
            let now = Timestamp::from_millis(second * 1000);
            notes.record_error(job, "writing the manifest", now, fault(text));
        };
        fails(1, "the store is away");
        fails(2, "the store is down");
        let shown = fault("writing the manifest: the store is down");
        assert_eq!(notes.errors(job), [(Timestamp::from_millis(1000), shown)]);
        notes.note_recovery(job, "writing the manifest");
        assert!(notes.errors(job).is_empty());
    }
}
