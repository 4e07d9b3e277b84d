//! Tells from the ledger and the store when a source cannot be within its recovery point.

use holdfast_client::Event;
use holdfast_ledger::Ledger;
use holdfast_types::{JobSpec, JobState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::operator::RECOVERY_POINT;

/// The lag beyond the recovery point that health tolerates, and a second for wrong clocks.
const TOLERANCE: Duration = Duration::from_secs(31);

/// The recovery points and the alerts of the newest ledger. Times are simulated times.
#[derive(Debug, Default)]
pub(crate) struct ProtectionRecord {
    /// Since when each source has had a recovery point without a break.
    promised_since: BTreeMap<String, Duration>,
    /// The sources that have an open notification of their lag.
    alerted: BTreeSet<String>,
    term: u64,
    /// When the first command of that term was applied.
    term_since: Duration,
}

impl ProtectionRecord {
    /// Records the state after a command of this term.
    pub(crate) fn note(&mut self, ledger: &Ledger, term: u64, now: Duration) {
        if term != self.term {
            self.term = term;
            self.term_since = now;
        }
        let promised = list_promised_sources(ledger);
        self.promised_since
            .retain(|source, _| promised.contains(source));
        for source in promised {
            self.promised_since.entry(source).or_insert(now);
        }
        self.alerted = ledger
            .open_notifications()
            .filter(|notification| notification.event == Event::LogLag.as_str())
            .filter_map(|notification| notification.source.as_ref())
            .map(ToString::to_string)
            .collect();
    }

    /// Returns from when on a source is unprotected, if it has a recovery point. No restore can have
    /// a commit that is later than `last_stored`.
    pub(crate) fn find_deadline(&self, source: &str, last_stored: Duration) -> Option<Duration> {
        let promised = *self.promised_since.get(source)?;
        Some(promised.max(last_stored) + Duration::from(RECOVERY_POINT) + TOLERANCE)
    }

    pub(crate) fn has_alert(&self, source: &str) -> bool {
        self.alerted.contains(source)
    }

    pub(crate) fn term_since(&self) -> Duration {
        self.term_since
    }
}

/// Returns the sources to which a follow job or a schedule promises a recovery point.
fn list_promised_sources(ledger: &Ledger) -> BTreeSet<String> {
    let mut sources = BTreeSet::new();
    for job in ledger.open_jobs() {
        if let JobSpec::Follow(spec) = job.spec().as_ref()
            && matches!(job.state(), JobState::Running | JobState::Paused)
        {
            sources.insert(spec.source.to_string());
        }
    }
    for schedule in ledger.schedules() {
        let template = &schedule.template;
        if schedule.is_active() && template.options.recovery_point.is_some() {
            sources.insert(template.source.to_string());
        }
    }
    sources
}
