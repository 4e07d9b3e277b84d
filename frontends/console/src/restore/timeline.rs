//! Draws the tracks of a source over time, and lists their chains and gaps.

use holdfast_client::v1;
use holdfast_types::{Millis, Timestamp};
use maud::{Html, html};

use super::backups::track_key;
use super::log::ObjectGap;
use super::tracks::{GapReason, Track, TrackChain, TrackGap};
use crate::backup_access::without_secrets;
use crate::chart::Period;
use crate::context::Context;
use crate::ui;

const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The periods that the reader can choose: value, label and seconds. 0 shows all backups.
pub(super) const RANGES: [(&str, &str, u64); 5] = [
    ("10m", "10 min", 10 * MINUTE),
    ("1h", "1 h", HOUR),
    ("24h", "24 h", DAY),
    ("7d", "7 d", 7 * DAY),
    ("", "All", 0),
];
/// Marks that are closer than this percentage of the width are drawn as one.
const RESOLUTION: f64 = 0.4;
/// The percentage of the width that the caption of a chain needs.
const CAPTION_WIDTH: f64 = 16.0;
/// The class of the thin bar that marks the gaps of single objects.
const PARTIAL: &str = "partial";
/// The chains and gaps that the table lists.
const MAX_ROWS: usize = 100;

/// Chooses a period of the named range that contains `at`. It ends now if possible, or else at
/// `previous`, so that the picture stays still while the reader picks.
pub(super) fn choose_period(
    range: &str,
    previous: Option<Timestamp>,
    [first, at, now]: [Timestamp; 3],
) -> Period {
    // The log can grow while the page is read, and has the clock of its server.
    let at = at.min(now);
    let named = RANGES.iter().find(|(value, ..)| *value == range);
    let length = match named.map_or(0, |(.., seconds)| *seconds) {
        0 => Millis(now.since(first).0.max(10_000) / 50 * 51),
        seconds => Millis(seconds * 1000),
    };
    let fits = |to: &Timestamp| to.minus(length) <= at && at <= *to;
    let to = [now].into_iter().chain(previous).find(fits);
    let to = to.unwrap_or(at.plus(Millis(length.0 / 2)));
    let from = to.minus(length);
    Period { from, to }
}

/// Keeps the times in a period that can be told apart. The last one always stays.
fn thin(period: Period, mut times: Vec<Timestamp>) -> Vec<Timestamp> {
    times.retain(|time| period.contains(*time));
    times.sort_by(|a, b| b.cmp(a));
    times.dedup_by(|next, kept| period.percent(*kept) - period.percent(*next) < RESOLUTION);
    times.reverse();
    times
}

/// A bar from one time to another, if any of it is in the period.
fn render_bar(period: Period, class: &str, from: Timestamp, to: Timestamp, title: &str) -> Html {
    let width = period.percent(to) - period.percent(from);
    let height = if class == PARTIAL { 7 } else { 26 };
    html! {
        @if width > 0.0 {
            rect class=(class) x=(period.x(from)) y="10" width=(format!("{width:.2}%")) height=(height) {
                title { (title) }
            }
        }
    }
}

/// Draws all tracks. `cursor` is the instant that is chosen on the track `selected`.
pub(super) fn draw(
    cx: &Context,
    tracks: &[Track],
    selected: &Track,
    cursor: Timestamp,
    period: Period,
) -> Html {
    html! {
        div.timeline id="timeline" data-from=(period.from.as_micros()) data-to=(period.to.as_micros())
            data-time-zone=(cx.zone_name) {
            svg.patterns aria-hidden="true" {
                pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse"
                    patternTransform="rotate(45)" { line x1="1" x2="1" y1="0" y2="6" {} }
            }
            @for track in tracks {
                (row(cx, track, std::ptr::eq(track, selected).then_some(cursor), period))
            }
            (period.render_axis(cx))
            ul.legend aria-hidden="true" {
                li.history { "Any instant" }
                li.full { "Full backup" }
                li.layer { "Incremental" }
                li.gap { "Gap" }
                @if tracks.iter().any(|track| !track.object_gaps().is_empty()) {
                    li.partial { "Gap of some tables" }
                }
                @if tracks.iter().any(has_unread_log) { li.unread { "Log not read yet" } }
                li.exposed { "Not backed up yet" }
            }
        }
    }
}

fn has_unread_log(track: &Track) -> bool {
    let mut gaps = track.gaps().into_iter();
    track.may_reach_further() || gaps.any(|gap| gap.reason == GapReason::LogNotRead)
}

/// Joins the gaps of objects where they overlap. Each period gets a title.
fn partial_periods(gaps: Vec<ObjectGap>) -> Vec<(Timestamp, Timestamp, String)> {
    let mut joined: Vec<(ObjectGap, usize)> = Vec::new();
    for gap in gaps {
        match joined.last_mut() {
            Some((first, others)) if gap.from <= first.to => {
                first.to = first.to.max(gap.to);
                *others += 1;
            }
            _ => joined.push((gap, 0)),
        }
    }
    let titled = joined.into_iter().map(|(gap, others)| {
        let title = match others {
            0 => format!("{}: {}", gap.name, gap.reason),
            _ => format!("{}: {}; and {others} more", gap.name, gap.reason),
        };
        (gap.from, gap.to, title)
    });
    titled.collect()
}

