//! `holdfast hold`.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;

use crate::args::HoldCommand;
use crate::context::Context;
use crate::exit::Exit;
use crate::name_filter::only;
use crate::views::{DroppedHoldView, HoldsView};

pub(super) async fn run(context: &Context, command: HoldCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let hold = match command {
        HoldCommand::List => None,
        HoldCommand::Show { hold } => hold.map(|hold| hold.to_string()),
        HoldCommand::Remove { hold, force } => {
            let request = v1::DropHoldRequest { hold, force };
            let view = DroppedHoldView::new(hold, api.drop_hold(request).await?);
            context.output.result(&view, || view.text());
            return Ok(Exit::Ok);
        }
    };
    let mut status = api.cluster_status().await?;
    status.holds = only(status.holds, "hold", hold, |hold| hold.id.to_string())?;
    let view = HoldsView::from(status);
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}
