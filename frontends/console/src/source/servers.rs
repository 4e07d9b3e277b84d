//! A source's servers: their settings, their slots, and what their check finds.

use axum::extract::Path;
use holdfast_client::setup::read_check;
use holdfast_client::{v1, wire_to_fault};
use holdfast_types::check::{CheckLevel, Lack, MemberCheck, Need};
use holdfast_types::{Fault, Role, SourceKind};
use maud::{Html, html};
use std::time::Duration;

use crate::components::check_findings::{render_missing, render_weak_tables};
use crate::components::source_frame::{fetch_health, render_page};
use crate::context::Context;
use crate::lookup::find;
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Tone};

/// The time that the servers have for their check. The rest of the page does not need it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The findings that are listed for a server.
const MAX_REMARKS: usize = 100;

pub(super) async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let health = fetch_health(&cx).await?;
    let source = find(&health.sources, &name)?;
    let may_check =
        !cx.is_refresh && (cx.may(Role::Operator, &name) || cx.may(Role::Restorer, &name));
    let checks = if may_check {
        render_checks(&cx, &name).await
    } else {
        html! {}
    };
    let content = html! {
        (ui::card("Servers", render_members(&cx, source)))
        (ui::live("slots", render_slots(&health.status.holds, &name)))
        div.stack id="checks" data-keep { (checks) }
    };
    Ok(render_page(&cx, (&health, source), "Servers", content))
}

fn render_members(cx: &Context, source: &v1::Source) -> Html {
    let rows = html! {
        @for member in &source.members {
            tr {
                td.wrap { strong { (member.name) } small.mono { (member.address) } }
                td.wide-only { (ui::text(&member.locality)) }
                td.wide-only { @if member.has_password { "Stored" } @else { "None" } }
                td { div.actions { @if cx.is_admin() { (change_action(cx, source, member)) } } }
            }
        }
    };
    ui::table(
        "Servers",
        &[
            "Server",
            "Locality|wide-only",
            "Password|wide-only",
            "Actions|unseen",
        ],
        rows,
    )
}

fn change_action(cx: &Context, source: &v1::Source, member: &v1::Member) -> Html {
    let number = |name, value: Option<u64>, placeholder| {
        ui::input(
            name,
            &value.map(|value| value.to_string()).unwrap_or_default(),
            placeholder,
        )
    };
    let action = ActionButton {
        label: "Change",
        title: "Change the server",
        effect: "If the address leads to another server, the next backup must be a full one.",
        path: &ui::href(
            &format!("/sources/{}/servers", ui::segment(&source.name)),
            &[("member", &member.name)],
        ),
        fields: html! {
            (ui::field("Address", "", ui::input("address", &member.address, "")))
            div.fields {
                (ui::field("Password", "Another host, port or role needs it again.", ui::secret("password", "")))
                (ui::field("Locality", "", ui::input("locality", &member.locality, "region=eu")))
            }
            @if member.has_password { (ui::checkbox("clear_password", "Remove the stored password", false)) }
            @if source.kind.parse().is_ok_and(SourceKind::is_logged) {
                div.fields.short {
                    (ui::field("Streams", "", number("streams", member.streams.map(u64::from), "Default")))
                    (ui::field("MiB a second", "", number("rate", member.bytes_per_second.map(|bytes| bytes >> 20), "No limit")))
                    (ui::field("WAL budget in GiB", "", number("budget", member.wal_budget.map(|bytes| bytes >> 30), "Default")))
                }
            }
        },
        ..ActionButton::default()
    };
    action.render(cx)
}

pub(super) async fn change(cx: Context, Path(name): Path<String>) -> Reply {
    let mut source = find(&cx.api.list_sources().await?.sources, &name)?.clone();
    let member = source
        .members
        .iter_mut()
        .find(|member| member.name == cx.param("member"));
    let member = member.ok_or_else(|| Fault::not_found("the source no longer has this server"))?;
    let number = |name: &str| match cx.param(name) {
        "" => Ok(0),
        text => text
            .parse::<u32>()
            .map_err(|_| Fault::invalid(format!("\"{text}\" is not a whole number"))),
    };
    // The form shows a limit rounded, so one that looks the same stays as it is.
    let limit = |name, shift: u32, was: Option<u64>| {
        number(name).map(|typed| {
            Some(u64::from(typed) << shift).filter(|new| *new >> shift != was.unwrap_or(0) >> shift)
        })
    };
    // Without the stored password, another address cannot be tried. The cluster refuses that one.
    let has_new_login = cx.flag("password")
        || cx.flag("clear_password")
        || !member.has_password && member.address != cx.param("address");
    *member = v1::Member {
        name: member.name.clone(),
        address: cx.param("address").to_owned(),
        password: cx.raw_param("password").to_owned(),
        clear_password: cx.flag("clear_password"),
        locality: cx.param("locality").to_owned(),
        streams: Some(number("streams")?).filter(|streams| *streams != member.streams.unwrap_or(0)),
        bytes_per_second: limit("rate", 20, member.bytes_per_second)?,
        wal_budget: limit("budget", 30, member.wal_budget)?,
        ..v1::Member::default()
    };
    if has_new_login {
        let members = vec![member.clone()];
        try_login(&cx, &name, &source.kind, members).await?;
    }
    let request = v1::RegisterSourceRequest {
        name: source.name,
        kind: source.kind,
        members: source.members,
    };
    cx.api.update_source(request).await?;
    Ok(cx.redirect(
        &format!("/sources/{}/servers", ui::segment(&name)),
        "The server is changed.",
    ))
}

