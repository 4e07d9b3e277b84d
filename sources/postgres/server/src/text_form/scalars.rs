//! The binary forms of common base types.

use bytes::{BufMut, BytesMut};
use jiff::civil::{Date, DateTime, date};
use std::str::FromStr;

/// The day from which PostgreSQL counts.
pub(super) const EPOCH: Date = date(2000, 1, 1);

/// The decimal digits in one digit of a `numeric`.
const GROUP: usize = 4;

/// The sign of a negative `numeric`.
pub(super) const NEGATIVE: u16 = 0x4000;

/// The binary form of a base type or an enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    Jsonb,
    Bytea,
    Uuid,
    Date,
    Timestamp,
    /// Only the server knows it.
    Other,
}

impl Scalar {
    /// Returns the form of a type, from the names of its built-in output and send functions.
    pub fn of_functions(output: &str, send: &str) -> Self {
        match (output, send) {
            ("boolout", "boolsend") => Self::Bool,
            ("int2out", "int2send") => Self::Int2,
            ("int4out", "int4send") => Self::Int4,
            ("int8out", "int8send") => Self::Int8,
            ("float4out", "float4send") => Self::Float4,
            ("float8out", "float8send") => Self::Float8,
            ("numeric_out", "numeric_send") => Self::Numeric,
            ("textout", "textsend")
            | ("varcharout", "varcharsend")
            | ("bpcharout", "bpcharsend")
            | ("json_out", "json_send")
            | ("enum_out", "enum_send") => Self::Text,
            ("jsonb_out", "jsonb_send") => Self::Jsonb,
            ("byteaout", "byteasend") => Self::Bytea,
            ("uuid_out", "uuid_send") => Self::Uuid,
            ("date_out", "date_send") => Self::Date,
            ("timestamp_out", "timestamp_send") | ("timestamptz_out", "timestamptz_send") => {
                Self::Timestamp
            }
            _ => Self::Other,
        }
    }

    /// Appends a value. Returns `None` if the server must convert it.
    pub fn put(self, text: &[u8], out: &mut BytesMut) -> Option<()> {
        match self {
            Self::Bool => out.put_u8(u8::from(*text.first()? == b't')),
            Self::Int2 => out.put_i16(parse(text)?),
            Self::Int4 => out.put_i32(parse(text)?),
            Self::Int8 => out.put_i64(parse(text)?),
            Self::Float4 => out.put_f32(parse(text)?),
            Self::Float8 => out.put_f64(parse(text)?),
            Self::Numeric => put_numeric(text, out)?,
            Self::Text => out.put_slice(text),
            Self::Jsonb => {
                // The version of the format.
                out.put_u8(1);
                out.put_slice(text);
            }
            Self::Bytea => put_hex(text.strip_prefix(b"\\x")?, out)?,
            Self::Uuid => {
                for group in text.split(|byte| *byte == b'-') {
                    put_hex(group, out)?;
                }
            }
            Self::Date => {
                let hours = parse::<Date>(text)?.duration_since(EPOCH).as_hours();
                out.put_i32(i32::try_from(hours / 24).ok()?);
            }
            Self::Timestamp => out.put_i64(parse_timestamp(text)?),
            Self::Other => return None,
        }
        Some(())
    }
}

pub(super) fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Parses a time in UTC, and returns the microseconds since 2000.
pub fn parse_timestamp(text: &[u8]) -> Option<i64> {
    let time: DateTime = parse(text.strip_suffix(b"+00").unwrap_or(text))?;
    i64::try_from(time.duration_since(EPOCH.into()).as_micros()).ok()
}

fn put_hex(digits: &[u8], out: &mut BytesMut) -> Option<()> {
    let value = |digit: u8| u8::try_from(char::from(digit).to_digit(16)?).ok();
    let (pairs, []) = digits.as_chunks::<2>() else {
        return None;
    };
    out.reserve(pairs.len());
    for [high, low] in pairs {
        out.put_u8(value(*high)? << 4 | value(*low)?);
    }
    Some(())
}

/// Appends the number of digits, the weight of the first, the sign, the scale and the digits. They
/// have the base 10,000, and no zeros at either end.
fn put_numeric(text: &[u8], out: &mut BytesMut) -> Option<()> {
    let (sign, text) = text
        .strip_prefix(b"-")
        .map_or((0, text), |unsigned| (NEGATIVE, unsigned));
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let whole = parts.next()?;
    let fraction = parts.next().unwrap_or_default();
    let mut digits = Vec::with_capacity(text.len() / GROUP + 2);
    for group in whole.rchunks(GROUP).rev() {
        digits.push(parse::<u16>(group)?);
    }
    let whole_digits = digits.len();
    for group in fraction.chunks(GROUP) {
        let missing = u32::try_from(GROUP - group.len()).ok()?;
        digits.push(parse::<u16>(group)? * 10_u16.pow(missing));
    }
    let end = digits.iter().rposition(|digit| *digit != 0);
    let (weight, digits) = match digits.iter().position(|digit| *digit != 0).zip(end) {
        Some((first, last)) => (
            whole_digits.checked_signed_diff(first + 1)?,
            &digits[first..=last],
        ),
        None => (0, &[][..]),
    };
    out.put_u16(u16::try_from(digits.len()).ok()?);
    out.put_i16(i16::try_from(weight).ok()?);
    out.put_u16(sign);
    out.put_u16(u16::try_from(fraction.len()).ok()?);
    for digit in digits {
        out.put_u16(*digit);
    }
    Some(())
}
