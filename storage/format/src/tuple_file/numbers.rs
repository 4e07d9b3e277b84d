//! Packs a column's numbers into as few bytes as possible: subtracts the minimum, divides by the
//! greatest common divisor, and stores deltas if they are smaller. This removes most bytes of
//! counters and of timestamps with millisecond resolution.

use holdfast_types::Fault;

use super::unknown_encoding;
use crate::wire::{Decoder, Encoder};

/// The bit of the form byte that marks deltas. The lower bits hold the bytes per number.
const DELTA: u8 = 1 << 4;
/// The maximum size of a packed number, in bytes.
const MAX_SIZE: u8 = 8;
/// The bits that deltas must save per number. Deltas of random numbers are about as long as the
/// numbers.
const MIN_DELTA_GAIN_BITS: u64 = 2;
/// In a long column, one number in this many decides for or against deltas. A prime avoids the
/// periods of most data.
const SAMPLE_DISTANCE: usize = 13;
/// The length from which a column is sampled.
const MIN_SAMPLED: usize = 4096;

/// How the numbers of a column are packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Packing {
    base: u64,
    step: u64,
    is_delta: bool,
    /// Bytes per number.
    size: u8,
}

impl Packing {
    /// Packs numbers, in place.
    pub(super) fn pack(numbers: &mut [u64]) -> Self {
        let least = numbers.iter().map(|number| *number as i64).min();
        let least = least.unwrap_or(0);
        let step = step_of(numbers, least as u64);
        let scaled = |number: u64| step.divide(number.wrapping_sub(least as u64));
        let mut direct = 0u64;
        let mut differences = 0u64;
        let distance = match numbers.len() {
            MIN_SAMPLED.. => SAMPLE_DISTANCE,
            _ => 1,
        };
        for [before, number] in numbers.array_windows().step_by(distance) {
            let before = scaled(*before);
            let number = scaled(*number);
            let difference = bits(zigzag(number.wrapping_sub(before)));
            direct = direct.wrapping_add(bits(number));
            differences = differences.wrapping_add(difference.wrapping_add(MIN_DELTA_GAIN_BITS));
        }
        let is_delta = differences < direct;
        let mut all = 0u64;
        let mut before = 0u64;
        for number in numbers {
            let own = scaled(*number);
            *number = if is_delta {
                zigzag(own.wrapping_sub(before))
            } else {
                own
            };
            (all, before) = (all | *number, own);
        }
        Self {
            base: least as u64,
            step: step.value,
            is_delta,
            size: bits(all).div_ceil(8) as u8,
        }
    }

    /// Returns whether packing is better than shuffling fields of `width` bytes.
    pub(super) fn is_gain(self, width: u32) -> bool {
        self.is_delta || self.step > 1 || u32::from(self.size) < width
    }

    /// Splits packed numbers into byte planes: all lowest bytes, then all second bytes, and so on.
    pub(super) fn planes(self, packed: &[u64], planes: &mut Vec<u8>) {
        planes.clear();
        for byte in 0..u32::from(self.size) {
            let shift = byte.wrapping_mul(8) & 63;
            planes.extend(packed.iter().map(|number| (number >> shift) as u8));
        }
    }

    pub(super) fn encode(self, encoder: &mut Encoder) {
        let delta = if self.is_delta { DELTA } else { 0 };
        encoder.u8(self.size | delta).u64(self.base).u64(self.step);
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, Fault> {
        let form = decoder.u8()?;
        let packing = Self {
            base: decoder.u64()?,
            step: decoder.u64()?,
            is_delta: form & DELTA != 0,
            size: form & !DELTA,
        };
        if packing.size > MAX_SIZE || packing.step == 0 {
            return Err(unknown_encoding());
        }
        Ok(packing)
    }

    /// Returns the length of the planes of `count` numbers.
    pub(super) fn length(self, count: usize) -> usize {
        count.saturating_mul(usize::from(self.size))
    }

    /// Unpacks `count` signed numbers from their planes.
    pub(super) fn unpack(self, planes: &[u8], count: usize, numbers: &mut Vec<u64>) {
        numbers.clear();
        numbers.resize(count, 0);
        let lanes = planes.chunks_exact(count.max(1));
        for (lane, shift) in lanes.zip((0u32..64).step_by(8)) {
            for (number, byte) in numbers.iter_mut().zip(lane) {
                *number |= u64::from(*byte) << (shift & 63);
            }
        }
        let mut before = 0u64;
        for number in numbers {
            if self.is_delta {
                before = before.wrapping_add(unzigzag(*number));
                *number = before;
            }
            *number = number.wrapping_mul(self.step).wrapping_add(self.base);
        }
    }
}

/// A divisor that divides its multiples by one multiplication, which is several times faster than a
/// division (Warren, Hacker's Delight, 10-16 and 10-17).
#[derive(Debug, Clone, Copy)]
struct Divisor {
    value: u64,
    /// The inverse of its odd part, modulo 2^64.
    inverse: u64,
    max_quotient: u64,
}

impl Divisor {
    /// `value` must not be 0.
    fn new(value: u64) -> Self {
        let odd = value.wrapping_shr(value.trailing_zeros());
        // An odd number is its own inverse in three bits. Each round doubles the correct bits.
        let refine =
            |inverse: u64, _| inverse.wrapping_mul(2u64.wrapping_sub(odd.wrapping_mul(inverse)));
        Self {
            value,
            inverse: (0..5).fold(odd, refine),
            max_quotient: u64::MAX.checked_div(value).unwrap_or(0),
        }
    }

