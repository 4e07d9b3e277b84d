//! Judges the sampled values of a column, or of a place in JSON.

use std::collections::HashSet;

use super::{Guesser, names};
use crate::column_type::ValueType;
use crate::rules::Rule;
use crate::samples::SampledValue;
use crate::shapes;
use crate::tables::MaskedColumn;
use crate::values::is_json;
use crate::words::{contains, ends_with, is_people_table, is_secret_column, split_words};

/// A set of codes has at most so many, and the sample has each so often on average.
const MAX_CODES: usize = 50;
const MIN_REPEATS: usize = 3;
const MAX_PERSONAL_CODES: usize = 10;
/// Fewer values may all be one person's.
const MIN_VALUES: usize = 8;

/// A number up to this says nothing about a person, unless its name does.
const MAX_SMALL_NUMBER: i64 = 100;

/// Seconds since 1970, from 2001 to 2049.
const EPOCH_SECONDS: std::ops::Range<i64> = 1_000_000_000..2_500_000_000;

/// Each has its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    Keep(&'static str),
    Mask(&'static str),
}

/// Returns the rule for values that are kept. Later rows may have free text where the sample has only codes.
pub(super) fn choose_keeping(values: &[SampledValue<'_>]) -> Rule {
    let is_constant = |value: &SampledValue<'_>| matches!(value, SampledValue::Text(text) if shapes::CodeStyle::ANY.has(text));
    if values.iter().all(is_constant) {
        Rule::Codes
    } else {
        Rule::Keep
    }
}

/// Where some values stand.
pub(super) struct ValueSite<'a> {
    pub(super) table: &'a str,
    /// That of the column, or the last key of the path.
    pub(super) name: &'a str,
    /// `None` in JSON.
    pub(super) column: Option<&'a MaskedColumn>,
    pub(super) is_in_catalog: bool,
}

