//! The cadence of a schedule: five-field cron in a time zone, and keywords for common cases.

use croner::parser::{CronParser, Seconds, Year};
use holdfast_types::{Cadence, Fault, Millis, Timestamp};
use jiff::tz::TimeZone;
use std::fmt;

use crate::zone::{Zone, moved};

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
    /// The zone and its name. `None` is UTC.
    zone: Option<(String, Zone)>,
}

impl Cron {
    /// Parses a cadence. It may begin with `CRON_TZ=` or `TZ=` and a time zone.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is invalid, or the cadence never occurs.
    pub fn read(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        let zoned = text
            .strip_prefix(Cadence::ZONE_PREFIX)
            .or(text.strip_prefix("TZ="));
        match zoned.map(|rest| rest.split_once(char::is_whitespace).unwrap_or((rest, ""))) {
            Some((zone, fields)) => {
                Self::read_fields(fields.trim())?.in_zone(zone.trim_matches(['"', '\'']))
            }
            None => Self::read_fields(text),
        }
    }

    /// Moves the cadence into a time zone. An empty name is UTC.
    ///
    /// # Errors
    /// `InvalidArgument` if the zone is unknown.
    pub fn in_zone(self, name: &str) -> Result<Self, Fault> {
        let zone = Zone::of_schedule(name)?;
        Ok(Self {
            zone: (zone != Zone::utc()).then(|| (name.trim().to_owned(), zone)),
            ..self
        })
    }

    /// Returns the name of its time zone, which is empty for UTC.
    #[must_use]
    pub fn zone_name(&self) -> &str {
        self.zone.as_ref().map_or("", |(name, _)| name)
    }

    /// Returns the cadence as it was written, without its time zone.
    #[must_use]
    pub fn without_zone(&self) -> &str {
        &self.text
    }

    /// Returns its time zone.
    #[must_use]
    pub fn zone(&self) -> Zone {
        self.zone
            .as_ref()
            .map_or(Zone::utc(), |(_, zone)| zone.clone())
    }

    fn fields(&self) -> Vec<&str> {
        let word = WORDS
            .iter()
            .find(|(word, _)| word.eq_ignore_ascii_case(&self.text));
        word.map_or(self.text.as_str(), |(_, fields)| fields)
            .split_whitespace()
            .collect()
    }

    fn read_fields(text: &str) -> Result<Self, Fault> {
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
        // Stored cadences may have a stray comma.
        let tidy = |field: &str| {
            let entries = field.split(',').filter(|entry| !entry.is_empty());
            entries.collect::<Vec<_>>().join(",")
        };
        let fields: Vec<String> = fields.split_whitespace().map(tidy).collect();
        let pattern = parser
            .parse(&fields.join(" "))
            .map_err(|error| refuse(error.to_string()))?;
        let cron = Self {
            text: text.to_owned(),
            pattern,
            zone: None,
        };
        match cron.next_after(Timestamp::default()) {
            Some(_) => Ok(cron),
            None => Err(refuse("it never matches a date".into())),
        }
    }

    /// Returns the first occurrence after `time`.
    ///
    /// When the clocks change, a cadence of every hour keeps its pace. Any other occurs once at a
    /// time that is repeated, and at the change itself instead of a time that is skipped.
    #[must_use]
    pub fn next_after(&self, mut time: Timestamp) -> Option<Timestamp> {
        let Some((_, zone)) = &self.zone else {
            return self.next_shown(time);
        };
        let offset_at = |time| i64::from(zone.offset_at(time)) * 1_000_000;
        let mut offset = offset_at(time);
        if self.fields().get(1) != Some(&"*") {
            let shown = std::iter::successors(self.next_shown(moved(time, offset)?), |shown| {
                self.next_shown(*shown)
            });
            return shown
                .map_while(|shown| zone.first_showing(shown))
                .find(|instant| *instant > time);
        }
        let mut change = zone.next_change(time);
        loop {
            let next = moved(self.next_shown(moved(time, offset)?)?, -offset)?;
            let Some(first) = change.filter(|change| *change <= next) else {
                return Some(next);
            };
            (time, offset, change) = (
                moved(first, -1_000_000)?,
                offset_at(first),
                zone.next_change(first),
            );
        }
    }

