//! Parses times and intervals in statements, and formats them as PostgreSQL does.

use holdfast_client::ago;
use holdfast_types::{AsOf, Timestamp};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::error::{SqlError, state};
use crate::query::EvalContext;

/// Formats an interval as PostgreSQL does: `1 day 02:03:04.5`.
pub(crate) fn show_interval(micros: i64) -> String {
    const SECOND: u64 = 1_000_000;
    const DAY: u64 = 86_400 * SECOND;
    let sign = if micros < 0 { "-" } else { "" };
    let size = micros.unsigned_abs();
    let days = size / DAY;
    let rest = size % DAY;
    let days = match days {
        0 => String::new(),
        1 => format!("{sign}1 day "),
        days => format!("{sign}{days} days "),
    };
    let seconds = rest / SECOND;
    let fraction = format!("{:06}", rest % SECOND);
    let fraction = match fraction.trim_end_matches('0') {
        "" => String::new(),
        digits => format!(".{digits}"),
    };
    format!(
        "{days}{sign}{:02}:{:02}:{:02}{fraction}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// Formats an instant as local time in `zone`.
///
/// # Errors
/// If the zone does not exist.
pub(crate) fn time_in(zone: &str, time: Timestamp) -> Result<String, SqlError> {
    let micros = i64::try_from(time.as_micros()).ok();
    let time = micros.and_then(|micros| jiff::Timestamp::from_microsecond(micros).ok());
    match time {
        Some(time) => Ok(time_zone(zone)?
            .to_datetime(time)
            .to_string()
            .replace('T', " ")),
        None => Err(SqlError::new(
            state::NUMERIC_OUT_OF_RANGE,
            "the time is out of range",
        )),
    }
}

/// Converts a local time in `zone` to an instant.
///
/// # Errors
/// If the zone does not exist or the time is invalid.
pub(crate) fn time_of(zone: &str, shown: &str) -> Result<Timestamp, SqlError> {
    let zone = time_zone(zone)?;
    let time = shown.trim().parse::<DateTime>().ok();
    let time = time.and_then(|time| zone.to_timestamp(time).ok());
    time.and_then(|time| u64::try_from(time.as_microsecond()).ok())
        .map(Timestamp::from_micros)
        .ok_or_else(|| {
            SqlError::new(
                state::INVALID_TEXT,
                format!(
                    "invalid input syntax for type timestamp: \"{}\"",
                    shown.escape_debug()
                ),
            )
        })
}

fn time_zone(name: &str) -> Result<TimeZone, SqlError> {
    if name.eq_ignore_ascii_case("utc") {
        return Ok(TimeZone::UTC);
    }
    TimeZone::get(name).map_err(|_| {
        SqlError::new(
            state::INVALID_PARAMETER_VALUE,
            format!("time zone \"{}\" is not recognized", name.escape_debug()),
        )
        .hint("write a name such as 'Europe/Berlin'; the names come from the coordinator's machine, usually from its tzdata package")
    })
}

/// Converts AS OF text to the cluster's format. `what` names the enclosing clause.
///
/// # Errors
/// If the text is not a time, a position or a relative time in the past.
pub(crate) fn as_of_text(
    what: &str,
    text: &str,
    known: &EvalContext<'_>,
) -> Result<String, SqlError> {
    let text = text.trim();
    let as_of = known.zone.as_of(text, known.now);
    let as_of = as_of.map_err(|fault| SqlError::from(fault.context(what)))?;
    Ok(if text.parse::<AsOf>() == Ok(as_of) {
        text.to_owned()
    } else {
        as_of.to_string()
    })
}

/// Converts an interval relative to now to the cluster's format. `what` names the enclosing clause.
///
/// # Errors
/// If the result is not in the past.
pub(crate) fn ago_text(what: &str, micros: i64) -> Result<String, SqlError> {
    let as_of = ago(micros, &show_interval(micros));
    let as_of = as_of.map_err(|fault| SqlError::from(fault.context(what)))?;
    Ok(as_of.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_client::Zone;

    #[test]
    fn time_spans_are_shown_as_postgresql_does() {
        assert_eq!(show_interval(-10_000_000), "-00:00:10");
        assert_eq!(show_interval(93_784_500_000), "1 day 02:03:04.5");
    }

    #[test]
    fn what_the_cluster_reads_stays_as_it_was_written() {
        let zone = Zone::named("Europe/Berlin").expect("the package tzdata is installed");
        let known = EvalContext {
            parameters: &[],
            now: Timestamp::default(),
            zone: &zone,
            user: "",
            database: "",
            version: "",
        };
        for (text, expected) in [
            ("-10s", "-10s"),
            ("-1h30m", "-5400000ms"),
            ("2026-12-22 04:55:00", "2026-12-22T03:55:00Z"),
            ("2026-12-22 04:55:00Z", "2026-12-22 04:55:00Z"),
            (
                "1763924880500000123.0000000007",
                "1763924880500000.0000000007",
            ),
            ("16/B374D848", "16/B374D848"),
        ] {
            let read = as_of_text("AS OF", text, &known);
            assert_eq!(read.as_deref(), Ok(expected), "{text}");
        }
        let error = as_of_text("AS OF", "soon", &known).expect_err("no time");
        assert_eq!(error.state, "22023");
        assert!(error.message.starts_with("AS OF: \"soon\" is neither"));
        let error = ago_text("AS OF", 0).expect_err("now");
        assert!(error.message.contains("must be negative"));
    }
}
