//! The options of retention by the calendar, and of a schedule's second collection.

use holdfast_client::v1;
use std::collections::BTreeMap;

use super::schedule_options::read_truth;
use crate::error::{SqlError, state};

/// The names of the options.
pub(super) const NAMES: [&str; 16] = [
    "keep_daily",
    "keep_weekly",
    "keep_monthly",
    "keep_yearly",
    "shed",
    "time_zone",
    "copy_to",
    "copy_keep",
    "copy_keep_fulls",
    "copy_keep_daily",
    "copy_keep_weekly",
    "copy_keep_monthly",
    "copy_keep_yearly",
    "copy_shed",
    "merge_localities",
    "restore_test_copy",
];

/// The values of the options that are given, by name.
#[derive(Default)]
pub(super) struct RetentionOptions(pub(super) BTreeMap<String, String>);

impl RetentionOptions {
    /// Returns the options that give a schedule its settings. `fulls` is the schedule of its fulls.
    pub(super) fn of(fulls: &v1::Schedule) -> Self {
        let mut options = Self::default();
        options.set_calendar("", fulls.keep_calendar);
        options.set(
            "time_zone",
            Some(&fulls.time_zone).filter(|zone| !zone.is_empty()),
        );
        if let Some(copy) = &fulls.copy {
            options.set("copy_to", copy.stores.first());
            options.set("copy_keep", Some(&copy.keep).filter(|age| !age.is_empty()));
            options.set(
                "copy_keep_fulls",
                Some(copy.keep_fulls).filter(|fulls| *fulls > 0),
            );
            options.set_calendar("copy_", copy.keep_calendar);
            options.set("merge_localities", copy.merge_localities.then_some(true));
            options.set("restore_test_copy", copy.tested.then_some(true));
        }
        options
    }

    fn set(&mut self, name: &str, value: Option<impl ToString>) {
        self.0
            .extend(value.map(|value| (name.to_owned(), value.to_string())));
    }

    fn set_calendar(&mut self, prefix: &str, calendar: Option<v1::Calendar>) {
        let calendar = v1::Calendar::read_whole(calendar);
        for (rule, periods) in calendar.rules() {
            self.set(&format!("{prefix}keep_{rule}"), Some(periods));
        }
        self.set(&format!("{prefix}shed"), calendar.sheds.then_some(true));
    }

    pub(super) fn time_zone(&self) -> Option<String> {
        self.0.get("time_zone").cloned()
    }

    /// Returns the rules whose names begin with `prefix`.
    pub(super) fn calendar(&self, prefix: &str) -> Result<Option<v1::Calendar>, SqlError> {
        let count = |rule| self.count(&format!("{prefix}keep_{rule}"));
        let calendar = v1::Calendar {
            daily: count("daily")?,
            weekly: count("weekly")?,
            monthly: count("monthly")?,
            yearly: count("yearly")?,
            shed: self.truth(&format!("{prefix}shed"))?,
        };
        Ok(calendar.given())
    }

    pub(super) fn copy(&self) -> Result<Option<v1::CopyOptions>, SqlError> {
        let options = v1::CopyOptions {
            to: self.0.get("copy_to").cloned(),
            more_to: Vec::new(),
            keep: self.0.get("copy_keep").cloned(),
            keep_fulls: self.count("copy_keep_fulls")?,
            keep_calendar: self.calendar("copy_")?,
            merge_localities: self.truth("merge_localities")?,
            tested: self.truth("restore_test_copy")?,
        };
        Ok((options != v1::CopyOptions::default()).then_some(options))
    }

    fn count(&self, name: &str) -> Result<Option<u32>, SqlError> {
        let count = self.0.get(name).map(|text| text.trim().parse()).transpose();
        count.map_err(|_| {
            SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("option {name} needs a whole number"),
            )
            .hint("write a number such as '12'; '0' removes the rule")
        })
    }

    fn truth(&self, name: &str) -> Result<Option<bool>, SqlError> {
        self.0
            .get(name)
            .map(|text| read_truth(name, text))
            .transpose()
    }
}
