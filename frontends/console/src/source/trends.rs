//! Charts of a source's daily figures.

use axum::extract::Path;
use holdfast_client::v1::{self, TrendDay};
use holdfast_types::{Millis, Timestamp};
use maud::{Markup, html};

use super::{fetch_health, find, render_page};
use crate::context::Context;
use crate::reply::Reply;
use crate::ui;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A young source is shown on this many days, so that its bars are not too wide.
const LEAST_DAYS: u64 = 28;
/// The width of a day, and the height of the tallest bar.
const WIDTH: u64 = 10;
const HEIGHT: u64 = 100;

/// A chart's title, its figure, and how to write that.
type Chart = (&'static str, fn(&TrendDay) -> u64, fn(u64) -> String);

fn format_duration(millis: u64) -> String {
    ui::duration(Millis(millis))
}

const CHARTS: [Chart; 5] = [
    ("Stored backups", |day| day.stored_bytes, ui::size),
    ("Most time at risk", |day| day.lag_ms, format_duration),
    ("Longest full backup", |day| day.full_ms, format_duration),
    (
        "Longest incremental",
        |day| day.incremental_ms,
        format_duration,
    ),
    ("Restore test", |day| day.restore_test_ms, format_duration),
];

pub(super) async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let health = fetch_health(&cx).await?;
    let source = find(&health.sources, &name)?;
    let days = cx
        .api
        .list_trends(v1::ListTrendsRequest {
            source: name.clone(),
        })
        .await?
        .days;
    let content = html! {
        div.columns { @for chart in CHARTS { (ui::card(chart.0, draw(chart, &days, cx.now))) } }
        p.muted { "Each bar is a day in UTC. The cluster keeps 13 weeks. Stored backups do not include the collected log." }
    };
    Ok(render_page(&cx, (&health, source), "Trends", content))
}

fn draw((title, figure, format): Chart, days: &[TrendDay], now: Timestamp) -> Markup {
    let bars = days.iter().filter_map(|day| {
        Some((
            day.day.parse::<Timestamp>().ok()?.as_millis() / DAY_MS,
            figure(day),
        ))
    });
    let bars = Vec::from_iter(bars.filter(|(_, value)| *value > 0));
    let (Some((oldest, _)), Some((newest, last)), Some(most)) = (
        bars.first(),
        bars.last(),
        bars.iter().map(|(_, value)| *value).max(),
    ) else {
        return ui::empty("Nothing yet", html! { "The first one will appear here." });
    };
    let today = (now.as_millis() / DAY_MS).max(*newest);
    let first = (today + 1).saturating_sub(LEAST_DAYS).min(*oldest);
    let date = |day: u64| Timestamp::from_millis(day * DAY_MS).format("%-d %b");
    html! {
        div.activity.busy {
            div.ends { strong.latest { (format(*last)) } span.muted { "Tallest bar: " (format(most)) } }
            svg viewBox={ "0 0 " ((today + 1 - first) * WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label={ (title) " by day" } {
                @for (day, value) in &bars {
                    @let height = (value.saturating_mul(HEIGHT) / most).max(2);
                    rect x=((day - first) * WIDTH + 1) y=(HEIGHT - height) width=(WIDTH - 2) height=(height) { title { (date(*day)) ": " (format(*value)) } }
                }
            }
            div.ends.muted { span { (date(first)) } span { "today" } }
        }
    }
}