fn row(cx: &Context, track: &Track, cursor: Option<Timestamp>, period: Period) -> Html {
    let key = track_key(track);
    let store = track
        .stores
        .first()
        .map_or("", |store| without_secrets(store));
    let windows = track.chains.iter().flat_map(|chain| &chain.windows);
    let ends = thin(period, windows.map(|window| window.until.wall).collect());
    let fulls = thin(
        period,
        track.chains.iter().map(|chain| chain.start).collect(),
    );
    let mut history = track.history();
    history.retain(|(from, to)| *from < period.to && period.from < *to);
    // The script snaps to these, in microseconds.
    let points: Vec<String> = ends.iter().map(|end| end.as_micros().to_string()).collect();
    let span =
        |(from, to): &(Timestamp, Timestamp)| format!("{}-{}", from.as_micros(), to.as_micros());
    let gaps = track.gaps();
    let unread = gaps
        .iter()
        .filter(|gap| gap.reason == GapReason::LogNotRead);
    let unread = unread.map(|gap| span(&(gap.from, gap.to)));
    let spans: Vec<String> = history.iter().map(span).chain(unread).collect();
    let end = track.reach();
    let value = cursor.unwrap_or(track.end());
    let (open_class, open_title) = if track.may_reach_further() {
        ("unread", GapReason::LogNotRead.text())
    } else {
        ("exposed", "Not backed up yet")
    };
    html! {
        div.track.selected[cursor.is_some()] data-track=(key) {
            div.track-name {
                strong { (track.label()) } span.mono title=(store) { (ui::collection_name(store)) }
                @if track.chains.iter().any(|chain| chain.listed.encrypted) { span.tag { "encrypted" } }
            }
            div.slider id={ "track-" (key) } role="slider" tabindex="0"
                aria-label={ "Time to restore: " (track.label()) " in " (store) }
                aria-valuemin=(track.start().as_micros()) aria-valuemax=(end.max(value).as_micros())
                aria-valuenow=(value.as_micros())
                aria-valuetext=(cx.zone.format(value, "%-d %B %Y, %H:%M:%S"))
                data-ends=(points.join(" ")) data-history=(spans.join(" ")) {
                svg aria-hidden="true" {
                    (period.render_grid(&cx.zone))
                    @for gap in &gaps {
                        (render_bar(period, class_of(gap.reason), gap.from, gap.to, gap.reason.text()))
                    }
                    @for (from, to) in &history {
                        (render_bar(period, "history", *from, *to, "Any instant can be restored"))
                    }
                    @for (from, to, title) in partial_periods(track.object_gaps()) {
                        (render_bar(period, PARTIAL, from, to, &title))
                    }
                    (render_bar(period, open_class, end, cx.now, open_title))
                    @for time in &ends {
                        line.layer x1=(period.x(*time)) x2=(period.x(*time)) y1="22" y2="36" {}
                    }
                    @for time in &fulls {
                        line.full x1=(period.x(*time)) x2=(period.x(*time)) y1="10" y2="36" {}
                    }
                    @for (index, chain) in track.chains.iter().enumerate() {
                        (caption(cx, chain, track.chains.get(index + 1), period))
                    }
                    svg.cursor x=(period.x(value)) {
                        line y1="4" y2="42" {} circle cy="4" r="4" {}
                    }
                }
            }
        }
    }
}

fn class_of(reason: GapReason) -> &'static str {
    match reason {
        GapReason::NoHistory => "sparse",
        GapReason::ChainEnded | GapReason::LogEnded => "gap",
        GapReason::LogNotRead => "unread",
    }
}

/// Says below a chain when it expires, if there is room before the next one.
fn caption(cx: &Context, chain: &TrackChain, next: Option<&TrackChain>, period: Period) -> Html {
    let end = next.map_or(Timestamp::MAX, |next| next.start);
    let width = period.percent(chain.reach().min(end)) - period.percent(chain.start) - 1.0;
    html! {
        @if width >= CAPTION_WIDTH {
            svg.caption x=(period.x(chain.start)) width=(format!("{width:.2}%")) {
                text x="1" y="52" { (expiry(cx, &chain.listed)) }
            }
        }
    }
}

fn expiry(cx: &Context, chain: &v1::Chain) -> String {
    match chain.expires.parse::<Timestamp>() {
        Ok(time) if time <= cx.now => "Expires after the next backup".to_owned(),
        Ok(time) => format!("Expires {}", ui::distance(time, cx.now)),
        Err(_) => format!("Kept: {}", ui::without_ids(&chain.kept)),
    }
}

