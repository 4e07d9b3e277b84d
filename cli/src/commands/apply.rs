//! `holdfast apply` and `holdfast fleet`.

use holdfast_client::ControlApi;
use holdfast_types::{Fault, count_of};
use serde_json::json;

use crate::args::ApplyArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::fleet::{Change, Declaration, FleetPlan, Step, form_cluster, write_fleet_file};
use crate::output::printable_lines;

/// One mistake in a generated file may be in each of its entries.
const MAX_SHOWN_FAULTS: usize = 50;

pub(super) async fn run(context: &Context, arguments: ApplyArgs) -> Result<Exit, Fault> {
    let fleet = match Box::pin(Declaration::read(&context.env, &arguments.file)).await {
        Ok(fleet) => fleet,
        Err(faults) => return Ok(refuse(context, &faults)),
    };
    let api = context.client()?;
    if arguments.init {
        Box::pin(form_cluster(context, &api, &fleet)).await?;
    }
    let mut plan = Box::pin(FleetPlan::make(&api, &fleet, arguments.prune)).await?;
    if !plan.faults.is_empty() {
        return Ok(refuse(context, &plan.faults));
    }
    let document = json!({ "steps": plan.steps, "undeclared": plan.undeclared });
    context
        .output
        .result(&document, || describe_plan(&plan, &arguments.file));
    if plan.steps.is_empty() || arguments.dry_run {
        return Ok(Exit::Ok);
    }
    if arguments.check {
        return Ok(Exit::Problems);
    }
    if arguments.yes {
        plan.steps.iter_mut().for_each(Step::accept_removals);
    } else {
        context.require_confirmation("Apply these changes?").await?;
    }
    Box::pin(take_steps(context, &api, &plan.steps)).await
}

pub(super) async fn print_fleet(context: &Context) -> Result<Exit, Fault> {
    let text = write_fleet_file(&context.client()?).await?;
    context
        .output
        .result(&json!({ "file": text }), || text.clone());
    Ok(Exit::Ok)
}

fn refuse(context: &Context, faults: &[Fault]) -> Exit {
    for fault in faults.iter().take(MAX_SHOWN_FAULTS) {
        context.output.error(fault);
    }
    if faults.len() > MAX_SHOWN_FAULTS {
        let others = count_of(faults.len() - MAX_SHOWN_FAULTS, "more mistake");
        context.output.note(format!("and {others}"));
    }
    context.output.note("nothing was changed");
    faults.first().map_or(Exit::Failed, Exit::of)
}

fn describe_plan(plan: &FleetPlan, file: &str) -> String {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let sign = match step.change {
            Change::Add => '+',
            Change::Update => '~',
            Change::Remove => '-',
        };
        lines.push(format!("{sign} {} {}", step.kind, step.name));
        lines.extend(step.details.iter().map(|detail| format!("    {detail}")));
    }
    if plan.steps.is_empty() {
        lines.push(format!("the cluster has all that {file} declares"));
    }
    if !plan.undeclared.is_empty() {
        lines.push("These are not in the file, and stay unless you add --prune:".to_owned());
        lines.extend(
            plan.undeclared
                .iter()
                .map(|step| format!("  {} {}", step.kind, step.name)),
        );
    }
    printable_lines(&lines.join("\n"))
}

/// Takes the steps of a plan. New stores and servers are added first, because the cluster needs
/// them to check the schedules. They are removed again if a check fails. After the checks, a failed
/// step does not stop the other steps.
async fn take_steps(
    context: &Context,
    api: &dyn ControlApi,
    steps: &[Step],
) -> Result<Exit, Fault> {
    let mut reversals = Vec::new();
    let mut rest = Vec::new();
    let preparing = async {
        for step in steps {
            if let Some(reversal) = step.reverse() {
                step.take(context, api).await?;
                reversals.push(reversal);
            } else {
                rest.push(step);
            }
        }
        for step in &rest {
            step.rehearse(api).await?;
        }
        Ok::<_, Fault>(())
    };
    if let Err(fault) = Box::pin(preparing).await {
        context.output.error(&fault);
        for reversal in reversals.iter().rev() {
            reversal.take(context, api).await?;
        }
        context.output.note("nothing was changed");
        return Ok(Exit::of(&fault));
    }
    let mut failures = 0;
    for step in rest {
        if let Err(fault) = step.take(context, api).await {
            context.output.error(&fault);
            failures += 1;
        }
    }
    let changes = count_of(steps.len() as u64, "change");
    if failures > 0 {
        context.output.warning(&format!(
            "{failures} of {changes} failed; the next run makes only those"
        ));
        return Ok(Exit::Failed);
    }
    context.output.note(format!(
        "{changes} made; `holdfast health` shows how the fleet is doing"
    ));
    Ok(Exit::Ok)
}