/// Fails unless a worker can log in to the servers. A mistyped address would otherwise end the protection.
async fn try_login(
    cx: &Context,
    name: &str,
    kind: &str,
    members: Vec<v1::Member>,
) -> Result<(), Fault> {
    let request = v1::CheckSourceRequest {
        name: name.to_owned(),
        proposed: Some(v1::RegisterSourceRequest {
            name: name.to_owned(),
            kind: kind.to_owned(),
            members,
        }),
        ..v1::CheckSourceRequest::default()
    };
    let mut checked = cx.api.check_source(request).await?.members.into_iter();
    let fault = checked.find_map(|member| member.fault).map(wire_to_fault);
    fault.map_or(Ok(()), |fault| Err(fault.context("nothing was changed")))
}

fn render_slots(holds: &[v1::Hold], source: &str) -> Html {
    let own = holds.iter().filter(|hold| hold.source == source);
    let rows = html! {
        @for (hold, slot) in own.flat_map(|hold| hold.standings.iter().map(move |slot| (hold, slot))) {
            @let is_stale = hold.failed_checks.iter().any(|check| check.member == slot.member);
            tr {
                td.wrap title=(slot.name) {
                    (slot.database) small { "on " (slot.member) }
                    @if is_stale { (ui::status(Tone::Warn, "Out of date")) small { "The last check has failed." } }
                }
                td.wide-only { (ui::sentence(&slot.wal_status)) }
                td.num { (ui::size(slot.wal_retained_bytes)) " of " (ui::size(slot.wal_budget_bytes)) }
                td.wide-only { (ui::meter(slot.wal_retained_bytes as f64 / slot.wal_budget_bytes.max(1) as f64, "Share of the budget")) }
            }
        }
    };
    let columns = [
        "Database",
        "State|wide-only",
        "Retained WAL|num",
        "Share of the budget|wide-only",
    ];
    html! { @if !ui::is_empty(&rows) { (ui::card("Replication slots, checked once a minute", ui::table("Replication slots", &columns, rows))) } }
}

async fn render_checks(cx: &Context, source: &str) -> Html {
    let request = v1::CheckSourceRequest {
        name: source.to_owned(),
        ..v1::CheckSourceRequest::default()
    };
    let late = || {
        Fault::unavailable("the servers have not answered their check yet")
            .hint(format!("wait for it with `holdfast source check {source}`"))
    };
    match tokio::time::timeout(CHECK_TIMEOUT, cx.api.check_source(request))
        .await
        .unwrap_or_else(|_| Err(late()))
    {
        Err(fault) => ui::fault(&fault),
        Ok(checked) => html! {
            @for member in &checked.members {
                (ui::card(&format!("Check of {}", member.name), match read_check(member) {
                    Ok(check) => render_check(&check),
                    Err(fault) => html! { div.pad { (ui::fault(&fault)) } },
                }))
            }
        },
    }
}

fn render_check(check: &MemberCheck) -> Html {
    let (weak, missing): (Vec<Lack>, Vec<Lack>) = check
        .lacks
        .iter()
        .cloned()
        .partition(|lack| lack.need == Need::FollowedTable);
    let remarks: Vec<_> = check
        .findings
        .iter()
        .filter(|finding| finding.level != CheckLevel::Fine)
        .collect();
    html! {
        div.pad.stack {
            p { @if missing.is_empty() { (ui::status(Tone::Ok, "Nothing is missing")) " · " } span.muted { (check.server) } }
            (render_missing(&missing))
            (render_weak_tables(&weak))
        }
        @if !remarks.is_empty() {
            details.more {
                summary { "All findings" }
                ul.lines.pad {
                    @for finding in remarks.iter().take(MAX_REMARKS) { li { strong { (finding.object) } ": " (finding.what) } }
                    @if remarks.len() > MAX_REMARKS { li.muted { "and " (remarks.len() - MAX_REMARKS) " more" } }
                }
            }
        }
    }
}
