//! The structure of binary values, and the other forms that a value can be given.
//!
//! One value may have several binary forms, and binary input rejects some forms that a table can
//! hold. The canonical form is the value that the server reads back from its own text, as after
//! `pg_dump`.

mod read;
mod scalar_kind;
mod text_query;

use bytes::BufMut;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio_postgres::types::{Kind, Type};

use crate::layout::{Column, Oid};
use crate::tuple::{Field, fields_of};

pub use read::{read_recorded_shapes, read_shapes};
pub use scalar_kind::ScalarKind;

/// The structure of a type's values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueShape {
    /// A value that has one binary form, which its type accepts.
    Plain,
    /// Any other value without parts.
    Scalar(ScalarKind),
    /// An array: the element type's OID, and the elements.
    Array(Box<ValueShape>),
    /// A composite value: each field's type and value.
    Record(Vec<ValueShape>),
    /// A range: bounds.
    Range(Box<ValueShape>),
    /// A multirange: ranges.
    Multirange(Box<ValueShape>),
}

/// A form of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueForm {
    /// The stored form, but without the OIDs of types, which differ between databases.
    Neutral,
    /// The form that results when the server reads the value back from text.
    Canonical,
    /// Both canonical and neutral.
    Comparable,
    /// A form that binary input accepts. The value may contain
    /// [placeholders](ScalarKind::placeholder).
    Loadable,
}

impl ValueForm {
    fn is_canonical(self) -> bool {
        matches!(self, Self::Canonical | Self::Comparable)
    }

    fn has_oids(self) -> bool {
        matches!(self, Self::Canonical | Self::Loadable)
    }
}

/// PostgreSQL's range flags: an empty range, an infinite or null lower bound, and the same for the
/// upper bound.
const EMPTY: u8 = 0x01;
const NO_LOWER: u8 = 0x08 | 0x20;
const NO_UPPER: u8 = 0x10 | 0x40;

/// The length of a null.
const NULL: i32 = -1;

impl ValueShape {
    /// Returns the shape of a built-in type.
    pub(crate) fn of_built_in(oid: Oid) -> Option<Self> {
        let own = Type::from_oid(oid.0)?;
        if let Some(kind) = ScalarKind::of_type(own.name()) {
            return Some(Self::Scalar(kind));
        }
        Some(match own.kind() {
            Kind::Array(element) => Self::Array(Box::new(Self::of_built_in(Oid(element.oid()))?)),
            _ => Self::Plain,
        })
    }

    /// Returns the shape of a column's values, as far as its name and the `recorded` shapes tell it.
    pub fn of_column(column: &Column, recorded: Option<&BTreeMap<Oid, Self>>) -> Self {
        let own = || recorded?.get(&column.type_oid).cloned();
        match Self::of_built_in(column.type_oid).or_else(own) {
            _ if column.as_text => Self::Plain,
            Some(shape) => shape,
            None if column.type_name.ends_with("[]") => Self::Array(Box::new(Self::Plain)),
            None => Self::Plain,
        }
    }

    /// Returns the shape that pads the values of a `character(n)` column, or of an array of those.
    pub fn of_padding(column: &Column) -> Self {
        // The type modifier includes the four bytes of a length.
        let length = usize::try_from(column.typmod.saturating_sub(4)).ok();
        let Some(length) = length.filter(|_| !column.as_text) else {
            return Self::Plain;
        };
        let text = Self::Scalar(ScalarKind::PaddedText(length));
        match Type::from_oid(column.type_oid.0) {
            Some(Type::BPCHAR) => text,
            Some(Type::BPCHAR_ARRAY) => Self::Array(Box::new(text)),
            _ => Self::Plain,
        }
    }

    /// Whether a shape within it passes a test.
    fn contains(&self, test: &impl Fn(&Self) -> bool) -> bool {
        test(self)
            || match self {
                Self::Plain | Self::Scalar(_) => false,
                Self::Array(part) | Self::Range(part) | Self::Multirange(part) => {
                    part.contains(test)
                }
                Self::Record(fields) => fields.iter().any(|field| field.contains(test)),
            }
    }

    /// Whether its values have the OIDs of types in them.
    pub fn has_oids(&self) -> bool {
        self.contains(&|shape| matches!(shape, Self::Array(_) | Self::Record(_)))
    }

