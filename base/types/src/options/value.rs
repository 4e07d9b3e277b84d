//! The kinds of values that options have, and their texts.

use std::mem::take;

use super::JobOption;
use crate::alert_rule::AlertRule;
use crate::error::Fault;
use crate::interval::parse_interval;
use crate::printable::printable;
use crate::units::Millis;

/// The length limit of a free text, in characters.
pub(super) const MAX_TEXT: usize = 256;

/// The length limit of a condition, in bytes.
const MAX_CONDITION: usize = 64 << 10;

/// How a front end takes an option's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// `true` or `false`.
    Bool {
        /// The value if the option is absent. The flag selects the opposite.
        default: bool,
    },
    /// Any number of name patterns, or of other short texts.
    Texts,
    /// A length of time, such as `2h`.
    Duration,
    /// One line of text.
    Text,
    /// The content of a file. A command takes that file's name.
    Document,
}

/// The field of an option. An empty text restores its default, unless that would select more rows or show them
/// unmasked: an unset variable of the shell must do neither.
#[derive(Debug)]
pub enum Value<'a> {
    Switch(&'a mut bool),
    OnByDefault(&'a mut bool),
    Texts(&'a mut Vec<String>),
    /// Texts that select rows.
    Conditions(&'a mut Vec<String>),
    Duration(&'a mut Option<Millis>),
    Line(&'a mut String),
    Percent(&'a mut Option<u8>),
    Number(&'a mut Option<u32>),
    Alert(&'a mut Option<AlertRule>),
    /// An SQL condition.
    Condition(&'a mut String),
    Document(&'a mut String),
    /// A document that counts even if it is empty.
    Mask(&'a mut Option<String>),
}

impl Value<'_> {
    pub(super) fn kind(&self) -> ValueKind {
        match self {
            Self::Switch(_) => ValueKind::Bool { default: false },
            Self::OnByDefault(_) => ValueKind::Bool { default: true },
            Self::Texts(_) | Self::Conditions(_) => ValueKind::Texts,
            Self::Duration(_) => ValueKind::Duration,
            Self::Line(_)
            | Self::Percent(_)
            | Self::Number(_)
            | Self::Alert(_)
            | Self::Condition(_) => ValueKind::Text,
            Self::Document(_) | Self::Mask(_) => ValueKind::Document,
        }
    }

    /// Moves its texts out. There are none if it has its default.
    pub(super) fn take(self) -> Vec<String> {
        let text = match self {
            Self::Switch(is_on) => is_on.then(|| true.to_string()),
            Self::OnByDefault(is_on) => (!*is_on).then(|| false.to_string()),
            Self::Texts(texts) | Self::Conditions(texts) => return take(texts),
            Self::Duration(time) => time.map(Millis::in_words),
            Self::Line(text) | Self::Condition(text) | Self::Document(text) => {
                Some(take(text)).filter(|text| !text.is_empty())
            }
            Self::Percent(share) => share.map(|share| format!("{share}%")),
            Self::Number(number) => number.map(|number| number.to_string()),
            Self::Alert(rule) => rule.map(|rule| rule.to_string()),
            Self::Mask(rules) => rules.take(),
        };
        text.into_iter().collect()
    }

    pub(super) fn set(
        self,
        texts: &[String],
        check: fn(&[String]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut texts = texts.to_vec();
        if matches!(self, Self::Texts(_)) {
            texts.retain(|text| !text.is_empty());
        }
        check(&texts)?;
        let single = || match texts.as_slice() {
            [] => Ok(""),
            [text] => Ok(text.as_str()),
            _ => Err(Fault::invalid("it takes only one value")),
        };
        match self {
            Self::Switch(is_on) | Self::OnByDefault(is_on) => {
                let parsed = single()?.parse();
                *is_on = parsed.map_err(|_| Fault::invalid("the value must be true or false"))?;
            }
            Self::Texts(list) | Self::Conditions(list) => *list = texts,
            Self::Duration(time) => *time = read_duration(single()?)?,
            Self::Line(text) => *text = read_line(single()?)?,
            Self::Percent(share) => *share = read_percent(single()?)?,
            Self::Number(number) => *number = read_number(single()?)?,
            Self::Alert(rule) => {
                let text = Some(single()?).filter(|text| !text.is_empty());
                *rule = text.map(str::parse).transpose()?;
            }
            Self::Condition(text) => *text = read_condition(single()?)?,
            Self::Document(text) => *text = read_document(single()?)?,
            Self::Mask(rules) => *rules = Some(read_document(single()?)?),
        }
        Ok(())
    }
}

fn read_percent(text: &str) -> Result<Option<u8>, Fault> {
    match text.strip_suffix('%').unwrap_or(text).trim().parse() {
        Ok(share @ 1..=100) => Ok(Some(share)),
        _ if text.is_empty() => Ok(None),
        _ => {
            let message = format!("\"{}\" is not a percentage", text.escape_debug());
            Err(Fault::invalid(message).hint("write a whole number from 1% to 100%"))
        }
    }
}

fn read_number(text: &str) -> Result<Option<u32>, Fault> {
    match text.trim().parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) if text.is_empty() => Ok(None),
        Err(_) => {
            let message = format!("\"{}\" is not a number", text.escape_debug());
            Err(Fault::invalid(message).hint("write a whole number without a unit, such as 1024"))
        }
    }
}

pub(super) fn read_duration(text: &str) -> Result<Option<Millis>, Fault> {
    match parse_interval(text).and_then(|micros| u64::try_from(micros).ok()) {
        Some(micros) => Ok(Some(Millis(micros / 1000))),
        None if text.is_empty() || text.eq_ignore_ascii_case("none") => Ok(None),
        None => {
            let message = format!("\"{}\" is not a duration", text.escape_debug());
            Err(Fault::invalid(message).hint("write it as 90min, 2h or 3 days"))
        }
    }
}

fn read_condition(text: &str) -> Result<String, Fault> {
    if text.len() > MAX_CONDITION {
        let message = format!(
            "the condition has {} bytes, and the limit is {MAX_CONDITION}",
            text.len()
        );
        return Err(Fault::invalid(message).hint("restore all rows, and select from the copy"));
    }
    if text.trim().is_empty() || text.contains('\0') {
        return Err(
            Fault::invalid("this is not a condition").hint("write it as in SQL: customer_id = 7")
        );
    }
    Ok(text.trim().to_owned())
}

fn read_document(text: &str) -> Result<String, Fault> {
    if text.len() > JobOption::MAX_DOCUMENT_BYTES {
        let message = format!(
            "it has {} bytes, and the limit is {}",
            text.len(),
            JobOption::MAX_DOCUMENT_BYTES
        );
        return Err(Fault::invalid(message)
            .hint("shorten it; in a mask, [users] stands for that table in every schema"));
    }
    if text.contains('\0') {
        return Err(Fault::invalid("it is not text").hint("save it as UTF-8"));
    }
    Ok(text.to_owned())
}

fn read_line(text: &str) -> Result<String, Fault> {
    let length = text.chars().count();
    if length > MAX_TEXT {
        let message = format!("the text has {length} characters, and the limit is {MAX_TEXT}");
        return Err(Fault::invalid(message).hint("shorten it"));
    }
    if printable(text) != text {
        let message = format!("\"{}\" contains a control character", printable(text));
        return Err(Fault::invalid(message).hint("write one line of plain text"));
    }
    Ok(text.to_owned())
}