    /// Returns the next time that matches, on a clock that never changes.
    fn next_shown(&self, time: Timestamp) -> Option<Timestamp> {
        let time = jiff::Timestamp::from_microsecond(i64::try_from(time.as_micros()).ok()?).ok()?;
        let time = time.to_zoned_datetime(TimeZone::UTC);
        let next = self.pattern.find_next_occurrence(&time, false).ok()?;
        let micros = u64::try_from(next.timestamp().as_microsecond()).ok()?;
        Some(Timestamp::from_micros(micros))
    }

    /// Returns the interval between the next two occurrences. As in CockroachDB, frequencies are
    /// compared by this.
    #[must_use]
    pub fn gap(&self, now: Timestamp) -> Option<Millis> {
        let first = self.next_shown(now)?;
        Some(self.next_shown(first)?.since(first))
    }

    /// Returns the occurrences after `time`, in order.
    pub fn occurrences(&self, time: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::successors(self.next_after(time), |time| self.next_after(*time))
    }

    /// Describes the cadence: `Every day at 02:30 UTC`.
    #[must_use]
    pub fn in_words(&self) -> String {
        let zone = self.zone.as_ref().map_or("UTC", |(name, _)| name);
        common_words(&self.fields(), zone).unwrap_or_else(|| {
            format!("{} ({zone})", self.pattern.describe().trim_end_matches('.'))
        })
    }
}

/// Describes the common cadences more briefly than the library does.
fn common_words(fields: &[&str], zone: &str) -> Option<String> {
    const DAYS: [&str; 7] = ["Sun", "Mon", "Tues", "Wednes", "Thurs", "Fri", "Satur"];
    let number = |field: &str| field.parse::<usize>().ok();
    // Other steps leave a shorter gap at the end of each hour or day.
    let step = |field: &str, period: usize| {
        number(field.strip_prefix("*/")?).filter(|step| *step > 1 && period.is_multiple_of(*step))
    };
    let at = |hour, minute| {
        Some(format!(
            "at {:02}:{:02} {zone}",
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
        if let Some((name, _)) = &self.zone {
            write!(f, "{}{name} ", Cadence::ZONE_PREFIX)?;
        }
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
    fn a_stray_comma_is_ignored() {
        let after = "2027-01-01T00:10:00Z";
        assert_eq!(next("0,30, * * * *", after), next("0,30 * * * *", after));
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

    #[test]
    fn no_run_is_lost_or_doubled_when_the_clocks_change() {
        let runs = |cadence: &str, since: &str, count| {
            let cron = Cron::read(&format!("CRON_TZ=Europe/Berlin {cadence}")).expect("a cadence");
            let runs = cron.occurrences(since.parse().expect("a time")).take(count);
            runs.map(|run| run.format("%d %H:%M"))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let spring = "2027-03-27T23:10:00Z";
        let autumn = "2027-10-30T23:10:00Z";
        assert_eq!(runs("30 2 * * *", spring, 2), "28 01:00, 29 00:30");
        assert_eq!(runs("30 2 * * *", autumn, 2), "31 00:30, 01 01:30");
        assert_eq!(runs("30 2 * * *", "2027-10-31T01:10:00Z", 1), "01 01:30");
        assert_eq!(
            runs("0 */2 * * *", spring, 3),
            "28 01:00, 28 02:00, 28 04:00"
        );
        assert_eq!(runs("@hourly", spring, 3), "28 00:00, 28 01:00, 28 02:00");
        assert_eq!(runs("@hourly", autumn, 3), "31 00:00, 31 01:00, 31 02:00");
    }

    #[test]
    fn a_zone_is_read_as_crontabs_have_it() {
        let cron = Cron::read(" TZ=\"Asia/Kolkata\"\n@daily").expect("a cadence");
        assert_eq!(cron.to_string(), "CRON_TZ=Asia/Kolkata @daily");
        assert_eq!(cron.in_words(), "Every day at 00:00 Asia/Kolkata");
        assert_eq!(cron.in_zone("UTC").expect("a zone").to_string(), "@daily");
        for wrong in [
            "CRON_TZ=Europe/Bonn @daily",
            "CRON_TZ=UTC+2 @daily",
            "CRON_TZ=Europe/Berlin",
        ] {
            Cron::read(wrong).expect_err(wrong);
        }
    }
}
