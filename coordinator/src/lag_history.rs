//! Remembers each source's lag during the last day, for charts.
//!
//! Every coordinator samples its own copy of the ledger, in memory. So the history costs no commands, and outlasts a
//! change of the leader.

use holdfast_proto::v1;
use holdfast_types::{Millis, SourceName, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};

const MINUTE_MILLIS: u64 = 60_000;
const KEPT_MINUTES: usize = 24 * 60;

/// For each source, the start of each minute with its largest lag.
#[derive(Debug, Default)]
pub(crate) struct LagHistory(Mutex<BTreeMap<SourceName, VecDeque<(Timestamp, Millis)>>>);

impl LagHistory {
    pub(crate) fn record(&self, now: Timestamp, lags: BTreeMap<SourceName, Millis>) {
        let minute = Timestamp::from_millis(now.as_millis() / MINUTE_MILLIS * MINUTE_MILLIS);
        let mut sources = self.0.lock();
        sources.retain(|source, _| lags.contains_key(source));
        for (source, lag) in lags {
            let minutes = sources.entry(source).or_default();
            match minutes.back_mut() {
                Some((last, largest)) if *last >= minute => *largest = lag.max(*largest),
                _ => minutes.push_back((minute, lag)),
            }
            if minutes.len() > KEPT_MINUTES {
                minutes.pop_front();
            }
        }
    }

    pub(crate) fn list(&self, source: &SourceName) -> Vec<v1::LagMinute> {
        let sources = self.0.lock();
        let minutes = sources.get(source).into_iter().flatten();
        minutes
            .map(|(minute, lag)| v1::LagMinute {
                minute: minute.to_string(),
                lag_ms: lag.0,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_keeps_its_largest_lag() {
        let history = LagHistory::default();
        let source: SourceName = "shop".parse().expect("a name");
        for (second, lag) in [(0, 3), (20, 9), (50, 2), (70, 4)] {
            history.record(
                Timestamp::from_millis(second * 1000),
                [(source.clone(), Millis(lag))].into(),
            );
        }
        let lags: Vec<u64> = history
            .list(&source)
            .iter()
            .map(|minute| minute.lag_ms)
            .collect();
        assert_eq!(lags, [9, 4]);
    }
}
