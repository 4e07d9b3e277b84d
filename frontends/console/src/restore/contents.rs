//! Shows the instant that the chosen time resolves to, and what exists then.

use axum::extract::Path;
use holdfast_client::v1;
use holdfast_types::{AsOf, ErrorCode, Fault, JobKind, JobState, Role, Timestamp};
use maud::{Html, html};
use std::collections::BTreeSet;

use super::backups::{SourceBackups, track_key, typed_stores};
use super::chains::{ChainSet, ReaderChoice, TimelineInstant};
use super::object_list::{self, ServerCheck};
use super::objects::RestorableObject;
use super::timeline;
use super::tracks::Track;
use crate::components::storage::{CollectedLogs, list_remembered_jobs};
use crate::context::Context;
use crate::reply::{self, Reply};
use crate::ui::{self, Tone, hidden};

/// The value of the field `at` that stands for the end of the newest backup.
pub(super) const LAST_BACKUP: &str = "last-backup";

pub(super) async fn show(cx: Context, Path(name): Path<String>) -> Reply {
    let (backups, failed, jobs) = tokio::join!(
        SourceBackups::load(&cx, &name),
        failed_backups(&cx, &name),
        list_remembered_jobs(&cx)
    );
    let backups = backups?;
    let Some(track) = backups.selected(&cx) else {
        return Ok(reply::html(nothing_listed(&cx, &backups)));
    };
    let requested = requested_time(&cx, track)?;
    let time = requested.unwrap_or(track.end());
    let chains = ChainSet::load(&cx, &backups, track, time).await;
    let resolution = chains.and_then(|chains| {
        let found = chains.snap(&read_choice(&cx, track, requested))?;
        Ok((chains, found))
    });
    let (details, objects) = match &resolution {
        Ok((chains, found)) => {
            let check = ServerCheck::of(&cx, &name, track, chains.read.last()).await;
            let entries = chains
                .history
                .entries(&found.chain, found.at, &check.missing);
            let unread = track.chains.len() - chains.read.len();
            let details = html! {
                (plan_fields(&cx, &backups, track, found))
                @if requested.is_some() {
                    (hidden("as_of", &AsOf::from(found.instant()).to_string()))
                    p.resolved { "Restores the state of " strong { (cx.time(found.instant().wall)) } }
                    (explanation(&cx, &name, track, time, found, &check.missing))
                } @else {
                    (hidden("as_of", &AsOf::Latest.to_string()))
                    p.resolved { "Restores " strong { "the newest state" } ", or the last one of what was dropped" }
                }
                @if let Some(shown) = chains.find(&found.chain) { (warnings(&name, shown)) }
            };
            (details, object_list::list(&cx, &entries, &check, unread))
        }
        Err(fault) => (
            html! { div data-needs-access { (ui::fault(fault)) } },
            object_list::unavailable(&cx),
        ),
    };
    let cursor = resolution
        .as_ref()
        .map_or(time.min(track.end()), |(_, resolution)| {
            resolution.instant().wall
        });
    let read = resolution
        .as_ref()
        .map_or(&[][..], |(chains, _)| chains.read.as_slice());
    let has_log = read.iter().any(|chain| !chain.log_windows.is_empty());
    let mut tracks = backups.tracks.clone();
    let mut selected = 0;
    for (index, (drawn, listed)) in tracks.iter_mut().zip(&backups.tracks).enumerate() {
        let is_followed = backups.is_followed(listed);
        if std::ptr::eq(listed, track) {
            drawn.add_log(read, cx.param("member"), is_followed || has_log);
            selected = index;
        } else {
            drawn.add_log(&[], "", is_followed);
        }
    }
    let track = &tracks[selected];
    let first = backups.tracks.iter().map(Track::start).min();
    let times = [first.unwrap_or(cx.now), cursor, cx.now];
    let period = timeline::choose_period(cx.param("range"), cx.param("until").parse().ok(), times);
    let logs = CollectedLogs::of(&name, &jobs.unwrap_or_default(), cx.now);
    let address = backups.find_address(track);
    let log_bytes = |chain: &str| logs.count_chain(address, chain);
    let typed = requested.map(|time| cx.zone.format(time, "%Y-%m-%d %H:%M:%S"));
    Ok(reply::html(html! {
        (timeline::draw(&cx, &tracks, track, cursor, period))
        div id="instant" data-typed=[typed] {
            (hidden("at", &requested.map(|time| time.to_string()).unwrap_or_default()))
            (hidden("track", &track_key(track)))
            (hidden("until", &period.to.to_string()))
            (details)
            @for fault in &backups.errors { (ui::fault(fault)) }
        }
        (timeline::table(&cx, track, &failed, log_bytes))
        (objects)
    }))
}

/// The failed backups explain gaps. The page works without them.
async fn failed_backups(cx: &Context, source: &str) -> Vec<v1::Job> {
    let request = v1::ListJobsRequest {
        all: true,
        states: vec![JobState::Failed.to_string()],
        ..v1::ListJobsRequest::default()
    };
    let mut jobs = cx.api.list_jobs(request).await.unwrap_or_default().jobs;
    jobs.retain(|job| job.source == source && job.kind() == Some(JobKind::Backup));
    jobs
}

