//! `holdfast health`.

use holdfast_client::{Health, Level, v1};
use holdfast_types::Fault;

use crate::args::HealthArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::views::HealthView;

pub(super) async fn run(context: &Context, arguments: HealthArgs) -> Result<Exit, Fault> {
    let asked = Health::ask(&context.client()?, v1::ListJobsRequest::default()).await;
    let health = match asked {
        Ok(health) => health,
        Err(fault) if arguments.nagios => {
            // A plugin reports on stdout, and an unreachable cluster is critical.
            let view = HealthView::unreachable(&fault);
            context.output.result(&view, || view.line());
            return Ok(Exit::of_plugin(Some(Level::Critical)));
        }
        Err(fault) => return Err(fault),
    };
    let now = context.env.clock.now();
    let problems = health.problems(now, arguments.max_age);
    let worst = problems.iter().map(|problem| problem.level).max();
    let view = HealthView::new(&health.sources, problems, now);
    context.output.result(&view, || {
        if arguments.nagios {
            view.line()
        } else {
            view.text()
        }
    });
    Ok(match (arguments.nagios, worst) {
        (true, worst) => Exit::of_plugin(worst),
        (false, None) => Exit::Ok,
        (false, Some(_)) => Exit::Problems,
    })
}
