//! The charts of a source's history. They all cover the same period.

use axum::extract::Path;
use maud::{Html, html};

use crate::chart::{Bar, BarChart, BarPart, Period, Unit};
use crate::components::history::{RunKind, SourcePast, period_of};
use crate::components::lag_chart::render_lag;
use crate::components::source_frame::{fetch_health, render_page};
use crate::components::storage::list_remembered_jobs;
use crate::components::storage_chart::{name_day, name_interval, render_stored};
use crate::context::Context;
use crate::lookup::find;
use crate::reply::Reply;
use crate::ui;

/// The charts of durations, each with its title.
const DURATIONS: [(RunKind, &str); 3] = [
    (RunKind::Full, "Longest full backup"),
    (RunKind::Incremental, "Longest incremental"),
    (RunKind::RestoreTest, "Longest restore test"),
];

pub(super) async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let (health, jobs) = tokio::try_join!(fetch_health(&cx), list_remembered_jobs(&cx))?;
    let source = find(&health.sources, &name)?;
    let content = match SourcePast::load(&cx, &health, source, &jobs).await? {
        Some(history) => render_charts(&cx, &history),
        None => {
            let advice = html! { "The charts appear after the first backup." };
            ui::card("Trends", ui::empty("Nothing yet", advice))
        }
    };
    let content = ui::live("trends", content);
    Ok(render_page(&cx, (&health, source), "Trends", content))
}

fn render_charts(cx: &Context, history: &SourcePast) -> Html {
    html! {
        @if !history.minutes.is_empty() {
            (ui::card("Lag", render_lag(cx, &history.minutes)))
        }
        section.card {
            h2 { "Stored" }
            div.chart { (render_stored(cx, history)) (history.period.render_axis(cx)) }
        }
        div.columns.pairs {
            (render_lags(cx, history))
            @for (kind, title) in DURATIONS {
                (render_durations(cx, title, history.period, list_runs(cx, history, kind)))
            }
        }
        p.muted {
            @if history.is_daily { "Each bar is a day in UTC. " }
            "The cluster keeps 13 weeks. The past size of the log is an estimate."
        }
    }
}

fn make_duration_bar(period: Period, time: &str, millis: u64) -> Bar {
    let segment = BarPart {
        class: "busy",
        value: millis,
    };
    let title = format!("{time}: {}", Unit::Milliseconds.format(millis));
    Bar::new(period, vec![segment], title)
}

fn render_lags(cx: &Context, history: &SourcePast) -> Html {
    const TITLE: &str = "Most time at risk in a day";
    // The chart of the lag shows the first day.
    if history.days.len() == 1 {
        return html! {};
    }
    let days = history.days.iter().filter(|day| day.lag_ms > 0);
    let bars = days.map(|day| {
        let period = period_of(day);
        make_duration_bar(period, &name_day(period.from), day.lag_ms)
    });
    render_durations(cx, TITLE, history.period, bars.collect())
}

fn list_runs(cx: &Context, history: &SourcePast, kind: RunKind) -> Vec<Bar> {
    let intervals = history.intervals.iter();
    let bars = intervals
        .filter(|interval| interval.longest(kind) > 0)
        .map(|interval| {
            let time = name_interval(cx, history, interval);
            make_duration_bar(interval.period, &time, interval.longest(kind))
        });
    bars.collect()
}

fn render_durations(cx: &Context, title: &str, period: Period, bars: Vec<Bar>) -> Html {
    let Some(last) = bars.last().and_then(|bar| bar.segments.first().copied()) else {
        let advice = html! { "The first one will appear here." };
        return ui::card(title, ui::empty("Nothing yet", advice));
    };
    let chart = BarChart {
        label: title,
        unit: Unit::Milliseconds,
        period,
        bars,
    };
    let content = html! {
        div.chart {
            div.chart-title { span { strong.latest { (chart.unit.format(last.value)) } " most recently" } }
            (chart.render(cx))
            (period.render_axis(cx))
        }
    };
    ui::card(title, content)
}