/// Lists the chains and gaps of a track, newest first. `failed` has the failed backup jobs, and
/// `log_bytes` gives the size of a chain's log by its directory.
pub(super) fn table(
    cx: &Context,
    track: &Track,
    failed: &[v1::Job],
    log_bytes: impl Fn(&str) -> u64,
) -> Html {
    let gaps = track.gaps();
    let partial = track.object_gaps();
    let chains = track.chains.iter().map(|chain| {
        (
            chain.start,
            chain_row(cx, chain, log_bytes(&chain.listed.subdir)),
        )
    });
    let of_gaps = gaps.iter().map(|gap| (gap.from, gap_row(cx, gap, failed)));
    let mut rows: Vec<(Timestamp, Html)> = chains.chain(of_gaps).collect();
    rows.extend(partial.iter().map(|gap| (gap.from, partial_row(cx, gap))));
    rows.sort_by_key(|(from, _)| *from);
    let body = html! { @for (_, row) in rows.iter().rev().take(MAX_ROWS) { (row) } };
    let columns = ["Part", "From", "To", "Details"];
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    let known = gaps
        .iter()
        .filter(|gap| gap.reason != GapReason::LogNotRead);
    let chains = track.chains.len();
    let gaps = known.count() + partial.len();
    html! {
        details.more id="chains" {
            summary {
                (chains) " chain" (plural(chains)) ", "
                @match (gaps, has_unread_log(track)) {
                    (0, true) => "gaps unknown until its log is read",
                    (_, true) => { "at least " (gaps) " gap" (plural(gaps)) }
                    (_, false) => { (gaps) " gap" (plural(gaps)) }
                }
            }
            (ui::table("Chains and gaps", &columns, body))
            @if rows.len() > MAX_ROWS { p.pad.muted { "Only the newest " (MAX_ROWS) " are listed." } }
        }
    }
}

fn chain_row(cx: &Context, chain: &TrackChain, log_bytes: u64) -> Html {
    html! {
        tr {
            td.nowrap { "Chain " span.mono.muted { (chain.listed.subdir) } }
            td.nowrap { (cx.time(chain.start)) }
            td.nowrap { (cx.time(chain.reach())) }
            td.nowrap {
                @match chain.windows.len() { 1 => { "1 backup" } count => { (count) " backups" } }
                @if let Some(bytes) = chain.bytes() { ", " (ui::size(bytes)) }
                @if log_bytes > 0 { ", and " (ui::size(log_bytes)) " of log" }
                ". " (expiry(cx, &chain.listed))
            }
        }
    }
}

fn partial_row(cx: &Context, gap: &ObjectGap) -> Html {
    html! {
        tr {
            td { (ui::status(ui::Tone::Warn, "Gap")) }
            td.nowrap { (cx.time(gap.from)) }
            td.nowrap { (cx.time(gap.to)) }
            td.reason { "Only " strong { (gap.name) } ": " (gap.reason) }
        }
    }
}

fn gap_row(cx: &Context, gap: &TrackGap, failed: &[v1::Job]) -> Html {
    let is_inside = |time: Timestamp| gap.from < time && time <= gap.to;
    let cause = failed
        .iter()
        .rfind(|job| job.created.parse().is_ok_and(is_inside));
    let label = match gap.reason {
        GapReason::LogNotRead => "Not read",
        _ => "Gap",
    };
    html! {
        tr {
            td.nowrap { (ui::status(ui::Tone::Neutral, label)) }
            td.nowrap { (cx.time(gap.from)) }
            td.nowrap { (cx.time(gap.to)) }
            td.reason {
                (gap.reason.text())
                @if let Some(job) = cause {
                    ". " a href={ "/jobs/" (job.id) } { "A backup failed" }
                    @if let Some(error) = &job.error { ": " (ui::gist(&error.message)) }
                }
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
    fn the_period_ends_now_unless_the_instant_is_further_back() {
        let first = at("20T00:00");
        let now = at("25T12:00");
        let choose =
            |range, previous, instant| choose_period(range, previous, [first, instant, now]);
        let all = choose("", None, first);
        assert!(all.from < first && all.to == now);
        assert_eq!(choose("1h", None, at("25T11:30")).to, now);
        assert_eq!(choose("", None, at("25T12:01")), all);
        let around = choose("1h", None, at("22T08:00"));
        assert_eq!((around.from, around.to), (at("22T07:30"), at("22T08:30")));
        assert_eq!(choose("1h", Some(around.to), at("22T07:40")), around);
    }

    #[test]
    fn thousands_of_backups_make_a_few_hundred_marks() {
        let from = at("01T00:00");
        let to = at("30T00:00");
        let times: Vec<_> = (0..8000)
            .map(|index| from.plus(Millis(index * 300_000)))
            .collect();
        let marks = thin(Period { from, to }, times.clone());
        assert!((200..=250).contains(&marks.len()), "{}", marks.len());
        assert_eq!(marks.last(), times.last());
    }
}
