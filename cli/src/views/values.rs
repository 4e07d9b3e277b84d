//! Formats the values that several views show.

use holdfast_types::AsOf;

/// Converts an empty string to `None`.
pub(super) fn some(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// A number as text, or nothing for zero, which means "none" in the protocol.
pub(super) fn nonzero(number: u64) -> String {
    match number {
        0 => String::new(),
        number => number.to_string(),
    }
}

/// Formats a protocol position for people: as a time, if that loses nothing.
pub(crate) fn readable(position: &str) -> String {
    match position.parse::<AsOf>() {
        Ok(AsOf::Exact(at)) => AsOf::from(at).to_string(),
        _ => position.to_owned(),
    }
}

/// Formats `name: value` lines with aligned values, and omits empty values.
pub(crate) fn sheet<'a>(lines: impl AsRef<[(&'a str, String)]>) -> String {
    let lines = lines.as_ref();
    let width = lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, _)| name.len() + 1)
        .max()
        .unwrap_or_default();
    let mut text = String::new();
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let name = format!("{name}:");
        text.push_str(&format!("{name:width$}  {value}\n"));
    }
    text
}

/// Formats a duration in seconds with a suitable unit.
pub(super) fn seconds(value: f64) -> String {
    match value {
        value if value < 120.0 => format!("{value:.1} s"),
        value if value < 7200.0 => format!("{:.0} min", value / 60.0),
        value if value < 172_800.0 => format!("{:.1} h", value / 3600.0),
        value => format!("{:.1} d", value / 86_400.0),
    }
}
