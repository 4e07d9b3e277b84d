//! Scrambles numbers. A number keeps its sign and the count of its digits, and gets the same mask in every exact type.

use bytes::{Buf, BufMut};
use std::fmt::LowerExp;
use std::str::FromStr;

use crate::permutation::{Scrambler, Symbol};

/// The signs of a `numeric`. Others stand for NaN and the infinities.
const POSITIVE: u16 = 0;
const NEGATIVE: u16 = 0x4000;

/// The number of decimal digits in one digit of a `numeric`.
const GROUP: usize = 4;

/// A number as its significant digits, each from 0 to 9.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// The digits before the point, without leading zeros.
    pub(crate) whole: Vec<u8>,
    /// The digits after it, without trailing zeros.
    fraction: Vec<u8>,
    /// The number of digits that are shown after the point.
    pub(crate) scale: usize,
}

impl Decimal {
    /// Parses digits with an optional sign and point.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let read = |digits: &str| {
            digits
                .bytes()
                .map(|byte| byte.is_ascii_digit().then(|| byte - b'0'))
                .collect()
        };
        let significant: Option<_> = read(whole.trim_start_matches('0'));
        let places: Option<_> = read(fraction.trim_end_matches('0'));
        (!whole.is_empty()).then_some(Self {
            is_negative: digits != text,
            whole: significant?,
            fraction: places?,
            scale: fraction.len(),
        })
    }

    pub(crate) fn print(&self) -> String {
        let print = |digits: &[u8]| {
            digits
                .iter()
                .map(|digit| char::from(b'0' + digit))
                .collect::<String>()
        };
        let sign = if self.is_negative { "-" } else { "" };
        let point = if self.scale > 0 { "." } else { "" };
        format!(
            "{sign}{:0>1}{point}{:0<2$}",
            print(&self.whole),
            print(&self.fraction),
            self.scale
        )
    }

    fn scramble(&mut self, scrambler: &mut Scrambler) {
        let digits = self.whole.iter().chain(&self.fraction);
        scrambler.load(digits.map(|digit| Symbol::new(*digit, 10)));
        let has_whole = !self.whole.is_empty();
        let has_fraction = !self.fraction.is_empty();
        let size = find_integer_size(&scrambler.symbols, self.is_negative);
        scrambler.scramble_until(0, |digits| {
            let is_zero = |digit: Option<&Symbol>| digit.is_some_and(|digit| digit.value == 0);
            match (has_whole && is_zero(digits.first()), has_fraction) {
                (true, _) => false,
                (false, true) => !is_zero(digits.last()),
                (false, false) => find_integer_size(digits, self.is_negative) == size,
            }
        });
        for (digit, symbol) in self
            .whole
            .iter_mut()
            .chain(&mut self.fraction)
            .zip(&scrambler.symbols)
        {
            *digit = symbol.to_byte();
        }
    }

    /// Reads a finite `numeric`.
    pub(crate) fn decode(mut value: &[u8]) -> Option<Self> {
        let _count = value.try_get_u16().ok()?;
        let weight = isize::from(value.try_get_i16().ok()?);
        let is_negative = value.try_get_u16().ok()? == NEGATIVE;
        let scale = usize::from(value.try_get_u16().ok()?);
        let groups = value.as_chunks().0;
        let print_group = |place: isize| {
            let group = usize::try_from(place)
                .ok()
                .and_then(|place| groups.get(place));
            format!("{:04}", group.map_or(0, |bytes| u16::from_be_bytes(*bytes)))
        };
        let whole: String = (0..=weight).map(print_group).collect();
        let fraction: String = (weight + 1..)
            .take(scale.div_ceil(GROUP))
            .map(print_group)
            .collect();
        let number = Self::parse(&format!("0{whole}.{}", &fraction[..scale]))?;
        Some(Self {
            is_negative,
            ..number
        })
    }

    /// Appends it as a `numeric`. Returns `None` if it has too many digits for that, or for its scale.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Option<()> {
        let whole_groups = self.whole.len().div_ceil(GROUP);
        let mut digits = vec![0; whole_groups * GROUP - self.whole.len()];
        digits.extend(self.whole.iter().chain(&self.fraction));
        digits.resize(digits.len().next_multiple_of(GROUP), 0);
        let join = |group: &[u8]| {
            group
                .iter()
                .fold(0, |high, digit| high * 10 + u16::from(*digit))
        };
        let all: Vec<u16> = digits.chunks(GROUP).map(join).collect();
        let first = all.iter().position(|group| *group != 0).unwrap_or(0);
        let groups = &all[first
            ..all
                .iter()
                .rposition(|group| *group != 0)
                .map_or(0, |last| last + 1)];
        let weight = i64::try_from(whole_groups).ok()? - 1 - i64::try_from(first).ok()?;
        let is_zero = groups.is_empty();
        out.put_u16(groups.len().try_into().ok()?);
        out.put_i16(if is_zero { 0 } else { weight.try_into().ok()? });
        out.put_u16(if self.is_negative && !is_zero {
            NEGATIVE
        } else {
            POSITIVE
        });
        out.put_u16(self.scale.try_into().ok()?);
        out.extend(groups.iter().flat_map(|group| group.to_be_bytes()));
        (self.fraction.len() <= self.scale).then_some(())
    }
}

