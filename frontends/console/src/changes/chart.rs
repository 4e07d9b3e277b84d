//! Draws the changes over time as stacked bars, so that an accident is a spike.

use holdfast_client::v1::ChangeBucket;
use holdfast_types::{Millis, Timestamp};
use maud::{Html, html};

use crate::chart::{Bar, BarChart, BarPart, Period, Unit, render_key};
use crate::context::Context;
use crate::ui;

/// A chart has one bar for each second, within these limits.
const LEAST_BARS: u64 = 10;
const MOST_BARS: u64 = 90;

/// The class of each kind's bar, from the bottom up, and its word.
const KINDS: [(&str, &str); 3] = [("ok", "inserted"), ("busy", "updated"), ("bad", "deleted")];

/// Returns the number of bars for a period.
pub(super) fn count_bars(period: Period) -> u32 {
    (period.length().0 / 1000).clamp(LEAST_BARS, MOST_BARS) as u32
}

fn counts(bucket: &ChangeBucket) -> [u64; 3] {
    [bucket.inserted, bucket.updated, bucket.deleted]
}

fn is_marked(bucket: &ChangeBucket) -> bool {
    bucket.truncations > 0 || bucket.schema_changes > 0
}

/// Returns a later start for a chart whose first half is empty.
pub(super) fn find_later_start(buckets: &[ChangeBucket]) -> Option<Timestamp> {
    let has_changes = |bucket: &ChangeBucket| is_marked(bucket) || counts(bucket) != [0; 3];
    let first = buckets.iter().position(has_changes)?;
    if first < buckets.len() / 2 {
        return None;
    }
    buckets[first].since.parse().ok()
}

fn describe(cx: &Context, bucket: &ChangeBucket, start: Timestamp) -> String {
    let rows = counts(bucket).into_iter().zip(KINDS.map(|(_, word)| word));
    let all = rows.chain([
        (bucket.truncations, "truncated"),
        (bucket.schema_changes, "schema changes"),
    ]);
    let parts = all
        .filter(|(count, _)| *count > 0)
        .map(|(count, word)| format!("{} {word}", ui::count(count)));
    let time = cx.zone.format(start, "%-d %b, %H:%M:%S");
    format!("{time}: {}", parts.collect::<Vec<_>>().join(", "))
}

/// Draws the legend and the bars, without the time axis. `link` gives the address of a bucket's
/// transactions.
pub(super) fn render(
    cx: &Context,
    period: Period,
    buckets: &[ChangeBucket],
    link: impl Fn(&ChangeBucket) -> String,
) -> Html {
    let bars = buckets.iter().filter_map(|bucket| {
        let from = bucket.since.parse().ok()?;
        let to = bucket.until.parse().ok()?;
        let kinds = KINDS.into_iter().zip(counts(bucket));
        Some(Bar {
            period: Period { from, to },
            segments: kinds
                .map(|((class, _), value)| BarPart { class, value })
                .collect(),
            title: describe(cx, bucket, from),
            link: Some(link(bucket)),
            is_marked: is_marked(bucket),
        })
    });
    let chart = BarChart {
        label: "Changes over time",
        unit: Unit::Count,
        period,
        bars: bars.collect(),
    };
    let step = Millis(period.length().0 / buckets.len().max(1) as u64);
    html! {
        div.chart-title {
            span { strong { "Changed rows" } " per " (Unit::Milliseconds.format(step.0)) }
            div.keys-of-chart {
                @for (class, word) in KINDS { (render_key(class, &ui::sentence(word))) }
                (render_key("warn", "Truncation or schema change"))
            }
        }
        (chart.render(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_starts_later_only_if_its_first_half_is_empty() {
        let at = |minute: u64| Timestamp::from_millis(minute * 60_000);
        let start_with = |changed: &[u64]| {
            let buckets = (0..10).map(|minute| ChangeBucket {
                since: at(minute).to_string(),
                deleted: changed.contains(&minute).into(),
                ..ChangeBucket::default()
            });
            find_later_start(&buckets.collect::<Vec<_>>())
        };
        assert_eq!(start_with(&[8, 9]), Some(at(8)));
        assert_eq!(start_with(&[2, 9]), None);
        assert_eq!(start_with(&[]), None);
    }
}
