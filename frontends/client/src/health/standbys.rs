//! The problems of standbys.

use holdfast_types::printable;

use super::{Health, Level, Problems};
use crate::standbys::list_standbys;

/// The lag beyond the delay that is not reported, in seconds. A quiet log has a segment for each minute.
const TOLERANCE_SECONDS: f64 = 120.0;

impl Health {
    pub(super) fn check_standbys(&self, found: &mut Problems) {
        for (job, standby) in list_standbys(self.jobs.as_deref().unwrap_or_default()) {
            let Some(status) = &standby.status else {
                continue;
            };
            let lag = standby.lag_seconds;
            let what = match status.hindrance.as_str() {
                "" if lag > TOLERANCE_SECONDS => format!("is {lag:.0} s behind"),
                why if lag > TOLERANCE_SECONDS => format!("is {lag:.0} s behind: {why}"),
                why if status.as_of.is_empty() => format!("is not kept current: {why}"),
                _ if !status.blocker.is_empty() => {
                    format!("is not ready for a promotion: {}", status.blocker)
                }
                _ => continue,
            };
            let what = printable(&format!(
                "standby {} on source {} {what}",
                standby.database, job.source
            ));
            found.add(
                Level::Warning,
                what,
                &status.as_of,
                format!("holdfast job show {}", job.id),
            );
            found.alert_standby(&job.source, &standby.database);
        }
    }
}
