//! The base types whose values have several binary forms, or a form that binary input rejects.

use bytes::BufMut;
use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;

use super::{ValueForm, text_query};

/// A kind of binary value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScalarKind {
    /// A `real`. A NaN has a sign and a payload, which its text lacks.
    Real,
    /// Numbers of double precision, after a header that is shorter than one of them.
    Doubles,
    /// A `box`. An assignment to a corner can swap the corners, and input sorts them.
    Box,
    /// A `cube`. One whose corners are equal is read back as a point.
    Cube,
    /// Text, which ends at a zero byte. A cast can store one.
    Text,
    /// XML. Its output drops a leading newline.
    Xml,
    /// A `tsquery`. Input rejects an empty one, and its text omits some parentheses.
    TextQuery,
    /// Input rejects an empty `int2vector`.
    Int2Vector,
    /// Input rejects an empty `oidvector`.
    OidVector,
    /// PostGIS rejects open rings and lines of one point, unless the same bytes come as text in hex.
    Geometry,
    /// Text that input pads with spaces to this many characters. Only a column has that length, so
    /// no catalog records this kind.
    #[serde(skip)]
    PaddedText(usize),
}

/// The size of the header of an array with one dimension, in bytes.
const ARRAY_HEADER: usize = 20;

/// The bit in the header of a cube that has only one corner.
const CUBE_IS_POINT: u32 = 1 << 31;

/// The NaNs that the server reads from text.
const REAL_NAN: u32 = 0x7fc0_0000;
const DOUBLE_NAN: u64 = 0x7ff8_0000_0000_0000;

/// The elements of the placeholders for vectors.
const PLACEHOLDER_NUMBERS: [u16; 8] = [31415, 27182, 14142, 17320, 22360, 26457, 16180, 30102];

impl ScalarKind {
    pub(super) const WITH_PLACEHOLDER: [Self; 3] =
        [Self::TextQuery, Self::Int2Vector, Self::OidVector];

    /// Identifies a kind by the name of a built-in type, or that of a well-known extension.
    pub fn of_type(name: &str) -> Option<Self> {
        Some(match name {
            "float4" => Self::Real,
            "float8" | "point" | "lseg" | "line" | "circle" | "path" | "polygon" => Self::Doubles,
            "box" => Self::Box,
            "text" | "varchar" | "bpchar" => Self::Text,
            "xml" => Self::Xml,
            "tsquery" => Self::TextQuery,
            "int2vector" => Self::Int2Vector,
            "oidvector" => Self::OidVector,
            "geometry" | "geography" => Self::Geometry,
            _ => return None,
        })
    }

    /// Identifies a kind by the C function that writes it, because any type may have any name.
    pub(super) fn of_function(name: &str) -> Option<Self> {
        match name.strip_suffix("send")?.trim_end_matches('_') {
            "LWGEOM" => Some(Self::Geometry),
            "poly" => Some(Self::Doubles),
            "cube" => Some(Self::Cube),
            type_name => Self::of_type(type_name),
        }
    }

    /// Returns the text of the placeholder that stands for an empty value in binary input. Removing
    /// the placeholder from the text of a whole column gives the empty value back. This works
    /// inside arrays and composites too, because the placeholder contains a space and is therefore
    /// always quoted.
    pub(super) fn placeholder(self) -> Option<String> {
        match self {
            Self::TextQuery => Some(text_query::print_placeholder()),
            Self::Int2Vector | Self::OidVector => Some(
                PLACEHOLDER_NUMBERS
                    .map(|number| number.to_string())
                    .join(" "),
            ),
            _ => None,
        }
    }

    /// Whether a value is the same in all forms.
    pub(super) fn is_ordinary(self, value: &[u8]) -> bool {
        match self {
            Self::Real => {
                !<[u8; 4]>::try_from(value).is_ok_and(|bytes| f32::from_be_bytes(bytes).is_nan())
            }
            Self::Doubles => {
                let (_, numbers) = value.as_rchunks();
                !numbers
                    .iter()
                    .any(|bytes| f64::from_be_bytes(*bytes).is_nan())
            }
            Self::Box => Self::Doubles.is_ordinary(value) && sort_corners(value).is_none(),
            Self::Cube => Self::Doubles.is_ordinary(value) && as_point(value).is_none(),
            Self::Text => memchr::memchr(0, value).is_none(),
            Self::Xml => value.first() != Some(&b'\n'),
            Self::TextQuery => false,
            Self::Int2Vector | Self::OidVector => value.len() > ARRAY_HEADER,
            Self::Geometry => true,
            Self::PaddedText(length) => count_characters(value) >= length,
        }
    }