    /// Returns the quotient of a multiple. For any other number, the result exceeds `max_quotient`.
    fn divide(self, number: u64) -> u64 {
        (number.wrapping_mul(self.inverse)).rotate_right(self.value.trailing_zeros())
    }
}

/// Returns the greatest common divisor of all offsets from `base`.
fn step_of(numbers: &[u64], base: u64) -> Divisor {
    let mut offsets = numbers.iter().map(|number| number.wrapping_sub(base));
    let mut step = Divisor::new(offsets.find(|offset| *offset != 0).unwrap_or(1));
    while step.value > 1
        && let Some(offset) = offsets.find(|offset| step.divide(*offset) > step.max_quotient)
    {
        step = Divisor::new(common_divisor(offset, step.value));
    }
    step
}

fn common_divisor(mut larger: u64, mut smaller: u64) -> u64 {
    while smaller != 0 {
        (larger, smaller) = (smaller, larger.checked_rem(smaller).unwrap_or(0));
    }
    larger
}

const fn bits(number: u64) -> u64 {
    (u64::BITS.wrapping_sub(number.leading_zeros())) as u64
}

const fn zigzag(difference: u64) -> u64 {
    (difference << 1) ^ (((difference as i64) >> 63) as u64)
}

const fn unzigzag(number: u64) -> u64 {
    (number >> 1) ^ (number & 1).wrapping_neg()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn packed(numbers: &[i64]) -> (Packing, Vec<u8>) {
        let mut own: Vec<u64> = numbers.iter().map(|number| *number as u64).collect();
        let packing = Packing::pack(&mut own);
        let mut planes = Vec::new();
        packing.planes(&own, &mut planes);
        (packing, planes)
    }

    fn there_and_back(numbers: &[i64]) -> Packing {
        let (packing, planes) = packed(numbers);
        assert_eq!(planes.len(), packing.length(numbers.len()));
        let mut head = Encoder::default();
        packing.encode(&mut head);
        let read = Packing::decode(&mut Decoder::new(&head.0, "it")).expect("sound");
        assert_eq!(read, packing);
        let mut back = Vec::new();
        read.unpack(&planes, numbers.len(), &mut back);
        let back: Vec<i64> = back.into_iter().map(|number| number as i64).collect();
        assert_eq!(back, numbers);
        packing
    }

    #[test]
    fn clocks_and_counters_are_short() {
        let milliseconds: Vec<i64> = (0..1000).map(|n| n * 7_919_000 % 86_400_000_000).collect();
        let packing = there_and_back(&milliseconds);
        assert!(packing.step >= 1000 && packing.is_gain(8), "{packing:?}");
        let counter: Vec<i64> = (0..1000).map(|n| -500 + n).collect();
        let packing = there_and_back(&counter);
        assert_eq!((packing.size, packing.is_delta), (1, true));
        let same = there_and_back(&[i64::MIN; 9]);
        assert_eq!((same.size, same.is_gain(8)), (0, true));
        there_and_back(&[]);
        let ends = there_and_back(&[i64::MIN, i64::MAX, 0, -1, i64::MIN]);
        assert_eq!((ends.size, ends.step), (8, 1));
        let scattered = there_and_back(&[0, 1 << 30, 1, 2, 1 << 29]);
        assert!(
            scattered.is_gain(8) && !scattered.is_gain(4),
            "{scattered:?}"
        );
    }

    #[test]
    fn impossible_forms_are_refused() {
        let mut head = Encoder::default();
        there_and_back(&[1, 2, 4]).encode(&mut head);
        let form = |byte: u8| {
            let mut bytes = head.0.clone();
            bytes[0] = byte;
            Packing::decode(&mut Decoder::new(&bytes, "it")).is_ok()
        };
        assert!(form(8) && form(DELTA | 8));
        assert!(!form(9) && !form(DELTA | 9) && !form(1 << 5));
        let mut zero = head.0.clone();
        zero[9..17].fill(0);
        assert!(Packing::decode(&mut Decoder::new(&zero, "it")).is_err());
    }

    proptest! {
        #[test]
        fn a_divisor_knows_its_multiples(value: u64, number: u64, shift in 0_u32..64) {
            let divisor = Divisor::new((value >> shift).max(1));
            let rest = number % divisor.value;
            prop_assert_eq!(divisor.divide(number - rest), number / divisor.value);
            prop_assert_eq!(divisor.divide(number) > divisor.max_quotient, rest != 0);
        }

        #[test]
        fn any_numbers_come_back(
            numbers in proptest::collection::vec(any::<i64>(), 0..200),
            shift in 0_u32..64, step in 1_i64..5000,
        ) {
            there_and_back(&numbers);
            let small: Vec<i64> = numbers.iter().map(|number| (number >> shift).wrapping_mul(step)).collect();
            there_and_back(&small);
        }
    }
}
