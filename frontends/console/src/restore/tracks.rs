//! The instants that can be restored, and the gaps between them.

use holdfast_client::{RestorableTimes, parse_instant, v1};
use holdfast_types::{Hlc, Timestamp};

use super::log::{LogPeriod, ObjectGap};
use crate::ui::some_of;

/// Returns the latest restorable instant that is not after `at`. A later one might include the
/// mistake that the restore is to undo.
fn latest(windows: &[RestorableTimes], at: Timestamp) -> Option<Hlc> {
    let of_window = |window: &RestorableTimes| {
        if window.until.wall <= at {
            Some(window.until)
        } else {
            (window.start() < at).then_some(Hlc::at(at))
        }
    };
    windows.iter().filter_map(of_window).max()
}

/// Returns the latest restorable instant that is not after `at`, or else the first one.
pub(super) fn snap(windows: &[RestorableTimes], at: Timestamp) -> Option<Hlc> {
    latest(windows, at).or(windows.first().map(|window| window.until))
}

/// A listed chain with the windows of its backups.
#[derive(Debug, Clone)]
pub(super) struct TrackChain {
    pub(super) listed: v1::Chain,
    /// Oldest first, and never empty.
    pub(super) windows: Vec<RestorableTimes>,
    pub(super) start: Timestamp,
    pub(super) end: Timestamp,
    /// Its collected log. `None`: it may have one, which was not read.
    log: Option<Vec<LogPeriod>>,
}

impl TrackChain {
    fn new(listed: v1::Chain) -> Option<Self> {
        let mut windows: Vec<RestorableTimes> = Vec::new();
        for backup in &listed.backups {
            let previous = windows.last().map(|window| window.until);
            let (after, end) = match &backup.recorded {
                Some(record) if record.revision_history => (previous, &record.end),
                Some(record) => (None, &record.end),
                None => (parse_instant(&backup.revision_start), &backup.end),
            };
            let until = parse_instant(end)?;
            let after = after.filter(|after| *after < until);
            windows.push(RestorableTimes { after, until });
        }
        Some(Self {
            start: windows.first()?.until.wall,
            end: windows.last()?.until.wall,
            listed,
            windows,
            log: Some(Vec::new()),
        })
    }

    /// The last time that its backups or its log restore.
    pub(super) fn reach(&self) -> Timestamp {
        let periods = self.log.iter().flatten();
        periods.map(LogPeriod::until).fold(self.end, Ord::max)
    }

    /// The stored size, or `None` if another cluster wrote some of it.
    pub(super) fn bytes(&self) -> Option<u64> {
        let backups = self.listed.backups.iter();
        let sizes = backups.map(|backup| Some(backup.recorded.as_ref()?.file_bytes));
        sizes.sum()
    }
}

/// The chains of one target in one collection. The timeline has a row for each track.
#[derive(Debug, Clone)]
pub(super) struct Track {
    /// The collection's stores, the default one first. They may hold secrets.
    pub(super) stores: Vec<String>,
    /// `None`: another cluster wrote the chains.
    pub(super) target: Option<v1::Target>,
    /// Oldest first, and never empty.
    pub(super) chains: Vec<TrackChain>,
}

/// A period in which nothing can be restored, apart from the ends of backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TrackGap {
    pub(super) from: Timestamp,
    pub(super) to: Timestamp,
    pub(super) reason: GapReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GapReason {
    /// The backups were taken without revision history.
    NoHistory,
    /// A chain with history ended before the next full backup.
    ChainEnded,
    /// The collected log ends before the next incremental.
    LogEnded,
    /// The chain's log was not read, so the gap may not be one.
    LogNotRead,
}

/// The origin of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WindowKind {
    Full,
    Incremental,
    Log,
}

impl GapReason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::NoHistory => "No revision history: only the end of each backup can be restored",
            Self::ChainEnded => "The chain ended before the next full backup",
            Self::LogEnded => {
                "The log was not collected: no follow job ran, or it could not keep up"
            }
            Self::LogNotRead => "Choose a time here to see what the collected log restores",
        }
    }
}

impl Track {
    /// Groups the chains of a collection by target. It leaves out the chains of other sources.
    pub(super) fn group(source: &str, stores: &[String], mut chains: Vec<v1::Chain>) -> Vec<Self> {
        chains.retain(|chain| chain.source.is_empty() || chain.source == source);
        chains.sort_by(|a, b| a.subdir.cmp(&b.subdir));
        let mut tracks: Vec<Self> = Vec::new();
        for chain in chains.into_iter().filter_map(TrackChain::new) {
            let target = chain.listed.target.clone();
            match tracks.iter_mut().find(|track| track.target == target) {
                Some(track) => track.chains.push(chain),
                None => tracks.push(Self {
                    stores: stores.to_vec(),
                    target,
                    chains: vec![chain],
                }),
            }
        }
        tracks
    }

