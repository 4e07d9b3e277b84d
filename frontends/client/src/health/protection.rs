//! The latest time to which a source can be restored, from its backups and its collected log.

use holdfast_proto::v1;
use holdfast_types::Timestamp;

use super::{has_all, time};

/// Returns the latest time to which all backed-up parts of a source can be restored, or `None` if
/// it has no backup. The part, database or object that is furthest behind counts.
#[must_use]
pub fn protected_until(source: &v1::Source) -> Option<Timestamp> {
    let parts = source.protection.iter();
    parts
        .filter_map(|part| restorable_until(source, part))
        .min()
}

/// Returns the latest time to which a part can be restored, from its own backups or from backups
/// that include it.
pub(super) fn restorable_until(source: &v1::Source, part: &v1::Protection) -> Option<Timestamp> {
    let enough = source.protection.iter().filter(|one| has_all(one, part));
    enough.filter_map(part_protected_until).max()
}

/// Returns the latest time to which a part's own backups and log restore all its objects.
#[must_use]
pub fn part_protected_until(part: &v1::Protection) -> Option<Timestamp> {
    let databases = part.log.iter().flat_map(|log| &log.databases);
    let ends = databases.map(restorable_whole);
    ends.min().flatten().max(time(&part.until))
}

/// Returns the latest time to which a followed database can be restored with all its objects.
#[must_use]
pub fn restorable_whole(database: &v1::FollowedDatabase) -> Option<Timestamp> {
    let end = &database.restorable_until;
    let gaps = &database.gaps;
    restorable_without_gap(end, gaps, database.gaps_total).max(time(&database.complete_until))
}

/// Like [`protected_until`], for only the objects without a gap.
pub(super) fn logged_until(source: &v1::Source) -> Option<Timestamp> {
    let own = |part: &v1::Protection| {
        let databases = part.log.iter().flat_map(|log| &log.databases);
        let ends = databases.map(|database| time(&database.restorable_until));
        ends.min().flatten().max(time(&part.until))
    };
    let of_part = |part: &v1::Protection| {
        let enough = source.protection.iter().filter(|one| has_all(one, part));
        enough.filter_map(own).max()
    };
    source.protection.iter().filter_map(of_part).min()
}

/// Returns the latest time at which a log that reaches `end` restores every object. That is unknown
/// unless `gaps` has all `total` gaps.
#[must_use]
pub fn restorable_without_gap(end: &str, gaps: &[v1::LogGap], total: u64) -> Option<Timestamp> {
    let times = gaps.iter().map(|gap| time(&gap.restorable_until));
    let earliest = times.fold(time(end), Ord::min);
    if total <= gaps.len() as u64 {
        earliest
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    /// A source that was backed up at 10, and has a second database with log until 30.
    fn source(end: u64, gap: Option<u64>, gaps_total: u64) -> v1::Source {
        let database = |end: u64| v1::FollowedDatabase {
            restorable_until: at(end).to_string(),
            ..v1::FollowedDatabase::default()
        };
        let first = v1::FollowedDatabase {
            gaps: gap
                .map(|second| v1::LogGap {
                    restorable_until: at(second).to_string(),
                    ..v1::LogGap::default()
                })
                .into_iter()
                .collect(),
            gaps_total,
            ..database(end)
        };
        v1::Source {
            protection: vec![v1::Protection {
                until: at(10).to_string(),
                log: Some(v1::CollectedLog {
                    databases: vec![first, database(30)],
                    ..v1::CollectedLog::default()
                }),
                ..v1::Protection::default()
            }],
            ..v1::Source::default()
        }
    }

    #[test]
    fn the_log_counts_as_far_as_it_restores_every_object() {
        for (source, all, others) in [
            (source(40, None, 0), 30, 30),
            (source(20, None, 0), 20, 20),
            (source(5, None, 0), 10, 10),
            (source(40, Some(25), 1), 25, 30),
            (source(40, Some(25), 2), 10, 30),
        ] {
            assert_eq!(protected_until(&source), Some(at(all)), "{source:?}");
            assert_eq!(logged_until(&source), Some(at(others)), "{source:?}");
        }
    }
}
