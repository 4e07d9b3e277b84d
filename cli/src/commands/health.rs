//! `holdfast health`.

use holdfast_client::{ControlApi, Health, Level, v1};
use holdfast_types::Fault;

use crate::args::HealthArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::views::HealthView;

pub(super) async fn run(context: &Context, arguments: HealthArgs) -> Result<Exit, Fault> {
    let api = context.client()?;
    if let Some((warning, until)) = arguments.acknowledge.zip(arguments.until) {
        return acknowledge(context, &api, warning, until).await;
    }
    let asked = Health::ask(&api, v1::ListJobsRequest::default()).await;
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
    let mut view = HealthView::new(&health.sources, problems, now);
    view.add_acknowledged(health.acknowledged(now));
    view.add_advice(health.list_advice());
    context.output.result(&view, || {
        if arguments.nagios {
            view.line()
        } else {
            view.text(arguments.ids)
        }
    });
    Ok(match (arguments.nagios, worst) {
        (true, worst) => Exit::of_plugin(worst),
        (false, None) => Exit::Ok,
        (false, Some(_)) => Exit::Problems,
    })
}

async fn acknowledge(
    context: &Context,
    api: &dyn ControlApi,
    warning: String,
    mut until: String,
) -> Result<Exit, Fault> {
    let health = Health::ask(api, v1::ListJobsRequest::default()).await?;
    let now = context.env.clock.now();
    let acknowledged = health
        .acknowledged(now)
        .into_iter()
        .map(|(problem, _)| problem);
    let mut all = health.problems(now, None).into_iter().chain(acknowledged);
    let problem = all
        .find(|it| it.id() == warning && it.level == Level::Warning)
        .ok_or_else(|| {
            Fault::not_found("there is no warning with this id").hint(
                "`holdfast health --ids` shows them; a critical problem cannot be acknowledged",
            )
        })?;
    let text = if until.eq_ignore_ascii_case("now") {
        until.clear();
        "counts again".to_owned()
    } else {
        format!("acknowledged until {until}")
    };
    let answer = api
        .acknowledge_warning(v1::Acknowledgement { warning, until })
        .await?;
    context
        .output
        .result(&answer, || format!("{text}: {}", problem.what));
    Ok(Exit::Ok)
}
