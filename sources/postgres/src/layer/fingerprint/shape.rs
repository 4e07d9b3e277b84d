//! Locates the type OIDs embedded in values of nested types.

use bytes::{BufMut, BytesMut};

/// The structure of a value, as far as it embeds type OIDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ValueShape {
    /// A value without type OIDs.
    Plain,
    /// An array: the element type's OID, and the elements.
    Array(Box<ValueShape>),
    /// A composite value: each field's type and value.
    Record(Vec<ValueShape>),
    /// A range: bounds.
    Range(Box<ValueShape>),
    /// A multirange: ranges.
    Multirange(Box<ValueShape>),
}

/// PostgreSQL's range flags: an empty range, an infinite or null lower bound, and the same for the
/// upper bound.
const EMPTY: u8 = 0x01;
const NO_LOWER: u8 = 0x08 | 0x20;
const NO_UPPER: u8 = 0x10 | 0x40;

impl ValueShape {
    pub(super) fn is_plain(&self) -> bool {
        *self == Self::Plain
    }

    /// Returns `value` with every embedded type OID set to zero, or `None` if it does not have this
    /// shape.
    pub(super) fn neutral(&self, value: &[u8]) -> Option<BytesMut> {
        let mut reader = ValueReader(value);
        let mut out = BytesMut::with_capacity(value.len());
        match self {
            Self::Plain => return Some(BytesMut::from(value)),
            Self::Array(element) => {
                let dimensions = reader.keep_i32(&mut out)?;
                reader.keep_i32(&mut out)?;
                reader.blank(&mut out)?;
                let mut count = i64::from(dimensions > 0);
                for _ in 0..dimensions {
                    count = count.checked_mul(i64::from(reader.keep_i32(&mut out)?))?;
                    reader.keep_i32(&mut out)?;
                }
                for _ in 0..count {
                    reader.nested(element, &mut out)?;
                }
            }
            Self::Record(fields) => {
                let count = usize::try_from(reader.keep_i32(&mut out)?).ok()?;
                if count != fields.len() {
                    return None;
                }
                for field in fields {
                    reader.blank(&mut out)?;
                    reader.nested(field, &mut out)?;
                }
            }
            Self::Range(bound) => {
                let flags = *reader.take(1)?.first()?;
                out.put_u8(flags);
                for missing in [NO_LOWER, NO_UPPER] {
                    if flags & (missing | EMPTY) == 0 {
                        reader.nested(bound, &mut out)?;
                    }
                }
            }
            Self::Multirange(range) => {
                for _ in 0..reader.keep_i32(&mut out)? {
                    reader.nested(range, &mut out)?;
                }
            }
        }
        reader.0.is_empty().then_some(out)
    }
}

/// Reads the fields of a binary value.
struct ValueReader<'a>(&'a [u8]);

impl<'a> ValueReader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn keep_i32(&mut self, out: &mut BytesMut) -> Option<i32> {
        let bytes = self.take(4)?;
        out.put_slice(bytes);
        Some(i32::from_be_bytes(bytes.try_into().ok()?))
    }

    fn blank(&mut self, out: &mut BytesMut) -> Option<()> {
        self.take(4)?;
        out.put_u32(0);
        Some(())
    }

    /// Copies a length-prefixed value. A length of −1 means null.
    fn nested(&mut self, shape: &ValueShape, out: &mut BytesMut) -> Option<()> {
        let length = self.keep_i32(out)?;
        if length >= 0 {
            let value = self.take(usize::try_from(length).ok()?)?;
            out.put_slice(&shape.neutral(value)?);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_of_types_are_blanked_at_every_depth_and_nothing_else() {
        // An array of one composite value with an integer and a null.
        let value = |outer: u32, inner: u32| {
            let mut record = BytesMut::new();
            record.put_i32(2);
            record.put_u32(inner);
            record.put_i32(4);
            record.put_i32(77);
            record.put_u32(25);
            record.put_i32(-1);
            let mut array = BytesMut::new();
            array.put_i32(1);
            array.put_i32(0);
            array.put_u32(outer);
            array.put_i32(1);
            array.put_i32(1);
            array.put_i32(i32::try_from(record.len()).expect("short"));
            array.put_slice(&record);
            array
        };
        let shape = ValueShape::Array(Box::new(ValueShape::Record(vec![
            ValueShape::Plain,
            ValueShape::Plain,
        ])));
        let blank = shape.neutral(&value(16999, 23)).expect("of this shape");
        assert_eq!(Some(&blank), shape.neutral(&value(20001, 23)).as_ref());
        assert_eq!(blank.len(), value(1, 1).len());
        assert!(blank.windows(4).any(|bytes| bytes == [0, 0, 0, 77]));
        let cut = value(1, 1);
        assert_eq!(shape.neutral(&cut[..cut.len() - 1]), None);
    }

    #[test]
    fn an_empty_range_has_no_bounds() {
        let shape = ValueShape::Range(Box::new(ValueShape::Plain));
        assert_eq!(shape.neutral(&[EMPTY]).as_deref(), Some(&[EMPTY][..]));
        assert_eq!(shape.neutral(&[0x18]).as_deref(), Some(&[0x18][..]));
        assert_eq!(shape.neutral(&[0x08]), None);
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let leaf = || Box::new(ValueShape::Record(vec![ValueShape::Plain]));
            for shape in [ValueShape::Array(leaf()), ValueShape::Range(leaf()), ValueShape::Multirange(leaf()), *leaf()] {
                let _ = shape.neutral(&bytes);
            }
        }
    }
}
