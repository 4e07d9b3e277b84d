//! Resolves the chosen time and object to an instant that can be restored.

use futures::StreamExt;
use holdfast_client::{RestorableTimes, parse_instant, v1};
use holdfast_types::{ErrorCode, Fault, Hlc, Timestamp};
use std::collections::BTreeSet;

use super::backups::SourceBackups;
use super::log::LogPeriod;
use super::objects::{ObjectHistory, RestorableObject};
use super::tracks::{Track, snap};
use crate::context::Context;

/// The newest chains that are searched for dropped objects, by default and on request.
const RECENT_CHAINS: usize = 2;
const MAX_CHAINS: usize = 32;
/// The chains that are read at once. Each may derive a key from a passphrase.
const CONCURRENT_READS: usize = 3;

/// The instant to restore.
#[derive(Debug)]
pub(super) struct Resolution {
    /// The directory of the instant's chain.
    pub(super) chain: String,
    /// The instant in the chain's layers.
    pub(super) at: Hlc,
    /// The later instant in the chain's collected log, if that comes closer to the chosen time.
    pub(super) logged: Option<Timestamp>,
    /// Whether the instant was moved, because the chosen object does not exist at the chosen time.
    pub(super) follows_object: bool,
    /// Why the log restores the chosen object no further, if the object itself is the cause.
    pub(super) gap: Option<String>,
}

impl Resolution {
    pub(super) fn instant(&self) -> Hlc {
        self.logged.map_or(self.at, Hlc::at)
    }
}

/// What the reader has chosen.
pub(super) struct ReaderChoice<'a> {
    pub(super) time: Timestamp,
    /// Whether `time` stands for the end of the chain, which may be a little later.
    pub(super) is_end: bool,
    pub(super) object: Option<RestorableObject>,
    /// Whether to go beyond `time` to the end of the collected log.
    pub(super) seeks_latest: bool,
    /// Whether the server or the newest backup lacks the object.
    pub(super) is_gone: bool,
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
    pub(super) fn resolve(&self, selection: &ReaderChoice<'_>) -> Result<Resolution, Fault> {
        let candidates = self.candidates.iter();
        let found = candidates.filter_map(|chain| self.resolve_in(chain, selection));
        // An instant after the chosen time is the last resort.
        let is_early =
            |resolution: &Resolution| selection.is_end || resolution.at.wall <= selection.time;
        let best = found.max_by_key(|resolution| (is_early(resolution), resolution.instant()));
        best.ok_or_else(|| {
            let chain = self.candidates.last().map_or("", String::as_str);
            let message = format!("nothing in the chain {chain} can be restored");
            Fault::new(ErrorCode::NotCovered, message).hint("choose an earlier time")
        })
    }

    fn resolve_in(&self, chain: &str, selection: &ReaderChoice<'_>) -> Option<Resolution> {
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
        let or_last = |is_last| {
            if is_last {
                Timestamp::MAX
            } else {
                selection.time
            }
        };
        let at = snap(&windows, or_last(selection.is_end))?;

        let object = selection.object.as_ref();
        let absent = object.filter(|object| !self.history.has(object, chain, at));
        let nearest = absent.and_then(|object| self.history.nearest_with(object, at));
        let (chain, at) = nearest.map_or((chain, at), |layer| (layer.chain.as_str(), layer.end));

        let wanted = or_last(selection.seeks_latest);
        let periods = LogPeriod::all_of(self.find(chain)?, selection.member);
        let period = periods.iter().rfind(|period| period.after <= at.wall);
        let period = period.filter(|period| at.wall < wanted.min(period.until()));
        let (reach, gap) = period.map_or((at.wall, None), |period| period.reach(object));
        let logged = Some(reach.min(wanted)).filter(|time| *time > at.wall);
        // The follower may not have seen the drop yet.
        let is_unseen = selection.seeks_latest && selection.is_gone && logged.is_some();
        let gap = gap.or(is_unseen.then_some("it is gone from the server"));
        // Complete points can carry an object with a gap to the end of the log.
        let is_at_end = selection.seeks_latest
            && !selection.is_gone
            && period.is_some_and(|period| reach >= period.until());
        Some(Resolution {
            chain: chain.to_owned(),
            at,
            logged,
            follows_object: nearest.is_some() && logged.is_none(),
            gap: if reach < wanted && !is_at_end {
                gap.map(str::to_owned)
            } else {
                None
            },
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

    /// Returns the chain, the second and whether a gap is named. No time is the newest backup of a
    /// table that is gone.
    fn resolve(chains: &ChainSet, table: &str, time: Option<u64>) -> (String, u64, bool) {
        let selection = ReaderChoice {
            time: at(time.unwrap_or(30)),
            is_end: time.is_none(),
            object: Some(RestorableObject::Table(format!("shop.{table}"))),
            seeks_latest: time.is_none(),
            is_gone: time.is_none(),
            member: "",
        };
        let found = chains.resolve(&selection).expect("an instant");
        let second = found.instant().wall.as_millis() / 1000;
        (found.chain, second, found.gap.is_some())
    }

    #[test]
    fn a_table_is_restored_from_the_log_as_far_as_that_has_it() {
        let layers = [(10, "s.kept s.lost s.keyless"), (30, "s.kept s.keyless")];
        let log = window("shop", 10, 30, &[("s.lost", 25), ("s.keyless", 10)]);
        let mut chains = ChainSet {
            candidates: vec!["a".to_owned()],
            ..ChainSet::default()
        };
        chains.add(chain("a", &layers, log), "");
        for (table, time, second, has_gap) in [
            ("s.lost", None, 25, true),
            ("s.lost", Some(28), 25, true),
            ("s.lost", Some(99), 25, true),
            ("s.lost", Some(20), 20, false),
            ("s.lost", Some(10), 10, false),
            ("s.keyless", Some(20), 10, true),
            ("s.kept", Some(28), 28, false),
            ("s.kept", Some(99), 30, false),
            ("s.kept", Some(5), 10, false),
        ] {
            let expected = ("a".to_owned(), second, has_gap);
            assert_eq!(resolve(&chains, table, time), expected, "{table} {time:?}");
        }
    }

    #[test]
    fn the_latest_state_is_the_end_of_the_log() {
        let mut chains = ChainSet {
            candidates: vec!["a".to_owned()],
            ..ChainSet::default()
        };
        chains.add(chain("a", &[(30, "s.t")], window("shop", 30, 50, &[])), "");
        for object in [None, RestorableObject::parse("table:shop.s.t")] {
            let selection = ReaderChoice {
                time: at(30),
                is_end: true,
                object,
                seeks_latest: true,
                is_gone: false,
                member: "",
            };
            let found = chains.resolve(&selection).expect("an instant");
            assert_eq!(found.instant().wall, at(50));
            assert_eq!(found.gap, None);
        }
    }

    #[test]
    fn the_log_of_a_new_chain_continues_after_the_last_layer_of_the_old_one() {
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
        assert_eq!(
            resolve(&chains, "s.t", Some(40)),
            ("new".to_owned(), 40, false)
        );
        assert_eq!(resolve(&chains, "s.t", None), ("new".to_owned(), 50, true));
    }
}
