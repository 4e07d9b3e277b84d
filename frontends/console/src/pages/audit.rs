//! The audit log.

use holdfast_client::{read_audit_log, v1};
use maud::{Html, html};

use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::ui::{self, Filter, Tone};

/// The number of entries that one search reads. A link leads to older ones.
const SEARCHED_ENTRIES: u64 = 1000;

pub(super) async fn list(cx: Context) -> Reply {
    let filter = v1::ListAuditRequest {
        user: cx.param("user").to_owned(),
        action: cx.param("action").to_owned(),
        result: cx.param("result").to_owned(),
        source: cx.param("source").to_owned(),
        before: cx.param("before").parse().unwrap_or_default(),
        ..v1::ListAuditRequest::default()
    };
    let log = read_audit_log(cx.api.as_ref(), filter, SEARCHED_ENTRIES).await?;
    let all = &log.entries;
    let menus = [
        Filter::new(
            "result",
            "Any result",
            ["ok", "failed", "denied", "unauthenticated"],
        ),
        Filter::new(
            "user",
            "Any user",
            all.iter().map(|entry| entry.user.as_str()),
        ),
        Filter::new(
            "action",
            "Any action",
            all.iter().map(|entry| entry.action.as_str()),
        ),
        Filter::new(
            "source",
            "Any source",
            all.iter().map(|entry| entry.source.as_str()),
        ),
    ];
    let is_match = |entry: &&v1::AuditEntry| {
        let texts = [
            &entry.user,
            &entry.action,
            &entry.source,
            &entry.detail,
            &entry.error,
            &entry.address,
        ];
        ui::matches(&cx, &[], &texts.map(String::as_str))
    };
    let entries: Vec<&v1::AuditEntry> = all.iter().filter(is_match).collect();
    let (entries, pager) = ui::paged(&cx, &entries);
    let rows = html! { @for entry in entries { (row(&cx, entry)) } };
    let columns = [
        "Action",
        "Caller",
        "Source|wide-only",
        "Result",
        "Time|num wide-only",
    ];
    let next = log.next.to_string();
    let others = cx
        .browser
        .params
        .pairs()
        .filter(|(key, _)| !matches!(*key, "page" | "before"));
    let older = ui::href(
        "/audit",
        &others
            .chain([("before", next.as_str())])
            .collect::<Vec<_>>(),
    );
    let content = html! {
        (ui::heading(
            "Audit log",
            html! { "Every change, every restore and every refused attempt." },
            html! {},
        ))
        (ui::filters(&cx, "Search the log", &menus))
        (ui::live("audit", html! {
            div.card { (ui::list("Entries", &columns, rows)) }
            (pager)
            @if log.next != 0 {
                p.muted {
                    "This list covers " (ui::count(SEARCHED_ENTRIES)) " entries. "
                    a href=(older) { "Show older ones" }
                }
            }
        }))
    };
    Ok(cx.page(NavigationEntry::Audit, "Audit log", content))
}

fn row(cx: &Context, entry: &v1::AuditEntry) -> Html {
    let tone = match entry.result.as_str() {
        "ok" => Tone::Neutral,
        "failed" => Tone::Warn,
        _ => Tone::Bad,
    };
    html! {
        tr id={ "entry-" (entry.id) } {
            td.wrap {
                strong { (entry.action) }
                @if entry.count > 1 { " " span.tag { (ui::count(entry.count)) " times" } }
                @if entry.job != 0 { " · " (ui::job_link(entry.job)) }
                small { (entry.detail) }
                small { (entry.error) }
                small.narrow-only { (cx.time(&entry.time)) }
            }
            td {
                (ui::text(&entry.user))
                small.wide-only.nowrap {
                    (entry.address) " · " (entry.interface) " · " (entry.method)
                }
            }
            td.wide-only { (ui::source_link(&entry.source)) }
            td { (ui::status(tone, &entry.result)) }
            td.num.wide-only { (cx.time(&entry.time)) }
        }
    }
}
