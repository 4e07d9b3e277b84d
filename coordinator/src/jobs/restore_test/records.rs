//! Derives the records of restore tests from the ledger.

use holdfast_collection::{Census, RecordedRestore, TestOutcome, TestRecord};
use holdfast_ledger::{Job, Ledger, ScheduleRecord, UnstartedTest};
use holdfast_types::{CollectionAccess, JobSpec, JobState, LayerPath, SourceKind};

/// The checks that need no server.
const OBJECT_CHECKS: [&str; 2] = ["object-digests", "completeness"];
/// The further check of every passed test.
const ROW_CHECK: &str = "row-counts";
/// The further checks of a source that has definitions.
const DATABASE_CHECKS: [&str; 3] = ["row-checksums", "indexes", "constraints"];

/// A record, and a collection that must have it.
pub(super) struct DueRecord {
    pub(super) collection: String,
    pub(super) access: CollectionAccess,
    pub(super) record: TestRecord,
}

/// Lists the records of all ended tests that the ledger still knows.
pub(super) fn list_records(ledger: &Ledger) -> Vec<DueRecord> {
    let mut due = Vec::new();
    for job in ledger.jobs() {
        let Some(id) = job.restore_test_of() else {
            continue;
        };
        let schedule = ledger.schedule(id);
        let Some(record) = describe_job(ledger, job, schedule) else {
            continue;
        };
        // A report on the schedule's own collection must show the tests of its copy too.
        if let Some(schedule) = schedule.filter(|schedule| is_of_copy(job, schedule)) {
            due.push(DueRecord::of_schedule(schedule, record.clone()));
        }
        due.push(DueRecord {
            collection: job.spec().collection().to_owned(),
            access: job.spec().access().clone(),
            record,
        });
    }
    for test in ledger.restore_tests() {
        let Some(schedule) = ledger.schedule(test.schedule) else {
            continue;
        };
        for unstarted in &test.unstarted {
            if unstarted.collection == schedule.template.collection {
                let record = describe_unstarted(unstarted, schedule);
                due.push(DueRecord::of_schedule(schedule, record));
            }
        }
    }
    due
}

impl DueRecord {
    fn of_schedule(schedule: &ScheduleRecord, record: TestRecord) -> Self {
        Self {
            collection: schedule.template.collection.clone(),
            access: schedule.template.access.clone(),
            record,
        }
    }
}

fn is_of_copy(job: &Job, schedule: &ScheduleRecord) -> bool {
    let copy = schedule.template.copy.as_ref();
    copy.is_some_and(|copy| copy.to.collection == job.spec().collection())
}

/// Returns `None` until the job has ended.
fn describe_job(
    ledger: &Ledger,
    job: &Job,
    schedule: Option<&ScheduleRecord>,
) -> Option<TestRecord> {
    let JobSpec::Restore(spec) = job.spec().as_ref() else {
        return None;
    };
    let result = job.restore_test_result(job.finished_at()?)?;
    let restore = result.restore?;
    let source = match schedule {
        Some(schedule) => &schedule.template.source,
        // The job's own source is the scratch source.
        None => {
            let full = LayerPath::full(restore.chain.clone());
            let layer = ledger.catalogue().layer(&restore.collection, &full);
            layer.map(|layer| &layer.source).or(job.spec().source())?
        }
    };
    // A message or a sample may name tables, and quote rows.
    let is_encrypted = job.spec().chain_keys().next().is_some()
        || schedule.is_some_and(|schedule| schedule.template.keys.is_some());
    let reveal = |text: String| (!is_encrypted).then_some(text);
    let (outcome, checks) = match (&result.error, job.state()) {
        (None, _) if restore.not_restored.is_some() => (
            TestOutcome::NotRestored,
            OBJECT_CHECKS.map(str::to_owned).into(),
        ),
        (None, _) => (TestOutcome::Passed, list_checks(spec.kind)),
        (Some(_), JobState::Canceled) => (TestOutcome::Cancelled, Vec::new()),
        (Some(_), _) => (TestOutcome::Failed, Vec::new()),
    };
    Some(TestRecord {
        started: job.created_at(),
        outcome,
        source_tag: Census::tag(source.as_str()),
        source: reveal(source.to_string()),
        schedule: job.restore_test_of()?,
        restore: Some(RecordedRestore {
            job: restore.job,
            duration: restore.duration,
            chain: restore.chain,
            backup_end: restore.end,
            with_log: spec.resolved.log_point.is_some(),
            of_copy: schedule.is_some_and(|schedule| is_of_copy(job, schedule)),
            rows: restore.rows,
            bytes: restore.bytes,
            is_sample: restore.sample.is_some(),
            sample: restore.sample.and_then(|sample| reveal(sample.description)),
            checks,
        }),
        error_code: result
            .error
            .as_ref()
            .map(|error| error.code.as_str().to_owned()),
        error: (result.error.map(|error| error.message))
            .or(restore.not_restored)
            .and_then(reveal),
    })
}

fn describe_unstarted(test: &UnstartedTest, schedule: &ScheduleRecord) -> TestRecord {
    let template = &schedule.template;
    let reveal = |text: String| template.keys.is_none().then_some(text);
    TestRecord {
        started: test.at,
        outcome: TestOutcome::NotStarted,
        source_tag: Census::tag(template.source.as_str()),
        source: reveal(template.source.to_string()),
        schedule: schedule.id,
        restore: None,
        error_code: Some(test.error.code.as_str().to_owned()),
        error: reveal(test.error.message.clone()),
    }
}

fn list_checks(kind: SourceKind) -> Vec<String> {
    let mut checks = OBJECT_CHECKS.to_vec();
    checks.push(ROW_CHECK);
    if kind.descriptor().has_definitions {
        checks.extend(DATABASE_CHECKS);
    }
    checks.into_iter().map(str::to_owned).collect()
}