    /// Whether an index finds each of its values. A `cube` with NaN equals every other, so they have no order.
    pub fn has_order(&self) -> bool {
        !self.contains(&|shape| *shape == Self::Scalar(ScalarKind::Cube))
    }

    /// Returns the texts of the placeholders that its loadable values may have.
    pub fn list_placeholders(&self) -> Vec<String> {
        let kinds = ScalarKind::WITH_PLACEHOLDER.into_iter();
        let own = kinds.filter(|kind| self.contains(&|shape| *shape == Self::Scalar(*kind)));
        own.filter_map(ScalarKind::placeholder).collect()
    }

    /// Whether a value certainly has a form already. This is much faster than converting it.
    fn has_form(&self, value: &[u8], form: ValueForm) -> bool {
        match self {
            Self::Plain => true,
            Self::Scalar(kind) => form == ValueForm::Neutral || kind.is_ordinary(value),
            _ => form == ValueForm::Neutral && !self.has_oids(),
        }
    }

    /// Appends a value in a form. Returns `None` if it does not have this shape.
    pub fn convert(&self, value: &[u8], form: ValueForm, out: &mut Vec<u8>) -> Option<()> {
        let mut converter = Converter {
            rest: value,
            form,
            out,
        };
        match self {
            Self::Scalar(kind) if !self.has_form(value, form) => {
                return kind.convert(value, form, converter.out);
            }
            Self::Plain | Self::Scalar(_) => {
                converter.keep(value.len());
            }
            Self::Array(element) => converter.convert_array(element)?,
            Self::Record(fields) => converter.convert_record(fields)?,
            Self::Range(bound) => converter.convert_range(bound)?,
            Self::Multirange(range) => {
                for _ in 0..converter.keep_number()? {
                    converter.convert_part(range)?;
                }
            }
        }
        converter.rest.is_empty().then_some(())
    }

    /// Appends a value's length and the value, in a form.
    pub(crate) fn put_field(&self, value: &[u8], form: ValueForm, out: &mut Vec<u8>) -> Option<()> {
        let start = out.len();
        out.put_u32(0);
        self.convert(value, form, out)?;
        let length = u32::try_from(out.len() - start - 4).ok()?;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        Some(())
    }
}

/// Converts the values of a validated row to a form. Writes to `buffer`, unless the values already
/// have that form. Returns `None` if a value is missing, or does not match its shape.
pub fn convert_row<'a>(
    row: &'a [u8],
    shapes: &[ValueShape],
    form: ValueForm,
    buffer: &'a mut Vec<u8>,
) -> Option<&'a [u8]> {
    let has_form = |(field, shape): (Field<'_>, &ValueShape)| match field {
        Field::Value(value) => shape.has_form(value, form),
        Field::Null => true,
        Field::Unchanged => false,
    };
    if fields_of(row).zip(shapes).all(has_form) {
        return Some(row);
    }
    buffer.clear();
    buffer.put_i16(i16::try_from(shapes.len()).ok()?);
    for (field, shape) in fields_of(row).zip(shapes) {
        match field {
            Field::Value(value) => shape.put_field(value, form, buffer)?,
            Field::Null => buffer.put_i32(NULL),
            Field::Unchanged => return None,
        }
    }
    Some(buffer)
}

/// Converts the parts of one value.
struct Converter<'a> {
    rest: &'a [u8],
    form: ValueForm,
    out: &'a mut Vec<u8>,
}

