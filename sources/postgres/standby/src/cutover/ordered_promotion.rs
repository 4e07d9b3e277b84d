//! The job's side of a cutover. It carries out the command's [orders](super::orders).

use async_trait::async_trait;
use futures::FutureExt;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_server::lock_capacity::{LockCapacity, is_lock_table_full};
use holdfast_postgres_server::session::Session;
use holdfast_source::{CutoverPromotion, CutoverTurn, LayerReader, LoggedRestore};
use holdfast_types::{ErrorCode, Fault, JobId, Millis, Timestamp};
use std::time::Duration;

use super::comparison::sum_standby;
use super::orders::{Order, OrderReply, Task};
use super::prepared::PreparedPromotion;
use super::record::CutoverRecord;
use super::signal::Signal;
use crate::position::StandbyPosition;
use crate::{NextState, enter_standby, find_name, find_offered, promoters, select_next, silence};

/// The interval between two looks at the order, or at the collection for a state that an order awaits.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The interval between two looks at whether the command still runs, while the job prepares.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// How often the collection may offer a state that the standby has passed. After that, the job concludes that
/// the standby follows another collection.
const MAX_STALE_STATES: u32 = 10;

pub(crate) struct OrderedPromotion<'a> {
    resources: &'a Resources,
    /// A session outside the promotion's transaction. This session holds the signal that stops the standby's
    /// job.
    outside: Option<Session>,
    prepared: Option<PreparedPromotion>,
    progress: JobProgress,
    /// The end of the last state that was too early for the order.
    too_early: Option<Timestamp>,
    /// How often the standby was past the state that it was to be prepared with.
    stale_states: u32,
}

/// How far a job has come with its orders.
#[derive(Debug, Clone, Copy, Default)]
struct JobProgress {
    has_had_order: bool,
    answered: Option<u32>,
}

/// What a job does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reaction {
    Wait,
    CarryOut,
    GiveUp,
}

/// An order to open stands even if its command has died, because the old database is closed by then.
fn react(
    job: JobId,
    progress: JobProgress,
    order: Option<&Order>,
    is_command_alive: bool,
) -> Reaction {
    match order {
        Some(order) if order.job != job => Reaction::GiveUp,
        Some(Order {
            task: Task::Open, ..
        }) => Reaction::CarryOut,
        _ if !is_command_alive => Reaction::GiveUp,
        None if progress.has_had_order => Reaction::GiveUp,
        None => Reaction::Wait,
        Some(order) if progress.answered == Some(order.number) => Reaction::Wait,
        Some(_) => Reaction::CarryOut,
    }
}

fn explain_giving_up() -> Fault {
    Fault::precondition(
        "the cutover's command has given up or was killed, so the standby is not promoted",
    )
    .hint("run that command again, which also resumes the traffic that it may have paused")
}

/// Checks whether the command lives before reading the order. If the command has died, the order is then
/// certainly its last.
async fn read_order_and_react(
    session: &Session,
    job: JobId,
    progress: JobProgress,
) -> Result<(Reaction, Option<Order>), Fault> {
    let is_alive = Signal::Hurry.is_raised(session).await?;
    let order = Order::read(session).await?;
    Ok((react(job, progress, order.as_ref(), is_alive), order))
}

/// Ends with an error as soon as the job is no longer wanted.
async fn watch_command(session: &Session, job: JobId, progress: JobProgress) -> Fault {
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        match read_order_and_react(session, job, progress).await {
            Ok((Reaction::GiveUp, _)) => return explain_giving_up(),
            Ok(_) => {}
            Err(fault) => return fault,
        }
    }
}

impl<'a> OrderedPromotion<'a> {
    pub(crate) fn new(resources: &'a Resources) -> Self {
        Self {
            resources,
            outside: None,
            prepared: None,
            progress: JobProgress::default(),
            too_early: None,
            stale_states: 0,
        }
    }

