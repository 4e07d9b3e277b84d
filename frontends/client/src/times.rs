//! Converts typed times to the forms that requests use.

use holdfast_types::{Age, AsOf, Fault, Hlc, Millis, Timestamp, parse_interval};

use crate::zone::{Zone, moved, tidy};

/// The number of digits in a count of microseconds since 1970, for the next centuries.
const MICROS_DIGITS: usize = 16;
/// The number of digits in a count of nanoseconds since 1970, as CockroachDB uses.
const NANOS_DIGITS: usize = 19;

impl Zone {
    /// Parses the argument of `AS OF`: a time, a time ago, an exact position, or a PostgreSQL LSN. A time of day means
    /// its most recent occurrence.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is none of these, is not in the past, or is ambiguous.
    pub fn as_of(&self, text: &str, now: Timestamp) -> Result<AsOf, Fault> {
        let text = tidy(text);
        if let Some(time) = self.last_shown(&text, now)? {
            return Ok(AsOf::Time(time));
        }
        if let Some(position) = position(&text) {
            return Ok(position);
        }
        if let Ok(as_of) = text.parse() {
            return Ok(as_of);
        }
        if text.eq_ignore_ascii_case("now") {
            // Use the cluster's clock, which may be behind the local one.
            return Ok(AsOf::Ago(Millis(0)));
        }
        if text.contains(':')
            && text
                .chars()
                .all(|own| own.is_ascii_digit() || ":.".contains(own))
        {
            return Err(Fault::invalid(format!("\"{text}\" is not a time of day"))
                .hint("write one from 00:00 to 23:59:59"));
        }
        if let Some(micros) = parse_interval(&text) {
            return ago(micros, &text);
        }
        match self.read(&text, now)? {
            Some(time) => Ok(AsOf::Time(time)),
            None => Err(Fault::invalid(format!(
                "\"{}\" is neither a timestamp, nor a decimal, nor an interval",
                text.escape_debug()
            ))
            .hint(
                "write a time such as '14:30' or '2026-11-23 19:08:00', an offset from now such as '-10s', \
                 an exact position such as 1763924880500000.0000000000, or a PostgreSQL LSN such \
                 as '16/B374D848'",
            )),
        }
    }

    /// Returns this zone's offset in seconds ahead of UTC at the as-of instant, or now if there is
    /// none.
    #[must_use]
    pub fn utc_offset(&self, as_of: Option<AsOf>, now: Timestamp) -> i32 {
        let at = as_of.and_then(|as_of| as_of.instant(now).ok());
        self.offset_at(at.map_or(now, |at| at.wall))
    }

    /// Parses the cutoff for expiry. Returns an age unchanged, and a time as RFC 3339. Any other
    /// text is left for the cluster to reject.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is ambiguous.
    pub fn older_than(&self, text: &str, now: Timestamp) -> Result<String, Fault> {
        let text = tidy(text);
        if Age::read(text.strip_prefix('-').unwrap_or(&text))?.is_some() {
            return Ok(text);
        }
        let time = self.read(&text, now)?;
        Ok(time.map_or(text, |time| time.to_string()))
    }

    /// Parses the time of a schedule's first run. Returns a time, or an interval from now such as
    /// `1h`, as RFC 3339, and `now` unchanged. Any other text is left for the cluster to reject.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is a time ago or is ambiguous.
    pub fn first_run(&self, text: &str, now: Timestamp) -> Result<String, Fault> {
        let text = tidy(text);
        if text.eq_ignore_ascii_case("now") {
            return Ok(text);
        }
        let time = match parse_interval(&text) {
            Some(micros @ 0..) => moved(now, micros),
            Some(_) => {
                return Err(
                    Fault::invalid(format!("\"{}\" is in the past", text.escape_debug()))
                        .hint("write 'now', a time, or an offset from now such as '1h'"),
                );
            }
            None => self.read(&text, now)?,
        };
        Ok(time.map_or(text, |time| time.to_string()))
    }
}

/// Converts a negative interval to a time before now.
///
/// # Errors
/// `InvalidArgument` if it is not in the past.
pub fn ago(micros: i64, shown: &str) -> Result<AsOf, Fault> {
    match micros {
        ..0 => Ok(AsOf::Ago(Millis(micros.unsigned_abs().div_ceil(1000)))),
        _ => Err(Fault::invalid(format!(
            "interval value '{}' must be negative",
            shown.escape_debug()
        ))
        .hint("write '-10s' for ten seconds ago")),
    }
}

