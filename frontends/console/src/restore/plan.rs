//! The dry run of a restore, and its start.

use axum::extract::Path;
use holdfast_client::{parse_instant, v1, wire_to_fault};
use holdfast_types::check::CheckFinding;
use holdfast_types::{
    AsOf, Fault, Shortfall, Timestamp, check_shortfalls, name_server, with_ending,
};
use maud::{Html, html};
use serde::Deserialize;

use super::form::has_definitions;
use super::object_list::lacking;
use super::objects::RestorableObject;
use super::request;
use crate::components::shortfalls::render_boxes;
use crate::context::Context;
use crate::lookup::find;
use crate::reply::{self, Reply};
use crate::ui::{self, Tone, hidden};

/// The names with a number that are tried for a database.
const MAX_NUMBER: u32 = 20;

/// A member's report of a dry run.
#[derive(Deserialize)]
struct MemberReport {
    #[serde(default)]
    advice: Vec<String>,
    findings: Vec<PlanFinding>,
    #[serde(default)]
    shortfalls: Vec<Shortfall>,
}

#[derive(Deserialize)]
struct PlanFinding {
    object: String,
    /// `fine`, `handled` or `blocks`.
    level: String,
    what: String,
    remedy: Option<String>,
}

/// What a restore would do.
#[derive(Default)]
struct DryRun {
    /// The full name that the object would get.
    new_name: Option<String>,
    /// The time that its rows would have.
    as_of: Option<Timestamp>,
    refused: Vec<PlanFinding>,
    different: Vec<PlanFinding>,
    unchanged: Vec<PlanFinding>,
    advice: Vec<String>,
    /// Those that the request has not accepted.
    shortfalls: Vec<Shortfall>,
}

impl DryRun {
    /// Sorts the findings of all members. A member that could not be checked is an error.
    fn read(checked: v1::CheckRestoreResponse) -> Result<Self, Fault> {
        let mut run = Self {
            as_of: parse_instant(&checked.as_of).map(|at| at.wall),
            new_name: checked
                .restored
                .into_iter()
                .next()
                .map(|restored| restored.new_name),
            ..Self::default()
        };
        let is_several = checked.members.len() > 1;
        for member in checked.members {
            let context = format!("{} cannot be checked", name_server(member.name.as_str()));
            if let Some(wire) = member.fault {
                return Err(wire_to_fault(wire).context(context));
            }
            let report: MemberReport =
                serde_json::from_str(&member.report).map_err(|_| Fault::internal(context))?;
            let of_member = |line| {
                if is_several {
                    format!("{}: {line}", member.name)
                } else {
                    line
                }
            };
            run.advice.extend(report.advice.into_iter().map(of_member));
            run.shortfalls.extend(report.shortfalls);
            for mut finding in report.findings {
                // It repeats the shortfalls in the words of the command line.
                if finding.object == CheckFinding::SHORTFALLS {
                    continue;
                }
                if is_several {
                    finding.object = format!("{} on {}", finding.object, member.name);
                }
                match finding.level.as_str() {
                    "fine" => run.unchanged.push(finding),
                    "handled" => run.different.push(finding),
                    _ => run.refused.push(finding),
                }
            }
        }
        Ok(run)
    }
}

/// Reads the form. A database takes the typed name, or else `proposed`.
fn read(
    cx: &Context,
    source: &v1::Source,
    proposed: &str,
) -> Result<(RestorableObject, v1::SubmitRestoreRequest), Fault> {
    let (object, mut request) = request::read(cx, &source.name)?;
    if let RestorableObject::Database(own) = &object {
        let name = if cx.flag("new_name") {
            cx.param("new_name")
        } else {
            proposed
        };
        if name != own {
            request.new_db_name = name.to_owned();
        }
    }
    if !has_definitions(source) {
        (request.new_table_name, request.new_name_if_exists) = (String::new(), false);
    }
    Ok((object, request))
}

