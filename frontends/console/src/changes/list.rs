//! The chart of a period, and its transactions.

use holdfast_client::changes::describe_deleted_row;
use holdfast_client::v1;
use holdfast_types::changes::ChangeKind;
use holdfast_types::{Fault, Millis, Role, Timestamp};
use maud::{Html, html};

use super::chart;
use super::notices::{render_notes, render_waiting};
use super::scope::SourceChanges;
use super::transaction::render_changes;
use crate::backup_access::without_secrets;
use crate::chart::Period;
use crate::components::change_links::path_of;
use crate::components::customer_fields::{read_customer, render_links_field, render_row_field};
use crate::context::Context;
use crate::ui;

/// The lengths of the list. It begins with the first, and grows on request.
const LIMITS: [u32; 3] = [20, 100, 500];

/// How often a chart is read again, to begin closer to its first change.
const MAX_FITS: usize = 2;

/// The periods that take one click, in hours.
const RANGES: [(u64, &str); 4] = [(1, "Last hour"), (6, "6 hours"), (24, "Day"), (168, "Week")];

/// The fields that narrow the list.
const FILTERS: [&str; 8] = [
    "from", "database", "table", "kind", "column", "where", "for", "order",
];

/// A period, and what a worker has answered about it.
struct ListedPeriod {
    changes: SourceChanges,
    period: Period,
    answer: v1::ListChangesResponse,
}

/// Returns the period that the address names. The default is the last day.
fn read_period(cx: &Context) -> Period {
    let time = |name| cx.param(name).parse::<Timestamp>().ok();
    let hours = cx.param("hours").parse().unwrap_or(24_u64);
    let to = time("until").unwrap_or(cx.now);
    let from = time("since").unwrap_or(to.minus(Millis(hours.saturating_mul(3_600_000))));
    Period { from, to }
}

/// Lists the transactions of a period that pass the filters of the address.
async fn list_changes(
    cx: &Context,
    scope: &v1::ChangeScope,
    period: Period,
    limit: u32,
) -> Result<v1::ListChangesResponse, Fault> {
    let given = |name| {
        if cx.flag(name) {
            vec![cx.param(name).to_owned()]
        } else {
            Vec::new()
        }
    };
    let request = v1::ListChangesRequest {
        scope: Some(v1::ChangeScope {
            database: cx.param("database").to_owned(),
            tables: given("table"),
            since: period.from.to_string(),
            until: period.to.to_string(),
            ..scope.clone()
        }),
        kinds: given("kind"),
        min_rows: 0,
        largest: !cx.flag("order"),
        limit,
        buckets: chart::count_bars(period),
        columns: given("column"),
        condition: cx.raw_param("where").to_owned(),
        source: String::new(),
        customer: read_customer(cx),
    };
    cx.api.list_changes(request).await
}

impl ListedPeriod {
    async fn ask(cx: &Context, source: &str, limit: u32) -> Result<Self, Fault> {
        let changes = SourceChanges::find(cx, source).await?;
        let period = read_period(cx);
        let answer = list_changes(cx, &changes.scope, period, limit).await?;
        Ok(Self {
            changes,
            period,
            answer,
        })
    }

    /// Draws the chart with its own axis. Unless the address names a start, the chart begins near
    /// the first change.
    async fn render_chart(&self, cx: &Context, source: &str) -> Html {
        if self.answer.kept_until.is_empty() {
            return ui::empty(
                "No changes of this time were kept",
                html! { "They need a recovery point, or backups with revision history." },
            );
        }
        let mut period = self.period;
        let mut buckets = self.answer.buckets.clone();
        for _ in 0..MAX_FITS {
            if cx.flag("since") {
                break;
            }
            let Some(from) = chart::find_later_start(&buckets) else {
                break;
            };
            let shorter = Period { from, ..period };
            match list_changes(cx, &self.changes.scope, shorter, 1).await {
                Ok(answer) if answer.continuation.is_empty() => buckets = answer.buckets,
                _ => break,
            }
            period = shorter;
        }
        html! {
            div.chart {
                (render_bars(cx, source, period, &buckets))
                (period.render_axis(cx))
                p.muted { "From " (cx.time(period.from)) " to " (cx.time(period.to)) }
            }
        }
    }
}

