//! Forecasts when this cluster's schedules will remove a chain, for backup listings.

use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_types::{Age, Keep, LayerPath, ScheduleId, ScheduledLayer, Timestamp};

/// The forecast for one chain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Forecast {
    /// The time at which it expires by age.
    pub(crate) expires: Option<Timestamp>,
    /// The conditions for its removal, or the reason why it is kept.
    pub(crate) kept: String,
}

/// A chain of a collection: the directory of its full, and its end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListedChain<'a> {
    pub(crate) full: &'a str,
    pub(crate) end: Timestamp,
}

/// Returns the forecast for each chain of a collection.
pub(crate) fn forecast(
    ledger: &Ledger,
    collection: &str,
    chains: &[ListedChain<'_>],
) -> Vec<Forecast> {
    // The content is known only for chains that this cluster wrote.
    let layer = |full: &str| (ledger.catalogue()).layer(collection, &LayerPath::full(full));
    let lineages: Vec<Option<(String, String)>> = chains
        .iter()
        .map(|chain| {
            let layer = layer(chain.full)?;
            Some((layer.source.to_string(), layer.target.normal()))
        })
        .collect();
    let one = |(chain, lineage): (&ListedChain<'_>, &Option<(String, String)>)| {
        let Some((source, target)) = lineage else {
            return said("another cluster wrote it");
        };
        let is_its = |record: &&ScheduleRecord| {
            let template = &record.template;
            record.layer == ScheduledLayer::Full
                && template.collection == collection
                && template.source.as_str() == source
                && template.target.normal() == *target
        };
        let keep = match ledger.schedules().find(is_its) {
            None => return said("no schedule removes it"),
            Some(record) => ledger.common_keep(record),
        };
        let others = chains.iter().zip(&lineages);
        let others = others.filter(|(_, other)| *other == lineage);
        let others: Vec<ListedChain<'_>> = others.map(|(other, _)| *other).collect();
        of_chain(*chain, &others, keep)
    };
    chains.iter().zip(&lineages).map(one).collect()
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
    if newest.is_none_or(|newest| newest.full == chain.full) {
        return said("it is the newest");
    }
    let newer = same.iter().filter(|other| other.full > chain.full).count();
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
    use holdfast_types::Millis;

    const DAY: u64 = 24 * 3600 * 1000;

    fn listed(full: &str, day: u64) -> ListedChain<'_> {
        ListedChain {
            full,
            end: Timestamp::from_millis(day * DAY),
        }
    }

    #[test]
    fn a_chain_is_told_what_it_waits_for() {
        let same = [listed("1", 1), listed("2", 2), listed("3", 3)];
        let keep = |days: Option<u64>, fulls| {
            Ok(Keep {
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
