//! Forecasts when this cluster's schedules will remove a chain, for backup listings.

use holdfast_client::Zone;
use holdfast_ledger::Ledger;
use holdfast_types::{
    Age, Calendar, Digest, Keep, LayerPath, ScheduleId, ScheduledLayer, Timestamp,
};
use std::collections::BTreeMap;

use super::calendar::{self, Periods};
use super::lineage::{lineage_of, lineage_of_schedule};
use super::schedules::{keep_of_copy, zone_of};
use crate::jobs::copy::CopiedSchedule;

/// The forecast for one chain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Forecast {
    /// The time at which it expires by age.
    pub(crate) expires: Option<Timestamp>,
    /// The conditions for the chain's removal, or the reason why the chain is kept.
    pub(crate) kept: String,
}

/// A chain of a collection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ListedChain<'a> {
    pub(crate) full: &'a str,
    /// The ends of the chain's full and of its last layer.
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    /// The reason for which it is pinned.
    pub(crate) pin: Option<&'a str>,
    /// The chain's lineage, if a schedule has copied the chain here or has taken it up.
    pub(crate) lineage: Option<Digest>,
}

/// Returns the forecast for each chain of a collection.
pub(crate) fn forecast(
    ledger: &Ledger,
    collection: &str,
    chains: &[ListedChain<'_>],
) -> Vec<Forecast> {
    // The content is known only for chains that this cluster wrote or copied.
    let lineage = |chain: &ListedChain<'_>| {
        let layer = ledger
            .catalogue()
            .layer(collection, &LayerPath::full(chain.full));
        layer
            .zip(ledger.cluster())
            .map(|(layer, cluster)| lineage_of(cluster, &layer.source, &layer.target))
            .or(chain.lineage)
    };
    let mut lineages: BTreeMap<Option<Digest>, Vec<ListedChain<'_>>> = BTreeMap::new();
    for chain in chains {
        lineages.entry(lineage(chain)).or_default().push(*chain);
    }
    let mut forecasts = BTreeMap::new();
    for (lineage, same) in &lineages {
        let rule = lineage.and_then(|lineage| find_rule(ledger, collection, lineage));
        let (calendar, zone) = match &rule {
            Some((Ok(keep), zone)) => (keep.calendar, zone.clone()),
            _ => (Calendar::default(), Zone::utc()),
        };
        let periods: Vec<_> = same
            .iter()
            .map(|chain| (chain.full, Periods::of(chain.start, &zone)))
            .collect();
        let by_calendar = calendar::choose(
            periods.iter().map(|(full, periods)| (*full, periods)),
            calendar,
        );
        for chain in same {
            let forecast = match (chain.pin, &rule, by_calendar.get(chain.full)) {
                (Some(reason), ..) => said(format!("pinned: {reason}")),
                _ if lineage.is_none() => said("another cluster wrote it"),
                (_, None, _) => said("no schedule removes it"),
                (_, Some((keep, _)), None) => of_chain(*chain, same, *keep),
                (.., Some(rules)) => said(format!("as {rules}")),
            };
            forecasts.insert(chain.full, forecast);
        }
    }
    chains
        .iter()
        .map(|chain| forecasts.remove(chain.full).unwrap_or_default())
        .collect()
}

/// Returns the retention of a lineage in a collection and its time zone, if a schedule writes it there.
fn find_rule(
    ledger: &Ledger,
    collection: &str,
    lineage: Digest,
) -> Option<(Result<Keep, ScheduleId>, Zone)> {
    let fulls = ledger
        .schedules()
        .filter(|schedule| schedule.layer == ScheduledLayer::Full);
    fulls
        .filter(|schedule| lineage_of_schedule(ledger, schedule) == lineage)
        .find_map(|record| {
            let keep = match CopiedSchedule::of(record)
                .filter(|schedule| schedule.copy.to.collection == collection)
            {
                Some(copied) => keep_of_copy(ledger, &copied),
                None if record.template.collection == collection => ledger.common_keep(record),
                None => return None,
            };
            Some((keep, zone_of(record)))
        })
}

fn said(what: impl Into<String>) -> Forecast {
    Forecast {
        expires: None,
        kept: what.into(),
    }
}

/// Returns the forecast for a chain among those of its lineage. It predicts the result of
/// [`super::decide`] from current information.
fn of_chain(
    chain: ListedChain<'_>,
    same: &[ListedChain<'_>],
    keep: Result<Keep, ScheduleId>,
) -> Forecast {
    let keep = match keep {
        Ok(keep) => keep,
        Err(by) => return said(format!("schedule {by} keeps it for ever")),
    };
    let newest = same.iter().max_by_key(|other| (other.end, other.full));
    let newer = same.iter().filter(|other| other.full > chain.full).count();
    if newer == 0 || newest.is_none_or(|newest| newest.full == chain.full) {
        return said("it is the newest");
    }
    let newer = u32::try_from(newer).unwrap_or(u32::MAX);
    let counted = keep.fulls.filter(|fulls| newer < *fulls);
    let age = keep.age.map(|age| (chain.end.plus(age), Age(age)));
    match (counted, age) {
        (None, None) => said("until the next run"),
        (None, Some((at, age))) => Forecast {
            expires: Some(at),
            kept: format!("for {age}"),
        },
        (Some(fulls), None) => said(format!("while it is among the last {fulls} fulls")),
        (Some(fulls), Some((_, age))) => said(format!(
            "for {age}, and while it is among the last {fulls} fulls"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Calendar;
    use holdfast_types::Millis;

    const DAY: u64 = 24 * 3600 * 1000;

    fn listed(full: &str, day: u64) -> ListedChain<'_> {
        ListedChain {
            full,
            end: Timestamp::from_millis(day * DAY),
            ..ListedChain::default()
        }
    }

    #[test]
    fn a_chain_is_told_what_it_waits_for() {
        let same = [listed("1", 1), listed("2", 2), listed("3", 3)];
        let keep = |days: Option<u64>, fulls| {
            Ok(Keep {
                calendar: Calendar::default(),
                age: days.map(|days| Millis(days * DAY)),
                fulls,
            })
        };
        let day = |day| Some(Timestamp::from_millis(day * DAY));
        let cases = [
            (0, keep(Some(30), None), day(31), "for 30d"),
            (1, keep(Some(30), None), day(32), "for 30d"),
            (2, keep(Some(30), None), None, "it is the newest"),
            (0, keep(None, Some(2)), None, "until the next run"),
            (
                1,
                keep(None, Some(2)),
                None,
                "while it is among the last 2 fulls",
            ),
            (0, keep(Some(1), Some(2)), day(2), "for 1d"),
            (
                0,
                keep(Some(1), Some(5)),
                None,
                "for 1d, and while it is among the last 5 fulls",
            ),
            (0, Err(ScheduleId(9)), None, "schedule 9 keeps it for ever"),
        ];
        for (number, keep, expires, kept) in cases {
            let found = of_chain(same[number], &same, keep);
            assert_eq!((found.expires, found.kept.as_str()), (expires, kept));
        }
    }
}
