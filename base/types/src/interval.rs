//! Parses human-readable time spans.

use jiff::{Span, SpanRelativeTo};

/// Parses a time span into microseconds: `-10s`, `1h30m`, `2 days 3 hours`, `10 minutes ago`,
/// `-00:00:10`, `PT10S`. A day has 24 hours. Months and years are rejected, because they have no
/// fixed length.
#[must_use]
pub fn parse_interval(text: &str) -> Option<i64> {
    let text = text.trim();
    if let Some(micros) = parse_clock(text) {
        return Some(micros);
    }
    // `12m` is 12 minutes, but `12M` is ambiguous.
    let mut words = text.split(|letter: char| !letter.is_alphabetic());
    let span = match text.parse::<Span>() {
        Err(_) if !words.any(|word| word == "M") => text.to_ascii_lowercase().parse(),
        span => span,
    };
    let duration = span.ok()?.to_duration(SpanRelativeTo::days_are_24_hours());
    i64::try_from(duration.ok()?.as_micros()).ok()
}

/// Parses the clock form, such as `-01:30:00.5`.
fn parse_clock(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text),
    };
    let mut parts = digits.split(':');
    let hours = parts.next()?;
    let minutes = parts.next()?;
    let seconds = parts.next().unwrap_or("0");
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, "0"));
    let all = [hours, minutes, whole, fraction];
    if parts.next().is_some() || !all.into_iter().all(is_digits) || fraction.len() > 6 {
        return None;
    }
    let number = |text: &str| text.parse::<i64>().ok();
    let fraction = number(&format!("{fraction:0<6}"))?;
    let seconds = number(hours)?
        .checked_mul(3600)?
        .checked_add(number(minutes)?.checked_mul(60)?)?
        .checked_add(number(whole)?)?;
    seconds
        .checked_mul(1_000_000)?
        .checked_add(fraction)?
        .checked_mul(sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spans_are_read_in_every_usual_form() {
        for (text, micros) in [
            ("-10s", -10_000_000),
            ("10s", 10_000_000),
            ("1h30m", 5_400_000_000),
            ("-1 day", -86_400_000_000),
            ("2 days 3 hours", 183_600_000_000),
            ("2 Days 3 HOURS", 183_600_000_000),
            ("-00:00:10", -10_000_000),
            ("01:30:00.5", 5_400_500_000),
            ("PT10S", 10_000_000),
            ("-250ms", -250_000),
            ("10s ago", -10_000_000),
            ("10 minutes ago", -600_000_000),
        ] {
            assert_eq!(parse_interval(text), Some(micros), "{text}");
        }
        for text in [
            "",
            "10",
            "1 month",
            "-12M",
            "a:b",
            "1:2:3:4",
            "99999999999999999:00",
        ] {
            assert_eq!(parse_interval(text), None, "{text}");
        }
    }
}
