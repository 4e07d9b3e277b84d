//! Builds indexes in parallel, the largest tables first, and makes constraints of the unique ones.

use super::pool::run_on_sessions;
use super::progress::RestoreProgress;
use super::refused::StepFallback;
use super::together::{SMALL_BYTES, in_groups, shared_lookup};
use super::work_database::{WorkDatabase, table_facts};
use crate::schema::{IndexStep, Step};
use crate::session::Session;
use crate::text_row::{ask, run};
use futures::future::join;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// Least memory that one index build gets, in MiB: PostgreSQL's own default.
const LEAST_MEMORY: u64 = 64;

/// The pause between two looks at how far indexes are.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Indexes that are being built in the session's database: the process that does, and how far it is, in thousandths: the table is read in the first half, and
/// the index written in the second.
const BUILT: &str = "SELECT pid, CASE WHEN tuples_total > 0 THEN 500 + 500 * LEAST(tuples_done, tuples_total) / tuples_total \
       WHEN blocks_total > 0 THEN 500 * LEAST(blocks_done, blocks_total) / blocks_total ELSE 0 END \
     FROM pg_catalog.pg_stat_progress_create_index WHERE datname = pg_catalog.current_database()";

const THOUSAND: u64 = 1000;

/// How many things are built at once, and with how much memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexLimits {
    /// Sessions at work.
    pub sessions: usize,
    /// The server's memory for all of them together, in MiB.
    pub memory: u64,
}

impl IndexLimits {
    fn settings(self) -> String {
        let sessions = u64::try_from(self.sessions.max(1)).unwrap_or(1);
        let memory = (self.memory / sessions).max(LEAST_MEMORY);
        format!("SET maintenance_work_mem = '{memory}MB'")
    }
}

impl WorkDatabase {
    /// Builds indexes in parallel, then attaches constraints to them in order.
    pub(super) async fn indexes(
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
        let (mut builds, mut constraints) = (Vec::new(), Vec::new());
        // A transaction of several steps locks several tables. With one order of tables for all
        // sessions, they do not deadlock.
        let mut steps: Vec<&IndexStep> = steps.iter().collect();
        steps.sort_by_key(|step| &step.table);
        for step in steps {
            let size = of(step).map_or(0, |facts| facts.bytes);
            match &step.split {
                Some(split) if of(step).is_some_and(|facts| facts.is_partitioned) => {
                    // No constraint can be made of an index of a partitioned table; it has no rows of its own, so this is quick.
                    constraints.push(split.whole.clone());
                }
                // A primary key made of an index makes an inherited NOT NULL the table's own (since 18).
                Some(split) if of(step).is_some_and(|facts| facts.is_heir) => {
                    builds.push((size, split.whole.clone()));
                }
                // One statement in the place of two, unless the first of the two was run before.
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
        // That order stays among equals.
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
        // Without its index there is nothing to make a constraint of; the index was named with the whole.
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
        .await
    }
}

/// Runs steps, each with the size of its table, on several sessions at once, without those that were run before. The first failure drops the
/// other sessions, which stops what they do. `watcher` asks for their progress.
pub(super) async fn run_in_parallel(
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
        let pid = session.info().pid;
        for group in groups {
            let steps: Vec<&Step> = group.iter().map(|(_, step)| step).collect();
            let are_done = work_db.run_together(&session, &steps).await?;
            for (bytes, step) in group {
                if !are_done {
                    progress.started(&step.name);
                    running.lock().insert(pid, (step.name.clone(), *bytes));
                    let outcome = work_db.make(&session, step, refusal, progress).await;
                    running.lock().remove(&pid);
                    outcome?;
                }
                progress.ended(&step.name, *bytes);
            }
        }
        work_db.marks.flush(&session, phase).await
    });
    let (ended, over) = oneshot::channel();
    let all = async {
        let outcome = sessions.await;
        drop(ended);
        outcome
    };
    let (outcome, ()) = join(all, running.watch(watcher, progress, over)).await;
    outcome
}

/// Steps that sessions are running: the session's process, the step's name, and the size of its table.
#[derive(Debug, Default)]
struct RunningSteps(Mutex<BTreeMap<i32, (String, u64)>>);

impl RunningSteps {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, (String, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells how far indexes are while they are built, until `over`. That the server does not say is no error.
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
                () = tokio::time::sleep(LOOK_AGAIN) => {}
            }
            let Ok(built) = ask(session, "cannot read the progress of indexes", BUILT).await else {
                return;
            };
            // A step that ends meanwhile is told of afterwards.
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
