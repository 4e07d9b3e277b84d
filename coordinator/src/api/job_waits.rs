//! The parties that a job waits for, and since when.

use holdfast_ledger::{Job, JobProgress, Ledger, Outage, StarvedMember};
use holdfast_proto::v1;
use holdfast_types::{Locality, Millis, Party};

use super::task_waits::{STUCK, TaskWait, WaitCause, list_task_waits};
use super::view_context::ViewContext;

const CRAMPED: &str = "its disk is nearly full, and no other coordinator can lead";

/// Returns a job's waits: each party once, then errors without a party, then those of running tasks.
pub(super) fn job_waits(
    ledger: &Ledger,
    job: &Job,
    progress: &JobProgress,
    context: ViewContext<'_>,
) -> Vec<v1::JobWait> {
    if job.state().is_terminal() {
        return Vec::new();
    }
    let limit = ledger.outage_limit(job);
    let cramped = context.cramped.map(|(node, since)| v1::JobWait {
        party: "coordinator".to_owned(),
        name: node.to_string(),
        since: since.to_string(),
        error: CRAMPED.to_owned(),
        error_kind: None,
        gives_up: String::new(),
    });
    let outages = parties(job).into_iter().map(|outage| {
        let (party, name) = outage.who(job);
        let left = Millis(limit.0.saturating_sub(outage.waited.0));
        v1::JobWait {
            party: party.to_owned(),
            name,
            since: outage.since.to_string(),
            error: outage.fault.to_string(),
            error_kind: outage.fault.find_kind().as_ref().map(Into::into),
            gives_up: outage.failed_at.plus(left).to_string(),
        }
    });
    let errors = context.term.map(|term| term.notes.errors(job.id()));
    let nameless = errors
        .into_iter()
        .flatten()
        .filter(|(since, fault)| fault.party.is_none() && context.now.since(*since) > STUCK);
    let nameless = nameless.map(|(since, fault)| v1::JobWait {
        since: since.to_string(),
        error: fault.to_string(),
        error_kind: fault.kind.as_deref().map(Into::into),
        ..v1::JobWait::default()
    });
    let of_tasks = list_task_waits(ledger, job, progress, context);
    let of_tasks = of_tasks.iter().map(TaskWait::to_wire);
    let named = cramped.into_iter().chain(outages);
    named.chain(nameless).chain(of_tasks).collect()
}

/// Describes the waits of a job's running tasks, one per line.
pub(super) fn task_wait_lines(
    ledger: &Ledger,
    job: &Job,
    progress: &JobProgress,
    context: ViewContext<'_>,
) -> Vec<String> {
    let describe = |wait: &TaskWait<'_>| match &wait.cause {
        WaitCause::Store { address, error } => {
            format!("{WAITING_FOR}store {address} since {}: {error}", wait.since)
        }
        WaitCause::Member { name, .. } => format!(
            "{WAITING_FOR}member {name} since {}: {}",
            wait.since,
            wait.to_wire().error
        ),
        WaitCause::Worker => format!(
            "{} has made no progress since {} on worker {}",
            wait.task.name, wait.since, wait.task.worker
        ),
    };
    let waits = list_task_waits(ledger, job, progress, context);
    waits.iter().map(describe).collect()
}

/// The prefix of the lines that name the party that a job waits for.
pub(super) const WAITING_FOR: &str = "waiting for ";

/// Describes the parties that a job waits for, and any other recurring errors, one per line.
pub(super) fn waiting_lines(ledger: &Ledger, job: &Job, context: ViewContext<'_>) -> Vec<String> {
    let limit = ledger.outage_limit(job);
    let cramped = context.cramped.map(|(node, since)| {
        format!("{WAITING_FOR}disk space on coordinator {node} since {since}: {CRAMPED}")
    });
    let waits = parties(job).into_iter().map(|outage| {
        let who = outage.in_words(job, limit);
        format!("{WAITING_FOR}{who}: {}", outage.fault)
    });
    let mut lines: Vec<String> = cramped.into_iter().chain(waits).collect();
    let is_told = |member: Option<u32>, party: Party| job.outage(member, party).is_some();
    let errors = context.term.map(|term| term.notes.errors(job.id()));
    let errors = errors.into_iter().flatten().map(|(_, fault)| fault);
    let errors = errors.filter(|fault| fault.party.is_none_or(|party| !is_told(None, party)));
    lines.extend(errors.map(|fault| fault.to_string()));
    let starved = ledger.starved_members(job.id()).into_iter();
    let starved = starved.filter(|starved| !is_told(starved.index, Party::Worker));
    lines.extend(starved.map(|starved| starved_text(&starved)));
    lines
}

/// Returns each party's longest outage, the longest first.
fn parties(job: &Job) -> Vec<&Outage> {
    let mut outages: Vec<&Outage> = job.outages().iter().collect();
    outages.sort_by_key(|outage| outage.since);
    let mut seen = Vec::new();
    let mut longest = Vec::new();
    for outage in outages {
        let party = outage.who(job);
        if !seen.contains(&party) {
            seen.push(party);
            longest.push(outage);
        }
    }
    longest
}

/// Describes a member that has no worker.
pub(crate) fn starved_text(starved: &StarvedMember) -> String {
    let (place, execution) = &starved.needs;
    let needs: Vec<String> = [place, execution]
        .into_iter()
        .filter(|locality| !locality.is_empty())
        .map(Locality::to_string)
        .collect();
    let place = if needs.is_empty() {
        String::new()
    } else {
        format!(" in locality {}", needs.join(" and "))
    };
    let member = starved
        .member
        .as_ref()
        .map(|member| format!(" for member {member}"))
        .unwrap_or_default();
    format!("no live worker{place}{member}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starvation_names_the_place_and_the_member() {
        let at = |text: &str| text.parse::<Locality>().expect("a legal locality");
        let starved = |place: &str, execution: &str, member: Option<&str>| {
            starved_text(&StarvedMember {
                index: None,
                member: member.map(|name| name.parse().expect("a legal name")),
                needs: (at(place), at(execution)),
            })
        };
        assert_eq!(
            starved("region=eu", "", Some("m2")),
            "no live worker in locality region=eu for member m2"
        );
        assert_eq!(
            starved("region=eu", "zone=a", Some("m2")),
            "no live worker in locality region=eu and zone=a for member m2"
        );
        assert_eq!(starved("", "", None), "no live worker");
    }
}
