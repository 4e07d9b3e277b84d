//! PostgreSQL's binary `numeric` format: four `i16` (digits, weight, sign, scale), then big-endian
//! digits in base 10,000. Decimals of one scale convert to integer multiples of their last place.

/// Bytes before the digits.
const HEAD: usize = 8;
/// The base of the digits.
const BASE: i64 = 10_000;
/// Decimal places per digit.
const PLACES: u16 = 4;
/// The sign of a negative number. Other numbers have 0, and further values mean infinity or NaN.
const NEGATIVE: u16 = 0x4000;
/// The largest scale: 10^18 is the highest power of ten in 64 bits.
pub(super) const MAX_SCALE: u16 = 18;

/// The powers of ten that fit in an `i64`.
#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
const POWERS: [i64; MAX_SCALE as usize + 1] = {
    let mut powers = [1; _];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// Returns the scale of a field, if it is a decimal.
pub(super) fn scale_of(field: &[u8]) -> Option<u16> {
    let ([digits, _, _, scale], rest) = head_of(field)?;
    let is_whole = rest.len() == usize::from(digits).checked_mul(2)?;
    (is_whole && scale <= MAX_SCALE).then_some(scale)
}

/// Converts a decimal of this scale to an integer. Returns `None` unless [`write`] would reproduce
/// the same bytes.
#[inline]
pub(super) fn parse(field: &[u8], scale: u16) -> Option<i64> {
    let ([count, weight, sign, own_scale], rest) = head_of(field)?;
    let (digits, odd) = rest.as_chunks::<2>();
    if own_scale != scale || digits.len() != usize::from(count) || !odd.is_empty() {
        return None;
    }
    let (Some(first), Some(last)) = (digits.first(), digits.last()) else {
        return (weight == 0 && sign == 0).then_some(0);
    };
    if *first == [0; 2] || *last == [0; 2] || !(sign == 0 || sign == NEGATIVE) {
        return None;
    }
    let mut number = 0i64;
    for digit in digits {
        let digit = i64::from(u16::from_be_bytes(*digit));
        if digit >= BASE {
            return None;
        }
        number = number.checked_mul(BASE)?.checked_add(digit)?;
    }
    // The number of decimal places that the digits reach; negative if they end before the point.
    let behind = i64::from(count)
        .wrapping_sub(1)
        .wrapping_sub(i64::from(weight as i16))
        .wrapping_mul(i64::from(PLACES));
    // Only the last digit can reach beyond the scale, because it is not 0. Constant divisors are
    // much faster.
    number = match i64::from(scale).wrapping_sub(behind) {
        missing @ 0.. => number.checked_mul(*POWERS.get(missing as usize)?)?,
        -1 if number % 10 == 0 => number / 10,
        -2 if number % 100 == 0 => number / 100,
        -3 if number % 1000 == 0 => number / 1000,
        _ => return None,
    };
    Some(if sign == NEGATIVE {
        number.wrapping_neg()
    } else {
        number
    })
}

/// Appends an integer as a decimal of this scale.
#[inline]
pub(super) fn write(number: i64, scale: u16, fields: &mut Vec<u8>) {
    // The last digit holds the remaining places of the scale, padded with zeros.
    let whole = number.unsigned_abs();
    let (mut rest, last) = match scale % PLACES {
        1 => (whole / 10, (whole % 10).wrapping_mul(1000)),
        2 => (whole / 100, (whole % 100).wrapping_mul(100)),
        3 => (whole / 1000, (whole % 1000).wrapping_mul(10)),
        _ => (whole / 10_000, whole % 10_000),
    };
    // The digits, 16 bits each, with the last one in the lowest bits.
    let mut digits = u128::from(last);
    let mut count = 1u32;
    while rest != 0 {
        digits |= u128::from(rest % 10_000).wrapping_shl(count << 4);
        rest /= 10_000;
        count = count.wrapping_add(1);
    }
    let (weight, significant) = match digits {
        0 => (0, 0),
        _ => (
            (count as u16).wrapping_sub(scale.div_ceil(PLACES).wrapping_add(1)),
            count.wrapping_sub(digits.trailing_zeros() >> 4) as u16,
        ),
    };
    let sign = if number < 0 { NEGATIVE } else { 0 };
    let head = [significant, weight, sign, scale].map(u16::to_be_bytes);
    fields.extend_from_slice(head.as_flattened());
    let end = fields.len().wrapping_add(usize::from(significant) << 1);
    let digits = digits.wrapping_shl(u128::BITS.wrapping_sub(count << 4));
    fields.extend_from_slice(&digits.to_be_bytes());
    fields.truncate(end);
}

fn head_of(field: &[u8]) -> Option<([u16; 4], &[u8])> {
    let (head, rest) = field.split_first_chunk::<HEAD>()?;
    let (parts, _) = head.as_chunks::<2>();
    let mut parts = parts.iter().map(|part| u16::from_be_bytes(*part));
    let head = std::array::from_fn(|_| parts.next().unwrap_or_default());
    Some((head, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn spelt(parts: &[u16]) -> Vec<u8> {
        parts.iter().flat_map(|part| part.to_be_bytes()).collect()
    }

    #[test]
    fn decimals_are_spelt_as_the_server_does() {
        for (number, scale, parts) in [
            (0, 0, &[0, 0, 0, 0][..]),
            (0, 2, &[0, 0, 0, 2]),
            (123_456, 2, &[2, 0, 0, 2, 1234, 5600]),
            (-123_456, 2, &[2, 0, NEGATIVE, 2, 1234, 5600]),
            (1, 2, &[1, 0xffff, 0, 2, 100]),
            (1, 8, &[1, 0xfffe, 0, 8, 1]),
            (10_000, 0, &[1, 1, 0, 0, 1]),
            (100_000_000, 2, &[1, 1, 0, 2, 100]),
            (i64::MAX, 0, &[5, 4, 0, 0, 922, 3372, 368, 5477, 5807]),
        ] {
            let mut field = Vec::new();
            write(number, scale, &mut field);
            assert_eq!(field, spelt(parts), "{number} {scale}");
            assert_eq!(parse(&field, scale), Some(number), "{number} {scale}");
            assert_eq!(scale_of(&field), Some(scale));
        }
    }

    #[test]
    fn what_would_not_come_back_the_same_is_no_number() {
        for parts in [
            // NaN and the infinities.
            &[0, 0, 0xc000, 0][..],
            &[0, 0, 0xd000, 0],
            // Zero with a sign or a weight; leading and trailing zero digits.
            &[0, 0, NEGATIVE, 2],
            &[0, 1, 0, 2],
            &[2, 1, 0, 2, 0, 5],
            &[2, 1, 0, 2, 5, 0],
            // A digit beyond the base; more places than the scale; a different scale; a wrong
            // count.
            &[1, 0, 0, 2, 10_000],
            &[2, 0, 0, 2, 1, 1],
            &[1, 0, 0, 3, 1],
            &[2, 0, 0, 2, 1],
            // Too large.
            &[1, 5, 0, 2, 1],
        ] {
            assert_eq!(parse(&spelt(parts), 2), None, "{parts:?}");
        }
        assert_eq!(parse(&[0; 7], 0), None);
        assert_eq!(parse(&[0; 9], 0), None);
    }

    proptest! {
        #[test]
        fn any_number_comes_back(number in any::<i64>(), shift in 0_u32..64, scale in 0_u16..=MAX_SCALE) {
            let number = number >> shift;
            let mut field = Vec::new();
            write(number, scale, &mut field);
            // Padding to whole digits may overflow 64 bits. Any value that parses must round-trip.
            if let Some(back) = parse(&field, scale) {
                prop_assert_eq!(back, number);
            } else {
                prop_assert!(number.unsigned_abs() > i64::MAX as u64 / 1000);
            }
        }

        #[test]
        fn what_is_taken_is_spelt_the_same(
            digits in proptest::collection::vec(0_u16..10_001, 0..6), weight in -3_i16..5, sign in 0_u16..4, scale in 0_u16..12,
        ) {
            let mut parts = vec![digits.len() as u16, weight as u16, sign << 14, scale];
            parts.extend(digits);
            let field = spelt(&parts);
            if let Some(number) = parse(&field, scale) {
                let mut back = Vec::new();
                write(number, scale, &mut back);
                prop_assert_eq!(back, field);
            }
        }
    }
}
