//! Builds indexes in parallel, largest tables first, and turns the unique ones into constraints.

use crate::destination::fallbacks::StepFallback;
use crate::destination::marks::commit_asynchronously;
use crate::destination::pool::run_on_sessions;
use crate::destination::progress::RestoreProgress;
use crate::destination::step_batches::{SMALL_BYTES, in_groups, shared_lookup};
use crate::destination::work_database::{WorkDatabase, table_facts};
use futures::future::join;
use holdfast_postgres_schema::{IndexStep, Step};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;

/// The minimum memory for one index build, in MiB. This is PostgreSQL's default.
const MIN_INDEX_MEMORY_MIB: u64 = 64;

/// The interval between two polls of the indexes' progress.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Selects the index builds in the session's database, each with its pid and its progress in
/// thousandths. The first half covers reading the table, and the second writing the index.
const BUILT: &str = "SELECT pid, CASE WHEN tuples_total > 0 THEN 500 + 500 * LEAST(tuples_done, tuples_total) / tuples_total \
       WHEN blocks_total > 0 THEN 500 * LEAST(blocks_done, blocks_total) / blocks_total ELSE 0 END \
     FROM pg_catalog.pg_stat_progress_create_index WHERE datname = pg_catalog.current_database()";

const THOUSAND: u64 = 1000;

/// The concurrency and memory limits for building indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexLimits {
    /// The number of concurrent sessions.
    pub sessions: usize,
    /// The total server memory for all sessions, in MiB.
    pub memory: u64,
}

impl IndexLimits {
    fn settings(self) -> String {
        let sessions = u64::try_from(self.sessions.max(1)).unwrap_or(1);
        let memory = (self.memory / sessions).max(MIN_INDEX_MEMORY_MIB);
        // Never lower the server's own setting.
        format!(
            "SELECT pg_catalog.set_config('maintenance_work_mem', '{memory}MB', false) \
             WHERE pg_catalog.pg_size_bytes(pg_catalog.current_setting('maintenance_work_mem')) < {}",
            memory << 20
        )
    }
}

impl WorkDatabase {
    /// Builds indexes in parallel, then attaches constraints to them in order.
    pub async fn indexes(
        &self,
        steps: &[IndexStep],
        limits: IndexLimits,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.open().await?;
        let tables: BTreeSet<String> = steps.iter().filter_map(|step| step.table.clone()).collect();
        let facts = table_facts(&session, &tables).await?;
        let done = self.marks.with_prefix(&session, "entry/").await?;
        let of = |step: &IndexStep| step.table.as_ref().and_then(|table| facts.get(table));
        let mut builds = Vec::new();
        let mut constraints = Vec::new();
        // A transaction with several steps locks several tables. All sessions use the same table
        // order, so they cannot deadlock.
        let mut steps: Vec<&IndexStep> = steps.iter().collect();
        steps.sort_by_key(|step| &step.table);
        for step in steps {
            let size = of(step).map_or(0, |facts| facts.bytes);
            match &step.split {
                Some(split) if of(step).is_some_and(|facts| facts.is_partitioned) => {
                    // A partitioned table's index cannot be turned into a constraint. The table has
                    // no rows of its own, so adding the constraint directly is quick.
                    constraints.push(split.whole.clone());
                }
                // Since version 18, attaching an index as a primary key makes an inherited NOT NULL
                // local to the table.
                Some(split) if of(step).is_some_and(|facts| facts.is_heir) => {
                    builds.push((size, split.whole.clone()));
                }
                // Use one statement instead of two, unless the first of the two has already run.
                Some(split)
                    if done.contains(&split.whole.mark)
                        || size <= SMALL_BYTES && !done.contains(&step.step.mark) =>
                {
                    builds.push((size, split.whole.clone()));
                }
                Some(split) => {
                    builds.push((size, step.step.clone()));
                    constraints.push(split.attach.clone());
                }
                None => builds.push((size, step.step.clone())),
            }
        }
        // The sort is stable, so equal sizes keep the table order.
        builds.sort_by_key(|(size, _)| std::cmp::Reverse(*size));
        run_in_parallel(
            self,
            &session,
            limits,
            &builds,
            "indexes",
            progress,
            StepFallback::Missing,
        )
        .await?;
        // An index that is rolled back has still set `relhasindex`, and the server does not tell other
        // sessions. One that writes its cached row back would leave the table without any index.
        self.spare_sessions().clear();
        let session = self.open().await?;
        // A constraint cannot be attached to a missing index. The index's problem already has the
        // whole statement.
        let left_out = self.left_out(&session).await?;
        constraints.retain(|step: &Step| {
            let entry = step.mark.strip_suffix("/attach");
            !entry.is_some_and(|entry| left_out.contains(&format!("{entry}/index")))
        });
        self.in_order(
            &session,
            "constraints",
            &constraints,
            StepFallback::Missing,
            progress,
        )
        .await?;
        self.keep_session(session);
        Ok(())
    }
}

