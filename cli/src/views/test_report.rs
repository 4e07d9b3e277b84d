//! The report on a collection's protection and restore tests in a period. It needs only the collection.

use holdfast_client::v1;
use holdfast_collection::TestOutcome;
use holdfast_types::{Fault, Timestamp, count_of};
use serde::Serialize;

use super::protection_report::{ProtectionReport, show_time};
use super::test_gaps::ReportPeriod;
use super::values::seconds;
use crate::output::Table;

#[derive(Debug, Serialize)]
pub(crate) struct TestReport {
    since: Option<String>,
    until: Option<String>,
    protection: ProtectionReport,
    tests: Vec<v1::TestRecord>,
    gaps: Vec<Gap>,
    unreadable: Vec<v1::UnreadableRecord>,
    #[serde(skip)]
    has_several_sources: bool,
}

/// Consecutive weeks in which no test of a source has passed.
#[derive(Debug, Serialize)]
struct Gap {
    /// `None` if the collection has no record at all.
    source_tag: Option<String>,
    first_day: String,
    last_day: String,
    weeks: u64,
}

impl TestReport {
    /// Builds the report from the records of all weeks that the period touches.
    pub(crate) fn new(
        listed: v1::ListTestRecordsResponse,
        period: ReportPeriod,
    ) -> Result<Self, Fault> {
        let mut report = Self {
            since: period.since.map(|time| time.to_string()),
            until: period.until.map(|time| time.to_string()),
            protection: ProtectionReport::new(listed.protection.unwrap_or_default(), period),
            tests: Vec::new(),
            gaps: Vec::new(),
            unreadable: listed.unreadable,
            has_several_sources: listed.sources.len() > 1,
        };
        if listed.sources.is_empty() {
            report.add_gaps(period, None, &[])?;
        }
        for source in &listed.sources {
            report.add_gaps(period, Some(source), &listed.records)?;
        }
        for record in listed.records {
            if period.contains(read_time(&record.started)?) {
                report.tests.push(record);
            }
        }
        Ok(report)
    }

    fn add_gaps(
        &mut self,
        period: ReportPeriod,
        source: Option<&v1::TestedSource>,
        records: &[v1::TestRecord],
    ) -> Result<(), Fault> {
        let tag = source.map(|source| &source.tag);
        let passes = records
            .iter()
            .filter(|record| {
                Some(&record.source_tag) == tag && has_outcome(record, TestOutcome::Passed)
            })
            .map(|record| read_time(&record.started))
            .collect::<Result<Vec<_>, Fault>>()?;
        let first_test = source
            .map(|source| read_time(&source.first_test))
            .transpose()?;
        for weeks in period.find_gaps(first_test, &passes) {
            self.gaps.push(Gap {
                source_tag: tag.cloned(),
                first_day: weeks.first_day(),
                last_day: weeks.last_day(),
                weeks: weeks.count(),
            });
        }
        Ok(())
    }

    /// Returns whether every record was read.
    pub(crate) fn is_whole(&self) -> bool {
        self.unreadable.is_empty()
    }

    pub(crate) fn text(&self) -> String {
        let mut lines = vec![self.protection.text()];
        if !self.tests.is_empty() {
            lines.push(format!("{}\n", self.make_table()));
        }
        for test in &self.tests {
            lines.extend(describe_error(test));
        }
        for gap in &self.gaps {
            let source = match &gap.source_tag {
                Some(tag) if self.has_several_sources => format!(" of {}", self.name_source(tag)),
                _ => String::new(),
            };
            lines.push(format!(
                "gap: no test{source} passed from {} to {} ({})",
                gap.first_day,
                gap.last_day,
                count_of(gap.weeks, "week")
            ));
        }
        for record in &self.unreadable {
            lines.push(format!(
                "unreadable: {}, a record of {}: {}",
                record.object,
                show_time(&record.started),
                record.reason
            ));
        }
        lines.push(self.summarise());
        lines.join("\n")
    }

    fn make_table(&self) -> Table {
        let mut table = Table::new(&[
            "started", "source", "outcome", "took", "restored", "rows", "loaded",
        ]);
        for test in &self.tests {
            let mut cells = vec![
                show_time(&test.started),
                self.name_source(&test.source_tag),
                test.outcome.clone(),
            ];
            if test.job == 0 {
                cells.extend(vec![String::new(); 4]);
            } else {
                cells.extend([
                    seconds(test.duration_seconds),
                    describe_state(test),
                    test.rows.to_string(),
                    describe_extent(test),
                ]);
            }
            table.cells(cells);
        }
        table
    }

    /// Returns a source's name, or its tag if no record has the name.
    fn name_source(&self, tag: &str) -> String {
        let mut tests = self.tests.iter();
        let named = tests.find(|test| test.source_tag == tag && !test.source.is_empty());
        named.map_or_else(|| format!("#{tag}"), |test| test.source.clone())
    }

    fn summarise(&self) -> String {
        let with_outcome = |outcome| {
            self.tests
                .iter()
                .filter(move |test| has_outcome(test, outcome))
        };
        let samples = with_outcome(TestOutcome::Passed)
            .filter(|test| test.is_sample)
            .count();
        let weeks: u64 = self.gaps.iter().map(|gap| gap.weeks).sum();
        let mut text = format!(
            "{}: {} passed ({samples} with only a sample), {} failed, {} cancelled, {} not started; {} without a passed test",
            count_of(self.tests.len(), "restore test"),
            with_outcome(TestOutcome::Passed).count(),
            with_outcome(TestOutcome::Failed).count(),
            with_outcome(TestOutcome::Cancelled).count(),
            with_outcome(TestOutcome::NotStarted).count(),
            count_of(weeks, "week"),
        );
        let not_restored = with_outcome(TestOutcome::NotRestored).count();
        if not_restored > 0 {
            text.push_str(&format!("; {not_restored} only verified the objects"));
        }
        if !self.is_whole() {
            let records = count_of(self.unreadable.len(), "record");
            text.push_str(&format!("; {records} cannot be read"));
        }
        text
    }
}

fn has_outcome(test: &v1::TestRecord, outcome: TestOutcome) -> bool {
    test.outcome == outcome.as_str()
}

fn describe_state(test: &v1::TestRecord) -> String {
    let log = if test.with_log { " and later log" } else { "" };
    let copy = if test.of_copy { ", from the copy" } else { "" };
    format!("{}{log}{copy}", show_time(&test.backup_end))
}

fn describe_extent(test: &v1::TestRecord) -> String {
    if has_outcome(test, TestOutcome::NotRestored) {
        return "nothing: only verified the objects".to_owned();
    }
    if !test.is_sample {
        let is_whole = has_outcome(test, TestOutcome::Passed);
        return if is_whole { "all" } else { "" }.to_owned();
    }
    match test.sample.as_str() {
        "" => "only a sample".to_owned(),
        sample => format!("only a sample: {sample}"),
    }
}

fn describe_error(test: &v1::TestRecord) -> Option<String> {
    let code = match test.error_code.as_str() {
        "" if has_outcome(test, TestOutcome::NotRestored) => "no server",
        "" => return None,
        code => code,
    };
    let message = match test.error.as_str() {
        "" => "the message is not recorded, because the backups are encrypted",
        message => message,
    };
    Some(format!(
        "{}: the test of {}: {message} ({code})",
        test.outcome,
        show_time(&test.started)
    ))
}

fn read_time(text: &str) -> Result<Timestamp, Fault> {
    text.parse()
        .map_err(|error| Fault::internal(format!("the time of a restore test: {error}")))
}
