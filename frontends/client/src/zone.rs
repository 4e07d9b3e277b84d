//! Time zones, and the parsing of human-readable times.

use holdfast_types::{Fault, Timestamp, parse_interval};
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, TimeZone};

/// Names of UTC that work on every machine, even without a time zone database.
const UTC_NAMES: [&str; 6] = ["utc", "etc/utc", "gmt", "zulu", "z", "0"];

/// The time zone in which times without an offset are interpreted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone(TimeZone);

impl Zone {
    /// Returns the UTC zone.
    #[must_use]
    pub const fn utc() -> Self {
        Self(TimeZone::UTC)
    }

    /// Returns this process's time zone: that of `TZ`, or else the machine's. Falls back to UTC.
    #[must_use]
    pub fn of_machine() -> Self {
        Self(TimeZone::system())
    }

    /// Returns the zone for a name such as `Europe/Berlin`, or a POSIX string such as `EST5EDT`.
    /// Returns `None` if the zone is unknown on this machine.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = name.trim();
        if UTC_NAMES.contains(&name.to_ascii_lowercase().as_str()) {
            return Some(Self::utc());
        }
        let zone = TimeZone::get(name).or_else(|_| TimeZone::posix(name));
        zone.ok().map(Self)
    }

    /// Returns the zone of a schedule or a calendar. An empty name is UTC. Offsets are refused, because
    /// POSIX reads their sign the other way round.
    ///
    /// # Errors
    /// `InvalidArgument` if the name is not in the time zone database.
    pub fn of_schedule(name: &str) -> Result<Self, Fault> {
        let name = name.trim();
        if name.is_empty() || UTC_NAMES.contains(&name.to_ascii_lowercase().as_str()) {
            return Ok(Self::utc());
        }
        TimeZone::get(name).map(Self).map_err(|_| {
            Fault::invalid(format!(
                "\"{}\" is not a known time zone",
                name.escape_debug()
            ))
            .hint("write a name such as Europe/Berlin")
        })
    }

    /// Formats a time in this zone, with its offset: `2026-12-22 06:00:00.5+01`.
    #[must_use]
    pub fn show(&self, time: Timestamp) -> String {
        let time = calendar(time);
        let shown = plain_form(self.0.to_datetime(time));
        format!("{shown}{}", self.0.to_offset(time))
    }

    /// Formats a time in this zone with a `strftime` pattern.
    #[must_use]
    pub fn format(&self, time: Timestamp, pattern: &str) -> String {
        let time = calendar(time).to_zoned_datetime(self.0.clone());
        time.strftime(pattern).to_string()
    }

    /// Returns this zone's offset at `time`, in seconds ahead of UTC.
    pub(crate) fn offset_at(&self, time: Timestamp) -> i32 {
        self.0.to_offset(calendar(time)).seconds()
    }

    /// Returns the first instant at which this zone's clocks show a time, or jump over it. `shown` is
    /// that time as if it were in UTC.
    pub(crate) fn first_showing(&self, shown: Timestamp) -> Option<Timestamp> {
        let shown = TimeZone::UTC.to_datetime(calendar(shown));
        let ambiguous = self.0.to_ambiguous_timestamp(shown);
        let is_skipped = matches!(ambiguous.offset(), AmbiguousOffset::Gap { .. });
        let earlier = timestamp(ambiguous.earlier().ok()?)?;
        if is_skipped {
            self.next_change(earlier)
        } else {
            Some(earlier)
        }
    }

    /// Returns the next instant after `time` at which the clocks change.
    pub(crate) fn next_change(&self, time: Timestamp) -> Option<Timestamp> {
        timestamp(self.0.following(calendar(time)).next()?.timestamp())
    }

    /// Parses a date with a time of day, or a date alone, which means the start of that day. An
    /// offset or a zone name may follow, and this zone is the default. Also accepts `now`, `10
    /// minutes ago`, `yesterday 18:00`, and `22 Dec, 06:00:00` as the console prints it. Returns `None` if the text is not a time, or is
    /// before 1970.
    ///
    /// # Errors
    /// `InvalidArgument` for a date with its parts in another order, for a zone abbreviation, and
    /// for a time that daylight saving skips or repeats. The hint gives the correct form.
    pub fn read(&self, text: &str, now: Timestamp) -> Result<Option<Timestamp>, Fault> {
        let text = tidy(text);
        if text.eq_ignore_ascii_case("now") {
            return Ok(Some(now));
        }
        if text.to_ascii_lowercase().ends_with(" ago") {
            return Ok(parse_interval(&text).and_then(|micros| moved(now, micros)));
        }
        let text = self.with_date(&text, now);
        let (mut time, zone) = match text.rsplit_once(' ') {
            Some((time, zone)) if zone.starts_with(char::is_alphabetic) => {
                (time.to_owned(), Some(zone))
            }
            Some((time, offset)) if offset.starts_with(['+', '-']) => {
                (format!("{time}{offset}"), None)
            }
            _ => (text.clone(), None),
        };
        if let Some(blank) = time.find(' ')
            && time[blank..].find(':') == Some(2)
        {
            // `6:00`
            time.insert(blank + 1, '0');
        }
        let Ok(pieces) = Pieces::parse(&time) else {
            return other_order(&text).map_or(Ok(None), Err);
        };
        let date = pieces.date();
        let time = pieces.time();
        let time = match (pieces.to_numeric_offset(), zone, pieces.to_time_zone()) {
            (Some(offset), ..) => {
                let shown = DateTime::from_parts(date, time.unwrap_or_default());
                offset.to_timestamp(shown).ok()
            }
            (None, Some(name), _) => named_in_text(name)?.instant(date, time)?,
            (None, None, Ok(Some(zone))) => Self(zone).instant(date, time)?,
            (None, None, Ok(None)) => self.instant(date, time)?,
            (None, None, Err(_)) => None,
        };
        Ok(time.and_then(timestamp))
    }

    /// Returns the most recent occurrence in this zone of a time of day such as `06:00`, or `None`
    /// if the text is not a time of day.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub(crate) fn last_shown(
        &self,
        text: &str,
        now: Timestamp,
    ) -> Result<Option<Timestamp>, Fault> {
        let text = tidy(text);
        let is_of_clock = |letter: char| letter.is_ascii_digit() || ":.".contains(letter);
        if !text.contains(':') || !text.chars().all(is_of_clock) {
            return Ok(None);
        }
        for day in ["today", "yesterday"] {
            let time = self.read(&format!("{day} {text}"), now)?;
            if time.is_some_and(|time| time <= now) {
                return Ok(time);
            }
        }
        Ok(None)
    }

    /// Replaces `today`, `yesterday`, `tomorrow` or a day with the name of its month with a date.
    fn with_date(&self, text: &str, now: Timestamp) -> String {
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        let today = self.0.to_datetime(calendar(now)).date();
        let date = match word.to_ascii_lowercase().as_str() {
            "today" => Ok(today),
            "yesterday" => today.yesterday(),
            "tomorrow" => today.tomorrow(),
            _ => return with_named_month(text, today).unwrap_or_else(|| text.to_owned()),
        };
        match date {
            Ok(date) => format!("{date} {rest}").trim_end().to_owned(),
            Err(_) => text.to_owned(),
        }
    }

    /// Returns the instant of a local time in this zone, or of the start of a day. Returns `None`
    /// if it is outside the calendar's range.
    fn instant(&self, date: Date, time: Option<Time>) -> Result<Option<jiff::Timestamp>, Fault> {
        let shown = DateTime::from_parts(date, time.unwrap_or_default());
        if time.is_none() {
            // If clocks change at midnight, this is the first of two midnights, or the first time
            // after a skipped midnight.
            return Ok(self.0.to_timestamp(shown).ok());
        }
        let (offsets, what) = match self.0.to_ambiguous_timestamp(shown).offset() {
            AmbiguousOffset::Unambiguous { offset } => return Ok(offset.to_timestamp(shown).ok()),
            AmbiguousOffset::Gap { before, after } => ([before, after], "does not exist"),
            AmbiguousOffset::Fold { before, after } => ([before, after], "exists twice"),
        };
        let times = offsets.into_iter().filter_map(|offset| {
            let time = offset.to_timestamp(shown).ok()?;
            timestamp(time).map(|time| self.show(time))
        });
        let times: Vec<String> = times.collect();
        Err(Fault::invalid(format!(
            "{} {what} in {}, because the clocks change then",
            plain_form(shown),
            self.0.iana_name().unwrap_or("this time zone")
        ))
        .hint(format!("write {}", times.join(" or "))))
    }
}

