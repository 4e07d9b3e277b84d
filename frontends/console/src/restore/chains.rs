//! Reads the chains around a time, and snaps that time to an instant of the timeline.
//!
//! The newest state is no instant of the timeline. The cluster decides what that is.

use futures::StreamExt;
use holdfast_client::{RestorableTimes, parse_instant, v1};
use holdfast_types::{ErrorCode, Fault, Hlc, Timestamp};
use std::collections::BTreeSet;

use super::backups::SourceBackups;
use super::log::LogPeriod;
use super::objects::ObjectHistory;
use super::tracks::{Track, snap};
use crate::context::Context;

/// The newest chains that are searched for dropped objects, by default and on request.
const RECENT_CHAINS: usize = 2;
const MAX_CHAINS: usize = 32;
/// The chains that are read at once. Each may derive a key from a passphrase.
const CONCURRENT_READS: usize = 3;

/// An instant that the backups or the log cover.
#[derive(Debug)]
pub(super) struct TimelineInstant {
    /// The directory of the instant's chain.
    pub(super) chain: String,
    /// The instant in the chain's layers.
    pub(super) at: Hlc,
    /// The later instant in the chain's collected log, if that comes closer to the chosen time.
    pub(super) logged: Option<Timestamp>,
}

impl TimelineInstant {
    pub(super) fn instant(&self) -> Hlc {
        self.logged.map_or(self.at, Hlc::at)
    }
}

/// What the reader has chosen.
pub(super) struct ReaderChoice<'a> {
    pub(super) time: Timestamp,
    /// Whether `time` stands for the end of the chain, which may be a little later.
    pub(super) is_end: bool,
    pub(super) member: &'a str,
}

/// The chains of a track that were read.
#[derive(Default)]
pub(super) struct ChainSet {
    pub(super) history: ObjectHistory,
    /// Oldest first.
    pub(super) read: Vec<v1::ShowBackupResponse>,
    /// The chains that may have the chosen time. The last one is preferred.
    candidates: Vec<String>,
}

impl ChainSet {
    /// Reads the newest chains, and those that may have `time`.
    pub(super) async fn load(
        cx: &Context,
        backups: &SourceBackups,
        track: &Track,
        time: Timestamp,
    ) -> Result<Self, Fault> {
        let selected = track.chain_at(time);
        // A chain may end after the next one begins. The log of that one then reaches further.
        let next = track
            .chains
            .get(selected + 1)
            .filter(|chain| chain.start <= time);
        let recent = if cx.flag("older") {
            MAX_CHAINS
        } else {
            RECENT_CHAINS
        };
        let mut indexes: BTreeSet<usize> = (0..track.chains.len()).rev().take(recent).collect();
        indexes.insert(selected);
        indexes.extend(next.map(|_| selected + 1));
        let reads = indexes
            .iter()
            .map(|index| backups.show(cx, track, &track.chains[*index]));
        let reads: Vec<_> = reads.collect();
        let results: Vec<_> = futures::stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .collect()
            .await;
        let candidates = next.into_iter().chain([&track.chains[selected]]);
        let mut chains = Self {
            candidates: candidates
                .map(|candidate| candidate.listed.subdir.clone())
                .collect(),
            ..Self::default()
        };
        for (index, result) in indexes.into_iter().zip(results) {
            match result {
                Ok(shown) => chains.add(shown, cx.param("member")),
                Err(fault) if index == selected => return Err(fault),
                // The chain has other keys, or is damaged. The list counts the chain as not
                // searched.
                Err(_) => {}
            }
        }
        Ok(chains)
    }

    fn add(&mut self, shown: v1::ShowBackupResponse, member: &str) {
        self.history.add(&shown, member);
        self.read.push(shown);
    }

    pub(super) fn find(&self, subdir: &str) -> Option<&v1::ShowBackupResponse> {
        self.read.iter().find(|chain| chain.subdir == subdir)
    }

    /// Returns the instant that comes closest to the chosen time.
    pub(super) fn snap(&self, choice: &ReaderChoice<'_>) -> Result<TimelineInstant, Fault> {
        let candidates = self.candidates.iter();
        let found = candidates.filter_map(|chain| self.snap_in(chain, choice));
        // An instant after the chosen time is the last resort.
        let is_early = |found: &TimelineInstant| choice.is_end || found.at.wall <= choice.time;
        let best = found.max_by_key(|found| (is_early(found), found.instant()));
        best.ok_or_else(|| {
            let chain = self.candidates.last().map_or("", String::as_str);
            let message = format!("nothing in the chain {chain} can be restored");
            Fault::new(ErrorCode::NotCovered, message).hint("choose an earlier time")
        })
    }

    fn snap_in(&self, chain: &str, choice: &ReaderChoice<'_>) -> Option<TimelineInstant> {
        let shown = self.find(chain)?;
        // The listing's windows can be wider than these, which come from the manifests.
        let windows = shown.restorable_times();
        let end = shown
            .layers
            .iter()
            .filter_map(|layer| parse_instant(&layer.end))
            .max();
        let windows: Vec<RestorableTimes> =
            windows.filter(|window| Some(window.until) <= end).collect();
        let at = snap(
            &windows,
            if choice.is_end {
                Timestamp::MAX
            } else {
                choice.time
            },
        )?;
        let periods = LogPeriod::all_of(shown, choice.member);
        let period = periods.iter().rfind(|period| period.after <= at.wall);
        let logged = period.map(|period| period.until().min(choice.time));
        Some(TimelineInstant {
            chain: chain.to_owned(),
            at,
            logged: logged.filter(|time| *time > at.wall),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::log::tests::window;
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    /// Each layer is its end and its tables.
    fn chain(subdir: &str, layers: &[(u64, &str)], log: v1::LogWindow) -> v1::ShowBackupResponse {
        let table = |name: &str| v1::LayerTable {
            database: "shop".to_owned(),
            table: name.to_owned(),
            ..v1::LayerTable::default()
        };
        let layer = |(end, tables): &(u64, &str)| v1::Layer {
            end: at(*end).to_string(),
            tables: tables.split(' ').map(table).collect(),
            ..v1::Layer::default()
        };
        v1::ShowBackupResponse {
            subdir: subdir.to_owned(),
            layers: layers.iter().map(layer).collect(),
            restorable: layers.iter().map(|(end, _)| at(*end).to_string()).collect(),
            log_windows: vec![log],
            ..v1::ShowBackupResponse::default()
        }
    }

    fn snap_second(chains: &ChainSet, second: u64) -> (String, u64) {
        let choice = ReaderChoice {
            time: at(second),
            is_end: false,
            member: "",
        };
        let found = chains.snap(&choice).expect("an instant");
        let second = found.instant().wall.as_millis() / 1000;
        (found.chain, second)
    }

    #[test]
    fn a_time_stays_where_the_log_has_it_and_otherwise_moves_to_the_nearest_instant() {
        let mut chains = ChainSet {
            candidates: vec!["new".to_owned(), "old".to_owned()],
            ..ChainSet::default()
        };
        let old = [(10, "s.t"), (30, "s.t")];
        chains.add(chain("old", &old, window("shop", 30, 31, &[])), "");
        chains.add(
            chain("new", &[(29, "s.t")], window("shop", 29, 50, &[])),
            "",
        );
        for (time, chain, second) in [(40, "new", 40), (99, "new", 50), (20, "old", 10)] {
            assert_eq!(snap_second(&chains, time), (chain.to_owned(), second));
        }
    }
}
