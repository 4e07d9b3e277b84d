//! The actor and lifecycle of one task.

use actix::{Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, WrapFuture};
use holdfast_collection::Depth;
use holdfast_collection::as_damage;
use holdfast_env::LeaseScope;
use holdfast_proto::{LeaseReportBody, Work};
use holdfast_types::{ErrorCode, Fault, JobSpec, Party};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info, warn};

use super::activity::Activity;
use super::context::TaskContext;
use super::halt::Halt;
use super::stage::gone;
use super::{backup, copy, follow, restore, verify};
use crate::agent::TaskGone;
use crate::bounds::QUIET_DEADLINE;

/// The agent's handle to a task. Dropping it stops the task immediately, without a report to the
/// leader.
pub(crate) struct TaskHandle {
    address: Addr<TaskActor>,
    stop: CancellationToken,
    abort: DropGuard,
    activity: Activity,
    is_alone: Arc<AtomicBool>,
    /// The id of the cluster key that the task seals with. A follower seals nothing, and must not
    /// keep an old key in use for as long as it runs.
    pub(crate) key: Option<String>,
}

impl TaskHandle {
    /// Starts the task. The permit is returned once the task is completely gone.
    pub(crate) fn start(task_context: TaskContext, permit: OwnedSemaphorePermit) -> Self {
        Self {
            stop: task_context.stop.clone(),
            abort: task_context.abort.clone().drop_guard(),
            activity: task_context.activity.clone(),
            is_alone: Arc::clone(&task_context.is_alone),
            key: (!matches!(task_context.grant.spec, JobSpec::Follow(_)))
                .then(|| task_context.bound_key.id()),
            address: TaskActor {
                begun: Some((task_context, permit)),
            }
            .start(),
        }
    }

    /// Asks the task to stop gracefully and release its lease.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Detaches a task that has sent its final report, so that it exits by itself.
    pub(crate) fn detach_task(self) {
        self.abort.disarm();
    }

    /// Tells a follower whether it must go on without coordinators.
    pub(crate) fn set_alone(&self, is_alone: bool) {
        self.is_alone.store(is_alone, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.address.connected()
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.activity
    }
}

struct TaskActor {
    begun: Option<(TaskContext, OwnedSemaphorePermit)>,
}

impl Actor for TaskActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        let Some((task_context, permit)) = self.begun.take() else {
            return context.stop();
        };
        let life = async move {
            live(&task_context).await;
            drop(permit);
            // If the agent is gone, it no longer tracks any tasks.
            let _ = task_context
                .agent
                .send(TaskGone(task_context.lease()))
                .await;
        };
        context.spawn(life.into_actor(self).map(|(), _, context| context.stop()));
    }
}

/// Runs a task from start to final report.
async fn live(task_context: &TaskContext) {
    // Spawn the flow as a separate runtime task, so that its panic becomes an error instead of
    // unwinding here.
    let lease = task_context.lease();
    let work = Box::pin(perform(task_context.clone()));
    let mut flow = tokio::task::spawn_local(LeaseScope::run(lease.task, lease.epoch, work));
    let joined = tokio::select! {
        biased;
        () = task_context.abort.cancelled() => None,
        joined = &mut flow => Some(joined),
    };
    let end = match joined {
        Some(Ok(end)) => end,
        Some(Err(_)) => Err(Halt::Failed(gone("flow"))),
        None => {
            flow.abort();
            // Wait until the flow is dropped. The result is known to be a cancellation.
            let _ = flow.await;
            Err(Halt::Dropped)
        }
    };
    task_context.alive.close();
    if tokio::time::timeout(QUIET_DEADLINE, task_context.alive.wait())
        .await
        .is_err()
    {
        warn!(lease = %task_context.lease(), "a stage of the task did not stop");
    }
    task_context
        .abort
        .run_until_cancelled(conclude(task_context, end))
        .await;
}

/// Reports the task's outcome to the leader, if a report is needed.
async fn conclude(task_context: &TaskContext, end: Result<(), Halt>) {
    let lease = task_context.lease();
    let body = match end {
        Ok(()) => {
            debug!(%lease, "finished");
            task_context.shared.stats.update().finished += 1;
            return;
        }
        Err(Halt::Dropped) => return,
        Err(Halt::Stopped) => {
            info!(%lease, "giving the lease back");
            task_context.shared.stats.update().released += 1;
            LeaseReportBody::Released
        }
        Err(Halt::Failed(fault)) => {
            let fault = fail_test_on_full_disk(task_context, fault);
            let fault = take_absence_for_damage(task_context, fault);
            // The leader logs transient errors once for all tasks of the job.
            if fault.is_retryable() {
                debug!(%lease, %fault, "task failed")
            } else {
                warn!(%lease, %fault, "task failed")
            }
            task_context.shared.stats.update().failed += 1;
            LeaseReportBody::Failed { fault }
        }
    };
    if let Err(halt) = task_context.report(&task_context.reporter(), body).await {
        debug!(%lease, ?halt, "the final report was not accepted");
    }
}