/// Lists the texts that are not empty.
pub(super) fn list_texts<'a>(values: &'a [SampledValue<'_>]) -> impl Iterator<Item = &'a str> {
    values.iter().filter_map(|value| match value {
        SampledValue::Text(text) if !text.is_empty() => Some(text.as_ref()),
        _ => None,
    })
}

fn is_repeated<T>(distinct: &HashSet<T>, count: usize) -> bool {
    (1..=MAX_CODES).contains(&distinct.len())
        && count >= MIN_VALUES.max(MIN_REPEATS * distinct.len())
}

/// Whether some values are a few repeated texts or small numbers.
pub(super) fn are_codes(values: &[SampledValue<'_>]) -> bool {
    let is_code = |value: &SampledValue<'_>| {
        matches!(value, SampledValue::Text(_) | SampledValue::Integer(0..10))
    };
    values.iter().all(is_code) && is_repeated(&values.iter().collect(), values.len())
}

impl Guesser<'_> {
    pub(super) fn judge_values(
        &self,
        place: &ValueSite<'_>,
        values: &[SampledValue<'_>],
    ) -> Treatment {
        use ValueType::{Date, Double, Integer, Numeric, PaddedText, Real, Text, Timestamp};
        let has_texts = list_texts(values).next().is_some();
        match place.column.map(|column| &column.column_type.value) {
            _ if names::is_sensitive(place.name) => Treatment::Mask("named like personal data"),
            Some(Date | Timestamp) => judge_times(place, values),
            _ if is_secret_column(place.name) => Treatment::Mask("a secret"),
            _ if names::is_identifying(place.name) => Treatment::Mask("named like personal data"),
            Some(Text | PaddedText) => self.judge_texts(place, values),
            None if has_texts => self.judge_texts(place, values),
            None | Some(Integer(_) | Numeric | Real | Double) => self.judge_numbers(place, values),
            Some(_) => Treatment::Mask("of a type whose values are not judged"),
        }
    }

    fn judge_numbers(&self, place: &ValueSite<'_>, values: &[SampledValue<'_>]) -> Treatment {
        // Digits in a text are no amount.
        let has_texts = place
            .column
            .is_some_and(|column| column.column_type.is_text());
        let all = |test: &dyn Fn(i64) -> bool| {
            values
                .iter()
                .all(|value| matches!(value, SampledValue::Integer(number) if test(*number)))
        };
        let is_epoch = |number: i64| {
            number <= 0
                || [1, 1000, 1_000_000]
                    .iter()
                    .any(|unit| EPOCH_SECONDS.contains(&(number / unit)))
        };
        let is_own_key =
            |number: i64| number <= MAX_SMALL_NUMBER || number <= self.find_highest_key();
        if names::is_reference(place.name) {
            return if all(&is_own_key) {
                Treatment::Keep("within this database's keys")
            } else {
                Treatment::Mask("beyond this database's keys")
            };
        }
        // A person's numbers are kept only as codes.
        let is_figure = names::is_of_person(place.table)
            && values.iter().collect::<HashSet<_>>().len() > MAX_PERSONAL_CODES;
        if !values.is_empty()
            && !is_figure
            && all(&|number| number.unsigned_abs() <= MAX_SMALL_NUMBER.unsigned_abs())
        {
            Treatment::Keep("small numbers")
        } else if names::is_measure(place.name) {
            Treatment::Keep("a count, an order or a limit")
        } else if names::is_event(place.name) && all(&is_epoch) {
            Treatment::Keep("when something happened")
        } else if is_repeated(&values.iter().collect(), values.len())
            && !names::is_of_person(place.table)
            && !has_texts
            && all(&|number| number < 100_000)
        {
            Treatment::Keep("a few repeated numbers")
        } else if place.column.is_some_and(|column| column.is_compared) {
            Treatment::Keep("a check compares it with another column")
        } else if values.is_empty() {
            Treatment::Mask("no value yet")
        } else {
            Treatment::Mask("numbers of many kinds")
        }
    }

    fn judge_texts(&self, place: &ValueSite<'_>, values: &[SampledValue<'_>]) -> Treatment {
        let count = list_texts(values).count();
        let distinct: HashSet<&str> = list_texts(values).collect();
        let all = |test: &dyn Fn(&str) -> bool| distinct.iter().all(|text| test(text));
        let read_number = |text: &str| {
            let number: i64 = text.parse().ok()?;
            (number.to_string() == text).then_some(SampledValue::Integer(number))
        };
        let is_code = names::is_code(place.name) && !self.may_be_region(place);
        let is_regional = ends_with(place.name, "currency lang language locale timezone tz zone");
        let is_label = place.is_in_catalog && place.column.is_some() && names::is_label(place.name);
        if count == 0 {
            return if is_code || is_regional || is_label {
                Treatment::Keep("no value yet, and named like a code")
            } else {
                Treatment::Mask("no value yet")
            };
        }
        if let Some(numbers) = list_texts(values)
            .map(read_number)
            .collect::<Option<Vec<_>>>()
        {
            return self.judge_numbers(place, &numbers);
        }
        if distinct.iter().any(|text| is_json(text)) {
            return Treatment::Mask("JSON");
        }
        let default = place.column.and_then(|column| column.default.as_deref());
        if all(&shapes::is_standard_name)
            || is_regional && distinct.len() <= MAX_CODES && all(&|text| !text.contains('@'))
        {
            return Treatment::Keep("names from a standard");
        }
        if is_label && all(&|text| text.split(' ').all(shapes::is_code)) {
            return Treatment::Keep("the names of the application's own settings, roles or kinds");
        }
        if names::is_typed(place.name) || names::is_title(place.name) && !is_code {
            return Treatment::Mask("what people type");
        }
        let is_bare_code = is_code && split_words(place.name).len() == 1;
        let private = self.list_private_names();
        let private_count = distinct
            .iter()
            .filter(|text| private.contains(&text.to_lowercase()))
            .count();
        if !is_code && private_count * 2 > distinct.len() {
            return Treatment::Mask("the names of people or of their things");
        }
        let has_shape = |text: &str| {
            Some(text) == default
                || shapes::is_plain_code(text) && (is_code || !shapes::is_numbered(text))
                || is_code && shapes::is_code(text)
        };
        if !all(&has_shape) {
            Treatment::Mask("free text, or a key")
        } else if is_repeated(&distinct, count) {
            Treatment::Keep("a few repeated codes")
        } else if distinct.len() <= MAX_CODES
            && (is_bare_code || is_code && !is_people_table(place.table))
        {
            Treatment::Keep("codes, and named so")
        } else if all(&|text| Some(text) == default) {
            Treatment::Keep("only its default")
        } else {
            Treatment::Mask("too few repeats for codes")
        }
    }

    /// Whether a `state` or a `region` is a part of an address.
    fn may_be_region(&self, place: &ValueSite<'_>) -> bool {
        let mut columns = self.tables.list_columns();
        ends_with(place.name, "region state")
            && columns.any(|(table, own)| {
                table.name == place.table && contains(&own.name, "city street zip")
            })
    }
}

fn judge_times(place: &ValueSite<'_>, values: &[SampledValue<'_>]) -> Treatment {
    let is_timestamp = place
        .column
        .is_some_and(|column| column.column_type.value == ValueType::Timestamp);
    let has_clock = values.contains(&SampledValue::Time { has_clock: true })
        || is_timestamp && values.is_empty();
    if has_clock || names::is_event(place.name) {
        Treatment::Keep("when something happened")
    } else if place.column.is_some_and(|column| column.is_compared) {
        Treatment::Keep("a check compares it with another column")
    } else {
        Treatment::Mask("days that may be a person's")
    }
}
