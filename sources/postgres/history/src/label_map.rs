//! Gives the stored values of an enum type the texts that their labels have now.

use bytes::{Buf, BufMut};
use std::collections::BTreeMap;

/// The renamed labels of one column.
#[derive(Debug)]
pub struct LabelMap {
    /// The present text for each former one.
    pub texts: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(crate) is_array: bool,
}

impl LabelMap {
    /// Returns `None` for a value that stays as it is, or is malformed.
    pub fn rename(&self, value: &[u8]) -> Option<Vec<u8>> {
        if !self.is_array {
            return self.texts.get(value).cloned();
        }
        let dimensions = usize::try_from(u32::from_be_bytes(*value.first_chunk()?)).ok()?;
        let (header, mut elements) = value.split_at_checked(dimensions.checked_mul(8)? + 12)?;
        let mut renamed = header.to_vec();
        while let Ok(length) = elements.try_get_i32() {
            let Ok(size) = usize::try_from(length) else {
                renamed.put_i32(length);
                continue;
            };
            let label = elements.split_off(..size)?;
            let label = self.texts.get(label).map_or(label, Vec::as_slice);
            renamed.put_i32(i32::try_from(label.len()).ok()?);
            renamed.put_slice(label);
        }
        Some(renamed)
    }
}