/// Returns a database's own name if it is free, or else a free name with the restored time.
async fn propose_name(cx: &Context, request: &v1::SubmitRestoreRequest, own: &str) -> String {
    let at = parse_instant(&request.as_of).map_or(cx.now, |at| at.wall);
    let ending = cx.zone.format(at, "_%Y%m%d_%H%M");
    let mut names = vec![own.to_owned(), with_ending(own, &ending)];
    names.extend((2..=MAX_NUMBER).map(|number| with_ending(own, &format!("{ending}_{number}"))));
    let target = v1::Target {
        databases: names.clone(),
        tables: Vec::new(),
    };
    let mut members = lacking(cx, &request.into_source, target).await;
    members.retain(|(member, _)| request.members.is_empty() || request.members.contains(member));
    let is_free = |name: &String| members.iter().all(|(_, lacks)| lacks.contains(name));
    names.into_iter().find(is_free).unwrap_or_default()
}

pub(super) async fn dry_run(cx: Context, Path(name): Path<String>) -> Reply {
    let sources = cx.api.list_sources().await?.sources;
    let source = find(&sources, &name)?;
    let proposed = match read(&cx, source, "")? {
        (RestorableObject::Database(own), request) if !cx.flag("new_name") => {
            propose_name(&cx, &request, &own).await
        }
        _ => String::new(),
    };
    let (object, request) = read(&cx, source, &proposed)?;
    let run = if has_definitions(source) {
        Some(
            cx.api
                .check_restore(request.clone())
                .await
                .and_then(DryRun::read),
        )
    } else {
        None
    };
    let checked = run.as_ref().and_then(|run| run.as_ref().ok());
    let refusal = match &run {
        Some(Ok(run)) => check_shortfalls(&run.shortfalls, &[]).err(),
        Some(Err(fault)) => Some(fault.clone()),
        None => None,
    };
    let can_start = refusal.is_none() && checked.is_none_or(|run| run.refused.is_empty());
    let new_name = match checked.and_then(|run| run.new_name.as_deref()) {
        Some(name) => name,
        None if request.new_db_name.is_empty() => object.name(),
        None => &request.new_db_name,
    };
    let (placeholder, label) = match &object {
        RestorableObject::Source => ("", "Restore everything"),
        RestorableObject::Database(_) => (new_name, "Restore database"),
        RestorableObject::Table(_) => (
            new_name.rsplit('.').next().unwrap_or_default(),
            "Restore table",
        ),
    };
    Ok(reply::html(html! {
        div id="plan" data-placeholder=(placeholder) {
            (hidden("proposed", &proposed))
            @if new_name == object.name() { (hidden("keeps_name", "1")) }
            @else if request.new_name_if_exists { (hidden("expected_name", new_name)) }
            (hidden("request_key", &cx.request_key()))
            div.stack.pad {
                (summary(&cx, &object, new_name, &request, checked.and_then(|run| run.as_of)))
                @if let Some(fault) = &refusal { (ui::fault(fault)) }
                (render_boxes(&cx, refusal.as_ref()))
                @if let Some(run) = checked { (findings(run)) }
                @if run.is_none() { p.muted { "A source of kind " (source.kind) " has no dry run." } }
                div.actions {
                    button.button.primary type="button" id="start" disabled[!can_start] { (label) }
                    button.button.after-failure[can_start] type="button" data-check { "Check again" }
                }
                div id="start-failure" {}
            }
            details.more id="equivalent" {
                summary { "The same as SQL or as a command" }
                div.stack.pad {
                    (ui::equivalent(&request::sql(&object, &request), &request::command(&object, &request)))
                    @if request::has_secrets(&request) { p.muted { "Add your keys and credentials." } }
                }
            }
        }
    }))
}

fn summary(
    cx: &Context,
    object: &RestorableObject,
    new_name: &str,
    request: &v1::SubmitRestoreRequest,
    checked: Option<Timestamp>,
) -> Html {
    let is_newest = request.as_of.parse() == Ok(AsOf::Latest);
    let at = checked.or(parse_instant(&request.as_of).map(|at| at.wall));
    html! {
        p.outcome {
            @if !request::read_options(request).customer.is_empty() { "The customer " strong { (cx.param("for")) } " of " }
            strong { (object.name()) }
            @if is_newest { " comes back in " strong { "its newest state" } }
            @else { " comes back as it was on " strong { (cx.time(at)) } " (" (cx.relative(at)) ")" }
            @if new_name != object.name() { ", as " strong { (new_name) } }
            ", in the source " (request.into_source)
            @for member in &request.members { " on " (member) }
            "."
            @if is_newest && checked.is_some() { " At this dry run, that was the state of " (cx.time(at)) "." }
        }
    }
}

