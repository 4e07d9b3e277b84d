//! Estimates the storage that a new schedule needs, from the sizes of past layers.

use holdfast_client::{Cron, v1};
use holdfast_types::{Age, Millis, Timestamp};
use maud::{Html, html};
use std::time::Duration;

use crate::context::Context;
use crate::ui;

const DAY: f64 = 86_400_000.0;
/// The time that the stores have to list their chains. The estimate is optional.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of runs from which the mean interval of a cadence is taken.
const SAMPLED_RUNS: usize = 30;

/// What past layers of a target measured, in stored bytes.
#[derive(Debug, PartialEq)]
struct LayerSizes {
    /// The newest full.
    full: f64,
    /// The incrementals of one day. `None` if there never was one.
    changes_per_day: Option<f64>,
}

impl LayerSizes {
    fn of(chains: &[v1::Chain]) -> Option<Self> {
        let mut newest: Option<(Timestamp, u64)> = None;
        let mut changes = 0;
        let mut covered = Millis(0);
        for chain in chains {
            let layers = chain.backups.iter().map(|backup| {
                let recorded = backup.recorded.as_ref()?;
                Some((recorded.end.parse::<Timestamp>().ok()?, recorded.file_bytes))
            });
            let layers: Vec<_> = layers.map_while(|layer| layer).collect();
            newest = newest.max(layers.first().copied());
            for pair in layers.windows(2) {
                changes += pair[1].1;
                covered += pair[1].0.since(pair[0].0);
            }
        }
        Some(Self {
            full: newest?.1 as f64,
            changes_per_day: (covered.0 > 0).then(|| changes as f64 * DAY / covered.0 as f64),
        })
    }

    /// Returns the bytes that a day adds, with a full every `interval` days.
    fn per_day(&self, interval: f64, has_incrementals: bool) -> f64 {
        let changes = if has_incrementals {
            self.changes_per_day.unwrap_or_default()
        } else {
            0.0
        };
        self.full / interval + changes
    }
}

/// Returns the mean number of days between two runs.
fn interval_days(cron: &Cron, now: Timestamp) -> Option<f64> {
    let times: Vec<Timestamp> = cron.occurrences(now).take(SAMPLED_RUNS).collect();
    let days = times.last()?.since(*times.first()?).0 as f64 / DAY;
    (days > 0.0).then(|| days / (times.len() - 1) as f64)
}

/// Returns the chains of a source that hold this target, as far as the caller can list them.
async fn past_chains(cx: &Context, source: &v1::Source, target: &v1::Target) -> Vec<v1::Chain> {
    let stores = source
        .collections
        .iter()
        .filter_map(|collection| collection.stores.first());
    let listings = stores.map(|store| {
        let request = v1::ListBackupsRequest {
            collection: store.clone(),
            backups: true,
            ..v1::ListBackupsRequest::default()
        };
        tokio::time::timeout(LIST_TIMEOUT, cx.api.list_backups(request))
    });
    let listings = futures::future::join_all(listings.collect::<Vec<_>>()).await;
    let chains = listings
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|list| list.chains);
    chains
        .filter(|chain| chain.source == source.name)
        .filter(|chain| chain.target.clone().unwrap_or_default() == *target)
        .collect()
}

pub(super) async fn describe(
    cx: &Context,
    source: &v1::Source,
    request: &v1::CreateScheduleRequest,
    full: &Cron,
    has_incrementals: bool,
) -> Html {
    let chains = past_chains(cx, source, &request.target.clone().unwrap_or_default()).await;
    let Some((sizes, interval)) = LayerSizes::of(&chains).zip(interval_days(full, cx.now)) else {
        return html! {
            p.pad.muted {
                "There is no estimate, because no earlier backup of these databases was found."
            }
        };
    };
    let per_day = sizes.per_day(interval, has_incrementals);
    let size = |bytes: f64| html! { (ui::size(bytes as u64)) };
    let total = match Age::read(&request.keep) {
        // A chain is removed only when the one after it covers the whole age.
        Ok(Some(Age(age))) if age.0 > 0 => (
            "Kept in total",
            size(per_day * (age.0 as f64 / DAY + interval) + sizes.full),
        ),
        _ => ("Added each year", size(per_day * 365.0)),
    };
    html! {
        div.figures {
            (ui::facts([("One full", size(sizes.full)), ("Added each day", size(per_day)), total]))
        }
        p.foot.muted {
            "Estimated from past backups of " (source.name) "."
            @if has_incrementals && sizes.changes_per_day.is_none() {
                " None was incremental, so only fulls are counted."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(layers: &[(&str, u64)]) -> v1::Chain {
        let backup = |(end, file_bytes): &(&str, u64)| v1::Backup {
            recorded: Some(v1::RecordedBackup {
                end: format!("2026-12-{end}:00:00Z"),
                file_bytes: *file_bytes,
                ..v1::RecordedBackup::default()
            }),
            ..v1::Backup::default()
        };
        v1::Chain {
            backups: layers.iter().map(backup).collect(),
            ..v1::Chain::default()
        }
    }

    #[test]
    fn the_newest_full_and_all_incrementals_count() {
        let chains = [
            chain(&[("08T00", 1400)]),
            chain(&[("01T00", 9000), ("01T06", 10), ("01T12", 15)]),
        ];
        let sizes = LayerSizes::of(&chains).expect("sizes");
        assert_eq!((sizes.full, sizes.changes_per_day), (1400.0, Some(50.0)));
        let weekly = Cron::read("@weekly").expect("a cadence");
        let interval = interval_days(&weekly, Timestamp::default()).expect("runs");
        assert_eq!(sizes.per_day(interval, true), 250.0);
        assert_eq!(sizes.per_day(interval, false), 200.0);
        assert_eq!(LayerSizes::of(&[chain(&[])]), None);
    }
}
