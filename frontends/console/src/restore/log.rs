//! The times that a chain's collected log restores, and the objects that differ.

use holdfast_client::{v1, window_rows};
use holdfast_types::{ALL_DATABASES, LogGap, Millis, Timestamp};

/// The databases of a running follower end at most this far apart.
const USUAL_LAG: Millis = Millis(60_000);

/// A restore gets a complete point that is earlier by the default recovery point.
const USUAL_POINT_LAG: Millis = Millis(10_000);

/// The collected log after one backup.
#[derive(Debug, Clone)]
pub(super) struct LogPeriod {
    /// The end of the backup.
    pub(super) after: Timestamp,
    /// One for each database.
    windows: Vec<v1::LogWindow>,
}

/// A period in which the log restores everything but one object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectGap {
    pub(super) name: String,
    pub(super) reason: String,
    pub(super) from: Timestamp,
    pub(super) to: Timestamp,
}

fn time(text: &str) -> Timestamp {
    text.parse().unwrap_or_default()
}

/// Returns the last time at which a window restores an object whose gap begins at `from`. Complete
/// points restore those that the log never covered, such as tables without a key. A table that is
/// dropped just after a backup has a gap from the start too, but the points lack it.
fn last_time(window: &v1::LogWindow, from: &str, reason: &str) -> Timestamp {
    if from != window.start || window.complete_until.is_empty() || reason == LogGap::DROPPED {
        return time(from);
    }
    let point = time(&window.complete_until);
    let end = time(&window.end);
    if end.since(point) <= USUAL_POINT_LAG {
        end
    } else {
        point
    }
}

/// Returns an object's name with its database.
fn full_name(window: &v1::LogWindow, object: &str) -> String {
    if window.database == ALL_DATABASES.1 {
        object.to_owned()
    } else {
        format!("{}.{object}", window.database)
    }
}

impl LogPeriod {
    /// Groups a chain's windows by backup. If `member` is not empty, only its windows count.
    pub(super) fn all_of(chain: &v1::ShowBackupResponse, member: &str) -> Vec<Self> {
        let groups = chain.log_windows.chunk_by(|a, b| a.start == b.start);
        let periods = groups.filter_map(|group| {
            let mut windows = group.to_vec();
            windows.retain(|window| member.is_empty() || window.member == member);
            let after = time(&windows.first()?.start);
            Some(Self { after, windows })
        });
        periods.collect()
    }

    /// The end of the log. A database that ends much earlier than the others has a gap instead.
    pub(super) fn until(&self) -> Timestamp {
        let ends = self.windows.iter().map(|window| time(&window.end));
        let last = ends.clone().max().unwrap_or(self.after);
        let current = ends.filter(|end| *end > self.after && last.since(*end) <= USUAL_LAG);
        current.min().unwrap_or(self.after)
    }

    /// Returns the objects that the log does not restore until its end.
    pub(super) fn gaps(&self) -> Vec<ObjectGap> {
        let to = self.until();
        let mut gaps = Vec::new();
        for window in &self.windows {
            for row in window_rows(window) {
                let (name, reason) = match row.object {
                    // Only relations have a schema in their names.
                    Some(object) if object.contains('.') || window.database == ALL_DATABASES.1 => {
                        (full_name(window, &object), row.reason)
                    }
                    Some(object) => (format!("{object} in {}", window.database), row.reason),
                    None => (
                        format!("{} on {}", window.database, window.member),
                        "its log was not collected",
                    ),
                };
                let from = last_time(window, row.until, reason);
                let reason = reason.to_owned();
                gaps.push(ObjectGap {
                    name,
                    reason,
                    from,
                    to,
                });
            }
        }
        gaps.retain(|gap| gap.from < to);
        gaps
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    /// A window on the member `m`. Each gap is a table and its last time.
    pub(in crate::restore) fn window(
        database: &str,
        start: u64,
        end: u64,
        gaps: &[(&str, u64)],
    ) -> v1::LogWindow {
        let gap = |(object, until): &(&str, u64)| v1::LogGap {
            object: (*object).to_owned(),
            reason: "dropped".to_owned(),
            restorable_until: at(*until).to_string(),
        };
        v1::LogWindow {
            complete_until: String::new(),
            member: "m".to_owned(),
            database: database.to_owned(),
            start: at(start).to_string(),
            end: at(end).to_string(),
            gaps: gaps.iter().map(gap).collect(),
            gaps_total: gaps.len() as u64,
        }
    }

    #[test]
    fn a_dropped_table_and_a_stuck_database_have_gaps() {
        let chain = v1::ShowBackupResponse {
            log_windows: vec![
                window("shop", 10, 502, &[("s.t", 300)]),
                window("bank", 10, 500, &[]),
                window("stuck", 10, 20, &[]),
                window("shop", 600, 610, &[]),
            ],
            ..v1::ShowBackupResponse::default()
        };
        assert!(LogPeriod::all_of(&chain, "other").is_empty());
        let periods = LogPeriod::all_of(&chain, "");
        assert_eq!((periods.len(), periods[0].until()), (2, at(500)));
        let gaps = periods[0].gaps();
        let gaps: Vec<_> = gaps
            .iter()
            .map(|gap| (gap.name.as_str(), gap.from))
            .collect();
        assert_eq!(gaps, [("shop.s.t", at(300)), ("stuck on m", at(20))]);
    }

    #[test]
    fn complete_points_close_the_gap_of_a_keyless_table_and_not_of_a_dropped_one() {
        let mut window = window("shop", 10, 500, &[("s.keyless", 10), ("s.gone", 10)]);
        window.complete_until = at(495).to_string();
        window.gaps[0].reason = "no primary key".to_owned();
        window.gaps[1].reason = LogGap::DROPPED.to_owned();
        let period = LogPeriod {
            after: at(10),
            windows: vec![window],
        };
        let names: Vec<String> = period.gaps().into_iter().map(|gap| gap.name).collect();
        assert_eq!(names, ["shop.s.gone"]);
    }
}
