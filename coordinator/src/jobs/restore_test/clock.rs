//! The restore test clock submits the restore tests and the refreshes that are due.
//!
//! If the leader dies between submitting a test and recording that, the next one finds the job under
//! the test's request key. The ledger records the result when the job ends, and drops the scratch
//! databases through the job's own tasks.

use holdfast_ledger::{
    Action, LayerRecord, Ledger, RefreshChange, RefreshRecord, RestoreTestChange, RestoreTestRecord,
};
use holdfast_types::{
    BackupTemplate, ErrorCode, Fault, RequestKey, ScheduleId, SourceName, Timestamp,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::sample::choose_sample;
use crate::actors::schedule_clock::next_of;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::jobs::refresh::find_cadence;
use crate::jobs::restore::{ScratchPurpose, ScratchRestore, submit_scratch_restore};
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;

/// The interval between checks for due tests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff between two attempts to submit a test.
const RETRY_BACKOFF: Duration = Duration::from_secs(15);
/// How long a test that cannot be submitted is retried before it counts as failed.
const RETRY_PERIOD: Duration = Duration::from_secs(600);

/// The first and the last failed attempt to submit each due test, on the monotonic clock.
type TestAttempts = BTreeMap<RequestKey, (Duration, Duration)>;

/// Starts the restore test clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("restore test clock", core, term, |core, _| async move {
        let mut attempts = TestAttempts::new();
        loop {
            attempts = run_due_tests(Arc::clone(&core), attempts).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

async fn run_due_tests(core: Arc<Core>, before: TestAttempts) -> TestAttempts {
    let now = core.env.clock.now();
    let all: Vec<DueTest> = core.replica.read(|ledger| {
        let tests = ledger
            .restore_tests()
            .filter_map(|test| DueTest::of(ledger, test, now));
        let refreshes = ledger
            .refreshes()
            .filter_map(|refresh| DueTest::of_refresh(ledger, refresh, now));
        tests.chain(refreshes).collect()
    });
    let mut attempts = TestAttempts::new();
    for due in all {
        // It waits for the end of an upgrade, and never falls back on the backed-up server.
        if due.is_private && !core.replica.is_upgraded() {
            continue;
        }
        let schedule = due.schedule;
        let monotonic = core.env.clock.monotonic();
        let earlier = before.get(&due.key).copied();
        if let Some(earlier) =
            earlier.filter(|(_, last)| monotonic < *last + choose_pause(RETRY_BACKOFF))
        {
            attempts.insert(due.key, earlier);
            continue;
        }
        let first = earlier.map_or(monotonic, |(first, _)| first);
        let error = Box::pin(due.submit(&core)).await.err();
        if let Some(fault) = &error {
            // If it is unknown whether a job exists, only a retry can tell.
            let is_unknown = matches!(fault.code, ErrorCode::Unknown | ErrorCode::NoLeader);
            if is_unknown || fault.is_retryable() && monotonic < first + RETRY_PERIOD {
                tracing::debug!(%schedule, %fault, "a restore test will be submitted again");
                attempts.insert(due.key, (first, monotonic));
                continue;
            }
            tracing::error!(%schedule, %fault, "a restore test or a refresh could not be submitted");
        }
        let next = next_of(&due.cron, core.env.clock.now());
        let action = match due.test {
            Some(_) => Action::RestoreTest {
                schedule,
                change: RestoreTestChange::Fire {
                    due: due.time,
                    next,
                    error,
                },
            },
            None => Action::Refresh {
                schedule,
                change: RefreshChange::Fire {
                    due: due.time,
                    next,
                    error,
                },
            },
        };
        if let Err(fault) = core.replica.make(action).await {
            tracing::debug!(%schedule, %fault, "a restore test's start is not recorded");
        }
    }
    attempts
}

/// A restore test or a refresh that is due.
struct DueTest {
    schedule: ScheduleId,
    time: Timestamp,
    cron: String,
    key: RequestKey,
    /// `None` for a refresh.
    test: Option<RestoreTestRecord>,
    into: SourceName,
    template: Arc<BackupTemplate>,
    /// The layer to restore. `None` if there is no backup yet, or the test has its job already.
    layer: Option<LayerRecord>,
    /// Whether it uses a private server.
    is_private: bool,
}

impl DueTest {
    /// Returns `None` if the test is not due, is paused, or waits for the previous one.
    fn of(ledger: &Ledger, test: &RestoreTestRecord, now: Timestamp) -> Option<Self> {
        let full = ledger.schedule(test.schedule)?;
        if test.next_run > now || full.paused {
            return None;
        }
        let key = RequestKey::of_restore_test(full.id, test.next_run);
        let is_submitted = ledger.job_of_request(&key).is_some();
        if !is_submitted && ledger.running_restore_test(full.id).is_some() {
            return None;
        }
        let source = ledger.source(&full.template.source);
        let into = ledger.find_scratch_source(test);
        Some(Self {
            schedule: full.id,
            time: test.next_run,
            cron: test.cron.clone(),
            key,
            is_private: into.is_none() && source.is_some_and(|own| own.kind.is_logged()),
            into: into.unwrap_or_else(|| full.template.source.clone()),
            test: Some(test.clone()),
            template: Arc::clone(&full.template),
            layer: if is_submitted {
                None
            } else {
                ledger.layer_to_test(full).cloned()
            },
        })
    }

    /// Like [`Self::of`]. A refresh also waits for its schedule's first backup.
    fn of_refresh(ledger: &Ledger, refresh: &RefreshRecord, now: Timestamp) -> Option<Self> {
        let full = ledger.schedule(refresh.schedule)?;
        if refresh.next_run > now || full.paused {
            return None;
        }
        let key = RequestKey::of_refresh(full.id, refresh.next_run);
        let layer = match ledger.job_of_request(&key) {
            Some(_) => None,
            None if ledger.running_refresh(full.id).is_some() => return None,
            None => Some(ledger.layer_to_test(full)?.clone()),
        };
        Some(Self {
            schedule: full.id,
            time: refresh.next_run,
            cron: find_cadence(ledger, full),
            key,
            is_private: false,
            into: ledger.find_refreshed_source(full.id)?,
            test: None,
            template: Arc::clone(&full.template),
            layer,
        })
    }

    async fn submit(&self, core: &Core) -> Result<(), Fault> {
        let Some(layer) = &self.layer else {
            return Ok(());
        };
        let template = self.template.as_ref();
        let is_of_copy = template.copy.as_ref().is_some_and(|copy| copy.is_tested);
        // The second collection may be about to receive the backup. So a missing backup is a
        // transient error, and fails the test only when the retries end.
        let wait_for_copy = |fault: Fault| match fault.code {
            ErrorCode::NotFound | ErrorCode::NotCovered if is_of_copy => Fault::unavailable(
                format!("the copy lacks the newest backup: {}", fault.message),
            ),
            _ => fault,
        };
        let restore = ScratchRestore {
            schedule: self.schedule,
            template,
            chain: &layer.path.full,
            end: layer.end,
            into: &self.into,
            purpose: self.test.as_ref().map_or(ScratchPurpose::Refresh, |test| {
                ScratchPurpose::Test {
                    is_private: self.is_private,
                    sample: choose_sample(core, test, template, self.is_private),
                }
            }),
            request: self.key.clone(),
        };
        submit_scratch_restore(core, restore)
            .await
            .map_err(wait_for_copy)
    }
}
