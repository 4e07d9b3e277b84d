//! Single values: states, sizes and durations.

use holdfast_types::{ByteCount, Millis, Timestamp};
use maud::{Html, html};

/// What a state means for the reader. Each tone has its own colour and its own shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Ok,
    Busy,
    Warn,
    Bad,
    Neutral,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Busy => "busy",
            Self::Warn => "warn",
            Self::Bad => "bad",
            Self::Neutral => "neutral",
        }
    }
}

pub(crate) fn status(tone: Tone, label: &str) -> Html {
    html! { span class={ "status " (tone.class()) } { (label) } }
}

/// A progress bar with its percentage. `label` names it for screen readers.
pub(crate) fn meter(fraction: f64, label: &str) -> Html {
    let percent = (fraction.clamp(0.0, 1.0) * 100.0).floor();
    html! {
        span.meter {
            progress max="100" value=(percent) aria-label=(label) {}
            span aria-hidden="true" { (percent) "%" }
        }
    }
}

/// The placeholder for a missing value.
pub(crate) fn nothing() -> Html {
    html! { span.muted { "–" } }
}

/// Shows a text, or the placeholder if it is empty.
pub(crate) fn text(value: &str) -> Html {
    html! { @if value.is_empty() { (nothing()) } @else { (value) } }
}

/// Capitalises a message of the cluster, unless it starts with a command or a name such as `public.orders`.
pub(crate) fn sentence(message: &str) -> String {
    let word = message.split(' ').next().unwrap_or_default();
    let mut inner = word.trim_end_matches(['.', ':', ',', ';']).chars();
    let is_name =
        word == "holdfast" || inner.any(|letter| !letter.is_lowercase() && !"-'".contains(letter));
    let mut letters = message.chars();
    match letters.next() {
        Some(first) if !is_name => first.to_uppercase().chain(letters).collect(),
        _ => message.to_owned(),
    }
}

pub(crate) fn size(bytes: u64) -> String {
    ByteCount(bytes).to_string()
}

/// Formats a number with thousands separators.
pub(crate) fn count(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1000), number % 1000),
    }
}

/// Formats a duration in at most two units: `45 s`, `3 min 20 s`, `2 d 4 h`.
pub(crate) fn duration(length: Millis) -> String {
    let seconds = length.0 / 1000;
    let (major, major_unit, minor, minor_unit) = match seconds {
        0 => return "<1 s".to_owned(),
        1..60 => (seconds, "s", 0, ""),
        60..3600 => (seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => (seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => (seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    };
    if minor == 0 || major >= 10 {
        format!("{major} {major_unit}")
    } else {
        format!("{major} {major_unit} {minor} {minor_unit}")
    }
}

/// Formats how far `time` is from `now`. Beyond a minute it leaves out the seconds.
pub(crate) fn distance(time: Timestamp, now: Timestamp) -> String {
    let length = match time.max(now).since(time.min(now)).0 {
        0..1000 => return "now".to_owned(),
        millis @ 1000..60_000 => duration(Millis(millis)),
        millis => duration(Millis(millis - millis % 60_000)),
    };
    if time < now {
        format!("{length} ago")
    } else {
        format!("in {length}")
    }
}

/// Names the first two entries, and counts the others.
pub(crate) fn some_of(names: &[String]) -> String {
    match names {
        [first, second, others @ ..] if !others.is_empty() => {
            format!("{first}, {second} and {} more", others.len())
        }
        few => few.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_case_at_the_start_of_a_sentence() {
        for text in [
            "public.orders is empty",
            "wal_level: replica",
            "userId is null",
        ] {
            assert_eq!(sentence(text), text);
        }
        assert_eq!(sentence("note: it's late"), "Note: it's late");
    }

    #[test]
    fn numbers_and_durations_are_short() {
        assert_eq!([0, 999, 1_002_030].map(count), ["0", "999", "1,002,030"]);
        let shown =
            [0, 59, 200, 725, 3600, 187_200].map(|seconds| duration(Millis(seconds * 1000)));
        let expected = ["<1 s", "59 s", "3 min 20 s", "12 min", "1 h", "2 d 4 h"];
        assert_eq!(shown, expected);
        let now = Timestamp::from_millis(1_000_000);
        assert_eq!(distance(now.minus(Millis(200_000)), now), "3 min ago");
        assert_eq!(distance(now.plus(Millis(5000)), now), "in 5 s");
    }
}