/// Parses a number as a position: microseconds since 1970, or nanoseconds as in CockroachDB. Ten
/// digits after a point order simultaneous events.
fn position(text: &str) -> Option<AsOf> {
    let (wall, logical) = text.split_once('.').unwrap_or((text, "0000000000"));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(wall) || !is_digits(logical) || logical.len() != 10 {
        return None;
    }
    let micros = match wall.len() {
        MICROS_DIGITS | NANOS_DIGITS => wall.get(..MICROS_DIGITS)?,
        _ => return None,
    };
    Some(AsOf::Exact(Hlc {
        wall: Timestamp::from_micros(micros.parse().ok()?),
        logical: logical.parse().ok()?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn now() -> Timestamp {
        "2026-12-22T05:30:00Z".parse().expect("a time")
    }

    #[test]
    fn every_form_of_as_of_becomes_one_that_the_cluster_reads() {
        for (text, expected) in [
            ("-10s", "-10000ms"),
            ("\u{2212}10s", "-10000ms"),
            ("-1m", "-60000ms"),
            ("-1h30m", "-5400000ms"),
            ("-1 day", "-86400000ms"),
            ("-1us", "-1ms"),
            ("now", "-0ms"),
            ("10 minutes ago", "-600000ms"),
            ("yesterday 18:00", "2026-12-21T18:00:00Z"),
            ("14:30", "2026-12-21T14:30:00Z"),
            ("2026-11-23 19:08:00", "2026-11-23T19:08:00Z"),
            ("2026-11-23", "2026-11-23T00:00:00Z"),
            ("1763924880500000", "1763924880500000.0000000000"),
            ("1763924880500000.0000000007", "1763924880500000.0000000007"),
            (
                "1763924880500000123.0000000007",
                "1763924880500000.0000000007",
            ),
            ("1763924880500000123", "1763924880500000.0000000000"),
            ("16/b374d848", "16/B374D848"),
        ] {
            let as_of = Zone::utc().as_of(text, now()).expect(text);
            assert_eq!(as_of.to_string(), expected, "{text}");
            assert_eq!(expected.parse(), Ok(as_of), "{expected}");
        }
        for (text, what) in [
            ("10s", "must be negative"),
            ("0s", "must be negative"),
            ("soon", "neither"),
            ("", "neither"),
            ("12", "neither"),
            ("25:61", "time of day"),
            ("12/22/2026 06:00", "year-month-day"),
        ] {
            let fault = Zone::utc().as_of(text, now()).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(what), "{text}: {fault}");
            assert!(fault.hint.is_some(), "{text}");
        }
    }

    #[test]
    fn the_offset_is_that_of_the_instant() {
        let zone = Zone::named("Europe/Berlin").expect("the package tzdata is installed");
        let summer = zone.as_of("2026-07-22 06:00", now()).expect("a time");
        assert_eq!(zone.utc_offset(Some(summer), now()), 7200);
        assert_eq!(zone.utc_offset(None, now()), 3600);
    }

    #[test]
    fn ages_stay_and_times_are_written_with_their_offset() {
        let zone = Zone::named("Europe/Berlin").expect("the package tzdata is installed");
        for (text, older_than, first_run) in [
            ("2026-11-23", "2026-11-22T23:00:00Z", "2026-11-22T23:00:00Z"),
            ("30d", "30d", "2027-01-21T05:30:00Z"),
            ("90 min", "90 min", "2026-12-22T07:00:00Z"),
            ("now", "2026-12-22T05:30:00Z", "now"),
            ("soon", "soon", "soon"),
            ("", "", ""),
        ] {
            let read = zone.older_than(text, now());
            assert_eq!(read.as_deref(), Ok(older_than), "{text}");
            let read = zone.first_run(text, now());
            assert_eq!(read.as_deref(), Ok(first_run), "{text}");
        }
        assert_eq!(zone.older_than("-30d", now()).as_deref(), Ok("-30d"));
        for text in ["-1h", "1 hour ago"] {
            assert!(zone.first_run(text, now()).is_err(), "{text}");
        }
        for text in ["12m", "22.12.2026"] {
            assert!(zone.older_than(text, now()).is_err(), "{text}");
        }
    }
}
