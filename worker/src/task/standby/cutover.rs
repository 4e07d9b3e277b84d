//! The last task of a cutover's promotion. It offers the chain's newest state until the standby is open.

use holdfast_source::CutoverTurn;
use holdfast_types::{RestoreSpec, Timestamp};

use super::chain_watch::ChainWatch;
use super::describe_state;
use super::promotion::PromotionTask;
use crate::bounds::LOGGED_DEADLINE;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::restore_of;
use crate::task::logged::notes::noting;
use crate::task::restore::plan::restore_member;

pub(crate) async fn promote(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let source = context.logged(spec.kind, member)?;
    let (restore, first) = restore_of(context, spec, member).await?;
    let mut chain = ChainWatch::new(
        context.collection().await?,
        spec,
        &restore_member(spec, member)?.from,
    );
    let following = async {
        let mut promotion = source.begin_cutover()?;
        loop {
            let state = chain.find_state(Timestamp::MAX).await?;
            let newest = describe_state(&restore, state.time_in_log());
            let reader = first.move_to(state.layers, state.run);
            if promotion.follow_orders(&newest, &reader).await? == CutoverTurn::Opened {
                return Ok(());
            }
        }
    };
    // The server rolls an abandoned promotion back, so a stop need not wait for it.
    let doing = "preparing the cutover";
    let following = context.read(doing, LOGGED_DEADLINE, Box::pin(following));
    noting(context, &restore.notes, doing, following).await?;
    let task = PromotionTask::new(context, spec, member).await?;
    let sum = Box::pin(task.open_standby(None)).await?;
    context.report_done(Some(sum)).await
}