fn render_bars(cx: &Context, source: &str, period: Period, buckets: &[v1::ChangeBucket]) -> Html {
    chart::render(cx, period, buckets, |bucket| {
        link(
            cx,
            source,
            &[("since", &bucket.since), ("until", &bucket.until)],
        )
    })
}

/// Returns the address of the list, with the present filters.
fn link(cx: &Context, source: &str, fields: &[(&str, &str)]) -> String {
    ui::href(
        &path_of(source, "changes"),
        &[&FILTERS.map(|name| (name, cx.param(name))), fields].concat(),
    )
}

/// Draws the bars above a source's timeline, whose axis they use.
pub(super) async fn render_activity(cx: &Context, source: &str) -> Result<Html, Fault> {
    let ListedPeriod { period, answer, .. } = ListedPeriod::ask(cx, source, 1).await?;
    Ok(html! {
        @if !answer.continuation.is_empty() {
            p.muted data-continuation=(answer.continuation) { "Reading the changes…" }
        } @else if answer.kept_until.is_empty() {
            p.muted { "No changes of this time were kept." }
        } @else {
            (render_bars(cx, source, period, &answer.buckets))
        }
    })
}

pub(super) async fn render(cx: &Context, source: &str) -> Result<Html, Fault> {
    let limit = cx
        .param("limit")
        .parse()
        .ok()
        .filter(|limit| LIMITS.contains(limit))
        .unwrap_or(LIMITS[0]);
    let listing = ListedPeriod::ask(cx, source, limit).await?;
    let [since, until] = &[listing.period.from, listing.period.to].map(|time| time.to_string());
    let answer = &listing.answer;
    if !answer.continuation.is_empty() {
        return Ok(render_waiting(&link(
            cx,
            source,
            &[
                ("since", since),
                ("until", until),
                ("limit", cx.param("limit")),
                ("continuation", &answer.continuation),
            ],
        )));
    }
    let current = if cx.flag("since") {
        0
    } else {
        cx.param("hours").parse().unwrap_or(24)
    };
    let kinds = ChangeKind::ALL.map(|kind| (kind.as_str(), kind.as_str()));
    let rows = html! { @for transaction in &answer.transactions { (render_row(cx, source, transaction)) } };
    let chart = listing.render_chart(cx, source).await;
    Ok(html! {
        @if cx.may(Role::Restorer, source) { (render_customer_form(cx, source)) }
        nav.tabs aria-label="Period" {
            @for (hours, label) in RANGES {
                a href=(link(cx, source, &[("hours", &hours.to_string())])) data-step aria-current=[(hours == current).then_some("page")] { (label) }
            }
        }
        (ui::card("Click a bar to look closer", chart))
        form.filters method="get" action=(path_of(source, "changes")) data-step {
            @for name in ["since", "until", "hours"].into_iter().filter(|name| cx.flag(name)) { input type="hidden" name=(name) value=(cx.param(name)); }
            input type="search" name="database" value=(cx.param("database")) placeholder="Database" aria-label="Database";
            input type="search" name="table" value=(cx.param("table")) placeholder="Table, such as orders" aria-label="Table";
            input type="search" name="column" value=(cx.param("column")) placeholder="Changed column" aria-label="Changed column";
            @if cx.may(Role::Restorer, source) {
                input type="search" name="where" value=(cx.param("where")) placeholder="Condition, such as price = 0" aria-label="Condition";
                input type="search" name="for" value=(cx.param("for")) placeholder="Customer, such as shops=42" aria-label="Customer";
            }
            label { span.visually-hidden { "Kind" } (ui::select("kind", cx.param("kind"), [("", "Any kind")].into_iter().chain(kinds))) }
            label { span.visually-hidden { "Order" } (ui::select("order", cx.param("order"), [("", "Largest first"), ("newest", "Newest first")])) }
            @if listing.changes.collections.len() > 1 {
                @let chosen = without_secrets(&listing.changes.scope.collection);
                label { span.visually-hidden { "Collection" } (ui::select("from", chosen, listing.changes.collections.iter().map(|collection| (collection.as_str(), collection.as_str())))) }
            }
            button.button { "Filter" }
        }
        @if !answer.deletions.is_empty() { (render_deletions(cx, source, &answer.deletions)) }
        div.card { (ui::list("Transactions", &["Time", "Transaction", "Changes", "Actions|unseen"], rows)) }
        @if answer.has_more { (render_more(cx, source, limit)) }
        (render_notes(&answer.notes))
        @if cx.may(Role::Restorer, source) { (render_wider_undos(cx, source, &listing)) }
    })
}

