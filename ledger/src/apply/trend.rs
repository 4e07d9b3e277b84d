//! Daily figures, and acknowledged warnings.

use holdfast_types::{Fault, Timestamp};

use super::Apply;
use crate::outcome::Outcome;
use crate::trend::{MAX_ACKNOWLEDGEMENTS, TREND_DAYS, TrendDay};

impl Apply<'_> {
    pub(super) fn record_trends(&mut self, days: &[TrendDay]) -> Outcome {
        for day in days
            .iter()
            .filter(|day| self.ledger.sources.contains_key(&day.source))
        {
            let known = self.ledger.trends.entry(day.source.clone()).or_default();
            let merged = known.get(&day.day).unwrap_or(day).merged(day);
            known.insert(day.day, merged);
            if known.len() > TREND_DAYS {
                known.pop_first();
            }
        }
        Outcome::Done
    }

    /// A time that has passed withdraws the acknowledgement.
    pub(super) fn acknowledge(
        &mut self,
        warning: &str,
        until: Timestamp,
    ) -> Result<Outcome, Fault> {
        let all = &mut self.ledger.acknowledgements;
        let now = self.at;
        let others = all
            .iter()
            .filter(|(id, until)| *id != warning && **until > now);
        if others.count() >= MAX_ACKNOWLEDGEMENTS {
            return Err(Fault::precondition(format!(
                "{MAX_ACKNOWLEDGEMENTS} warnings are acknowledged already"
            ))
            .hint("withdraw one first"));
        }
        all.insert(warning.to_owned(), until);
        all.retain(|_, until| *until > now);
        Ok(Outcome::Done)
    }
}
