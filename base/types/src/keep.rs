//! Backup retention.

use crate::added;
use serde::{Deserialize, Serialize};
use std::fmt;

use crate::error::Fault;
use crate::units::Millis;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// The maximum age, about a century. Anything longer is a mistake.
const MAX_RETENTION_AGE: Millis = Millis(36_500 * DAY);

/// The retention of a schedule's chains. A chain is removed only if every configured rule allows
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Keep {
    /// How long every restorable point stays restorable.
    pub age: Option<Millis>,
    /// The number of fulls to keep, with their incrementals.
    pub fulls: Option<u32>,
    /// The chains that are kept by the dates of their fulls.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub calendar: Calendar,
}

/// Keeps the newest full of each of the last days, weeks, months and years that have one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Calendar {
    /// The number of periods of each kind in [`Self::RULES`].
    pub periods: [u32; 4],
    /// Whether a chain that nothing else keeps loses its log and incrementals.
    pub sheds: bool,
}

/// A change to a [`Calendar`]. `None` leaves a value unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CalendarChange {
    /// The new values of [`Calendar::periods`].
    pub periods: [Option<u32>; 4],
    /// The new value of [`Calendar::sheds`].
    pub sheds: Option<bool>,
}

impl Calendar {
    /// The names of the rules.
    pub const RULES: [&str; 4] = ["daily", "weekly", "monthly", "yearly"];

    /// Returns whether it keeps nothing.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.periods == [0; 4]
    }

    /// Returns the rules that are set, each with its number of periods.
    pub fn rules(self) -> impl Iterator<Item = (&'static str, u32)> {
        Self::RULES
            .into_iter()
            .zip(self.periods)
            .filter(|(_, periods)| *periods > 0)
    }

    /// Returns the calendar after applying `change`.
    #[must_use]
    pub fn changed(self, change: CalendarChange) -> Self {
        Self {
            periods: std::array::from_fn(|rule| change.periods[rule].unwrap_or(self.periods[rule])),
            sheds: change.sheds.unwrap_or(self.sheds),
        }
    }

    fn and(self, other: Self) -> Self {
        let allows_shedding = |rule: Self| rule.sheds || rule.is_empty();
        Self {
            periods: std::array::from_fn(|rule| self.periods[rule].max(other.periods[rule])),
            sheds: (self.sheds || other.sheds) && allows_shedding(self) && allows_shedding(other),
        }
    }
}

/// A change to a [`Keep`]. `None` leaves a rule unchanged, and 0 removes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeepChange {
    /// The new value of [`Keep::age`].
    pub age: Option<Millis>,
    /// The new value of [`Keep::fulls`].
    pub fulls: Option<u32>,
    /// The change to [`Keep::calendar`].
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub calendar: CalendarChange,
}

impl Keep {
    /// Returns whether no rule is set, so that chains are kept until they are removed manually.
    #[must_use]
    pub fn is_forever(self) -> bool {
        self.age.is_none() && self.fulls.is_none() && self.calendar.is_empty()
    }

    /// Returns the retention after applying `change`.
    #[must_use]
    pub fn changed(self, change: KeepChange) -> Self {
        let age = change.age.map(|age| (age.0 > 0).then_some(age));
        let fulls = change.fulls.map(|fulls| (fulls > 0).then_some(fulls));
        Self {
            age: age.unwrap_or(self.age),
            fulls: fulls.unwrap_or(self.fulls),
            calendar: self.calendar.changed(change.calendar),
        }
    }

    /// Combines two retentions, taking the longer age and the greater number.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            age: self.age.max(other.age),
            fulls: self.fulls.max(other.fulls),
            calendar: self.calendar.and(other.calendar),
        }
    }
}

/// An age that prints in the format that [`Age::read`] parses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Age(pub Millis);

impl Age {
    /// Parses an age in weeks, days, hours or minutes, such as `30d` or `30 days`. Returns `None`
    /// unless it is positive and at most a century.
    ///
    /// # Errors
    /// `InvalidArgument` for the unit `m`, which could mean minutes or months.
    pub fn read(text: &str) -> Result<Option<Self>, Fault> {
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let Ok(number) = number.parse::<u64>() else {
            return Ok(None);
        };
        let unit = match unit.trim_start().to_ascii_lowercase().as_str() {
            "w" | "week" | "weeks" => 7 * DAY,
            "d" | "day" | "days" => DAY,
            "h" | "hour" | "hours" => HOUR,
            "min" | "mins" | "minute" | "minutes" => MINUTE,
            "m" => return Err(minutes_or_months(text, number)),
            _ => return Ok(None),
        };
        let age = number.checked_mul(unit).map(Millis);
        Ok(age
            .filter(|age| age.0 > 0 && *age <= MAX_RETENTION_AGE)
            .map(Self))
    }
}

fn minutes_or_months(text: &str, number: u64) -> Fault {
    let days = number.saturating_mul(365).div_ceil(12);
    Fault::invalid(format!(
        "\"{text}\" is ambiguous: it could mean minutes or months"
    ))
    .hint(format!(
        "write {number}min for minutes, or {days}d for months"
    ))
}

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.in_words())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_read_and_shown() {
        let cases = [
            ("30d", "30d"),
            ("2w", "14d"),
            ("36h", "36h"),
            ("48h", "2d"),
            ("90min", "90min"),
            ("120 mins", "2h"),
            ("30D", "30d"),
            ("30 days", "30d"),
            ("1 week", "7d"),
            ("12 hours", "12h"),
            ("1 minute", "1min"),
        ];
        for (text, shown) in cases {
            let age = Age::read(text).expect(text).expect(text);
            assert_eq!(age.to_string(), shown);
            assert_eq!(Age::read(shown), Ok(Some(age)));
        }
        let wrong = [
            "", "0d", "-1d", "d", "1", "1y", "+1d", "1.5d", "4000000d", "é", "1é", "1 month",
            "1 dayss", "1 ", "days", "1d 2h",
        ];
        for text in wrong {
            assert_eq!(Age::read(text), Ok(None), "{text}");
        }
        for (text, hint) in [
            ("12m", "write 12min for minutes, or 365d for months"),
            ("1 M", "write 1min for minutes, or 31d for months"),
        ] {
            let fault = Age::read(text).expect_err(text);
            assert_eq!(fault.hint.as_deref(), Some(hint));
        }
    }

    #[test]
    fn what_is_said_is_changed_and_taken_back() {
        let month = Millis(30 * DAY);
        let keep = Keep::default().changed(KeepChange {
            calendar: CalendarChange::default(),
            age: Some(month),
            fulls: None,
        });
        assert_eq!(keep.age, Some(month));
        let both = keep.changed(KeepChange {
            calendar: CalendarChange::default(),
            age: None,
            fulls: Some(8),
        });
        assert_eq!((both.age, both.fulls), (Some(month), Some(8)));
        let none = both.changed(KeepChange {
            calendar: CalendarChange::default(),
            age: Some(Millis(0)),
            fulls: Some(0),
        });
        assert!(none.is_forever() && !keep.is_forever());
        let longer = Keep {
            calendar: Calendar::default(),
            age: None,
            fulls: Some(3),
        };
        assert_eq!(both.and(longer), both);
        assert_eq!(keep.and(longer).fulls, Some(3));
    }
}
