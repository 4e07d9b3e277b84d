//! The cadence of a schedule: five-field cron in UTC, and keywords for common cases.

use chrono::{DateTime, Utc};
use croner::parser::{CronParser, Seconds, Year};
use holdfast_types::{Fault, Millis, Timestamp};
use std::fmt;

/// The keywords and their cron expressions.
const WORDS: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

const FIELDS: usize = 5;

/// A cadence. It is stored and shown as it was written.
#[derive(Debug, Clone)]
pub struct Cron {
    text: String,
    pattern: croner::Cron,
}

impl Cron {
    /// Parses a cadence.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is invalid, or the cadence never occurs.
    pub fn read(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        let refuse = |why: String| {
            Fault::invalid(format!("\"{}\" is not a valid cron expression: {why}", text.escape_debug()),
            )
            .hint("write minute, hour, day of the month, month and day of the week, such as '30 2 * * 1', or @hourly, @daily, @weekly, @monthly, @yearly")
        };
        let lower = text.to_ascii_lowercase();
        let word = WORDS.iter().find(|(word, _)| *word == lower);
        let fields = match word {
            Some((_, fields)) => fields,
            None if text.starts_with('@') => return Err(refuse("unknown keyword".into())),
            None => text,
        };
        let count = fields.split_whitespace().count();
        if count != FIELDS {
            return Err(refuse(format!("it has {count} fields, not {FIELDS}")));
        }
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .build();
        let pattern = parser
            .parse(fields)
            .map_err(|error| refuse(error.to_string()))?;
        let cron = Self {
            text: text.to_owned(),
            pattern,
        };
        match cron.next_after(Timestamp::default()) {
            Some(_) => Ok(cron),
            None => Err(refuse("it never matches a date".into())),
        }
    }

    /// Returns the first occurrence after `time`.
    #[must_use]
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let time: DateTime<Utc> =
            DateTime::from_timestamp_micros(i64::try_from(time.as_micros()).ok()?)?;
        let next = self.pattern.find_next_occurrence(&time, false).ok()?;
        let micros = u64::try_from(next.timestamp_micros()).ok()?;
        Some(Timestamp::from_micros(micros))
    }

    /// Returns the interval between the next two occurrences. As in CockroachDB, frequencies are
    /// compared by this.
    #[must_use]
    pub fn gap(&self, now: Timestamp) -> Option<Millis> {
        let first = self.next_after(now)?;
        Some(self.next_after(first)?.since(first))
    }

    /// Returns the occurrences after `time`, in order.
    pub fn occurrences(&self, time: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::successors(self.next_after(time), |time| self.next_after(*time))
    }

    /// Describes the cadence: `Every day at 02:30 UTC`.
    #[must_use]
    pub fn in_words(&self) -> String {
        let mut words = WORDS.iter();
        let word = words.find(|(word, _)| word.eq_ignore_ascii_case(&self.text));
        let fields = word.map_or(self.text.as_str(), |(_, fields)| fields);
        let fields: Vec<&str> = fields.split_whitespace().collect();
        common_words(&fields)
            .unwrap_or_else(|| format!("{} (UTC)", self.pattern.describe().trim_end_matches('.')))
    }
}

/// Describes the common cadences more briefly than the library does.
fn common_words(fields: &[&str]) -> Option<String> {
    const DAYS: [&str; 7] = ["Sun", "Mon", "Tues", "Wednes", "Thurs", "Fri", "Satur"];
    let number = |field: &str| field.parse::<usize>().ok();
    // Other steps leave a shorter gap at the end of each hour or day.
    let step = |field: &str, period: usize| {
        number(field.strip_prefix("*/")?).filter(|step| *step > 1 && period.is_multiple_of(*step))
    };
    let at = |hour, minute| {
        Some(format!(
            "at {:02}:{:02} UTC",
            number(hour)?,
            number(minute)?
        ))
    };
    Some(match *fields {
        ["*", "*", "*", "*", "*"] => "Every minute".to_owned(),
        ["0", "*", "*", "*", "*"] => "Every hour".to_owned(),
        [minute, "*", "*", "*", "*"] => format!("Every {} minutes", step(minute, 60)?),
        ["0", hour, "*", "*", "*"] if hour.starts_with('*') => {
            format!("Every {} hours", step(hour, 24)?)
        }
        [minute, hour, "*", "*", "*"] => format!("Every day {}", at(hour, minute)?),
        [minute, hour, "*", "*", day] => {
            format!("Every {}day {}", DAYS[number(day)? % 7], at(hour, minute)?)
        }
        _ => return None,
    })
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn time(text: &str) -> Timestamp {
        text.parse().expect("a time")
    }

    fn next(cron: &str, after: &str) -> String {
        let cron = Cron::read(cron).unwrap_or_else(|fault| panic!("{cron}: {fault}"));
        let next = cron.next_after(time(after)).expect("it comes");
        next.to_string()
    }

    #[test]
    fn cadences_are_put_into_words() {
        for (cron, expected) in [
            ("@Hourly", "Every hour"),
            ("*/15 * * * *", "Every 15 minutes"),
            ("0 */6 * * *", "Every 6 hours"),
            ("30 2 * * *", "Every day at 02:30 UTC"),
            ("@weekly", "Every Sunday at 00:00 UTC"),
            ("5 4 * * 3", "Every Wednesday at 04:05 UTC"),
            ("0 12 15 * *", "At 12:00, on day 15 (UTC)"),
        ] {
            assert_eq!(Cron::read(cron).expect("a cadence").in_words(), expected);
        }
    }

    #[test]
    fn times_are_found_in_utc() {
        let cases = [
            ("@hourly", "2026-12-01T08:00:00Z", "2026-12-01T09:00:00Z"),
            ("@daily", "2026-12-01T08:00:00Z", "2026-12-02T00:00:00Z"),
            ("@Weekly", "2026-12-01T08:00:00Z", "2026-12-06T00:00:00Z"),
            ("@yearly", "2026-12-01T08:00:00Z", "2027-01-01T00:00:00Z"),
            (
                "*/15 * * * *",
                "2026-12-01T08:14:59.9Z",
                "2026-12-01T08:15:00Z",
            ),
            (
                "30 2 * * MON",
                "2026-12-01T08:00:00Z",
                "2026-12-07T02:30:00Z",
            ),
            ("0 0 29 2 *", "2026-12-01T08:00:00Z", "2028-02-29T00:00:00Z"),
            // Either day field may match, as in traditional cron.
            ("0 0 13 * 5", "2026-12-01T08:00:00Z", "2026-12-04T00:00:00Z"),
        ];
        for (cron, after, expected) in cases {
            assert_eq!(next(cron, after), expected, "{cron}");
        }
    }

    #[test]
    fn what_is_no_cadence_is_named() {
        for (text, why) in [
            ("", "0 fields"),
            ("0 0 * *", "4 fields"),
            ("0 0 0 * * *", "6 fields"),
            ("61 * * * *", ""),
            ("x * * * *", ""),
            ("@fortnightly", "unknown keyword"),
            ("0 0 30 2 *", "never matches"),
        ] {
            let fault = Cron::read(text).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(why), "{text}: {fault}");
            assert!(fault.hint.is_some());
        }
    }

    #[test]
    fn gaps_tell_which_comes_more_often() {
        let now = time("2026-12-01T08:00:00Z");
        let gap = |text: &str| Cron::read(text).ok().and_then(|cron| cron.gap(now));
        assert!(gap("@hourly") < gap("@daily"));
        assert!(gap("*/5 * * * *") < gap("@hourly"));
        assert_eq!(gap("@daily"), gap("0 5 * * *"));
    }
}
