//! The scramble of each type, on values in the format of `COPY … BINARY`.

mod empty;
mod forms;
mod json;
mod letters;
mod markup;
mod numbers;
mod times;

pub(crate) use empty::write_empty;
pub(crate) use forms::{is_data, is_schedule};
pub(crate) use json::{ANY_KEY, JsonMask, is_json};
pub(crate) use letters::{ADDRESS_LENGTH, decode};
pub(crate) use numbers::Decimal;
pub(crate) use times::{MICROS_PER_DAY, count_micros};

use bytes::Buf;
use holdfast_types::mask::MaskSecret;

use crate::column_type::{ColumnType, ValueType};
use crate::permutation::{Scrambler, Symbol};
use crate::rules::Rule;

const MIN_STORED_TEXT: usize = 8;

/// Masks one value after the other. A method that returns `None` has met a malformed value.
pub(crate) struct ValueMasker {
    scrambler: Scrambler,
    is_utf8: bool,
    /// Whether the text that is being masked may become longer.
    may_grow: bool,
}

impl ValueMasker {
    pub(crate) fn new(secret: MaskSecret, is_utf8: bool) -> Self {
        Self {
            scrambler: Scrambler::new(secret),
            is_utf8,
            may_grow: true,
        }
    }

    /// Appends the scramble of a value, or of an array's element. `paths` applies if it is JSON.
    pub(crate) fn scramble(
        &mut self,
        own: &ColumnType,
        paths: &JsonMask,
        value: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let scrambler = &mut self.scrambler;
        match &own.value {
            ValueType::Text | ValueType::PaddedText => {
                self.write_fitting(own, value, out, |masker, text, out| {
                    masker.write_text(text, paths, out);
                });
            }
            ValueType::Json => self.rewrite(value, out, |masker, text, out| {
                masker.write_json(text, paths, false, out)
            })?,
            ValueType::Jsonb => {
                self.rewrite(copy_header(value, 1, out)?, out, |masker, text, out| {
                    masker.write_json(text, paths, true, out)
                })?
            }
            ValueType::Xml => self.rewrite(value, out, |masker, text, out| {
                masker.write_xml(text, out);
                Some(())
            })?,
            ValueType::Labels => {
                let labels = copy_header(value, 1, out)?;
                letters::scramble(scrambler, &decode(labels, self.is_utf8), out);
            }
            ValueType::Integer(_) | ValueType::Money => {
                numbers::scramble_integer(scrambler, value, out)?;
            }
            ValueType::Numeric => numbers::scramble_numeric(scrambler, value, out)?,
            ValueType::Real => numbers::scramble_reals(scrambler, value, out),
            ValueType::Vector => {
                numbers::scramble_reals(scrambler, copy_header(value, 4, out)?, out)
            }
            ValueType::Double | ValueType::Point => {
                numbers::scramble_doubles(scrambler, value, out)
            }
            ValueType::Date => times::scramble_date(scrambler, value, out)?,
            ValueType::Time | ValueType::ZonedTime => times::scramble_clock(scrambler, value, out)?,
            ValueType::Timestamp => times::scramble_timestamp(scrambler, value, out)?,
            ValueType::Period => times::shift_period(scrambler, value, out)?,
            ValueType::Uuid => out.extend(scramble_uuid(scrambler, value.try_into().ok()?)),
            ValueType::Bytes if let Some(text) = read_stored_text(value) => {
                self.write_text(text, paths, out)
            }
            ValueType::Bytes | ValueType::DeviceAddress(_) => {
                scramble_bits(scrambler, value, value.len() * 8, out);
            }
            ValueType::Address | ValueType::Network => {
                let address = copy_header(value, 4, out)?;
                let bits = if own.value == ValueType::Network {
                    value[1].into()
                } else {
                    address.len() * 8
                };
                scramble_bits(scrambler, address, bits, out);
            }
            ValueType::Bits => {
                let bits = usize::try_from(value.get(..4)?.get_u32()).ok()?;
                scramble_bits(scrambler, copy_header(value, 4, out)?, bits, out);
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends an address that receives no mail.
    pub(crate) fn make_address(&mut self, own: &ColumnType, value: &[u8], out: &mut Vec<u8>) {
        self.write_fitting(own, value, out, |masker, text, out| {
            letters::write_address(&masker.scrambler, text, out);
        });
    }

    /// Rewrites a text, and does so again without growth if its column has no room for the result.
    fn write_fitting(
        &mut self,
        own: &ColumnType,
        value: &[u8],
        out: &mut Vec<u8>,
        write: impl Fn(&mut Self, &str, &mut Vec<u8>),
    ) {
        let value = if own.value == ValueType::PaddedText {
            value.trim_ascii_end()
        } else {
            value
        };
        let start = out.len();
        for may_grow in [true, false] {
            self.may_grow = may_grow;
            out.truncate(start);
            self.rewrite(value, out, |masker, text, out| {
                write(masker, text, out);
                Some(())
            });
            if own.modifiers.is_empty() {
                break;
            }
            let length = decode(&out[start..], self.is_utf8).chars().count();
            if own.has_room(length) {
                own.pad(length, out);
                break;
            }
        }
        self.may_grow = true;
    }

    /// Lets `write` work in UTF-8, whatever the database's encoding is.
    fn rewrite(
        &mut self,
        value: &[u8],
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Self, &str, &mut Vec<u8>) -> Option<()>,
    ) -> Option<()> {
        let start = out.len();
        write(self, &decode(value, self.is_utf8), out)?;
        if !self.is_utf8 && !out[start..].is_ascii() {
            let written = out.split_off(start);
            letters::narrow(&String::from_utf8_lossy(&written), out);
        }
        Some(())
    }

    fn write_text(&mut self, text: &str, paths: &JsonMask, out: &mut Vec<u8>) {
        if paths.rule == Some(Rule::Codes) {
            return if paths.style.has(text) {
                out.extend(text.as_bytes());
            } else {
                self.write_text(text, &JsonMask::default(), out);
            };
        }
        let start = out.len();
        if is_json(text) && self.write_json(text, paths, false, out).is_some() {
            return;
        }
        out.truncate(start);
        if paths.rule == Some(Rule::Keep) {
            out.extend(text.as_bytes());
        } else if markup::is_yaml(text) {
            self.write_yaml(text, out);
        } else {
            self.write_prose(text, out);
        }
    }
}

/// Some applications keep documents in `bytea`. Short values may be keys, whose masks must not collide.
fn read_stored_text(value: &[u8]) -> Option<&str> {
    let is_plain = |text: &&str| {
        text.chars()
            .all(|letter| !letter.is_control() || letter.is_whitespace())
    };
    str::from_utf8(value)
        .ok()
        .filter(|text| text.len() >= MIN_STORED_TEXT)
        .filter(is_plain)
}

/// Appends the first bytes of a value as they are, and returns the others.
fn copy_header<'a>(value: &'a [u8], length: usize, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (header, rest) = value.split_at_checked(length)?;
    out.extend(header);
    Some(rest)
}

/// Scrambles the first `bits` bits. The others become zero.
fn scramble_bits(scrambler: &mut Scrambler, bytes: &[u8], bits: usize, out: &mut Vec<u8>) {
    let count_unused = |place: usize| 8 - bits.saturating_sub(place * 8).min(8);
    let shifted = bytes.iter().enumerate().map(|(place, byte)| {
        Symbol::new(
            u16::from(*byte) >> count_unused(place),
            256 >> count_unused(place),
        )
    });
    scrambler.load(shifted);
    scrambler.scramble(0);
    let symbols = scrambler.symbols.iter().enumerate();
    out.extend(
        symbols.map(|(place, symbol)| (symbol.value << count_unused(place)).to_le_bytes()[0]),
    );
}

/// Keeps the version and the variant, which libraries check. A UUID of nearly all zeros is a constant, and stays.
fn scramble_uuid(scrambler: &mut Scrambler, mut uuid: [u8; 16]) -> [u8; 16] {
    if uuid.iter().filter(|byte| **byte != 0).count() <= 3 {
        return uuid;
    }
    let free_bits = || {
        (0..).map(|place| match place {
            6 => 0x0f,
            8 => 0x3f,
            _ => 0xff_u8,
        })
    };
    let bytes = uuid.into_iter().zip(free_bits());
    scrambler.load(bytes.map(|(byte, free)| Symbol::new(byte & free, u16::from(free) + 1)));
    scrambler.scramble(0);
    for ((byte, free), symbol) in uuid.iter_mut().zip(free_bits()).zip(&scrambler.symbols) {
        *byte = (*byte & !free) | symbol.to_byte();
    }
    uuid
}

#[cfg(test)]
mod tests;
