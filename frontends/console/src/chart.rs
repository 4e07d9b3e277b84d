//! Bar charts over time, with a labelled axis for values and one for times.
//!
//! Horizontal positions are percentages and vertical ones are pixels. A chart therefore fills any
//! width without distorting its text, and charts of one period line up.

mod period;
mod scale;

use maud::{Html, html};

pub(crate) use self::period::Period;
use self::scale::Scale;
pub(crate) use self::scale::Unit;
use crate::context::Context;

/// The height of the scale, and of the space above it, in pixels.
const HEIGHT: f64 = 96.0;
const HEADROOM: f64 = 14.0;
/// Even the smallest value is this many pixels high.
const LEAST_HEIGHT: f64 = 2.0;
/// The share of a bar's period that stays empty on each side.
const MARGIN: f64 = 0.1;

/// A part of a stacked bar.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BarPart {
    /// The class that gives it its colour.
    pub(crate) class: &'static str,
    pub(crate) value: u64,
}

/// The values of one period.
#[derive(Debug, Clone)]
pub(crate) struct Bar {
    pub(crate) period: Period,
    /// From the bottom up.
    pub(crate) segments: Vec<BarPart>,
    /// The tooltip, which also names the link.
    pub(crate) title: String,
    pub(crate) link: Option<String>,
    /// Whether a mark above the scale points to it.
    pub(crate) is_marked: bool,
}

impl Bar {
    pub(crate) fn new(period: Period, segments: Vec<BarPart>, title: String) -> Self {
        Self {
            period,
            segments,
            title,
            link: None,
            is_marked: false,
        }
    }

    fn total(&self) -> u64 {
        let values = self.segments.iter().map(|segment| segment.value);
        values.fold(0, u64::saturating_add)
    }
}

/// A chart without its time axis, so that several can share one.
pub(crate) struct BarChart<'a> {
    /// Its name for screen readers.
    pub(crate) label: &'a str,
    pub(crate) unit: Unit,
    pub(crate) period: Period,
    pub(crate) bars: Vec<Bar>,
}

impl BarChart<'_> {
    pub(crate) fn render(&self, cx: &Context) -> Html {
        let most = self.bars.iter().map(Bar::total).max().unwrap_or_default();
        let scale = Scale::fit(self.unit, most);
        let has_links = self.bars.iter().any(|bar| bar.link.is_some());
        let base = HEADROOM + HEIGHT;
        html! {
            svg.bars height=(base) role=(if has_links { "group" } else { "img" }) aria-label=(self.label) {
                g aria-hidden="true" {
                    (self.period.render_grid(&cx.zone))
                    @for value in scale.ticks() {
                        @let y = format!("{:.0}", base - scale.share(value) * HEIGHT);
                        line.grid x2="100%" y1=(y) y2=(y) {}
                        text.value x="-8" y=(y) { (self.unit.format(value)) }
                    }
                }
                @for bar in self.bars.iter().filter(|bar| bar.total() > 0 || bar.is_marked) {
                    (self.render_bar(bar, scale))
                }
            }
        }
    }

    fn render_bar(&self, bar: &Bar, scale: Scale) -> Html {
        let column = BarPlace::of(bar.period, self.period);
        let content = html! {
            title { (bar.title) }
            @if bar.link.is_some() { (column.render("slot", 0.0, HEADROOM + HEIGHT)) }
            @for part in stack(&bar.segments, scale) {
                (column.render(part.class, part.top, part.height))
            }
            @if bar.is_marked { (column.render("warn", 0.0, 5.0)) }
        };
        html! {
            @if let Some(link) = &bar.link {
                a href=(link) aria-label=(bar.title) data-step { (content) }
            } @else {
                g { (content) }
            }
        }
    }
}

/// The horizontal place of a bar, in percent of the chart's width.
pub(crate) struct BarPlace {
    left: f64,
    width: f64,
}

impl BarPlace {
    pub(crate) fn of(part: Period, whole: Period) -> Self {
        let left = whole.percent(part.from);
        let width = whole.percent(part.to) - left;
        Self {
            left: left + width * MARGIN,
            width: width * (1.0 - 2.0 * MARGIN),
        }
    }

    /// Draws a rectangle. `top` and `height` are pixels.
    pub(crate) fn render(&self, class: &str, top: f64, height: f64) -> Html {
        html! {
            rect class=(class) x=(format!("{:.2}%", self.left)) width=(format!("{:.2}%", self.width))
                y=(format!("{top:.1}")) height=(format!("{height:.1}")) {}
        }
    }
}

/// The vertical place of a segment, in pixels.
#[derive(Debug, PartialEq)]
struct SegmentBox {
    class: &'static str,
    top: f64,
    height: f64,
}

fn stack(segments: &[BarPart], scale: Scale) -> Vec<SegmentBox> {
    let mut top = HEADROOM + HEIGHT;
    let mut boxes = Vec::new();
    for segment in segments.iter().filter(|segment| segment.value > 0) {
        let height = (scale.share(segment.value) * HEIGHT).max(LEAST_HEIGHT);
        top -= height;
        boxes.push(SegmentBox {
            class: segment.class,
            top,
            height,
        });
    }
    boxes
}

/// An entry of a chart's legend.
pub(crate) fn render_key(class: &str, label: &str) -> Html {
    html! { span class={ "key " (class) } { (label) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spike_fills_the_chart_and_hides_no_single_row() {
        let segments = [1, 0, 1, 1_999_998].map(|value| BarPart { class: "ok", value });
        let boxes = stack(&segments, Scale::fit(Unit::Count, 2_000_000));
        let heights: Vec<_> = boxes.iter().map(|bar| bar.height.round()).collect();
        assert_eq!(heights, [LEAST_HEIGHT, LEAST_HEIGHT, HEIGHT]);
        assert!(boxes[2].top > 5.0, "the mark above it stays visible");
    }
}
