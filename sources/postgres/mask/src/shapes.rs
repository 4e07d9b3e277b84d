//! Recognises texts by their shape.

use regex::Regex;
use std::collections::HashMap;
use std::sync::LazyLock;

use crate::values::is_schedule;

const MAX_CODE_LENGTH: usize = 80;
const MAX_CODE_DIGITS: usize = 4;
/// Fewer values do not show how a column spells its codes.
const MIN_STYLED_VALUES: usize = 20;
const MAX_NUMBERED_LENGTH: usize = 6;

/// Time zones, locales with a region, media types and colours.
static STANDARD_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let names = [
        r"UTC|GMT|(?:Africa|America|Antarctica|Asia|Atlantic|Australia|Etc|Europe|Indian|Pacific|US)/[A-Z][A-Za-z0-9_/+-]*",
        r"[a-z]{2}[-_](?:[A-Z]{2}|Han[st])",
        r"(?:application|audio|font|image|multipart|text|video)/[a-z0-9.+-]+",
        r"#[0-9A-Fa-f]{3}(?:[0-9A-Fa-f]{3})?",
        r"true|false",
    ];
    Regex::new(&format!("^(?:{})$", names.join("|"))).expect("a valid pattern")
});

pub(crate) fn is_standard_name(text: &str) -> bool {
    STANDARD_NAME.is_match(text) || is_schedule(text)
}

/// Whether a text may be a constant of a program, such as `past_due`, `ADMIN` or `Shop::Order`.
pub(crate) fn is_code(text: &str) -> bool {
    let bytes = text.as_bytes();
    let humps = bytes
        .windows(2)
        .filter(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase());
    text.len() <= MAX_CODE_LENGTH
        && text.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_')
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || br"_-.:/\".contains(byte))
        && !text.contains("//")
        && bytes.iter().filter(|byte| byte.is_ascii_digit()).count() <= MAX_CODE_DIGITS
        && humps.count() <= text.len() / 5
}

/// Whether a text is one code or several, as in `read write`. A word such as `Anna` may be a name.
pub(crate) fn is_plain_code(text: &str) -> bool {
    let is_name = |word: &str| {
        word.starts_with(char::is_uppercase)
            && word.contains(char::is_lowercase)
            && !word.contains([':', '\\', '_', '.'])
    };
    text.len() <= MAX_CODE_LENGTH
        && text
            .split([' ', ','])
            .all(|word| word.is_empty() || is_code(word) && !is_name(word))
}

/// The ways of spelling that a column's codes do not use. Among `todo` and `done`, `Smith` is no code.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CodeStyle {
    /// One for each of [`SPELLINGS`].
    is_foreign: [bool; SPELLINGS.len()],
}

const SPELLINGS: [fn(&str) -> bool; 4] = [
    |text| text.starts_with(char::is_uppercase) && text.contains(char::is_lowercase),
    |text| text.contains('.'),
    |text| text.contains('-'),
    |text| text.contains(' '),
];

impl CodeStyle {
    /// Allows every spelling.
    pub(crate) const ANY: Self = Self {
        is_foreign: [false; SPELLINGS.len()],
    };

    /// Returns the style of the texts that repeat. Where few do, any text may be a code.
    pub(crate) fn of<'a>(texts: impl Iterator<Item = &'a str>) -> Self {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        texts.for_each(|text| *counts.entry(text).or_default() += 1);
        let all: usize = counts.values().sum();
        counts.retain(|_, count| *count > 1);
        if counts.values().sum::<usize>() < MIN_STYLED_VALUES.max(all / 2) {
            return Self::ANY;
        }
        Self {
            is_foreign: SPELLINGS.map(|has| !counts.keys().any(|text| has(text))),
        }
    }

    /// Whether a text is a name from a standard, or in this style one code, or two plain ones as in `in progress`.
    pub(crate) fn has(self, text: &str) -> bool {
        let is_foreign = SPELLINGS
            .iter()
            .zip(self.is_foreign)
            .any(|(has, is_foreign)| is_foreign && has(text));
        let is_constant =
            is_code(text) || is_plain_code(text) && text.split([' ', ',']).count() <= 2;
        is_constant && !is_foreign || is_standard_name(text)
    }
}

/// Whether a word ends with a number, as logins and passwords do. Short ones such as `sha256` are codes.
pub(crate) fn is_numbered(text: &str) -> bool {
    text.len() > MAX_NUMBERED_LENGTH && text.ends_with(|letter: char| letter.is_ascii_digit())
}

pub(crate) fn is_address(text: &str) -> bool {
    text.split_once('@')
        .is_some_and(|(_, host)| host.contains('.') && !host.contains('@'))
        && !text.contains([' ', '"', ',', ':', '<'])
}