fn findings(run: &DryRun) -> Html {
    let (tone, title) = match (run.refused.len(), run.different.len()) {
        (0, _) if !run.shortfalls.is_empty() => (
            Tone::Bad,
            "Dry run: rows would be missing or wrong".to_owned(),
        ),
        (0, 0) => (
            Tone::Ok,
            "Dry run: nothing is refused, and every definition can be restored as it was"
                .to_owned(),
        ),
        (0, 1) => (
            Tone::Warn,
            "Dry run: nothing is refused, 1 object differs".to_owned(),
        ),
        (0, count) => (
            Tone::Warn,
            format!("Dry run: nothing is refused, {count} objects differ"),
        ),
        (1, _) => (Tone::Bad, "Dry run: 1 object is refused".to_owned()),
        (count, _) => (Tone::Bad, format!("Dry run: {count} objects are refused")),
    };
    html! {
        div.dry-run {
            div role="status" { (ui::status(tone, &title)) }
            @if !run.refused.is_empty() || !run.different.is_empty() {
                ul.findings aria-label="Findings" {
                    @for finding in &run.refused { (finding_row(finding, "refused")) }
                    @for finding in &run.different { (finding_row(finding, "differs")) }
                }
            }
            @for line in &run.advice { p.muted { (ui::hint(line)) } }
            @if !run.unchanged.is_empty() {
                details id="unchanged" {
                    summary { "Restored unchanged: " (ui::count(run.unchanged.len() as u64)) }
                    ul.findings tabindex="0" aria-label="Unchanged objects" {
                        @for finding in &run.unchanged { (finding_row(finding, "")) }
                    }
                }
            }
        }
    }
}

fn finding_row(finding: &PlanFinding, level: &str) -> Html {
    html! {
        li {
            @if !level.is_empty() { span class={ "tag " (level) } { (level) } " " }
            strong { (finding.object) }
            @if !finding.what.is_empty() { " – " (finding.what) }
            @if let Some(remedy) = &finding.remedy { div.muted { (ui::hint(remedy)) } }
        }
    }
}

/// Starts the restore of the last dry run. Its request key makes a second click harmless.
pub(super) async fn start(cx: Context, Path(name): Path<String>) -> Reply {
    let sources = cx.api.list_sources().await?.sources;
    let source = find(&sources, &name)?;
    let (_, mut request) = read(&cx, source, cx.raw_param("proposed"))?;
    request.request_key = cx.param("request_key").to_owned();
    // If the name was taken after the dry run, fail rather than restore under another one.
    request.new_name_if_exists &= !cx.flag("keeps_name");
    request.expected_name = cx.raw_param("expected_name").to_owned();
    let job = cx.api.submit_restore(request).await?.job;
    Ok(reply::html(
        html! { a id="started" href={ "/jobs/" (job) } { "Job " (job) } },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, levels: &[&str]) -> v1::CheckedMember {
        let finding = |level| serde_json::json!({ "object": "t", "level": level, "what": "" });
        let findings: Vec<_> = levels.iter().map(finding).collect();
        v1::CheckedMember {
            name: name.to_owned(),
            report: serde_json::json!({ "findings": findings }).to_string(),
            ..v1::CheckedMember::default()
        }
    }

    fn read(members: Vec<v1::CheckedMember>) -> Result<DryRun, Fault> {
        DryRun::read(v1::CheckRestoreResponse {
            members,
            ..v1::CheckRestoreResponse::default()
        })
    }

    #[test]
    fn an_unknown_level_or_an_unchecked_member_never_counts_as_fine() {
        let members = vec![
            member("a", &["fine", "handled"]),
            member("b", &["blocks", "new"]),
        ];
        let run = read(members).expect("a dry run");
        assert_eq!(
            [&run.unchanged, &run.different, &run.refused].map(Vec::len),
            [1, 1, 2]
        );
        assert_eq!(run.refused[0].object, "t on b");
        assert!(read(vec![member("a", &["fine"]), v1::CheckedMember::default()]).is_err());
    }
}