    /// Appends a value that is not [ordinary](Self::is_ordinary), in any form but the neutral one.
    pub(super) fn convert(self, value: &[u8], form: ValueForm, out: &mut Vec<u8>) -> Option<()> {
        match (self, form) {
            (Self::Text, _) => out.put_slice(value.split(|byte| *byte == 0).next()?),
            (Self::PaddedText(length), _) => {
                out.put_slice(value);
                out.put_bytes(b' ', length.saturating_sub(count_characters(value)));
            }
            (Self::TextQuery, ValueForm::Loadable) => text_query::put_loadable(value, out),
            (Self::Int2Vector | Self::OidVector, ValueForm::Loadable) => {
                self.put_vector(&PLACEHOLDER_NUMBERS, out)?;
            }
            (Self::Geometry, _) | (_, ValueForm::Loadable) => out.put_slice(value),
            (Self::Real, _) => out.put_u32(REAL_NAN),
            (Self::Box, _) => {
                let sorted = sort_corners(value);
                Self::Doubles.convert(sorted.as_deref().unwrap_or(value), form, out)?;
            }
            (Self::Cube, _) => {
                let point = as_point(value);
                Self::Doubles.convert(point.as_deref().unwrap_or(value), form, out)?;
            }
            (Self::Doubles, _) => {
                let (header, numbers) = value.as_rchunks();
                out.put_slice(header);
                for number in numbers.iter().map(|bytes| f64::from_be_bytes(*bytes)) {
                    out.put_u64(if number.is_nan() {
                        DOUBLE_NAN
                    } else {
                        number.to_bits()
                    });
                }
            }
            (Self::Xml, _) => out.extend(value.iter().skip_while(|byte| **byte == b'\n')),
            (Self::TextQuery, _) => text_query::put_canonical(value, out)?,
            (Self::Int2Vector | Self::OidVector, _) => self.put_vector(&[], out)?,
        }
        Some(())
    }

    fn put_vector(self, numbers: &[u16], out: &mut Vec<u8>) -> Option<()> {
        let (element, width) = match self {
            Self::Int2Vector => (Type::INT2, 2),
            _ => (Type::OID, 4),
        };
        for header in [1, 0, element.oid(), u32::try_from(numbers.len()).ok()?, 0] {
            out.put_u32(header);
        }
        for number in numbers {
            out.put_u32(width);
            out.put_uint(u64::from(*number), width as usize);
        }
        Some(())
    }
}

/// Counts the characters of a text. One that is not UTF-8 is taken to have a byte for each.
fn count_characters(text: &[u8]) -> usize {
    std::str::from_utf8(text).map_or(text.len(), |text| text.chars().count())
}

/// Returns a box with its upper right corner first, if it is not stored so.
fn sort_corners(value: &[u8]) -> Option<Vec<u8>> {
    let mut numbers: [[u8; 8]; 4] = value.as_chunks().0.try_into().ok()?;
    let mut is_changed = false;
    for axis in 0..2 {
        let high = f64::from_be_bytes(numbers[axis]);
        let low = f64::from_be_bytes(numbers[axis + 2]);
        // For the server, a NaN is greater than any number.
        if high < low || low.is_nan() && !high.is_nan() {
            numbers.swap(axis, axis + 2);
            is_changed = true;
        }
    }
    is_changed.then(|| numbers.concat())
}

/// Returns the point that a cube is, if it is stored with two equal corners.
fn as_point(cube: &[u8]) -> Option<Vec<u8>> {
    let (header, numbers) = cube.split_first_chunk::<4>()?;
    let header = u32::from_be_bytes(*header);
    let (lower, upper) = numbers.split_at(numbers.len() / 2);
    let read = |corner: &[u8]| {
        corner
            .as_chunks()
            .0
            .iter()
            .map(|bytes| f64::from_be_bytes(*bytes))
            .collect::<Vec<_>>()
    };
    let is_point = header & CUBE_IS_POINT == 0 && !numbers.is_empty() && read(lower) == read(upper);
    is_point.then(|| [&(header | CUBE_IS_POINT).to_be_bytes(), lower].concat())
}
