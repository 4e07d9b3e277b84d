//! The scramble of each type, on values in the format of `COPY … BINARY`.

mod json;
mod numbers;
mod text;

pub(crate) use numbers::Decimal;
pub(crate) use text::{ADDRESS_LENGTH, write_address};

use crate::column_type::ValueType;
use crate::permutation::{Scrambler, Symbol};

const DAYS_PER_YEAR: i64 = 365;
const SECONDS_PER_DAY: i64 = 86_400;
pub(crate) const MICROS_PER_SECOND: i64 = 1_000_000;
pub(crate) const MICROS_PER_DAY: i64 = SECONDS_PER_DAY * MICROS_PER_SECOND;

/// Appends a value's scramble. Returns `None` if the value is malformed.
pub(crate) fn scramble_value(
    scrambler: &mut Scrambler,
    (value_type, is_utf8): (&ValueType, bool),
    value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    match value_type {
        ValueType::Text | ValueType::PaddedText => {
            text::scramble(scrambler, &text::decode(value, is_utf8), out)
        }
        ValueType::Json => json::scramble(scrambler, (value, is_utf8), out)?,
        ValueType::Jsonb => {
            let (version, json) = value.split_first()?;
            out.push(*version);
            json::scramble(scrambler, (json, is_utf8), out)?;
        }
        ValueType::Integer(_) => numbers::scramble_integer(scrambler, value, out)?,
        ValueType::Numeric => numbers::scramble_numeric(scrambler, value, out)?,
        ValueType::Real => {
            let number = f32::from_be_bytes(value.try_into().ok()?);
            out.extend(numbers::scramble_float(scrambler, number, f32::is_finite).to_be_bytes());
        }
        ValueType::Double => {
            let number = f64::from_be_bytes(value.try_into().ok()?);
            out.extend(numbers::scramble_float(scrambler, number, f64::is_finite).to_be_bytes());
        }
        ValueType::Date => match i32::from_be_bytes(value.try_into().ok()?) {
            i32::MIN | i32::MAX => out.extend(value),
            day => out.extend(
                i32::try_from(scramble_day(scrambler, day.into()))
                    .ok()?
                    .to_be_bytes(),
            ),
        },
        ValueType::Time => match i64::from_be_bytes(value.try_into().ok()?) {
            time @ 0..MICROS_PER_DAY => out.extend(scramble_time(scrambler, 0, time).to_be_bytes()),
            _ => out.extend(value),
        },
        ValueType::Timestamp => match i64::from_be_bytes(value.try_into().ok()?) {
            i64::MIN | i64::MAX => out.extend(value),
            instant => {
                let day = scramble_day(scrambler, instant.div_euclid(MICROS_PER_DAY));
                let time = scramble_time(scrambler, day, instant.rem_euclid(MICROS_PER_DAY));
                out.extend(
                    day.checked_mul(MICROS_PER_DAY)?
                        .checked_add(time)?
                        .to_be_bytes(),
                );
            }
        },
        ValueType::Uuid => scramble_uuid(scrambler, value.try_into().ok()?, out),
        ValueType::Bytes => scramble_bytes(scrambler, value, out),
        ValueType::Address => {
            let (header, address) = value.split_at_checked(4)?;
            out.extend(header);
            scramble_bytes(scrambler, address, out);
        }
        ValueType::Boolean | ValueType::Enum(_) | ValueType::Entries | ValueType::Other => {
            return None;
        }
    }
    Some(())
}

/// Returns a day that is less than a year away.
fn scramble_day(scrambler: &mut Scrambler, day: i64) -> i64 {
    let year = day.div_euclid(DAYS_PER_YEAR);
    year * DAYS_PER_YEAR
        + scrambler.scramble_below(year, day.rem_euclid(DAYS_PER_YEAR), DAYS_PER_YEAR)
}

/// Keeps the fraction of the second, so that the result has the column's precision.
fn scramble_time(scrambler: &mut Scrambler, day: i64, micros: i64) -> i64 {
    let second = scrambler.scramble_below(day, micros / MICROS_PER_SECOND, SECONDS_PER_DAY);
    second * MICROS_PER_SECOND + micros % MICROS_PER_SECOND
}

fn scramble_bytes(scrambler: &mut Scrambler, bytes: &[u8], out: &mut Vec<u8>) {
    scrambler.load(bytes.iter().map(|byte| Symbol::new(*byte, 256)));
    scrambler.scramble(0);
    out.extend(scrambler.symbols.iter().map(|symbol| symbol.to_byte()));
}

/// Keeps the version and the variant, which libraries check.
fn scramble_uuid(scrambler: &mut Scrambler, uuid: [u8; 16], out: &mut Vec<u8>) {
    let find_free_bits = |place| match place {
        6 => 0x0f,
        8 => 0x3f,
        _ => 0xff_u8,
    };
    let bytes = || uuid.into_iter().zip((0..).map(find_free_bits));
    scrambler.load(bytes().map(|(byte, free)| Symbol::new(byte & free, u16::from(free) + 1)));
    scrambler.scramble(0);
    let pairs = bytes().zip(&scrambler.symbols);
    out.extend(pairs.map(|((byte, free), symbol)| (byte & !free) | symbol.to_byte()));
}

#[cfg(test)]
mod tests;