    /// Adds the log of the chains that were read. With `is_followed`, the others may have one too.
    pub(super) fn add_log(
        &mut self,
        read: &[v1::ShowBackupResponse],
        member: &str,
        is_followed: bool,
    ) {
        for chain in &mut self.chains {
            chain.log = match read
                .iter()
                .find(|detailed| detailed.subdir == chain.listed.subdir)
            {
                Some(shown) => Some(LogPeriod::all_of(shown, member)),
                None => (!is_followed).then(Vec::new),
            };
        }
    }

    /// The last time that its backups or its log restore.
    pub(super) fn reach(&self) -> Timestamp {
        let ends = self.chains.iter().map(TrackChain::reach);
        ends.max().unwrap_or(Timestamp::MAX)
    }

    /// Returns whether a log that was not read may continue the newest backup.
    pub(super) fn may_reach_further(&self) -> bool {
        self.chains.last().is_some_and(|chain| chain.log.is_none())
    }

    /// Returns the gaps of single objects in the log, oldest first. Gaps of one object that touch
    /// and have the same reason are joined.
    pub(super) fn object_gaps(&self) -> Vec<ObjectGap> {
        let periods = self
            .chains
            .iter()
            .flat_map(|chain| chain.log.iter().flatten());
        let mut gaps: Vec<ObjectGap> = periods.flat_map(LogPeriod::gaps).collect();
        gaps.sort();
        gaps.dedup_by(|next, kept| {
            let is_same = (&next.name, &next.reason) == (&kept.name, &kept.reason);
            let joins = is_same && next.from <= kept.to;
            if joins {
                kept.to = kept.to.max(next.to);
            }
            joins
        });
        gaps.sort_by_key(|gap| gap.from);
        gaps
    }

    /// Describes the target.
    pub(super) fn label(&self) -> String {
        match &self.target {
            None => "Written by another cluster".to_owned(),
            Some(_) if self.is_whole() => "Whole source".to_owned(),
            Some(target) => some_of(&[target.databases.as_slice(), &target.tables].concat()),
        }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.target == Some(v1::Target::default())
    }

    pub(super) fn start(&self) -> Timestamp {
        let starts = self.chains.iter().map(|chain| chain.start);
        starts.min().unwrap_or(Timestamp::MAX)
    }

    pub(super) fn end(&self) -> Timestamp {
        let ends = self.chains.iter().map(|chain| chain.end);
        ends.max().unwrap_or(Timestamp::MAX)
    }

    /// Returns the index of the chain that comes closest to `at`, as [`snap`] defines it.
    pub(super) fn chain_at(&self, at: Timestamp) -> usize {
        let chains = self.chains.iter().enumerate();
        let reaches =
            chains.filter_map(|(index, chain)| Some((latest(&chain.windows, at)?, index)));
        reaches.max().map_or(0, |(_, index)| index)
    }

    /// Returns the periods with history or log, oldest first. Periods that touch are joined.
    pub(super) fn history(&self) -> Vec<(Timestamp, Timestamp)> {
        let mut periods: Vec<(Timestamp, Timestamp)> = Vec::new();
        for (window, ..) in self
            .windows()
            .iter()
            .filter(|(window, ..)| window.after.is_some())
        {
            match periods.last_mut() {
                Some((_, to)) if window.start() <= *to => *to = window.until.wall.max(*to),
                _ => periods.push((window.start(), window.until.wall)),
            }
        }
        periods
    }

    /// Returns the gaps, oldest first. Gaps that touch and have the same reason are joined.
    pub(super) fn gaps(&self) -> Vec<TrackGap> {
        let mut gaps: Vec<TrackGap> = Vec::new();
        let mut from = self.start();
        let mut had_history = false;
        let mut had_log = false;
        let mut is_unread = false;
        for (window, kind, chain) in self.windows() {
            let to = window.start();
            let reason = match kind {
                _ if is_unread => GapReason::LogNotRead,
                WindowKind::Full if had_history => GapReason::ChainEnded,
                _ if had_log => GapReason::LogEnded,
                _ => GapReason::NoHistory,
            };
            match gaps.last_mut() {
                _ if to <= from => {}
                Some(gap) if gap.to == from && gap.reason == reason => gap.to = to,
                _ => gaps.push(TrackGap { from, to, reason }),
            }
            if window.until.wall >= from {
                is_unread = chain.log.is_none();
            }
            if window.until.wall > from {
                had_log = kind == WindowKind::Log;
                (from, had_history) = (window.until.wall, window.after.is_some());
            }
        }
        gaps
    }

