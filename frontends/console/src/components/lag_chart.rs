//! The chart of a source's measured lag, in which an outage shows as a ramp.

use holdfast_client::v1;
use holdfast_types::{Millis, Timestamp};
use maud::{Html, html};
use std::collections::BTreeMap;

use crate::chart::{Bar, BarChart, BarPart, Period, Unit};
use crate::context::Context;

const MINUTE: u64 = 60_000;
const MIN_BARS: u64 = 30;
const MAX_BARS: u64 = 96;

/// Draws nothing before the first sample.
pub(crate) fn render_lag(cx: &Context, minutes: &[v1::LagMinute]) -> Html {
    let read =
        |sample: &v1::LagMinute| Some((sample.minute.parse::<Timestamp>().ok()?, sample.lag_ms));
    let samples: Vec<(Timestamp, u64)> = minutes.iter().filter_map(read).collect();
    let Some((first, _)) = samples.first() else {
        return html! {};
    };
    let length = cx.now.since(*first).0.max(MIN_BARS * MINUTE);
    let width = length.div_ceil(MAX_BARS * MINUTE) * MINUTE;
    let find_bar = |time: Timestamp| Timestamp::from_millis(time.as_millis() / width * width);
    let mut largest: BTreeMap<Timestamp, u64> = BTreeMap::new();
    for (minute, lag) in samples {
        let known = largest.entry(find_bar(minute)).or_default();
        *known = lag.max(*known);
    }
    let unit = Unit::Milliseconds;
    let worst = largest.values().copied().max().unwrap_or_default();
    let bars = largest.into_iter().map(|(from, value)| {
        let to = from.plus(Millis(width));
        let title = format!(
            "{}: {}",
            cx.zone.format(from, "%-d %b, %H:%M"),
            unit.format(value)
        );
        Bar::new(
            Period { from, to },
            vec![BarPart {
                class: "backups",
                value,
            }],
            title,
        )
    });
    let chart = BarChart {
        label: "Time at risk",
        unit,
        period: Period {
            from: find_bar(cx.now.minus(Millis(length))),
            to: find_bar(cx.now).plus(Millis(width)),
        },
        bars: bars.collect(),
    };
    html! {
        div.chart.lag {
            div.chart-title { span { "Time at risk: at most " b { (unit.format(worst)) } } }
            (chart.render(cx))
            (chart.period.render_axis(cx))
        }
    }
}
