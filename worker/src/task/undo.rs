//! Answers questions about a chain's changes, and runs the tasks of an undo.

use bytes::Bytes;
use holdfast_proto::{ChangeOrder, ChangeQuery, Work, to_json};
use holdfast_source::Notes;
use holdfast_types::undo::{PlanExtras, Undo};
use holdfast_types::{Fault, RestoreSpec, RowSum};

use super::context::TaskContext;
use super::halt::Halt;
use super::logged::layer_reader::restore_of;
use super::logged::notes::noting;
use super::logged::unknown;
use super::plan_batches::PlanBatches;
use super::restore::check::open_without_job;
use super::restore::plan::restore_member;
use crate::bounds::LOGGED_DEADLINE;
use crate::core::Core;

/// Returns the JSON of the answer.
pub(crate) async fn answer_change_order(
    shared: &Core,
    order: &ChangeOrder,
) -> Result<Bytes, Fault> {
    let member =
        Some(&restore_member(&order.spec, 0)?.member).filter(|member| !member.address.is_empty());
    let history = shared.sources.history(order.spec.kind, member)?;
    let layer_reader = open_without_job(shared, &order.spec, 0).await?;
    let query = match &order.query {
        ChangeQuery::OfCustomer(query) => query,
        plain => plain,
    };
    let (query, later_chains) = match query {
        ChangeQuery::Extended {
            query,
            later_chains,
        } => (query.as_ref(), later_chains.as_slice()),
        plain => (plain, &[][..]),
    };
    Ok(match query {
        ChangeQuery::Extended { .. } | ChangeQuery::OfCustomer(_) => {
            return Err(Fault::internal("a question is extended twice"));
        }
        ChangeQuery::List(filter) => to_json(&history.list(filter, &layer_reader).await?),
        ChangeQuery::Row(query) => to_json(&history.show_row(query, &layer_reader).await?),
        ChangeQuery::Plan {
            undo,
            with_script,
            accept,
            conflicts_after,
        } => {
            let extras = PlanExtras {
                with_script: *with_script,
                accept: accept.clone(),
                conflicts_after: *conflicts_after,
            };
            let chains = layer_reader
                .with_later_chains(shared, &order.spec, later_chains)
                .await?;
            to_json(&history.plan_undo(undo, extras, &chains).await?)
        }
    })
}

/// Runs a task of an undo. An undo is one transaction, so it has no spans, and nothing to revert.
pub(crate) async fn run(
    context: &TaskContext,
    spec: &RestoreSpec,
    undo: &Undo,
    accept: &[String],
    work: &Work,
) -> Result<(), Halt> {
    match work {
        Work::Plan { .. } => PlanBatches::new(context).finish().await,
        Work::Span(_) => Err(unknown("undo")),
        Work::Finish { member, .. } => {
            let (restore, layer_reader) = restore_of(context, spec, *member).await?;
            let member = context.member(*member)?;
            let history = context.shared.sources.history(spec.kind, Some(member))?;
            let doing = format!("undoing the changes on member {}", member.name);
            let undoing = async {
                let chains = layer_reader
                    .with_later_chains(&context.shared, spec, &spec.resolved.later_chains)
                    .await?;
                history
                    .undo(undo, accept, &chains, &restore.notes, &restore.steps)
                    .await
            };
            // The server rolls an abandoned transaction back, so a stop need not wait for it.
            let undoing = context.read(&doing, LOGGED_DEADLINE, Box::pin(undoing));
            let rows = noting(context, &restore.notes, &doing, undoing).await?;
            context
                .report_done(Some(RowSum {
                    rows,
                    ..RowSum::default()
                }))
                .await
        }
        Work::Revert { .. } => {
            let notes = Notes::default();
            notes.add("an undo is one transaction, so it has changed all its rows or none: a new plan shows what is left");
            noting(context, &notes, "ending the undo", async { Ok(()) }).await?;
            context.report_done(None).await
        }
    }
}
