//! The axis of times: a period, and round times in the reader's zone.

use holdfast_client::Zone;
use holdfast_types::{AsOf, Millis, Timestamp};
use maud::{Html, html};

use crate::context::Context;

const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The distances between the labels of the axis, in seconds.
#[rustfmt::skip]
const STEPS: [u64; 24] = [
    1, 2, 5, 10, 15, 30, MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE, 30 * MINUTE,
    HOUR, 2 * HOUR, 4 * HOUR, 6 * HOUR, 12 * HOUR,
    DAY, 2 * DAY, 4 * DAY, 7 * DAY, 14 * DAY, 30 * DAY, 90 * DAY, 365 * DAY,
];
const MAX_LABELS: u64 = 9;

/// The time that a chart, or one of its bars, covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
}

impl Period {
    pub(crate) fn length(self) -> Millis {
        self.to.since(self.from)
    }

    pub(crate) fn contains(self, time: Timestamp) -> bool {
        (self.from..=self.to).contains(&time)
    }

    /// The position of a time, as a percentage of the width.
    pub(crate) fn percent(self, time: Timestamp) -> f64 {
        let from = self.from.as_micros();
        let offset = time.min(self.to).as_micros().saturating_sub(from);
        let length = self.to.as_micros().saturating_sub(from);
        offset as f64 * 100.0 / length.max(1) as f64
    }

    /// The same as the value of an attribute.
    pub(crate) fn x(self, time: Timestamp) -> String {
        format!("{:.2}%", self.percent(time))
    }

    /// Returns round times in the reader's zone, with their labels.
    fn labels(self, zone: &Zone) -> Vec<(Timestamp, String)> {
        let seconds = self.length().0 / 1000;
        let step = STEPS.into_iter().find(|step| seconds / step < MAX_LABELS);
        let step = step.unwrap_or(seconds / MAX_LABELS);
        let offset = |time| i64::from(zone.utc_offset(Some(AsOf::Time(time)), time));
        let moved = |second: u64, by: i64| second.saturating_add_signed(by);
        let time = |second: u64| Timestamp::from_millis(second * 1000);
        let first = moved(self.from.as_millis() / 1000, offset(self.from)) / step;
        let locals = (first..first + MAX_LABELS + 2).map(|number| number * step);
        let times = locals.map(|local| {
            // The offset may change within the period.
            let guess = time(moved(local, -offset(self.from)));
            let pattern = match local {
                _ if step >= 90 * DAY => "%b %Y",
                _ if local.is_multiple_of(DAY) => "%-d %b",
                _ if step < MINUTE => "%H:%M:%S",
                _ => "%H:%M",
            };
            let at = time(moved(local, -offset(guess)));
            (at, zone.format(at, pattern))
        });
        let has_room = |(at, _): &(Timestamp, String)| (3.0..94.0).contains(&self.percent(*at));
        times.filter(has_room).collect()
    }

    /// Draws a vertical line at each label of the axis.
    pub(crate) fn render_grid(self, zone: &Zone) -> Html {
        html! {
            @for (time, _) in self.labels(zone) {
                line.grid x1=(self.x(time)) x2=(self.x(time)) y2="100%" {}
            }
        }
    }

    /// Draws the axis, which stands below the charts of this period.
    pub(crate) fn render_axis(self, cx: &Context) -> Html {
        html! {
            svg.axis aria-hidden="true" {
                @for (time, label) in self.labels(&cx.zone) { text x=(self.x(time)) y="12" { (label) } }
                @if self.to == cx.now { text.now x="100%" y="12" { "now" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        format!("2026-10-{text}:00Z").parse().expect("a time")
    }

    #[test]
    fn labels_are_round_in_the_readers_zone_when_the_clocks_change() {
        let from = at("22T12:00");
        let to = at("28T12:00");
        let labels = Period { from, to }.labels(&Zone::named("Europe/Berlin").expect("a zone"));
        assert_eq!(labels[0], (at("22T22:00"), "23 Oct".to_owned()));
        assert_eq!(labels[4], (at("26T23:00"), "27 Oct".to_owned()));
    }

    #[test]
    fn every_period_from_seconds_to_a_quarter_has_a_few_labels() {
        let to = at("28T12:34").plus(Millis(56_789));
        for seconds in [10, 60, 100, 17 * MINUTE, HOUR, DAY, 30 * DAY, 91 * DAY] {
            let from = to.minus(Millis(seconds * 1000));
            let labels = Period { from, to }.labels(&Zone::utc());
            assert!((3..=9).contains(&labels.len()), "{seconds} s: {labels:?}");
        }
    }
}