/// Counts the integer types that are too small for a number. A mask must fit into the same ones.
fn find_integer_size(digits: &[Symbol], is_negative: bool) -> usize {
    let join =
        |high: u64, digit: &Symbol| high.saturating_mul(10).saturating_add(digit.value.into());
    let magnitude = digits.iter().fold(0, join);
    let limits = [15, 31, 63].map(|bits| (1_u64 << bits) - u64::from(!is_negative));
    limits
        .into_iter()
        .filter(|limit| magnitude > *limit)
        .count()
}

/// Scrambles a number without a sign, such as `1.50` or `2e9`. The exponent stays.
pub(super) fn scramble_text(
    scrambler: &mut Scrambler,
    text: &str,
    is_negative: bool,
) -> Option<String> {
    let (digits, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    let mut number = Decimal::parse(digits)?;
    number.is_negative = is_negative;
    number.scramble(scrambler);
    number.is_negative = false;
    Some(number.print() + exponent)
}

pub(super) fn scramble_integer(
    scrambler: &mut Scrambler,
    mut value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    let size = Some(value.len()).filter(|size| [2, 4, 8].contains(size))?;
    let mut number = Decimal::parse(&value.get_int(size).to_string())?;
    number.scramble(scrambler);
    out.put_int(number.print().parse().ok()?, size);
    Some(())
}

pub(super) fn scramble_numeric(
    scrambler: &mut Scrambler,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    if ![POSITIVE, NEGATIVE].contains(&value.get(4..)?.try_get_u16().ok()?) {
        out.extend(value);
        return Some(());
    }
    let mut number = Decimal::decode(value)?;
    number.scramble(scrambler);
    number.encode(out)
}

pub(super) fn scramble_reals(scrambler: &mut Scrambler, value: &[u8], out: &mut Vec<u8>) {
    for bytes in value.as_chunks().0 {
        out.put_f32(scramble_float(
            scrambler,
            f32::from_be_bytes(*bytes),
            f32::is_finite,
        ));
    }
}

pub(super) fn scramble_doubles(scrambler: &mut Scrambler, value: &[u8], out: &mut Vec<u8>) {
    for bytes in value.as_chunks().0 {
        out.put_f64(scramble_float(
            scrambler,
            f64::from_be_bytes(*bytes),
            f64::is_finite,
        ));
    }
}

/// NaN and the infinities stay. A mask that would overflow is zero.
fn scramble_float<T>(scrambler: &mut Scrambler, number: T, is_finite: fn(T) -> bool) -> T
where
    T: Copy + Default + FromStr + LowerExp,
{
    if !is_finite(number) {
        return number;
    }
    let text = format!("{number:e}");
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    let masked = scramble_text(scrambler, digits, false)
        .and_then(|digits| format!("{sign}{digits}").parse().ok());
    masked
        .filter(|masked| is_finite(*masked))
        .unwrap_or_default()
}