/// Runs the steps that are not yet done on several sessions at once. Each step comes with its
/// table's size. The first failure drops the other sessions, which cancels their statements.
/// `watcher` polls their progress.
pub(crate) async fn run_in_parallel(
    work_db: &WorkDatabase,
    watcher: &Session,
    limits: IndexLimits,
    steps: &[(u64, Step)],
    phase: &'static str,
    progress: &dyn RestoreProgress,
    refusal: StepFallback,
) -> Result<(), Fault> {
    if steps.is_empty() {
        return Ok(());
    }
    let marks = work_db.marks.with_prefix(watcher, "entry/").await?;
    let all = steps.iter().map(|(bytes, _)| *bytes).sum();
    progress.phase(phase, steps.len(), all);
    let (done, left): (Vec<_>, Vec<_>) = steps
        .iter()
        .partition(|(_, step)| marks.contains(&step.mark));
    for (bytes, step) in done {
        progress.ended(&step.name, *bytes);
    }
    let left = in_groups(
        left,
        |(bytes, _)| *bytes,
        |(bytes, step)| shared_lookup(step, *bytes),
    );
    let running = &RunningSteps::default();
    let sessions = run_on_sessions(limits.sessions, left, |groups| async move {
        let session = work_db.open_as_application().await?;
        run(&session, "cannot set up a session", &limits.settings()).await?;
        commit_asynchronously(&session).await?;
        let pid = session.info().pid;
        for group in groups {
            let steps: Vec<&Step> = group.iter().map(|(_, step)| step).collect();
            let are_done = work_db.run_together(&session, &steps).await?;
            for (bytes, step) in group {
                if !are_done {
                    progress.started(&step.name);
                    running.lock().insert(pid, (step.name.clone(), *bytes));
                    let outcome = make_in_memory(work_db, &session, step, refusal, progress).await;
                    running.lock().remove(&pid);
                    outcome?;
                }
                progress.ended(&step.name, *bytes);
            }
        }
        work_db.keep_session(session);
        Ok(())
    });
    let (ended, over) = oneshot::channel();
    let all = async {
        let outcome = sessions.await;
        drop(ended);
        outcome
    };
    let (outcome, ()) = join(all, running.watch(watcher, progress, over)).await;
    outcome?;
    work_db.marks.flush(watcher, phase).await
}

/// Runs a step. If the server lacks the memory, tries again with its own setting, and then without
/// the parallel workers that need shared memory.
async fn make_in_memory(
    work_db: &WorkDatabase,
    session: &Session,
    step: &Step,
    refusal: StepFallback,
    progress: &dyn RestoreProgress,
) -> Result<(), Fault> {
    let mut remedies = [
        "RESET maintenance_work_mem",
        "SET max_parallel_maintenance_workers = 0",
    ]
    .into_iter();
    loop {
        let Err(fault) = work_db.make(session, step, refusal, progress).await else {
            return Ok(());
        };
        // The server reports a lack of shared memory as a full disk.
        let lacks_memory = matches!(sql_state(&fault), Some("53100" | "53200"));
        if !lacks_memory {
            return Err(fault);
        }
        match remedies.next() {
            Some(remedy) => run(session, "cannot set up a session", remedy).await?,
            None => return Err(fault),
        }
    }
}

/// The running steps: for each session's pid, the step's name and its table's size.
#[derive(Debug, Default)]
struct RunningSteps(Mutex<BTreeMap<i32, (String, u64)>>);

impl RunningSteps {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, (String, u64)>> {
        self.0.lock()
    }

    /// Reports the progress of index builds until `over` fires. A failure to read the progress is
    /// ignored.
    async fn watch(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
        mut over: oneshot::Receiver<()>,
    ) {
        loop {
            tokio::select! {
                biased;
                _ = &mut over => return,
                () = tokio::time::sleep(PROGRESS_POLL_INTERVAL) => {}
            }
            let Ok(built) =
                query_rows(session, "cannot read the progress of index builds", BUILT).await
            else {
                return;
            };
            // Hold the lock, so that a step that ends meanwhile is reported afterwards.
            let running = self.lock();
            for row in built {
                let (Ok(pid), Ok(share)) = (row.number(0), row.number::<u64>(1)) else {
                    continue;
                };
                if let Some((name, bytes)) = running.get(&pid) {
                    progress.reached(name, bytes / THOUSAND * share.min(THOUSAND));
                }
            }
        }
    }
}
