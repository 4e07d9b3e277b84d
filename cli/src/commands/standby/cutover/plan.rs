//! Shows the plan of a cutover.

use holdfast_postgres_local::cutover::{DatabasePlan, Findings};
use holdfast_postgres_local::traffic::{Route, Traffic};
use holdfast_types::{Shortfall, count_of, printable};
use serde_json::{Map, Value, json};

use crate::args::CutoverArgs;
use crate::views::sheet;

/// Describes the old databases and the new ones, each with their server.
pub(super) fn describe_places(route: &Route) -> [String; 2] {
    let old: Vec<&str> = route
        .databases
        .iter()
        .map(|names| names.old.as_str())
        .collect();
    let new: Vec<&str> = route
        .databases
        .iter()
        .map(|names| names.new.as_str())
        .collect();
    [(old, &route.old), (new, &route.new)]
        .map(|(names, dsn)| printable(&format!("{} on {}", names.join(", "), dsn.address())))
}

/// A plan as it is printed.
pub(super) struct PlanView<'a> {
    rows: Vec<(&'static str, String)>,
    findings: &'a Findings,
    accepted: &'a [String],
}

impl<'a> PlanView<'a> {
    pub(super) fn new(
        route: &Route,
        plans: &[DatabasePlan],
        traffic: &Traffic,
        findings: &'a Findings,
        arguments: &'a CutoverArgs,
    ) -> Self {
        let [old, new] = describe_places(route);
        let lag = plans.iter().map(|plan| plan.lag).max().unwrap_or_default();
        let pause = format!(
            "a commit has just taken {:.1} s to reach the standby; the cutover gives up after {} s",
            lag.as_secs_f64(),
            arguments.max_pause.as_secs()
        );
        let sum = |count: fn(&DatabasePlan) -> usize| plans.iter().map(count).sum::<usize>();
        let compared = format!(
            "{} of {}",
            sum(|plan| plan.compared_tables),
            count_of(sum(|plan| plan.tables), "table")
        );
        let mut rows = vec![
            ("from", old),
            ("to", new),
            ("pause", pause),
            ("compared", compared),
        ];
        let mut disconnected = count_of(sum(|plan| plan.sessions), "session");
        if !arguments.pgbouncer.is_empty() {
            disconnected += " of the old server; the pooler's clients stay connected";
        }
        rows.push(("disconnected", disconnected));
        let actions = traffic.describe();
        if !actions.is_empty() {
            rows.push(("traffic", printable(&actions.join("; "))));
        }
        rows.push((
            "afterwards",
            "the old database accepts no connections, and there is no way back".to_owned(),
        ));
        Self {
            rows,
            findings,
            accepted: &arguments.accept,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = sheet(&self.rows);
        for line in list_lines(self.findings, self.accepted) {
            text += &format!("\n{line}");
        }
        text
    }

    pub(super) fn document(&self) -> Value {
        let rows = self
            .rows
            .iter()
            .map(|(name, text)| ((*name).to_owned(), json!(text)));
        let differences = &self.findings.differences;
        let texts = differences
            .iter()
            .map(|difference| &difference.what)
            .chain(&self.findings.remarks);
        let stopping = differences
            .iter()
            .filter(|difference| !difference.is_accepted(self.accepted));
        json!({
            "plan": rows.collect::<Map<_, _>>(),
            "differences": texts.collect::<Vec<_>>(),
            "stopping": stopping.collect::<Vec<_>>(),
        })
    }
}

/// Words the findings, the most serious last, where they are noticed.
pub(super) fn list_lines(findings: &Findings, accepted: &[String]) -> Vec<String> {
    let mut lines: Vec<String> = findings
        .remarks
        .iter()
        .map(|remark| format!("note: {}", printable(remark)))
        .collect();
    let (allowed, stopping): (Vec<&Shortfall>, Vec<&Shortfall>) = findings
        .differences
        .iter()
        .partition(|difference| difference.is_accepted(accepted));
    lines.extend(
        allowed
            .iter()
            .map(|difference| format!("accepted: {}", printable(&difference.what))),
    );
    for difference in stopping {
        lines.push(format!("stops the move: {}", printable(&difference.what)));
        if !difference.remedy.is_empty() {
            lines.push(format!("  to mend it: {}", printable(&difference.remedy)));
        }
    }
    lines
}
