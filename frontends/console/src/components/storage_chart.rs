//! The chart of a source's stored bytes.

use holdfast_types::Timestamp;
use maud::{Html, html};

use super::history::{Interval, SourcePast};
use crate::chart::{Bar, BarChart, BarPart, Unit, render_key};
use crate::context::Context;
use crate::ui;

/// Names the time of a bar.
pub(crate) fn name_interval(cx: &Context, history: &SourcePast, interval: &Interval) -> String {
    if history.is_daily {
        name_day(interval.period.from)
    } else {
        cx.zone.format(interval.period.to, "%-d %b, %H:%M:%S")
    }
}

pub(crate) fn name_day(start: Timestamp) -> String {
    start.format("%-d %b")
}

/// Draws the stored bytes with their legend, and without the time axis.
pub(crate) fn render_stored(cx: &Context, history: &SourcePast) -> Html {
    let bars = history.intervals.iter().map(|interval| {
        let size = interval.stored;
        let segments = [("backups", size.backups), ("log", size.log)];
        let segments = segments.map(|(class, value)| BarPart { class, value });
        let time = name_interval(cx, history, interval);
        let title = format!("{time}: {}", ui::size(size.total()));
        Bar::new(interval.period, segments.into(), title)
    });
    let chart = BarChart {
        label: "Stored bytes over time",
        unit: Unit::Bytes,
        period: history.period,
        bars: bars.collect(),
    };
    let size = history.stored;
    html! {
        div.chart-title {
            span { strong.latest { (ui::size(size.total())) } " stored" }
            div.keys-of-chart {
                (render_key("backups", &format!("Backups: {}", ui::size(size.backups))))
                @if let Some(start) = history.logs.start() {
                    @let since = cx.zone.format(start, "%-d %b");
                    (render_key("log", &format!("Log since {since}: {}", ui::size(size.log))))
                }
            }
        }
        (chart.render(cx))
    }
}