impl<'a> Converter<'a> {
    fn keep(&mut self, length: usize) -> Option<&'a [u8]> {
        let kept = self.rest.split_off(..length)?;
        self.out.put_slice(kept);
        Some(kept)
    }

    fn keep_number(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.keep(4)?.try_into().ok()?))
    }

    fn convert_oid(&mut self) -> Option<()> {
        let oid = self.rest.split_off(..4)?;
        self.out
            .put_slice(if self.form.has_oids() { oid } else { &[0; 4] });
        Some(())
    }

    /// Converts a value with its length. Returns whether it is null.
    fn convert_part(&mut self, shape: &ValueShape) -> Option<bool> {
        let length = i32::from_be_bytes(self.rest.split_off(..4)?.try_into().ok()?);
        match usize::try_from(length) {
            Ok(length) => shape.put_field(self.rest.split_off(..length)?, self.form, self.out)?,
            Err(_) => self.out.put_i32(length),
        }
        Some(length < 0)
    }

    /// Converts an array. The stored flag for nulls is unreliable: the server keeps the flag when
    /// the last null is overwritten or cut off.
    fn convert_array(&mut self, element: &ValueShape) -> Option<()> {
        let start = self.out.len();
        let dimensions = self.keep_number()?;
        self.keep_number()?;
        self.convert_oid()?;
        let header_end = self.out.len();
        let mut count = i64::from(dimensions > 0);
        for _ in 0..dimensions {
            count = count.checked_mul(i64::from(self.keep_number()?))?;
            self.keep_number()?;
        }
        let mut has_null = false;
        for _ in 0..count {
            has_null |= self.convert_part(element)?;
        }
        if self.form.is_canonical() {
            self.out[start + 4..start + 8].copy_from_slice(&u32::from(has_null).to_be_bytes());
            if count == 0 {
                self.out[start..start + 4].fill(0);
                self.out.truncate(header_end);
            }
        }
        Some(())
    }

    fn convert_record(&mut self, fields: &[ValueShape]) -> Option<()> {
        if usize::try_from(self.keep_number()?).ok()? != fields.len() {
            return None;
        }
        for field in fields {
            self.convert_oid()?;
            self.convert_part(field)?;
        }
        Some(())
    }

    fn convert_range(&mut self, bound: &ValueShape) -> Option<()> {
        let flags = *self.keep(1)?.first()?;
        for missing in [NO_LOWER, NO_UPPER] {
            if flags & (missing | EMPTY) == 0 {
                self.convert_part(bound)?;
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn convert(shape: &ValueShape, value: &[u8], form: ValueForm) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        shape.convert(value, form, &mut out).map(|()| out)
    }

    fn encode(numbers: &[i32]) -> Vec<u8> {
        numbers
            .iter()
            .flat_map(|number| number.to_be_bytes())
            .collect()
    }

    #[test]
    fn numbers_of_types_are_blanked_at_every_depth_and_nothing_else() {
        // An array of one composite value with an integer and a null.
        let value =
            |outer, inner, text| encode(&[1, 0, outer, 1, 1, 24, 2, inner, 4, 77, text, -1]);
        let record = ValueShape::Record(vec![ValueShape::Plain; 2]);
        let shape = ValueShape::Array(Box::new(record));
        let stored = value(16999, 23, 25);
        assert_eq!(
            convert(&shape, &stored, ValueForm::Neutral),
            Some(value(0, 0, 0))
        );
        assert_eq!(
            convert(&shape, &stored[..stored.len() - 1], ValueForm::Neutral),
            None
        );
        assert_eq!(convert(&shape, &stored, ValueForm::Canonical), Some(stored));
    }

    #[test]
    fn a_canonical_array_has_a_true_flag_and_one_kind_of_nan() {
        let shape = ValueShape::of_built_in(Oid(Type::FLOAT4_ARRAY.oid())).expect("a shape");
        let stored = encode(&[1, 1, 700, 1, 1, 4, (-f32::NAN).to_bits().cast_signed()]);
        let canonical = encode(&[1, 0, 700, 1, 1, 4, 0x7fc0_0000]);
        assert_eq!(
            convert(&shape, &stored, ValueForm::Canonical),
            Some(canonical)
        );
        assert_eq!(convert(&shape, &stored, ValueForm::Loadable), Some(stored));
    }

    #[test]
    fn an_empty_range_has_no_bounds() {
        let shape = ValueShape::Range(Box::new(ValueShape::Plain));
        let neutral = |flags| convert(&shape, &[flags], ValueForm::Neutral);
        assert_eq!(neutral(EMPTY), Some(vec![EMPTY]));
        assert_eq!(neutral(0x18), Some(vec![0x18]));
        assert_eq!(neutral(0x08), None);
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic(bytes in proptest::collection::vec(0..4u8, 0..80)) {
            let part = || Box::new(ValueShape::Record(vec![ValueShape::Plain]));
            let nested = [ValueShape::Array(part()), ValueShape::Range(part()), ValueShape::Multirange(part()), *part()];
            let scalars = ["tsquery", "path", "oidvector", "xml"].map(ScalarKind::of_type);
            for shape in scalars.into_iter().flatten().map(ValueShape::Scalar).chain(nested) {
                let _ = convert(&shape, &bytes, ValueForm::Comparable);
            }
        }
    }
}
