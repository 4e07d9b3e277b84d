//! The text that PostgreSQL prints for the binary forms of common built-in types.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use std::fmt::Write;
use tokio_postgres::types::Type;

use super::scalars::{EPOCH, NEGATIVE, Scalar};
use crate::layout::Oid;

impl Scalar {
    /// Returns the form of a built-in type.
    pub fn of_type(oid: Oid) -> Self {
        match Type::from_oid(oid.0) {
            Some(Type::BOOL) => Self::Bool,
            Some(Type::INT2) => Self::Int2,
            Some(Type::INT4) => Self::Int4,
            Some(Type::INT8) => Self::Int8,
            Some(Type::FLOAT4) => Self::Float4,
            Some(Type::FLOAT8) => Self::Float8,
            Some(Type::NUMERIC) => Self::Numeric,
            Some(Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::JSON) => Self::Text,
            Some(Type::JSONB) => Self::Jsonb,
            Some(Type::BYTEA) => Self::Bytea,
            Some(Type::UUID) => Self::Uuid,
            Some(Type::DATE) => Self::Date,
            Some(Type::TIMESTAMP | Type::TIMESTAMPTZ) => Self::Timestamp,
            _ => Self::Other,
        }
    }
}

/// Returns a value's text under the pinned settings, or `None` if only the server knows it. `is_utf8`
/// says whether that is the database's encoding.
pub fn show_value(type_oid: Oid, value: &[u8], is_utf8: bool) -> Option<String> {
    let text = |bytes: &[u8]| {
        str::from_utf8(bytes)
            .ok()
            .filter(|text| is_utf8 || text.is_ascii())
            .map(str::to_owned)
    };
    // The server writes very large and very small numbers with an exponent, from other sizes on.
    let plain = |number: f64, text: String| {
        (number == 0.0 || (1e-4..1e6).contains(&number.abs())).then_some(text)
    };
    Some(match Scalar::of_type(type_oid) {
        Scalar::Bool => if value == [0] { "f" } else { "t" }.to_owned(),
        Scalar::Int2 => i16::from_be_bytes(value.try_into().ok()?).to_string(),
        Scalar::Int4 => i32::from_be_bytes(value.try_into().ok()?).to_string(),
        Scalar::Int8 => i64::from_be_bytes(value.try_into().ok()?).to_string(),
        Scalar::Float4 => {
            let number = f32::from_be_bytes(value.try_into().ok()?);
            plain(number.into(), number.to_string())?
        }
        Scalar::Float8 => {
            let number = f64::from_be_bytes(value.try_into().ok()?);
            plain(number, number.to_string())?
        }
        Scalar::Numeric => show_numeric(value)?,
        Scalar::Text => text(value)?,
        Scalar::Jsonb => text(value.strip_prefix(&[1])?)?,
        Scalar::Bytea => show_bytes(value),
        Scalar::Uuid => {
            let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| value.get(range).map(hex));
            groups.into_iter().collect::<Option<Vec<_>>>()?.join("-")
        }
        Scalar::Date => {
            let days = i32::from_be_bytes(value.try_into().ok()?);
            after_epoch(SignedDuration::from_hours(i64::from(days) * 24))?
                .date()
                .to_string()
        }
        Scalar::Timestamp => {
            let time = after_epoch(SignedDuration::from_micros(i64::from_be_bytes(
                value.try_into().ok()?,
            )))?;
            let zone = if type_oid.0 == Type::TIMESTAMPTZ.oid() {
                "+00"
            } else {
                ""
            };
            format!("{} {}{zone}", time.date(), time.time())
        }
        Scalar::Other => return None,
    })
}

/// Returns the text of a `bytea`.
pub fn show_bytes(value: &[u8]) -> String {
    format!("\\x{}", hex(value))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn after_epoch(duration: SignedDuration) -> Option<DateTime> {
    DateTime::from(EPOCH)
        .checked_add(duration)
        .ok()
        .filter(|time| time.year() > 0)
}

fn show_numeric(value: &[u8]) -> Option<String> {
    let words: Vec<_> = value
        .as_chunks()
        .0
        .iter()
        .map(|word| u16::from_be_bytes(*word))
        .collect();
    let [_, weight, sign @ (0 | NEGATIVE), scale, digits @ ..] = words.as_slice() else {
        return None;
    };
    let weight = i32::from(weight.cast_signed());
    // The digits for a power of 10,000.
    let group = |power: i32| {
        let digit = usize::try_from(weight - power)
            .ok()
            .and_then(|index| digits.get(index));
        format!("{:04}", digit.unwrap_or(&0))
    };
    let whole: String = (0..=weight).rev().map(group).collect();
    let mut fraction: String = (1..=i32::from(scale.div_ceil(4)))
        .map(|power| group(-power))
        .collect();
    fraction.truncate(usize::from(*scale));
    let whole = Some(whole.trim_start_matches('0'))
        .filter(|digits| !digits.is_empty())
        .unwrap_or("0");
    let sign = if *sign == 0 { "" } else { "-" };
    let point = if *scale == 0 { "" } else { "." };
    Some(format!("{sign}{whole}{point}{fraction}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use proptest::prelude::*;

    /// The other direction is compared with a server.
    fn show_again(kind: &Type, text: &str) -> Option<String> {
        let oid = Oid(kind.oid());
        let mut value = BytesMut::new();
        Scalar::of_type(oid).put(text.as_bytes(), &mut value)?;
        show_value(oid, &value, true)
    }

    #[test]
    fn common_values_are_shown_as_the_server_printed_them() {
        let values = [
            (Type::BOOL, "t"),
            (Type::INT8, "-9223372036854775808"),
            (Type::FLOAT4, "0.1"),
            (Type::FLOAT8, "-12.5"),
            (Type::NUMERIC, "0.00"),
            (Type::JSONB, r#"{"é": 1}"#),
            (Type::BYTEA, "\\x00ff"),
            (Type::UUID, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
            (Type::DATE, "0999-12-31"),
            (Type::TIMESTAMP, "1999-12-31 23:59:59"),
            (Type::TIMESTAMPTZ, "2026-02-03 04:05:06.07+00"),
        ];
        for (kind, text) in values {
            assert_eq!(show_again(&kind, text).as_deref(), Some(text));
        }
    }

    #[test]
    fn unusual_values_are_left_to_the_server() {
        assert_eq!(show_again(&Type::FLOAT8, "1e+20"), None);
        assert_eq!(
            show_value(Oid(Type::DATE.oid()), &i32::MAX.to_be_bytes(), true),
            None
        );
        assert_eq!(
            show_value(Oid(Type::NUMERIC.oid()), &[0, 0, 0, 0, 0xc0, 0, 0, 0], true),
            None
        );
        assert_eq!(
            show_value(Oid(Type::TEXT.oid()), "é".as_bytes(), false),
            None
        );
    }

    proptest! {
        #[test]
        fn numbers_keep_their_digits(text in "(-?[1-9][0-9]{0,20}|0)(\\.[0-9]{1,14})?") {
            prop_assert_eq!(show_again(&Type::NUMERIC, &text), Some(text));
        }
    }
}