/// Rewrites `22 Dec 2026, 06:00`. Without a year, it means the last such day.
fn with_named_month(text: &str, today: Date) -> Option<String> {
    let text = text.replace(',', " ");
    let mut words = text.split_whitespace().peekable();
    let (day, month) = (words.next()?, words.next()?.get(..3)?);
    let in_year = |year: &str| Date::strptime("%d %b %Y", format!("{day} {month} {year}")).ok();
    let date = match words.next_if(|word| !word.contains(':')) {
        Some(year) => in_year(year)?,
        None => [today.year(), today.year() - 1]
            .into_iter()
            .filter_map(|year| in_year(&year.to_string()))
            .find(|date| *date <= today)?,
    };
    Some(words.fold(date.to_string(), |text, word| format!("{text} {word}")))
}

/// Parses the zone name after a time. Abbreviations are rejected: people also write `CET` in
/// summer, and three countries use `IST`.
fn named_in_text(name: &str) -> Result<Zone, Fault> {
    let is_sure = name.contains('/') || UTC_NAMES.contains(&name.to_ascii_lowercase().as_str());
    let zone = is_sure.then(|| Zone::named(name)).flatten();
    zone.ok_or_else(|| {
        Fault::invalid(format!("\"{}\" is not a known time zone", name.escape_debug()),
        )
        .hint("write hours from 00 to 23, followed by an offset such as +01:00 or a zone name such as Europe/Berlin")
    })
}

