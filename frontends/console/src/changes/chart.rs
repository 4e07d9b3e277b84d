//! Draws the changes over time as stacked bars, so that an accident is a spike.

use holdfast_client::v1::ChangeBucket;
use maud::{Markup, html};

use crate::context::Context;
use crate::ui;

/// The width of a bucket, the height of the tallest bar, and the room for marks above it.
const WIDTH: usize = 10;
const HEIGHT: u64 = 100;
const MARKS: u64 = 12;

/// The class of each kind's bar, from the bottom up, and its word.
const KINDS: [(&str, &str); 3] = [("ok", "inserted"), ("busy", "updated"), ("bad", "deleted")];

fn counts(bucket: &ChangeBucket) -> [u64; 3] {
    [bucket.inserted, bucket.updated, bucket.deleted]
}

fn describe(cx: &Context, bucket: &ChangeBucket) -> String {
    let rows = counts(bucket).into_iter().zip(KINDS.map(|(_, word)| word));
    let all = rows.chain([
        (bucket.truncations, "truncated"),
        (bucket.schema_changes, "schema changes"),
    ]);
    let parts = all
        .filter(|(count, _)| *count > 0)
        .map(|(count, word)| format!("{} {word}", ui::count(count)));
    let time = bucket
        .since
        .parse()
        .map(|time| cx.zone.format(time, "%-d %b, %H:%M:%S"))
        .unwrap_or_default();
    format!("{time}: {}", Vec::from_iter(parts).join(", "))
}

/// Returns the top and the height of each bar. Even a single row is visible.
fn stack(bucket: &ChangeBucket, most: u64) -> [(u64, u64); 3] {
    let mut top = MARKS + HEIGHT + 6;
    counts(bucket).map(|count| {
        let height = if count == 0 {
            0
        } else {
            (count * HEIGHT / most).max(2)
        };
        top -= height;
        (top, height)
    })
}

/// `link` gives the address of a bucket's transactions.
pub(super) fn render(
    cx: &Context,
    buckets: &[ChangeBucket],
    link: impl Fn(&ChangeBucket) -> String,
) -> Markup {
    let rows = |bucket: &ChangeBucket| counts(bucket).iter().sum::<u64>();
    let marks = |bucket: &ChangeBucket| bucket.truncations + bucket.schema_changes;
    let (most, height) = (
        buckets.iter().map(rows).max().unwrap_or_default(),
        MARKS + HEIGHT + 6,
    );
    html! {
        div.activity {
            svg viewBox={ "0 0 " (buckets.len() * WIDTH) " " (height) } preserveAspectRatio="none" role="group" aria-label="Changes over time" {
                @for (number, bucket) in buckets.iter().enumerate().filter(|(_, it)| rows(it) + marks(it) > 0) {
                    @let (x, text) = (number * WIDTH, describe(cx, bucket));
                    a href=(link(bucket)) aria-label=(text) data-step {
                        title { (text) }
                        rect.slot x=(x) width=(WIDTH) height=(height) {}
                        @for ((top, height), (class, _)) in stack(bucket, most.max(1)).into_iter().zip(KINDS) {
                            rect class=(class) x=(x + 1) y=(top) width=(WIDTH - 2) height=(height) {}
                        }
                        @if marks(bucket) > 0 { rect.warn x=(x + 1) y="2" width=(WIDTH - 2) height="5" {} }
                    }
                }
            }
            div.ends.muted {
                @for time in [buckets.first().map(|it| &it.since), buckets.last().map(|it| &it.until)].into_iter().flatten() { (cx.time(time)) }
            }
            div.ends {
                div.actions {
                    @for (class, word) in KINDS { span class={ "key " (class) } { (ui::sentence(word)) } }
                    span.key.warn { "Truncation or schema change" }
                }
                span.muted { "Tallest bar: " (ui::count(most)) " rows" }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spike_fills_the_chart_and_hides_no_single_row() {
        let spike = ChangeBucket {
            inserted: 1,
            updated: 1,
            deleted: 1_000_000,
            ..ChangeBucket::default()
        };
        let [inserted, updated, deleted] = stack(&spike, 1_000_002);
        assert_eq!((inserted.1, updated.1, deleted.1), (2, 2, 99));
        assert!(deleted.0 >= MARKS);
    }
}
