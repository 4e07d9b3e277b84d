//! Encodes the constant of a rule `set`, exactly as the server will send it back.

use bytes::BufMut;
use holdfast_types::parse_interval;
use jiff::civil::{Date, Time, date};
use jiff::tz::TimeZone;
use serde_json::Value;
use std::net::IpAddr;

use crate::column_type::{ColumnType, ValueType};
use crate::values::{Decimal, MICROS_PER_DAY, count_micros};

/// The first byte of a `jsonb` or an `ltree`.
const FORMAT_VERSION: u8 = 1;
/// The whole of an empty range.
const EMPTY_RANGE: u8 = 1;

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
            Ok([&[FORMAT_VERSION], print_jsonb(&json).as_bytes()].concat())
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
        ValueType::Address => encode_address(text, false).ok_or("an address such as 192.0.2.1"),
        ValueType::Network => encode_address(text, true).ok_or("a network such as 192.0.2.0/24"),
        ValueType::DeviceAddress(size) => decode_hex(&text.replace([':', '-', '.'], ""))
            .filter(|address| address.len() == *size)
            .ok_or("an address such as 02:00:00:00:00:00, of its size"),
        ValueType::Money => encode_money(text).ok_or("an amount with at most two decimals"),
        ValueType::Point => encode_doubles(text, 2).ok_or("a point such as (0,0)"),
        ValueType::Line => encode_doubles(text, 3).ok_or("a line such as {1,0,0}"),
        ValueType::Interval => parse_interval(text)
            .map(|micros| [micros.to_be_bytes(), [0; 8]].concat())
            .ok_or("a length of time such as 1 hour"),
        ValueType::Xml | ValueType::Printed => Ok(text.into()),
        ValueType::Labels => Ok([&[FORMAT_VERSION], text.as_bytes()].concat()),
        ValueType::Period | ValueType::Range if ["", "empty"].contains(&text) => {
            Ok(vec![EMPTY_RANGE])
        }
        ValueType::Entries if ["", "{}"].contains(&text) => Ok(vec![0; 4]),
        _ if let Some(digits) = text.strip_prefix("\\x") => {
            decode_hex(digits).ok_or("hex digits after \\x")
        }
        ValueType::Bits | ValueType::Other | ValueType::Vector | ValueType::ZonedTime => {
            Err("only its binary form, as the type's send function prints it")
        }
        _ => Err("only the empty value, \"\", or its binary form"),
    }
}

/// Returns a constant that every column of a type accepts, unless a constraint forbids it.
pub(crate) fn choose_constant(own: &ColumnType) -> Option<String> {
    use ValueType::{Double, Integer, Money, Numeric, Real};
    let constant = match &own.value {
        _ if own.is_array => "[]",
        ValueType::Enum(labels) => labels.first()?,
        ValueType::Json | ValueType::Jsonb => "{}",
        ValueType::Boolean => "false",
        ValueType::Date | ValueType::Timestamp => "2000-01-01",
        ValueType::Time | ValueType::Interval => "00:00:00",
        ValueType::Uuid => "00000000-0000-0000-0000-000000000000",
        ValueType::Address | ValueType::Network => "192.0.2.1",
        ValueType::Point => "(0,0)",
        ValueType::Line => "{1,0,0}",
        Double | Integer(_) | Money | Numeric | Real => "0",
        _ => "",
    };
    Some(constant.to_owned())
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
fn encode_address(text: &str, is_network: bool) -> Option<Vec<u8>> {
    let (address, bits) = text.split_once('/').unwrap_or((text, ""));
    let (family, bytes) = match address.parse().ok()? {
        IpAddr::V4(address) => (2, address.octets().to_vec()),
        IpAddr::V6(address) => (3, address.octets().to_vec()),
    };
    let length = u8::try_from(bytes.len()).ok()?;
    let bits = if bits.is_empty() {
        length * 8
    } else {
        bits.parse().ok()?
    };
    (bits <= length * 8).then(|| [vec![family, bits, is_network.into(), length], bytes].concat())
}

/// An amount is stored in hundredths.
fn encode_money(text: &str) -> Option<Vec<u8>> {
    let (whole, cents) = text.split_once('.').unwrap_or((text, ""));
    (cents.len() <= 2).then_some(())?;
    encode_integer(&format!("{whole}{cents:0<2}"), 8)
}

fn encode_doubles(text: &str, count: usize) -> Option<Vec<u8>> {
    let numbers = text.trim_matches(['(', ')', '{', '}']).split(',');
    let numbers = numbers.map(|number| Some(number.trim().parse::<f64>().ok()?.to_be_bytes()));
    let numbers: Vec<_> = numbers.collect::<Option<_>>()?;
    (numbers.len() == count).then(|| numbers.concat())
}

/// Prints JSON as `jsonb` does: with spaces, without exponents, and with the shortest key first.
pub(crate) fn print_jsonb(json: &Value) -> String {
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