fn render_more(cx: &Context, source: &str, limit: u32) -> Html {
    let longer = LIMITS
        .iter()
        .find(|longer| **longer > limit)
        .map(u32::to_string);
    let period = ["since", "until", "hours"].map(|name| (name, cx.param(name)));
    html! {
        div.pager {
            span.muted { "There are more. A bar of the chart or a filter narrows the list." }
            @if let Some(longer) = longer {
                a.button href=(link(cx, source, &[&period[..], &[("limit", &longer)]].concat())) data-step { "Show " (longer) }
            }
        }
    }
}

fn render_deletions(cx: &Context, source: &str, deletions: &[v1::Deletion]) -> Html {
    let rows = html! { @for deletion in deletions {
        @let undo = [
            ("from", cx.param("from")),
            ("for", cx.param("for")),
            ("member", &deletion.member),
            ("database", &deletion.database),
            ("since", &deletion.since),
            ("until", &deletion.until),
        ];
        tr {
            td { (cx.time(&deletion.time)) }
            td.wrap.grow { (describe_deleted_row(deletion)) small { (deletion.table) } }
            td { (ui::count(deletion.dependents)) }
            td { a.button href=(ui::href(&path_of(source, "undo"), &undo)) data-step { "Bring back" } }
        }
    } };
    let columns = ["Time", "Deleted", "Rows with it", "Actions|unseen"];
    ui::card(
        "What the customer has deleted",
        ui::table("Deletions", &columns, rows),
    )
}

fn render_database_field(cx: &Context) -> Html {
    let input = ui::input("database", cx.param("database"), "");
    ui::field("In the database", "Only if several have the table", input)
}

fn render_customer_form(cx: &Context, source: &str) -> Html {
    html! {
        div.card { details.more open[cx.flag("customer")] {
            summary { "Bring one customer back" }
            form.stack.pad method="get" action=(path_of(source, "undo")) data-step {
                input type="hidden" name="from" value=(cx.param("from"));
                div.fields {
                    (render_row_field(cx, true))
                    (render_database_field(cx))
                    (ui::field("Back to the time", "Such as 14:30, or 2 hours ago", html! { input name="back_to" spellcheck="false" required; }))
                    (ui::field("Undo", "", ui::select("kind", "", [("", "What the customer has deleted"), ("all", "Every change, also the good ones")])))
                }
                (render_links_field(cx))
                div { button.button { "Plan its undo" } }
            }
        } }
    }
}