    async fn take_turn(
        &mut self,
        outside: &Session,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<CutoverTurn, Fault> {
        let mut is_state_fresh = true;
        let order = loop {
            match read_order_and_react(outside, restore.job, self.progress).await? {
                (Reaction::CarryOut, Some(order)) => break order,
                (Reaction::GiveUp, _) => return Err(explain_giving_up()),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
            is_state_fresh = false;
        };
        self.progress.has_had_order = true;
        if matches!(order.task, Task::Open) {
            let lost = || Fault::precondition("the prepared promotion was lost");
            let prepared = self.prepared.take().ok_or_else(lost)?;
            let position = &prepared.position;
            if !position.is_promoted || !CutoverRecord::is_closed_at(outside, position.time).await?
            {
                return Err(lost());
            }
            prepared.open(self.resources, restore).boxed().await?;
            return Ok(CutoverTurn::Opened);
        }
        if is_state_fresh {
            let progress = self.progress;
            tokio::select! {
                biased;
                done = self.carry_out(outside, &order, restore, layer_reader).boxed() => done?,
                fault = watch_command(outside, restore.job, progress) => return Err(fault),
            }
        }
        Ok(CutoverTurn::NeedsState)
    }

    /// Does as much of an order as this state allows, and answers if that is all.
    async fn carry_out(
        &mut self,
        outside: &Session,
        order: &Order,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let (Task::Reach { time } | Task::Finish { time, .. }) = order.task else {
            return Ok(());
        };
        let resources = self.resources;
        let Some(mut prepared) = self.prepared.take() else {
            return self.prepare(outside, restore, layer_reader).await;
        };
        let Some(next) = self
            .select_from(time, &prepared.position, restore, layer_reader)
            .await?
        else {
            self.prepared = Some(prepared);
            tokio::time::sleep(POLL_INTERVAL).await;
            return Ok(());
        };
        if !prepared
            .fits(resources, restore, &next, layer_reader)
            .await?
        {
            // A deploy has come in between. The transaction ends here, and the next turn prepares anew.
            return Ok(());
        }
        prepared
            .take_step(resources, restore, &next, layer_reader)
            .await?;
        let mut sums = Vec::new();
        if let Task::Finish { compared, .. } = &order.task {
            sums = sum_standby(&prepared.session, compared).await?;
            prepared
                .finish(resources, restore, &next, layer_reader)
                .await?;
            prepared.seal().await?;
        }
        let answer = OrderReply {
            job: order.job,
            number: order.number,
            time: prepared.position.time,
            finishing: Millis(u64::try_from(prepared.finishing.as_millis()).unwrap_or(u64::MAX)),
            findings: prepared.findings.clone(),
            sums,
        };
        answer.store(outside).await?;
        restore
            .steps
            .begin("waiting for the cutover's command", 0, 0);
        self.progress.answered = Some(order.number);
        self.prepared = Some(prepared);
        Ok(())
    }

    async fn prepare(
        &mut self,
        outside: &Session,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        Signal::Stay.raise(outside).await?;
        match PreparedPromotion::prepare(self.resources, restore, layer_reader)
            .boxed()
            .await
        {
            Ok(prepared) => self.prepared = Some(prepared),
            // The standby's job has passed the offered state before it saw the signal.
            Err(fault)
                if fault.code == ErrorCode::NotCovered && self.stale_states < MAX_STALE_STATES =>
            {
                self.stale_states += 1;
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    /// Selects the offered state, unless it is earlier than `time` or than the standby's.
    async fn select_from(
        &mut self,
        time: Timestamp,
        position: &StandbyPosition,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<NextState>, Fault> {
        let offered = find_offered(restore, layer_reader);
        if offered < Some(time) || offered == self.too_early {
            return Ok(None);
        }
        let quiet = silence(restore);
        let selecting = select_next(
            &self.resources.selector,
            &quiet,
            Some(position.known()),
            layer_reader,
        );
        let next = selecting.await?;
        position.check_origin(next.database())?;
        if next.time < time || !position.precedes(&next)? {
            self.too_early = offered;
            return Ok(None);
        }
        Ok(Some(next))
    }
}

/// Another attempt would fill the lock table again, so this error is made final.
async fn explain_locks(session: &Session, fault: Fault) -> Fault {
    match LockCapacity::read(session).await {
        Ok(capacity) => {
            let message = "a cutover locks all objects of the standby at once, and the new server's lock table is too small for that";
            Fault::precondition(message)
                .hint(capacity.raising_remedy(capacity.locks.saturating_mul(4)))
        }
        Err(_) => fault,
    }
}

#[async_trait]
impl CutoverPromotion for OrderedPromotion<'_> {
    async fn follow_orders(
        &mut self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<CutoverTurn, Fault> {
        let outside = match self.outside.take() {
            Some(outside) => outside,
            None => {
                let outside = enter_standby(&self.resources.server, find_name(restore)?).await?;
                let position = StandbyPosition::read(&outside).await?;
                if position.is_none_or(|position| position.is_promoted) {
                    return Ok(CutoverTurn::Opened);
                }
                outside
            }
        };
        let fault = match self
            .take_turn(&outside, restore, layer_reader)
            .boxed()
            .await
        {
            Ok(turn) => {
                self.outside = Some(outside);
                return Ok(turn);
            }
            Err(fault) => fault,
        };
        self.prepared = None;
        // A failure to withdraw is ignored, so that the user sees the promotion's own error.
        let _ = promoters::withdraw(&outside, restore.job).await;
        if is_lock_table_full(&fault) {
            return Err(explain_locks(&outside, fault).await);
        }
        Err(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_works_only_for_its_living_command_but_always_opens() {
        let order = |job, task| {
            Some(Order {
                job: JobId(job),
                number: 2,
                task,
            })
        };
        let reach = || Task::Reach {
            time: Timestamp::default(),
        };
        let new = JobProgress::default();
        let after = |number| JobProgress {
            has_had_order: true,
            answered: Some(number),
        };
        for (progress, order, is_alive, expected) in [
            (new, None, true, Reaction::Wait),
            (new, None, false, Reaction::GiveUp),
            (after(1), None, true, Reaction::GiveUp),
            (new, order(8, reach()), true, Reaction::GiveUp),
            (new, order(8, Task::Open), true, Reaction::GiveUp),
            (after(1), order(7, reach()), true, Reaction::CarryOut),
            (after(2), order(7, reach()), true, Reaction::Wait),
            (after(1), order(7, reach()), false, Reaction::GiveUp),
            (after(1), order(7, Task::Open), false, Reaction::CarryOut),
        ] {
            let reaction = react(JobId(7), progress, order.as_ref(), is_alive);
            assert_eq!(reaction, expected, "{progress:?} {order:?} {is_alive}");
        }
    }
}
