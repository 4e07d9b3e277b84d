//! Masks the rows of one relation.

use bytes::{Buf, BufMut};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::tuple::{Field, fields_of};
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;
use holdfast_types::mask::MaskSecret;

use crate::column_type::ColumnType;
use crate::rules::Rule;
use crate::values::{JsonMask, ValueMasker, write_empty};

/// The length of a null.
const NULL: i32 = -1;

/// What becomes of a column's values. A null stays null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ColumnMask {
    Keep,
    Null,
    Set(Vec<u8>),
    Empty(ColumnType),
    Scramble(ColumnType, JsonMask),
    Email(ColumnType),
}

impl ColumnMask {
    /// Whether the usual value stays as it is.
    pub(crate) fn is_keeping(&self) -> bool {
        match self {
            Self::Scramble(_, paths) => paths.rule == Some(Rule::Codes),
            other => *other == Self::Keep,
        }
    }
}

/// The rows that stay as they are.
#[derive(Debug, Default)]
pub(crate) struct KeptRows {
    /// A row stays if it has one of these values, each in the column with that index.
    pub(crate) values: Vec<(usize, Vec<u8>)>,
    /// The masks of such a row. Its keys are still masked, or other rows would not find it.
    pub(crate) columns: Vec<ColumnMask>,
}

impl KeptRows {
    pub(crate) fn has(&self, row: &[u8]) -> bool {
        self.values.iter().any(|(column, wanted)| {
            matches!(fields_of(row).nth(*column), Some(Field::Value(value)) if value == wanted)
        })
    }
}

/// The masks of a relation's columns.
#[derive(Debug)]
pub struct TableMask {
    pub(crate) columns: Vec<ColumnMask>,
    pub(crate) kept_rows: KeptRows,
    pub(crate) secret: MaskSecret,
    pub(crate) is_utf8: bool,
}

impl TableMask {
    /// Returns the masked rows. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if a value does not have its type's format.
    pub fn apply(&self, block: &RowBlock) -> Result<RowBlock, Fault> {
        let mut out = Vec::with_capacity(block.bytes.len());
        self.append(rows_of(&block.bytes, self.columns.len()), &mut out)?;
        Ok(RowBlock {
            bytes: out.into(),
            rows: block.rows,
        })
    }

    /// Appends the masks of some rows. Blocking.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn append<'a>(
        &self,
        rows: impl IntoIterator<Item = Result<&'a [u8], Fault>>,
        out: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        let mut writer = RowWriter {
            masker: ValueMasker::new(self.secret, self.is_utf8),
            out,
        };
        for row in rows {
            let row = row?;
            let masks = if self.kept_rows.has(row) {
                &self.kept_rows.columns
            } else {
                &self.columns
            };
            let written = writer.write_row(masks, row);
            written.ok_or_else(|| {
                Fault::corrupted("cannot mask a value, because it lacks the format of its type")
            })?;
        }
        Ok(())
    }
}

/// Each method returns `None` if its input is malformed.
struct RowWriter<'a> {
    masker: ValueMasker,
    out: &'a mut Vec<u8>,
}

impl RowWriter<'_> {
    fn write_row(&mut self, masks: &[ColumnMask], row: &[u8]) -> Option<()> {
        self.out.put_i16(masks.len().try_into().ok()?);
        for (field, mask) in fields_of(row).zip(masks) {
            match (field, mask) {
                (Field::Null, _) | (_, ColumnMask::Null) => self.out.put_i32(NULL),
                (Field::Value(value), _) => {
                    self.write_with_length(|own| own.write_value(mask, value))?
                }
                (Field::Unchanged, _) => return None,
            }
        }
        Some(())
    }

    fn write_with_length(&mut self, write: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        let start = self.out.len();
        self.out.put_i32(0);
        write(self)?;
        let length = i32::try_from(self.out.len() - start - 4).ok()?;
        self.out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        Some(())
    }

    fn write_value(&mut self, mask: &ColumnMask, value: &[u8]) -> Option<()> {
        match mask {
            ColumnMask::Scramble(own, _) | ColumnMask::Email(own) if own.is_array => {
                self.write_array(mask, value)
            }
            _ => self.write_element(mask, value),
        }
    }

    /// An array has its number of dimensions, a flag, the type of its elements, and two numbers for each dimension.
    fn write_array(&mut self, mask: &ColumnMask, value: &[u8]) -> Option<()> {
        let dimensions = usize::try_from(value.get(..4)?.get_i32()).ok()?;
        let (header, mut elements) = value.split_at_checked(12 + 8 * dimensions)?;
        self.out.extend(header);
        while !elements.is_empty() {
            let Ok(length) = usize::try_from(elements.try_get_i32().ok()?) else {
                self.out.put_i32(NULL);
                continue;
            };
            let element = elements.split_off(..length)?;
            self.write_with_length(|own| own.write_element(mask, element))?;
        }
        Some(())
    }

    fn write_element(&mut self, mask: &ColumnMask, value: &[u8]) -> Option<()> {
        let out = &mut *self.out;
        match mask {
            ColumnMask::Keep => out.extend(value),
            ColumnMask::Null => return None,
            ColumnMask::Set(constant) => out.extend(constant),
            ColumnMask::Empty(own) => write_empty(own, value, out)?,
            ColumnMask::Scramble(own, paths) => self.masker.scramble(own, paths, value, out)?,
            ColumnMask::Email(own) => self.masker.make_address(own, value, out),
        }
        Some(())
    }
}