    /// Returns all windows in the order of their starts, each with its origin.
    fn windows(&self) -> Vec<(RestorableTimes, WindowKind, &TrackChain)> {
        let mut windows = Vec::new();
        for chain in &self.chains {
            let kinds =
                std::iter::once(WindowKind::Full).chain(std::iter::repeat(WindowKind::Incremental));
            windows.extend(
                chain
                    .windows
                    .iter()
                    .zip(kinds)
                    .map(|(window, kind)| (*window, kind, chain)),
            );
            for period in chain.log.iter().flatten() {
                let after = Some(Hlc::at(period.after));
                let until = Hlc::at(period.until());
                windows.push((RestorableTimes { after, until }, WindowKind::Log, chain));
            }
        }
        windows.sort_by_key(|(window, ..)| (window.start(), window.until));
        windows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    /// A chain of `shop`. Each backup is its end, and whether it has history.
    fn chain(backups: &[(u64, bool)]) -> v1::Chain {
        let backup = |(end, revision_history): &(u64, bool)| v1::Backup {
            // An encrypted chain's listing has only an approximate end.
            end: at(end - 1).to_string(),
            recorded: Some(v1::RecordedBackup {
                end: at(*end).to_string(),
                revision_history: *revision_history,
                file_bytes: 5,
            }),
            ..v1::Backup::default()
        };
        v1::Chain {
            subdir: at(backups[0].0).to_string(),
            source: "shop".to_owned(),
            target: Some(v1::Target::default()),
            backups: backups.iter().map(backup).collect(),
            ..v1::Chain::default()
        }
    }

    /// Two overlapping chains with history, and one after a gap that starts without history.
    fn track() -> Track {
        let chains = vec![
            chain(&[(60, false), (70, false), (80, false), (90, true)]),
            chain(&[(10, false), (20, true), (31, true)]),
            chain(&[(30, false), (40, true)]),
        ];
        Track::group("shop", &[], chains).remove(0)
    }

    #[test]
    fn an_instant_snaps_backwards_to_what_can_be_restored() {
        let track = track();
        for (asked, chain, expected) in [
            (5, 0, 10),
            (15, 0, 15),
            (31, 1, 31),
            (59, 1, 40),
            (79, 2, 70),
            (80, 2, 80),
            (85, 2, 85),
            (999, 2, 90),
        ] {
            assert_eq!(track.chain_at(at(asked)), chain, "{asked}");
            let snapped = snap(&track.chains[chain].windows, at(asked));
            assert_eq!(snapped, Some(Hlc::at(at(expected))), "{asked}");
        }
    }

    #[test]
    fn gaps_have_reasons_and_history_is_joined_across_chains() {
        let track = track();
        assert_eq!(track.history(), [(at(10), at(40)), (at(80), at(90))]);
        let gaps: Vec<_> = track
            .gaps()
            .iter()
            .map(|gap| (gap.from, gap.to, gap.reason))
            .collect();
        let ended = (at(40), at(60), GapReason::ChainEnded);
        assert_eq!(gaps, [ended, (at(60), at(80), GapReason::NoHistory)]);
        assert_eq!(track.chains[0].bytes(), Some(15));
    }

    #[test]
    fn the_log_fills_the_time_between_backups_where_it_was_read() {
        use super::super::log::tests::window;
        let newest = chain(&[(30, false), (40, false), (50, false), (60, false)]);
        let read = v1::ShowBackupResponse {
            subdir: newest.subdir.clone(),
            log_windows: vec![
                window("shop", 30, 40, &[("s.t", 30)]),
                window("shop", 40, 45, &[("s.t", 40)]),
                window("shop", 60, 70, &[("s.t", 60)]),
            ],
            ..v1::ShowBackupResponse::default()
        };
        let chains = vec![chain(&[(10, false), (20, false)]), newest];
        let mut track = Track::group("shop", &[], chains).remove(0);
        track.add_log(&[read], "", true);
        assert_eq!(track.history(), [(at(30), at(45)), (at(60), at(70))]);
        assert_eq!((track.end(), track.reach()), (at(60), at(70)));
        let gaps = track.gaps().into_iter().map(|gap| (gap.to, gap.reason));
        let expected = [
            (at(30), GapReason::LogNotRead),
            (at(50), GapReason::LogEnded),
            (at(60), GapReason::NoHistory),
        ];
        assert_eq!(gaps.collect::<Vec<_>>(), expected);
        let gaps = track
            .object_gaps()
            .into_iter()
            .map(|gap| (gap.from, gap.to));
        assert_eq!(gaps.collect::<Vec<_>>(), track.history());
    }

    #[test]
    fn chains_of_other_sources_are_left_out_and_those_of_other_clusters_are_kept_apart() {
        let mut chains = [10, 20, 30].map(|end| chain(&[(end, false)]));
        chains[1].source = "bank".to_owned();
        (chains[2].source, chains[2].target) = (String::new(), None);
        chains[2].backups[0].recorded = None;
        let tracks = Track::group("shop", &[], chains.to_vec());
        let found: Vec<_> = tracks
            .iter()
            .map(|track| (track.is_whole(), track.end()))
            .collect();
        assert_eq!(found, [(true, at(10)), (false, at(29))]);
        assert_eq!(tracks[1].chains[0].bytes(), None);
    }
}