/// Builds an error that suggests the correct form of a date whose parts have another order or
/// separator.
fn other_order(text: &str) -> Option<Fault> {
    let end = text.find([' ', 'T']).unwrap_or(text.len());
    let (date, time) = text.split_at(end);
    let parts = date.split(['.', '/', '-']);
    let parts = parts.map(|part| part.parse::<i16>().ok());
    let parts = parts.collect::<Option<Vec<i16>>>()?;
    let &[first, second, third] = parts.as_slice() else {
        return None;
    };
    let orders = if first > 31 {
        vec![(first, second, third)]
    } else {
        vec![(third, first, second), (third, second, first)]
    };
    let forms = orders.into_iter().filter_map(|(year, month, day)| {
        let year = if year < 100 { year + 2000 } else { year };
        let date = Date::new(year, month.try_into().ok()?, day.try_into().ok()?);
        Some(format!("{}{time}", date.ok()?))
    });
    let mut forms: Vec<String> = forms.filter(|form| form != text).collect();
    forms.dedup();
    (!forms.is_empty()).then(|| {
        Fault::invalid(format!(
            "\"{}\" is not in year-month-day order",
            text.escape_debug()
        ))
        .hint(format!("write {}", forms.join(" or ")))
    })
}

/// Normalises the quotation marks, dashes and spaces that word processors and web pages insert.
pub(crate) fn tidy(text: &str) -> String {
    let plain = text.chars().map(|letter| match letter {
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        '"' | '\'' | '\u{2018}'..='\u{201f}' | '«' | '»' | '\u{feff}' => ' ',
        letter => letter,
    });
    let plain: String = plain.collect();
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Adds `micros` to a time. Returns `None` if the result is before 1970.
pub(crate) fn moved(time: Timestamp, micros: i64) -> Option<Timestamp> {
    let moved = time.as_micros().checked_add_signed(micros);
    moved.map(Timestamp::from_micros)
}

fn plain_form(shown: DateTime) -> String {
    shown.to_string().replace('T', " ")
}

fn calendar(time: Timestamp) -> jiff::Timestamp {
    let micros = i64::try_from(time.as_micros()).ok();
    let time = micros.and_then(|micros| jiff::Timestamp::from_microsecond(micros).ok());
    time.unwrap_or(jiff::Timestamp::MAX)
}

fn timestamp(time: jiff::Timestamp) -> Option<Timestamp> {
    let micros = u64::try_from(time.as_microsecond()).ok();
    micros.map(Timestamp::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;
    use proptest::prelude::*;

    fn berlin() -> Zone {
        Zone::named("Europe/Berlin").expect("the package tzdata is installed")
    }

    fn now() -> Timestamp {
        "2026-12-22T05:30:00Z".parse().expect("a time")
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, shown) in [
            ("2026-12-22 06:00", "2026-12-22 06:00:00+01"),
            ("2026-07-22 6:00", "2026-07-22 06:00:00+02"),
            ("2026-12-22T06:00:00.5", "2026-12-22 06:00:00.5+01"),
            ("2026-12-22 06:00:00Z", "2026-12-22 07:00:00+01"),
            ("2026-12-22t06:00:00z", "2026-12-22 07:00:00+01"),
            ("2026-12-22 06:00+02", "2026-12-22 05:00:00+01"),
            ("2026-12-22 06:00:00 +02:00", "2026-12-22 05:00:00+01"),
            ("2026-12-22 06:00 utc", "2026-12-22 07:00:00+01"),
            (
                "2026-12-22 06:00 America/New_York",
                "2026-12-22 12:00:00+01",
            ),
            (
                "2026-12-22 06:00[America/New_York]",
                "2026-12-22 12:00:00+01",
            ),
            ("2026-12-22", "2026-12-22 00:00:00+01"),
            ("21 Dec, 18:00:05", "2026-12-21 18:00:05+01"),
            ("24 Dec, 18:00", "2025-12-24 18:00:00+01"),
            ("5 Sept 2026, 06:00:00", "2026-09-05 06:00:00+02"),
            ("5 July 2026", "2026-07-05 00:00:00+02"),
            ("2 d 4 h ago", "2026-12-20 02:30:00+01"),
            ("NOW", "2026-12-22 06:30:00+01"),
            ("10 Minutes ago", "2026-12-22 06:20:00+01"),
            ("yesterday 18:00", "2026-12-21 18:00:00+01"),
            ("Yesterday", "2026-12-21 00:00:00+01"),
            ("today 6:15", "2026-12-22 06:15:00+01"),
            (
                "\u{201c}2026\u{2011}12\u{2011}22\u{a0}06:00\u{201d}\r\n",
                "2026-12-22 06:00:00+01",
            ),
            ("\t2026-12-22  06:00 ", "2026-12-22 06:00:00+01"),
        ] {
            let read = berlin().read(text, now()).expect(text);
            let read = read.unwrap_or_else(|| panic!("{text} is a time"));
            assert_eq!(berlin().show(read), shown, "{text}");
            let again = Zone::utc().read(shown, now());
            assert_eq!(again, Ok(Some(read)), "what is shown can be typed");
        }
        for text in [
            "",
            "soon",
            "2026-13-01",
            "1960-01-01",
            "-10s",
            "12",
            "last friday",
            "06:00",
            "2026-12-22 06:00[Nowhere/Else]",
        ] {
            assert_eq!(berlin().read(text, now()), Ok(None), "{text}");
        }
    }

    #[test]
    fn a_time_of_day_is_the_last_one() {
        for (text, shown) in [
            ("6:15", Some("2026-12-22 06:15:00+01")),
            ("06:30:00", Some("2026-12-22 06:30:00+01")),
            ("06:31", Some("2026-12-21 06:31:00+01")),
            ("06:15:00.634196", Some("2026-12-22 06:15:00.634196+01")),
            ("25:00", None),
            ("-10:00", None),
            ("12", None),
        ] {
            let read = berlin().last_shown(text, now()).expect(text);
            let read = read.map(|time| berlin().show(time));
            assert_eq!(read.as_deref(), shown, "{text}");
        }
    }

    #[test]
    fn what_can_be_read_in_two_ways_is_refused_with_what_to_write() {
        for (text, hint) in [
            ("12/22/2026 06:00", "write 2026-12-22 06:00"),
            ("22.12.2026 06:00", "write 2026-12-22 06:00"),
            ("22.12.26", "write 2026-12-22"),
            ("2026/12/22 06:00", "write 2026-12-22 06:00"),
            ("12/11/2026", "write 2026-12-11 or 2026-11-12"),
            (
                "2026-10-25 02:30",
                "write 2026-10-25 02:30:00+02 or 2026-10-25 02:30:00+01",
            ),
            (
                "2026-03-29 02:30",
                "write 2026-03-29 03:30:00+02 or 2026-03-29 01:30:00+01",
            ),
        ] {
            let fault = berlin().read(text, now()).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert_eq!(fault.hint.as_deref(), Some(hint), "{text}");
        }
        for text in ["2026-07-22 06:00 CET", "2026-07-22 06:00 PM"] {
            let fault = berlin().read(text, now()).expect_err(text);
            assert!(fault.message.contains("not a known time zone"), "{fault}");
        }
    }

    #[test]
    fn a_day_begins_also_where_clocks_are_changed_at_midnight() {
        let havana = Zone::named("CST5CDT,M3.2.0/0,M11.1.0/1").expect("a rule");
        for (day, begins) in [
            ("2026-03-08", "2026-03-08 01:00:00-04"),
            ("2026-11-01", "2026-11-01 00:00:00-04"),
            ("2026-11-02", "2026-11-02 00:00:00-05"),
        ] {
            let read = havana.read(day, now()).expect(day);
            let shown = read.map(|time| havana.show(time));
            assert_eq!(shown.as_deref(), Some(begins));
        }
        let fault = havana.read("2026-03-08 00:30", now());
        assert!(fault.is_err(), "no clock shows it: {fault:?}");
    }

    #[test]
    fn zones_have_the_names_that_postgresql_takes() {
        let time = "2026-07-01T00:00:00Z".parse().expect("a time");
        for (name, shown) in [
            ("utc", "2026-07-01 00:00:00+00"),
            ("Europe/berlin", "2026-07-01 02:00:00+02"),
            ("Asia/Kolkata", "2026-07-01 05:30:00+05:30"),
            // Java's driver sends zones with POSIX offsets, which are positive to the west.
            ("GMT-02:00", "2026-07-01 02:00:00+02"),
        ] {
            let zone = Zone::named(name).expect(name);
            assert_eq!(zone.show(time), shown, "{name}");
        }
        for name in ["", "Nowhere/Else", "+02:00", "../../etc/passwd"] {
            assert_eq!(Zone::named(name), None, "{name}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,40}|[0-9 .:/+TZ-]{0,30}( ago| [A-Z]{3})?") {
            let _ = berlin().read(&text, now());
        }
    }
}