/// Returns the time that the form or a link asks for. `None` stands for the latest state.
fn requested_time(cx: &Context, track: &Track) -> Result<Option<Timestamp>, Fault> {
    let text = cx.param("at");
    if text.is_empty() {
        let linked = track
            .chains
            .iter()
            .find(|chain| chain.listed.subdir == cx.param("subdir"));
        return Ok(linked.map(|chain| chain.end));
    }
    if text == LAST_BACKUP {
        return Ok(Some(track.end()));
    }
    let time = cx.zone.as_of(text, cx.now)?.instant(cx.now)?.wall;
    Ok(Some(time.min(cx.now)))
}

/// Without a time, the timeline's cursor stands at the end of the log.
fn read_choice<'a>(
    cx: &'a Context,
    track: &Track,
    requested: Option<Timestamp>,
) -> ReaderChoice<'a> {
    let time = requested.unwrap_or(Timestamp::MAX);
    ReaderChoice {
        time,
        // The listed end of another cluster's encrypted chain is a little too early.
        is_end: time == track.end() || time > track.end() && track.target.is_none(),
        member: cx.param("member"),
    }
}

/// The fields with which the dry run and the start need not list the collection again.
fn plan_fields(
    cx: &Context,
    backups: &SourceBackups,
    track: &Track,
    found: &TimelineInstant,
) -> Html {
    let mut chains = track.chains.iter().map(|chain| &chain.listed);
    let is_overtaken = |other: &Track| other.stores == track.stores && other.end() > track.end();
    html! {
        (hidden("chain", &found.chain))
        @if backups.tracks.iter().any(is_overtaken) { (hidden("has_newer_track", "1")) }
        @if typed_stores(cx).is_none() { @for store in &track.stores { (hidden("store", store)) } }
        @if chains.any(|chain| chain.subdir == found.chain && chain.encrypted) {
            (hidden("key_schedule", &backups.key_schedule(cx, track).to_string()))
        }
    }
}

/// Explains why the instant differs from the chosen time.
fn explanation(
    cx: &Context,
    source: &str,
    track: &Track,
    time: Timestamp,
    found: &TimelineInstant,
    missing: &BTreeSet<RestorableObject>,
) -> Html {
    let object = RestorableObject::parse(cx.raw_param("object"));
    let name = object.as_ref().map_or("", RestorableObject::name);
    let at = cx.time(found.instant().wall);
    let is_missing = object
        .as_ref()
        .is_some_and(|object| missing.contains(object));
    html! {
        @if let Some(logged) = found.logged {
            @if logged < time {
                (ui::callout(Tone::Warn, "The collected log does not reach that time", html! {
                    "The last instant before it is " (at) "."
                }))
            }
        } @else if is_missing && time > track.end() {
            div data-of-object {
                (ui::callout(Tone::Warn, &format!("{name} was dropped after the newest backup"), html! {
                    "It is restored as of " (at) ". A new backup cannot recover its later changes."
                }))
            }
        } @else if time > track.end() {
            (not_backed_up(cx, source, time, &at))
        } @else if time != found.at.wall && time != track.end() {
            (ui::callout(Tone::Busy, "That time cannot be restored", html! {
                @if found.at.wall < time { "The last instant before it is " }
                @else { "The oldest backup is of " }
                (at) "."
            }))
        }
    }
}

/// Warns about a chain that is of another source, or damaged.
fn warnings(source: &str, chain: &v1::ShowBackupResponse) -> Html {
    let held = chain.layers.first().map(|layer| &layer.source);
    html! {
        @if let Some(held) = held.filter(|held| *held != source) {
            (ui::callout(Tone::Warn, &format!("This backup is of the source {held}"), html! {
                "It would be restored into " (source) "."
            }))
        }
        @if let Some(problem) = chain.problems.first() {
            (ui::callout(Tone::Bad, "A part of this chain is unusable", html! { (ui::sentence(problem)) }))
        }
    }
}

fn not_backed_up(cx: &Context, source: &str, time: Timestamp, newest: &Html) -> Html {
    let detail = html! {
        "The newest backup ends at " (newest) ". One more incremental makes " (cx.time(time))
        " restorable."
        @if cx.may(Role::Operator, source) {
            (hidden("backup_key", &cx.request_key()))
            div.offer { button.button.primary type="button" data-back-up { "Back up now" } }
        } @else { " Ask an operator to take one." }
    };
    ui::callout(Tone::Warn, "That time is not backed up yet", detail)
}

/// The regions of a source without a backup, or whose collections cannot be listed.
fn nothing_listed(cx: &Context, backups: &SourceBackups) -> Html {
    let name = backups.source.name.as_str();
    // A schedule's collection does not exist before its first backup.
    let is_expected = backups.source.collections.is_empty() && typed_stores(cx).is_none();
    let errors = backups.errors.iter();
    let errors = errors.filter(|fault| !is_expected || fault.code != ErrorCode::NotFound);
    let errors: Vec<&Fault> = errors.collect();
    html! {
        div id="timeline" data-empty {
            @if errors.is_empty() {
                (ui::empty("No backups yet", html! {
                    "The timeline appears after the first backup of " (name) ". "
                    "If it has backups from elsewhere, name their collection below."
                }))
            }
        }
        div id="instant" {
            (hidden("at", cx.param("at")))
            (hidden("track", ""))
            @for fault in errors { div data-needs-access { (ui::fault(fault)) } }
        }
        div id="chains" {}
        (object_list::unavailable(cx))
    }
}
