//! Encodes the constant of a rule `set`, exactly as the server will send it back.

use bytes::BufMut;
use jiff::civil::{Date, DateTime, Time, date};
use jiff::tz::TimeZone;
use serde_json::Value;
use std::net::IpAddr;

use crate::column_type::{ColumnType, ValueType};
use crate::values::{Decimal, MICROS_PER_DAY};

/// The version byte of `jsonb`.
const JSONB_VERSION: u8 = 1;

/// # Errors
/// What the type takes instead.
pub(crate) fn encode_constant(
    column_type: &ColumnType,
    text: &str,
) -> Result<Vec<u8>, &'static str> {
    match &column_type.value {
        _ if column_type.is_array => Err("only the empty array, []"),
        ValueType::Text | ValueType::PaddedText => {
            encode_text(column_type, text).ok_or("a shorter text")
        }
        ValueType::Enum(labels) => labels
            .iter()
            .any(|label| label == text)
            .then(|| text.into())
            .ok_or("one of its labels"),
        ValueType::Json => serde_json::from_str::<Value>(text)
            .map(|_| text.into())
            .or(Err("JSON")),
        ValueType::Jsonb => {
            let json = serde_json::from_str(text).or(Err("JSON"))?;
            Ok([&[JSONB_VERSION], print_jsonb(&json).as_bytes()].concat())
        }
        ValueType::Boolean => text
            .parse::<bool>()
            .map(|truth| vec![truth.into()])
            .or(Err("true or false")),
        ValueType::Integer(size) => {
            encode_integer(text, *size).ok_or("a whole number in its range")
        }
        ValueType::Numeric => {
            encode_numeric(column_type, text).ok_or("a number within its precision and scale")
        }
        ValueType::Real => text
            .parse::<f32>()
            .map(|number| number.to_be_bytes().into())
            .or(Err("a number")),
        ValueType::Double => text
            .parse::<f64>()
            .map(|number| number.to_be_bytes().into())
            .or(Err("a number")),
        ValueType::Date => encode_date(text).ok_or("a date such as 1990-01-31"),
        ValueType::Time => encode_time(text).ok_or("a time such as 12:00:00"),
        ValueType::Timestamp => encode_timestamp(text).ok_or("a time such as 1990-01-31 12:00:00"),
        ValueType::Uuid => decode_hex(&text.replace('-', ""))
            .filter(|uuid| uuid.len() == 16)
            .ok_or("a UUID"),
        ValueType::Bytes => text
            .strip_prefix("\\x")
            .map_or(Some(text.into()), decode_hex)
            .ok_or("hex digits after \\x"),
        ValueType::Address => text
            .parse()
            .map(encode_address)
            .or(Err("an address such as 192.0.2.1")),
        ValueType::Entries => text
            .is_empty()
            .then(|| vec![0; 4])
            .ok_or("only the empty value, \"\""),
        ValueType::Other => Err("no constant"),
    }
}

fn encode_text(column_type: &ColumnType, text: &str) -> Option<Vec<u8>> {
    let length = text.chars().count();
    let mut value = Vec::from(text);
    column_type.pad(length, &mut value);
    (column_type.has_room(length) && !text.contains('\0')).then_some(value)
}

fn encode_integer(text: &str, size: usize) -> Option<Vec<u8>> {
    let number: i64 = text.parse().ok()?;
    let mut value = Vec::new();
    value.put_int(number, size);
    [0, -1]
        .contains(&(number >> (size * 8 - 1)))
        .then_some(value)
}

fn encode_numeric(column_type: &ColumnType, text: &str) -> Option<Vec<u8>> {
    let mut number = Decimal::parse(text)?;
    if let [precision, scale] = column_type.modifiers[..] {
        (number.whole.len() + scale <= precision).then_some(())?;
        number.scale = scale;
    }
    let mut value = Vec::new();
    number.encode(&mut value).map(|()| value)
}

/// Counts from PostgreSQL's epoch, in whole seconds, which every precision holds.
fn count_micros(time: DateTime) -> Option<i64> {
    time.duration_since(date(2000, 1, 1).into())
        .as_secs()
        .checked_mul(1_000_000)
}

fn encode_date(text: &str) -> Option<Vec<u8>> {
    let days = count_micros(text.parse::<Date>().ok()?.into())? / MICROS_PER_DAY;
    Some(i32::try_from(days).ok()?.to_be_bytes().into())
}

fn encode_time(text: &str) -> Option<Vec<u8>> {
    let time = date(2000, 1, 1).to_datetime(text.parse::<Time>().ok()?);
    Some(count_micros(time)?.to_be_bytes().into())
}

/// A time without an offset is in UTC.
fn encode_timestamp(text: &str) -> Option<Vec<u8>> {
    let instant = text
        .parse()
        .ok()
        .map(|instant| TimeZone::UTC.to_datetime(instant));
    Some(
        count_micros(instant.or_else(|| text.parse().ok())?)?
            .to_be_bytes()
            .into(),
    )
}

fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let read = |place| u8::from_str_radix(digits.get(place..place + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(read).collect()
}

/// The header has the family, the bits of the network, a flag for `cidr`, and the length.
fn encode_address(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => [&[2, 32, 0, 4], &address.octets()[..]].concat(),
        IpAddr::V6(address) => [&[3, 128, 0, 16], &address.octets()[..]].concat(),
    }
}

/// Prints JSON as `jsonb` does: with spaces, without exponents, and with the shortest key first.
fn print_jsonb(json: &Value) -> String {
    match json {
        Value::Array(items) => format!(
            "[{}]",
            items.iter().map(print_jsonb).collect::<Vec<_>>().join(", ")
        ),
        Value::Object(object) => {
            let mut pairs: Vec<_> = object.iter().collect();
            pairs.sort_by_key(|(key, _)| (key.len(), *key));
            let print = |(key, value): (&String, _)| {
                format!("{}: {}", Value::from(key.as_str()), print_jsonb(value))
            };
            format!(
                "{{{}}}",
                pairs.into_iter().map(print).collect::<Vec<_>>().join(", ")
            )
        }
        Value::Number(number) if number.is_f64() => {
            (number.as_f64().unwrap_or_default() + 0.0).to_string()
        }
        _ => json.to_string(),
    }
}