/// Makes a full disk permanent for a restore test. Its scratch databases must be dropped at once,
/// because an application may share the disk.
fn fail_test_on_full_disk(task_context: &TaskContext, fault: Fault) -> Fault {
    let grant = &task_context.grant;
    let is_loading = grant.spec.is_restore_test() && !matches!(grant.work, Work::Revert { .. });
    if is_loading && fault.code == ErrorCode::StorageFull {
        Fault::precondition(fault.message)
            .hint("a restore test needs space for a whole copy: use another scratch source")
    } else {
        fault
    }
}

/// Calls a chain damaged if its store lacks an object that a restore needs. Its schedule then replaces it.
fn take_absence_for_damage(task_context: &TaskContext, fault: Fault) -> Fault {
    let is_missing =
        fault.code == ErrorCode::NotFound && matches!(fault.party, Some(Party::Store(_)));
    if is_missing && matches!(task_context.grant.spec, JobSpec::Restore(_)) {
        as_damage(fault)
    } else {
        fault
    }
}

/// Waits for a slot and performs the task's work.
async fn perform(task_context: TaskContext) -> Result<(), Halt> {
    // A follower never ends and mostly waits, so it takes no slot.
    let grant = Arc::clone(&task_context.grant);
    if let (JobSpec::Follow(spec), Work::Plan { member, .. }) = (&grant.spec, &grant.work) {
        return Box::pin(follow::run(&task_context, spec, *member)).await;
    }
    let slots = Arc::clone(&task_context.shared.slots);
    let _slot = tokio::select! {
        biased;
        () = task_context.stop.cancelled() => return Err(Halt::Stopped),
        slot = slots.acquire_owned() => slot.map_err(|_| Halt::Stopped)?,
    };
    match (&grant.spec, &grant.work) {
        (JobSpec::Backup(spec), work) if spec.is_compaction() && spec.kind.is_logged() => {
            backup::logged::compact(&task_context, spec, work).await
        }
        (JobSpec::Backup(spec), Work::Plan { member, span_size }) if spec.is_compaction() => {
            backup::compaction::plan(&task_context, *member, *span_size).await
        }
        (JobSpec::Backup(spec), Work::Span(span)) if spec.is_compaction() => {
            backup::compaction::run(&task_context, spec, span).await
        }
        (JobSpec::Backup(spec), work) if spec.kind.is_logged() => {
            backup::logged::back_up(&task_context, spec, work).await
        }
        (JobSpec::Restore(spec), work) if spec.kind.is_logged() => {
            restore::logged::restore(&task_context, spec, work).await
        }
        (JobSpec::Backup(spec), Work::Plan { member, span_size }) => {
            backup::plan::run(&task_context, spec, *member, *span_size).await
        }
        (JobSpec::Backup(spec), Work::Span(span)) => {
            backup::span::run(&task_context, spec, span).await
        }
        (JobSpec::Restore(spec), Work::Plan { member, span_size }) => {
            restore::plan::run(&task_context, spec, *member, *span_size).await
        }
        (JobSpec::Restore(spec), Work::Span(span)) => {
            restore::span::run(&task_context, spec, span).await
        }
        (JobSpec::Restore(spec), Work::Finish { member, relations }) => {
            restore::end::finish(&task_context, spec, *member, relations).await
        }
        (JobSpec::Restore(spec), Work::Revert { member }) => {
            restore::end::revert(&task_context, spec, *member).await
        }
        (JobSpec::Copy(spec), work) => Box::pin(copy::run(&task_context, spec, work)).await,
        (JobSpec::Verify(spec), work) => verify::run(&task_context, spec, Depth::Rows, work).await,
        (JobSpec::CheckFiles(spec), work) => {
            verify::run(&task_context, spec, Depth::Length, work).await
        }
        (spec, work) => Err(Halt::Failed(Fault::internal(format!(
            "a {} has no such task: {}",
            spec.kind(),
            name(work)
        )))),
    }
}

fn name(work: &Work) -> &'static str {
    match work {
        Work::Plan { .. } => "plan",
        Work::Span(_) => "span",
        Work::Finish { .. } => "finish",
        Work::Revert { .. } => "revert",
    }
}