/// Offers the undos that are of no single line of the list.
fn render_wider_undos(cx: &Context, source: &str, listing: &ListedPeriod) -> Html {
    let undo = path_of(source, "undo");
    let [since, until] = &[listing.period.from, listing.period.to].map(|time| time.to_string());
    let mut fields = Vec::from(FILTERS.map(|name| (name, cx.param(name))));
    let is_filtered = ["kind", "column", "where", "for"]
        .iter()
        .any(|name| cx.flag(name));
    // The collection may not have reached the end of the period.
    let mut ends = [until, &listing.answer.kept_until];
    ends.sort_by_key(|end| end.parse::<Timestamp>().ok());
    let newest = if is_filtered {
        listing.answer.transactions.first()
    } else {
        None
    };
    // The period may begin before the collection does, which would block the undo.
    let times = listing.answer.transactions.iter();
    let oldest = times
        .filter_map(|transaction| transaction.time.parse::<Timestamp>().ok())
        .min();
    let start = if listing.answer.has_more {
        None
    } else {
        oldest
    };
    let since_oldest = start.map_or(since.clone(), |start| start.minus(Millis(1)).to_string());
    // A customer's undo would otherwise take only the deletions.
    if cx.flag("for") && !cx.flag("kind") {
        fields.push(("kind", "all"));
    }
    if let Some(newest) = newest {
        fields.extend([
            ("member", newest.member.as_str()),
            ("database", &newest.database),
        ]);
        fields.extend([("since", since_oldest.as_str()), ("until", ends[0])]);
    }
    html! {
        @if newest.is_some() {
            div.actions { a.button href=(ui::href(&undo, &fields)) data-step { "Undo all that match" } }
        }
        div.card { details.more {
            summary { "Undo a list of transactions" }
            form.stack.pad method="get" action=(undo) data-step {
                input type="hidden" name="from" value=(cx.param("from"));
                (ui::field("Their ids", "With commas, spaces or lines between them", html! { textarea name="transaction" rows="3" spellcheck="false" required {} }))
                div { button.button { "Plan their undo" } }
            }
        } }
        div.card { details.more {
            summary { "Bring back a dropped column" }
            form.stack.pad method="get" action=(undo) data-step {
                input type="hidden" name="from" value=(cx.param("from"));
                input type="hidden" name="since" value=(since);
                div.fields {
                    (ui::field("Table that has lost it", "", html! { input name="table" value=(cx.param("table")) required; }))
                    (ui::field("Its name", "", html! { input name="dropped_column" required; }))
                    (render_database_field(cx))
                }
                div { button.button { "Plan" } }
            }
        } }
    }
}

fn render_row(cx: &Context, source: &str, transaction: &v1::Transaction) -> Html {
    let just_before = |time: Timestamp| Timestamp::from_micros(time.as_micros().saturating_sub(1));
    let before = transaction
        .since
        .parse()
        .or(transaction.time.parse().map(just_before));
    let before = before.map(|time| time.to_string()).unwrap_or_default();
    let database = format!("database:{}", transaction.database);
    let restore = ui::href(
        &format!("/sources/{}", ui::segment(source)),
        &[
            ("at", &before),
            ("object", &database),
            ("from", cx.param("from")),
        ],
    );
    let mut undo = vec![
        ("from", cx.param("from")),
        ("member", &transaction.member),
        ("database", &transaction.database),
        ("transaction", &transaction.commit),
        ("for", cx.param("for")),
    ];
    let patterns: Vec<_> = transaction
        .tables
        .iter()
        .map(|changed| quote_pattern(&changed.table))
        .collect();
    let has_undo = !transaction.commit.is_empty() || !transaction.tables.is_empty();
    if transaction.commit.is_empty() {
        undo.extend([
            ("since", transaction.since.as_str()),
            ("until", &transaction.time),
        ]);
        undo.extend(patterns.iter().map(|pattern| ("table", pattern.as_str())));
    }
    html! {
        tr {
            td { (cx.time(&transaction.time)) @if !transaction.since.is_empty() { small { "or since " (cx.time(&transaction.since)) } } }
            td.wrap { (ui::text(&transaction.id)) small { (transaction.database) } }
            td { (render_changes(transaction)) }
            td { @if cx.may(Role::Restorer, source) { div.actions {
                a.button href=(restore) { "Restore to before" }
                @if has_undo { a.button href=(ui::href(&path_of(source, "undo"), &undo)) data-step { "Undo" } }
            } } }
        }
    }
}

/// Returns the pattern that matches only this `schema.table`.
fn quote_pattern(table: &str) -> String {
    let parts = table
        .splitn(2, '.')
        .map(|part| format!("\"{}\"", part.replace('"', "\"\"")));
    parts.collect::<Vec<_>>().join(".")
}
