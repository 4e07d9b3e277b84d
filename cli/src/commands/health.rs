//! `holdfast health`.

use holdfast_client::{ClientOptions, ControlApi, Health, Level, v1};
use holdfast_types::Fault;
use std::time::Duration;

use crate::args::HealthArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::views::HealthView;

/// A monitor must hear of a frozen coordinator before it gives up itself.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// It allows a second attempt.
const PATIENCE: Duration = Duration::from_secs(7);

pub(super) async fn run(context: &Context, arguments: HealthArgs) -> Result<Exit, Fault> {
    if let Some((warning, until)) = arguments.acknowledge.zip(arguments.until) {
        return acknowledge(context, &context.client()?, warning, until).await;
    }
    let impatient = ClientOptions {
        call_timeout: CALL_TIMEOUT,
        patience: PATIENCE,
        ..ClientOptions::default()
    };
    let asked = Health::ask_patiently(&context.client_with(impatient)?).await;
    let mut health = match asked {
        Ok(health) => health,
        Err(fault) if arguments.nagios => {
            // A monitoring plugin must report on stdout, so an unreachable cluster is a critical
            // result and not an error.
            let view = HealthView::unreachable(&fault);
            context.output.result(&view, || view.line());
            return Ok(Exit::of_plugin(Some(Level::Critical)));
        }
        Err(fault) => return Err(fault),
    };
    let now = context.env.clock.now();
    let mut problems = health.problems(now, arguments.max_age);
    if !arguments.sources.is_empty() && !health.sources.is_empty() {
        keep_sources(&mut health, &arguments.sources)?;
        let own = health.problems(now, arguments.max_age);
        problems.retain(|problem| own.contains(problem));
    }
    if !context.output.is_json() && !arguments.ids && !arguments.nagios {
        health.show_labels(&mut problems);
    }
    let worst = problems.iter().map(|problem| problem.level).max();
    let mut view = HealthView::new(&health.sources, problems, now);
    view.add_acknowledged(health.acknowledged(now));
    view.add_untested(health.list_untested());
    view.add_advice(health.list_advice());
    context.output.result(&view, || {
        if arguments.nagios {
            view.line()
        } else {
            view.text(arguments.ids, arguments.all)
        }
    });
    Ok(match (arguments.nagios, worst) {
        (true, worst) => Exit::of_plugin(worst),
        (false, None) => Exit::Ok,
        (false, Some(_)) => Exit::Problems,
    })
}

/// Leaves out the sources that no text names, with all that belongs to them.
fn keep_sources(health: &mut Health, texts: &[String]) -> Result<(), Fault> {
    let mut kept = Vec::new();
    for text in texts {
        let names = health.sources.iter().map(|source| source.name.clone());
        let mut matches: Vec<String> = names
            .filter(|name| name.contains(text.trim_matches('*')))
            .collect();
        if matches.is_empty() {
            return Err(
                Fault::not_found(format!("no source has {text} in its name"))
                    .hint("list them with `holdfast source list`"),
            );
        }
        if matches.contains(text) {
            matches = vec![text.clone()];
        }
        kept.extend(matches);
    }
    health.sources.retain(|source| kept.contains(&source.name));
    health
        .schedules
        .retain(|schedule| kept.contains(&schedule.source));
    health
        .status
        .holds
        .retain(|hold| kept.contains(&hold.source));
    health
        .status
        .foreign_slots
        .retain(|slot| kept.contains(&slot.source));
    if let Some(jobs) = &mut health.jobs {
        jobs.retain(|job| kept.contains(&job.source));
    }
    Ok(())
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
        .find(|problem| problem.id() == warning && problem.level == Level::Warning)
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
