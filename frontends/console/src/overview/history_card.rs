//! The card that shows how a source has grown, and when its backups and restore tests ran.

use maud::{Html, html};

use crate::chart::BarPlace;
use crate::components::history::{Interval, RunKind, SourcePast};
use crate::components::lag_chart::render_lag;
use crate::components::storage_chart::{name_interval, render_stored};
use crate::context::Context;
use crate::ui;

/// The rows of marks below the chart, each with its label.
const ROWS: [(RunKind, &str); 3] = [
    (RunKind::Full, "Fulls"),
    (RunKind::Incremental, "Incrementals"),
    (RunKind::RestoreTest, "Restore tests"),
];

/// The height of a row, and of a mark in it, in pixels.
const ROW_HEIGHT: f64 = 18.0;
const MARK_HEIGHT: f64 = 10.0;

pub(super) fn render(cx: &Context, source: &str, history: &SourcePast) -> Html {
    html! {
        section.card id={ "history-" (source) } {
            div.step-title {
                h2.wrap { "History of " (source) }
                div.actions.muted {
                    @if let Some(time) = history.find_last(RunKind::Full) {
                        small { "Last full backup " (cx.relative(time)) }
                    }
                    a.button.small href={ "/sources/" (ui::segment(source)) "/trends" }
                        aria-label={ "Trends of " (source) } { "Trends" }
                }
            }
            div.chart {
                (render_stored(cx, history))
                div.runs { @for (kind, label) in ROWS { (render_row(cx, history, kind, label)) } }
                (history.period.render_axis(cx))
            }
            (render_lag(cx, &history.minutes))
        }
    }
}

fn has_failure(history: &SourcePast, interval: &Interval, kind: RunKind) -> bool {
    let mut runs = history.runs.iter();
    runs.any(|run| run.has_failed && run.kind == kind && interval.includes(run))
}

/// Marks each interval that has a run of one kind. A failure is red, and taller.
fn render_row(cx: &Context, history: &SourcePast, kind: RunKind, label: &str) -> Html {
    let top = (ROW_HEIGHT - MARK_HEIGHT) / 2.0;
    html! {
        svg.bars height=(ROW_HEIGHT) role="img" aria-label={ (label) " over time" } {
            (history.period.render_grid(&cx.zone))
            text.value x="-8" y="50%" { (label) }
            @for interval in &history.intervals {
                @let column = BarPlace::of(interval.period, history.period);
                @let time = name_interval(cx, history, interval);
                @if has_failure(history, interval, kind) {
                    g { title { (time) ": failed" } (column.render("bad", 1.0, ROW_HEIGHT - 2.0)) }
                } @else if interval.longest(kind) > 0 {
                    g { title { (time) ": succeeded" } (column.render("ok", top, MARK_HEIGHT)) }
                }
            }
        }
    }
}
