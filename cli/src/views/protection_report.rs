//! The head of a collection's report: what was promised, when that was broken, and who has read the backups.

use holdfast_client::{Cron, v1};
use holdfast_types::{Millis, Timestamp, count_of, printable};
use serde::Serialize;
use std::time::Duration;

use super::test_gaps::ReportPeriod;
use crate::output::Table;

/// How much longer than its recovery point a collection may be silent before the report says so.
const GRACE: Millis = Millis(60_000);

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct ProtectionReport(v1::ProtectionSummary, #[serde(skip)] ReportPeriod);

impl ProtectionReport {
    /// Leaves out what lies in the weeks around the period.
    pub(super) fn new(mut summary: v1::ProtectionSummary, period: ReportPeriod) -> Self {
        let overlaps = |since: &str, until: &str| {
            period.since.is_none_or(|start| start <= read_time(until))
                && period.until.is_none_or(|end| read_time(since) < end)
        };
        summary.promises.retain(|promise| {
            period
                .until
                .is_none_or(|end| read_time(&promise.since) < end)
        });
        let has_begun =
            |promise: &&v1::RecordedPromise| Some(read_time(&promise.since)) <= period.since;
        let begun: Vec<_> = summary.promises.iter().filter(has_begun).cloned().collect();
        summary.promises.retain(|promise| {
            let mut own = begun
                .iter()
                .filter(|other| other.source_tag == promise.source_tag);
            !own.any(|other| read_time(&other.since) > read_time(&promise.since))
        });
        summary
            .unprotected
            .retain(|gap| overlaps(&gap.since, &gap.until));
        summary
            .damage
            .retain(|damage| overlaps(&damage.time, &damage.time));
        summary
            .reads
            .retain(|read| overlaps(&read.time, &read.time));
        Self(summary, period)
    }

    pub(super) fn text(&self) -> String {
        let own = &self.0;
        let mut facts = vec![("protected", self.describe_objects())];
        if own.chains > 0 {
            facts.push((
                "backups",
                format!(
                    "from {} to {}",
                    show_time(&own.oldest),
                    show_time(&own.newest)
                ),
            ));
            facts.push(("encryption", self.describe_encryption()));
        }
        for promise in &own.promises {
            facts.push(("promise", describe_promise(promise)));
        }
        facts.push(("achieved", self.describe_achievement()));
        for gap in &own.unprotected {
            let since = show_time(&gap.since);
            let until = show_time(&gap.until);
            facts.push((
                "unprotected",
                format!("from {since} to {until} ({})", measure(gap).in_words()),
            ));
        }
        if self.is_silent() {
            let since = show_time(&own.newest);
            facts.push((
                "unprotected",
                format!("since {since}: no later commit is in this collection"),
            ));
        }
        for damage in &own.damage {
            let time = show_time(&damage.time);
            facts.push((
                "lost objects",
                format!(
                    "in the chain {}, found at {time} by job {}; times before the next full may be lost",
                    damage.chain, damage.job
                ),
            ));
        }
        let mut text = String::new();
        for (name, fact) in facts {
            text += &format!("{:<15}{}\n", format!("{name}:"), printable(&fact));
        }
        if own.reads.is_empty() {
            return text + "\nno restore, undo or export is recorded\n";
        }
        let mut table = Table::new(&["time", "by", "action", "of", "as of"]);
        for read in &own.reads {
            table.cells(vec![
                show_time(&read.time),
                read.by.clone(),
                read.action.clone(),
                read.objects.clone(),
                show_time(&read.as_of),
            ]);
        }
        format!("{text}\n{table}\n")
    }

    /// Returns whether the collection lacks more than its last promise allows. No record has that period yet.
    fn is_silent(&self) -> bool {
        let Self(own, period) = self;
        let end = period
            .until
            .map_or(period.now, |until| until.min(period.now));
        let lag = Duration::from(end.since(read_time(&own.newest).plus(GRACE)));
        let last = own
            .promises
            .iter()
            .max_by_key(|promise| read_time(&promise.since));
        last.map(|promise| promise.recovery_point_seconds)
            .is_some_and(|seconds| seconds > 0.0 && lag.as_secs_f64() > seconds)
    }

    fn describe_objects(&self) -> String {
        let v1::ProtectionSummary {
            source,
            databases,
            tables,
            chains,
            ..
        } = &self.0;
        match (source.as_str(), databases.as_slice(), tables.as_slice()) {
            _ if *chains == 0 => "nothing: the collection has no backup".to_owned(),
            ("", ..) if self.0.encrypted_chains == 0 => {
                "unknown: the newest backup is damaged".to_owned()
            }
            ("", ..) => "the names are encrypted: give the passphrase or KMS key".to_owned(),
            (_, [], []) => format!("all databases of source {source}"),
            (_, [], _) => format!("{} of source {source}", tables.join(", ")),
            _ => format!("database {} of source {source}", databases.join(", ")),
        }
    }

    fn describe_encryption(&self) -> String {
        match self.0.encrypted_chains {
            0 => "none by Holdfast".to_owned(),
            count if count == self.0.chains => "AES-256-GCM, for all backups".to_owned(),
            count => format!("AES-256-GCM, for {count} of {} chains", self.0.chains),
        }
    }

    fn describe_achievement(&self) -> String {
        let own = &self.0;
        let starts = own.promises.iter().map(|promise| read_time(&promise.since));
        let Some(since) = starts.min() else {
            return "not recorded: no schedule has written here in this period".to_owned();
        };
        let since = since.max(self.1.since.unwrap_or_default()).to_string();
        match own.unprotected.iter().map(measure).max() {
            _ if self.is_silent() => format!("missed since {}", show_time(&own.newest)),
            None if own.damage.is_empty() => {
                format!("no miss is recorded since {}", show_time(&since))
            }
            None => "the store has lost objects".to_owned(),
            Some(worst) => format!(
                "missed in {}; at worst, the last {} were in no backup",
                count_of(own.unprotected.len(), "period"),
                worst.in_words()
            ),
        }
    }
}

fn describe_promise(promise: &v1::RecordedPromise) -> String {
    let backups =
        Cron::read(&promise.cadence).map_or(promise.cadence.clone(), |cron| cron.in_words());
    let recovery_point = match promise.recovery_point_seconds {
        0.0 => String::new(),
        seconds => format!("a recovery point of {seconds} s; "),
    };
    format!(
        "{recovery_point}a backup {backups}; retention {} (since {})",
        promise.retention,
        show_time(&promise.since)
    )
}

/// Returns a period's length, in whole seconds.
fn measure(gap: &v1::UnprotectedPeriod) -> Millis {
    Millis(
        read_time(&gap.until)
            .since(read_time(&gap.since))
            .0
            .next_multiple_of(1000),
    )
}

/// Returns a time without its fraction of a second.
pub(super) fn show_time(text: &str) -> String {
    text.parse().map_or_else(
        |_| text.to_owned(),
        |time: Timestamp| time.format("%Y-%m-%dT%H:%M:%SZ"),
    )
}

fn read_time(text: &str) -> Timestamp {
    text.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_speaks_of_its_own_period_and_of_an_outage_that_goes_on() {
        let time = |day: &str| format!("2027-01-{day}:00Z");
        let promise = |day, retention: &str| v1::RecordedPromise {
            since: time(day),
            recovery_point_seconds: 10.0,
            retention: retention.to_owned(),
            ..v1::RecordedPromise::default()
        };
        let summary = v1::ProtectionSummary {
            chains: 1,
            newest: time("08T12:00"),
            promises: vec![promise("04T00:00", "7d"), promise("05T00:00", "14d")],
            ..v1::ProtectionSummary::default()
        };
        let report = |now| {
            let period = ReportPeriod {
                since: Some(read_time(&time("06T00:00"))),
                until: None,
                now: read_time(&time(now)),
            };
            ProtectionReport::new(summary.clone(), period).text()
        };
        let text = report("08T12:01");
        assert!(
            text.contains("no miss is recorded since 2027-01-06") && !text.contains("7d"),
            "{text}"
        );
        let text = report("08T12:05");
        assert!(text.contains("missed since 2027-01-08T12:00"), "{text}");
    }
}
